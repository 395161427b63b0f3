package display

import "testing"

func TestEscaper_outputDoesNotDependOnSplits(t *testing.T) {
	const in = "é\t\x1b]0;title\a\r\n10%\r20%\n\x00\xff\u009b\u202e\uFFFD😀\xf0\x9f"
	const want = "é\t\\x1b]0;title\\x07\n10%\n20%\n\\x00\\xff\\u009b\\u202e\uFFFD😀\\xf0\\x9f"
	for i := range len(in) {
		var e Escaper
		if got := string(e.Escape([]byte(in[:i]), false)) + string(e.Escape([]byte(in[i:]), true)); got != want {
			t.Errorf("split at %d: got %q, want %q", i, got, want)
		}
	}
}
