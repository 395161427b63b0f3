package handler

import "testing"

func TestCauseLine_skipsTheTrailerOfNodeJS(t *testing.T) {
	for output, want := range map[string]string{
		"Traceback (most recent call last):\nValueError: bad\n":                                     "ValueError: bad",
		"Error: handled\nSegmentation fault\n":                                                      "Segmentation fault",
		"Error: handled\n  throw e;\n  ^\n\nTypeError: stray\n    at h.mjs:1\n\nNode.js v20.20.2\n": "TypeError: stray",
		"Error [ERR_X]: no package\n    at a {\n  code: 'ERR_X'\n}\n\nNode.js v20.20.2\n":           "Error [ERR_X]: no package",
	} {
		if got := CauseLine([]byte(output)); got != want {
			t.Errorf("CauseLine(%q) = %q, want %q", output, got, want)
		}
	}
}
