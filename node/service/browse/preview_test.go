package browse

import (
	"strings"
	"testing"
)

func TestPreviewOf_showsOnlyTheStartOfText(t *testing.T) {
	for input, want := range map[string]string{
		"\uFEFF{\r\n\t\"to\": \"ż\"\r\n}\n":  `{ "to": "ż" }`,
		strings.Repeat("😀", 81) + "\xf0\x9f": strings.Repeat("😀", 80) + "…",
		"P6 2 2 255\n\x00\x01":               "",
		"caf\xe9":                            "",
		"\x1b[31mred":                        "",
	} {
		if got := previewOf(input); got != want {
			t.Errorf("previewOf(%q) = %q, want %q", input, got, want)
		}
	}
}
