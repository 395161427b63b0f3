package cli

import (
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/web/api"
)

func TestDoctor_reportsPausedFleet(t *testing.T) {
	for name, tc := range map[string]struct {
		fleet api.FleetStatus
		want  string
	}{
		"free plan, as a client": {api.FleetStatus{Paused: ec2.FreePlanAdvice, PausePublic: true}.Totals(), "--types c7i-flex.large"},
		"rejected, as a client":  {api.FleetStatus{Paused: "UnauthorizedOperation"}.Totals(), "an operator's token"},
		"rejected":               {api.FleetStatus{Paused: "UnauthorizedOperation"}, "UnauthorizedOperation"},
		"by an operator":         {api.FleetStatus{Paused: ec2.OperatorPause, PauseAsked: true}, "fleet resume"},
	} {
		d := &doctor{}
		d.fleet("node a", tc.fleet)
		if len(d.found) != 1 || !strings.Contains(d.found[0].What+d.found[0].Next, tc.want) {
			t.Errorf("%s: found %+v, want %q", name, d.found, tc.want)
		}
	}
}
