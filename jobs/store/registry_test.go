package store_test

import (
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

func TestPauses_wakeAllKindsAndAreNotJobs(t *testing.T) {
	var ready []string
	s := open(t, store.Options{OnReady: func(kind, _ string) { ready = append(ready, kind) }})
	if _, err := s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{jobs.Pause{ID: jobs.ID{1}, Kind: "copy"}.TaskSpec()}); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Registry.Pauses(t.Context()); err != nil || got.Of("copy") == nil || !slices.Contains(ready, "") {
		t.Errorf("Pauses() = %+v, %v; OnReady got %q, want an empty kind", got, err, ready)
	}
	if listed := storetest.AllJobs(t, s); len(listed) > 0 || len(s.Kinds()) > 0 {
		t.Errorf("the pause is listed or counted as a job: %v, %v", listed, s.Kinds())
	}
}

func TestLimits_omitFair(t *testing.T) {
	s := open(t, store.Options{})
	for i, l := range []jobs.KindLimit{{Kind: "copy", Concurrency: 2, Fair: true}, {Kind: "copy@1", Fair: true}, {Kind: "mail", Fair: true}} {
		l.ID = jobs.ID{byte(i + 1)}
		if _, err := s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{l.TaskSpec()}); err != nil {
			t.Fatal(err)
		}
	}
	limits, err := s.Registry.Limits(t.Context())
	if err != nil || len(limits) != 1 || limits[0].Concurrency != 2 || limits[0].Fair {
		t.Errorf("Limits() = %+v, %v; want only the concurrency of copy", limits, err)
	}
	settings, err := s.Registry.LimitSettings(t.Context())
	if err != nil || len(settings) != 3 || slices.ContainsFunc(settings, func(l jobs.KindLimit) bool { return !l.Fair }) {
		t.Errorf("LimitSettings() = %+v, %v; want three fair kinds", settings, err)
	}
}
