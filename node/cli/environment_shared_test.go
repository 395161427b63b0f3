package cli

import (
	"slices"
	"testing"

	"github.com/urfave/cli/v2"
)

// A variable that configures a node or a worker must not change what another command does.
func TestVariables_ofNodeAndWorkerAreNotShared(t *testing.T) {
	everywhere := []string{"node", "token", "ca", "output", "log-format", "log-level", "data-dir", "keys"}
	exempt := []string{ // released flags, and the node's settings that doctor checks
		"token create --name", "program add --cores", "bench bare --listen", "doctor --join", "doctor --cluster",
		"doctor --fleet", "doctor --ami", "doctor --subnets", "doctor --types", "doctor --worker-sg", "doctor --spot",
		"doctor --max-workers", "doctor --worker-profile", "doctor --worker-public-ip",
	}
	isServerFlag := map[string]bool{}
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		for _, f := range c.Flags {
			if (name == "node" || name == "worker") && !hasNoVariable(f) {
				isServerFlag[f.Names()[0]] = true
			}
		}
	})
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		if name == "node" || name == "worker" {
			return
		}
		for _, f := range c.Flags {
			flag := f.Names()[0]
			isAllowed := slices.Contains(everywhere, flag) || slices.Contains(exempt, name+" --"+flag)
			if isServerFlag[flag] && !isAllowed && len(f.(cli.DocGenerationFlag).GetEnvVars()) > 0 {
				t.Errorf("%q reads the variable of a node or a worker", name+" --"+flag)
			}
		}
	})
}
