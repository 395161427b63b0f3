package runner

import (
	"testing"
)

// See TestKeys_matchReleasedFormat.
func TestRunID_matchesReleasedFormat(t *testing.T) {
	plain := &invocation{policy: new(Policy), cfg: &Config{Kind: "gzip", Command: []string{"gzip", "-9"}}, dir: Dir{"/data"}}
	full := &invocation{policy: new(Policy), cfg: &Config{Node: "https://a:5000 https://b:5000", Out: "{.}.out", Label: "nightly", Kind: "sh", Command: []string{"sh", "-c", "wc {}"}}, dir: Dir{"/data"}}
	for got, want := range map[string]string{
		plain.runID("", 0):                        "68829037bfd71e4452da03e740768218",
		full.runID(full.cfg.Node, 0):              "854e8a48ccdc985836802d4979d6a24e",
		full.runTag("ABCDEFGHIJKLMNOPQRSTUVWXYZ"): "nightly~76205477",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
