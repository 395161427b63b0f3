package rules

import (
	"testing"
)

func TestContainsToken(t *testing.T) {
	for text, want := range map[string]bool{"a": true, "res/a.out": true, "x_a1": true, "all.csv": false, "data": false, "": false} {
		if got := ContainsToken(text, "a"); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}
