package jobs_test

import (
	"testing"
	"time"

	"workmanager/jobs"
)

func TestKindDefaults_applySetsOnlyOmittedOptions(t *testing.T) {
	type options struct {
		retries             int
		timeout, maxBackoff time.Duration
	}
	all := jobs.KindDefaults{Retries: new(7), Timeout: time.Hour, MaxBackoff: time.Minute}
	omitted := jobs.TaskSpec{Retries: 2, OmitsRetries: true, OmitsTimeout: true}
	given := jobs.TaskSpec{Retries: 1, Needs: jobs.Needs{Timeout: time.Second}, MaxBackoff: 2 * time.Second}
	local := omitted
	local.Needs.Arch = jobs.NoArch

	for name, c := range map[string]struct {
		defaults jobs.KindDefaults
		spec     jobs.TaskSpec
		want     options
	}{
		"omitted":                 {all, omitted, options{7, time.Hour, time.Minute}},
		"given":                   {all, given, options{1, time.Second, 2 * time.Second}},
		"given as zero":           {all, jobs.TaskSpec{}, options{0, 0, time.Minute}},
		"no defaults":             {jobs.KindDefaults{}, omitted, options{retries: 2}},
		"a default of no retries": {jobs.KindDefaults{Retries: new(0)}, omitted, options{}},
		"a local job":             {all, local, options{retries: 2}},
	} {
		c.defaults.Apply(&c.spec)
		if got := (options{c.spec.Retries, c.spec.Needs.Timeout, c.spec.MaxBackoff}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
