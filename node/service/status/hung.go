package status

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
)

// maxHungKinds bounds the kinds with hung jobs that a status names.
const maxHungKinds = 5

// addHungJobs counts the jobs that have been overdue for an hour, and that no timeout will end. st.Kinds must be set.
func (r *Reader) addHungJobs(ctx context.Context, st *api.Status) error {
	meanSeconds := map[string]float64{} // of the kinds with overdue jobs
	for _, k := range st.Kinds {
		if k.Overdue > 0 {
			meanSeconds[k.Kind] = k.RunSeconds
		}
	}
	if len(meanSeconds) == 0 {
		return nil
	}

	running, err := r.store.Browser.RunningAttempts(ctx)
	if err != nil {
		return err
	}
	programs, err := r.store.Registry.Programs(ctx)
	if err != nil {
		return err
	}

	kinds := map[string]bool{}
	for _, a := range running {
		if !a.IsHung(st.Now, meanSeconds[a.Kind]) {
			continue
		}
		if p := cmp.Or(programs.Find(a.Kind), programs.Serving(a.Kind)); p == nil || p.Needs.Timeout == 0 {
			st.HungJobs++
			kinds[a.Kind] = true
		}
	}
	st.HungKinds = slices.Sorted(maps.Keys(kinds))[:min(len(kinds), maxHungKinds)]
	return nil
}

func (l *problemList) checkHungJobs(s *api.Status) {
	if s.HungJobs == 0 {
		return
	}

	subject, kind := jobs.Plural(s.HungJobs, "job"), "KIND"
	if len(s.HungKinds) > 0 {
		subject += " (" + strings.Join(s.HungKinds, ", ") + ")"
		kind = s.HungKinds[0]
	}
	advice := "set a default timeout, as with 'workmanager queue limit --kind " + kind + " --default-timeout 1h', and then restart the workers that hang"
	p := l.add("hung", advice, "%s without a timeout, and overdue for over an hour", subject)
	p.Brief += ": set a default timeout"
}
