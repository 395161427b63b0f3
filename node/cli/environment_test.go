package cli

import (
	"os"
	"testing"
)

func TestUnknownVariables(t *testing.T) {
	app := testApp()
	for env, want := range map[string]string{
		"WORKMANAGER_NODE=x": "", "NODE=x": "", "WORKMANAGER_E2E_SEED=1": "", "WORKMANAGER_DATA_DIR=x": "", "WORKMANAGER_CA=": "",
		"WORKMANAGER_NODES=x":      "unknown environment variable WORKMANAGER_NODES (did you mean WORKMANAGER_NODE?)",
		"WORKMANAGER_DATADIR=":     "unknown environment variable WORKMANAGER_DATADIR (did you mean WORKMANAGER_DATA_DIR?)",
		"WORKMANAGER_NO_SUCH=5=5":  "unknown environment variable WORKMANAGER_NO_SUCH",
		"WORKMANAGER_LOGG_LEVEL=x": "unknown environment variable WORKMANAGER_LOGG_LEVEL (did you mean WORKMANAGER_LOG_LEVEL?)",
	} {
		got := ""
		if list := unknownVariables([]string{env, "PATH=x"}, app.Commands); len(list) > 0 {
			got = describeUnknownVariables(list)
		}
		if got != want {
			t.Errorf("%s: %q, want %q", env, got, want)
		}
	}
}

func TestNormalizeEnvironment(t *testing.T) {
	for in, want := range map[string]string{
		"x2": "x2", "x2\r": "x2", ` "x 2" `: "x 2", "'x2'": "x2", `it's`: `it's`, `"`: `"`, `'x"`: `'x"`, "": "",
	} {
		t.Setenv("WORKMANAGER_DATA_DIR", in)
		normalizeEnvironment()
		if got := os.Getenv("WORKMANAGER_DATA_DIR"); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	t.Setenv("\uFEFFWORKMANAGER_NODE", "'http://a'\r") // the first line of a file with a byte order mark
	t.Setenv("WORKMANAGER_NODE", "")
	normalizeEnvironment()
	if got := os.Getenv("WORKMANAGER_NODE"); got != "http://a" {
		t.Errorf("after a byte order mark, WORKMANAGER_NODE is %q", got)
	}
}
