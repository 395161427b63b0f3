package node

import (
	"fmt"
	"strings"
	"testing"

	"workmanager/jobs/registry"
	"workmanager/node/service/fleet"
)

func TestValidate_handlersNeedAFleetAndKeys(t *testing.T) {
	for want, c := range map[string]struct{ fleet, keys string }{
		"needs a fleet": {keys: "keys/a"},
		"needs --keys":  {fleet: fleet.Process},
		"<nil>":         {fleet.Process, "keys/a"},
	} {
		cfg := Default()
		cfg.Fleet, cfg.Keys.Dir = fleet.Config{Kind: c.fleet, Runs: registry.RunsBoth}, c.keys
		if got := fmt.Sprint(cfg.Validate()); !strings.Contains(got, want) {
			t.Errorf("Validate() = %s, want %s", got, want)
		}
	}
}
