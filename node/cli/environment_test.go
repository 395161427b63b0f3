package cli

import (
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
