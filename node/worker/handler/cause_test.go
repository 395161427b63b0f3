package handler

import "testing"

func TestCauseLine_skipsAStackTrace(t *testing.T) {
	for output, want := range map[string]string{
		"Traceback (most recent call last):\nValueError: bad\n":                                     "ValueError: bad",
		"Error: handled\nSegmentation fault\n":                                                      "Segmentation fault",
		"Error: handled\n  throw e;\n  ^\n\nTypeError: stray\n    at h.mjs:1\n\nNode.js v20.20.2\n": "TypeError: stray",
		"Error [ERR_X]: no package\n    at a {\n  code: 'ERR_X'\n}\n\nNode.js v20.20.2\n":           "Error [ERR_X]: no package",
		"UnhandledPromiseRejection: no\n    at a\n\nNode.js v20.20.2\n":                             "UnhandledPromiseRejection: no",
		"FATAL ERROR: out of memory\n 1: 0xb8 node::OOM [node]\n16: 0x195e376  [node]\n":            "FATAL ERROR: out of memory",
		"panic: q\n\ngoroutine 28 [running]:\nmain.f()\n\t/main.go:10 +0x1ef\n":                     "panic: q",
	} {
		if got := CauseLine([]byte(output)); got != want {
			t.Errorf("CauseLine(%q) = %q, want %q", output, got, want)
		}
	}
}
