package server_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server"
)

// fixedKinds has kinds whose oldest jobs have each been due for as many seconds as there are jobs.
type fixedKinds struct {
	counts []jobs.KindCount
	now    time.Time
}

func (f *fixedKinds) Kinds() []jobs.KindCount { return f.counts }

func (f *fixedKinds) OldestTaskOf(_ context.Context, kinds []string) (oldest time.Time, _ error) {
	for _, k := range f.counts { // the last has the most jobs
		for _, kind := range kinds {
			if k.Kind == kind {
				oldest = f.now.Add(-time.Duration(k.Queued) * time.Second)
			}
		}
	}
	return oldest, nil
}

func TestMetrics_attemptsAndAgesOfFurtherKindsAreMerged(t *testing.T) {
	st := busyStatus()
	stats := &fixedKinds{now: st.Now}
	for n := int64(1); n <= 53; n++ {
		k := jobs.KindCount{Kind: fmt.Sprint("k", n), Queued: n, Attempts: jobs.AttemptStats{Completed: 1, Failed: n, Seconds: 2}}
		k.Attempts.Buckets[1] = 1
		stats.counts = append(stats.counts, k)
		st.Kinds = append(st.Kinds, api.KindStatus{Kind: k.Kind, Queued: n, Demand: n})
	}
	srv := server.NewWithStubs(server.Config{Status: fixedStatus{status: st}, KindStats: stats, Limits: jobs.DefaultLimits()})
	text := body(t, get(srv, "GET", "/metrics"))
	for _, want := range []string{
		`workmanager_kind_attempts_total{kind="k53",outcome="failed"} 53`,
		`workmanager_kind_attempts_total{kind="k53",outcome="lost"} 0`,
		`workmanager_kind_attempts_total{kind="",outcome="failed"} 6`,
		`workmanager_kind_attempt_duration_seconds_bucket{kind="k4",le="0.01"} 0`,
		`workmanager_kind_attempt_duration_seconds_bucket{kind="k4",le="60"} 1`,
		`workmanager_kind_attempt_duration_seconds_count{kind="k4"} 5`,
		`workmanager_kind_oldest_ready_age_seconds{kind="k53"} 53`,
		`workmanager_kind_oldest_ready_age_seconds{kind=""} 3`,
		`workmanager_kind_demand{kind="k53"} 53`,
		`workmanager_kind_demand{kind=""} 6`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
	if n := strings.Count(text, "\nworkmanager_kind_oldest_ready_age_seconds{"); n != 51 {
		t.Errorf("%d kinds have an age, want 50 and the rest", n)
	}
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
}
