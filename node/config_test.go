package node

import (
	"fmt"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestValidate_handlersNeedAFleetAndKeys(t *testing.T) {
	for want, c := range map[string]struct{ fleet, keys string }{
		"needs a fleet": {keys: "keys/a"},
		"needs --keys":  {fleet: FleetProcess},
		"<nil>":         {FleetProcess, "keys/a"},
	} {
		cfg := Default()
		cfg.Fleet, cfg.Keys.Dir = Fleet{Kind: c.fleet, Runs: jobs.RunsBoth}, c.keys
		if got := fmt.Sprint(cfg.Validate()); !strings.Contains(got, want) {
			t.Errorf("Validate() = %s, want %s", got, want)
		}
	}
}
