package pairtest

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
)

// Guarantee: cron.
func TestSchedule_ambiguousWeekdaysAreRefusedUnlessStored(t *testing.T) {
	runScenarios(t, []scenario{{name: "0.18.0 has stored the schedule", run: func(p *virtualPair) {
		spec := hourlySpec("")
		spec.Cron = "0 9 ? * 2-6"
		stored := cron.Schedule{ID: jobs.KeyID("", "", "stored"), Name: "stored", Spec: spec, ChangedAt: time.Now(), Version: 1}
		_, err := single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{stored.Row()}, jobs.AckBoth))
		p.must(err)

		for _, step := range []struct {
			name, expr, label string
			isRefused         bool
		}{
			{"stored", "0 9 ? * 2-6", "", false},
			{"stored", "0 9 ? * 2-6", "changed", false},
			{"stored", "0 10 ? * 2-6", "", true},
			{"new", "0 9 ? * 2-6", "", true},
			{"new", "0 9 * * 1-5", "", false},
			{"new", "0 9 ? * MON-FRI", "", false},
			{"new", "0 9 ? * 2-6", "", true},
		} {
			spec.Cron, spec.Label = step.expr, step.label
			for _, n := range p.nodes() {
				_, _, err := n.tasks.Cron.Set(p.ctx, "", step.name, spec)
				if step.isRefused {
					p.require(jobs.CodeOf(err) == jobs.CodeInvalid && strings.Contains(err.Error(), "MON-FRI"), "%+v at %s: got %v", step, n, err)
				} else {
					p.must(err)
				}
			}
		}
	}}})
}
