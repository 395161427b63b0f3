package shellwords

import "testing"

func TestPlainOr_keepsOnlyWordsThatAShellLeavesAlone(t *testing.T) {
	for _, name := range []string{"web-1.example.com:4711", "ann@büro_2"} {
		if got := PlainOr(name, "NAME"); got != name {
			t.Errorf("PlainOr(%q) = %q", name, got)
		}
	}
	for _, name := range []string{"a b", "a;id", "$(id)", "`id`", "it's", "a*", "~a", "=ls", "--node=x"} {
		if got := PlainOr(name, "NAME"); got != "NAME" {
			t.Errorf("PlainOr(%q) = %q, want the placeholder", name, got)
		}
	}
}
