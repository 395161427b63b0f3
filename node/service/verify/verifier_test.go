package verify

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	peersync "workmanager/sync"
)

// fakeHost is a Host and Peer that records its calls.
type fakeHost struct {
	rolledBack []jobs.ID
	revoked    []string // among the workers of these tests
}

func (h *fakeHost) Rollbacks(jobs.ID) (uint32, bool)                 { return 0, true }
func (h *fakeHost) Rollback(_ context.Context, id jobs.ID)           { h.rolledBack = append(h.rolledBack, id) }
func (h *fakeHost) Sweep(context.Context, func(jobs.Job) bool) error { return nil }
func (h *fakeHost) Paired() bool                                     { return false }
func (h *fakeHost) Peer() peersync.Peer                              { return peersync.Peer{} }
func (h *fakeHost) ShareQuarantines(context.Context) (bool, error)   { return true, nil }
func (h *fakeHost) Revoke(match func(worker string) bool, locked func()) int {
	for _, w := range []string{"a", "w/1"} {
		if match(w) {
			h.revoked = append(h.revoked, w)
		}
	}
	locked()
	return 0
}

// newVerifier returns a verifier for node a, its host and its log.
func newVerifier(t *testing.T, rate float64) (*Verifier, *fakeHost, *strings.Builder) {
	t.Helper()
	s, err := store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	h, logs := &fakeHost{}, &strings.Builder{}
	return New(Config{Node: "a", Rate: rate, Now: time.Now, Log: slog.New(slog.NewTextHandler(logs, nil))}, s.JobTable, s.Replica, h, h), h, logs
}

// For any job length, the sampled fraction matches the rate and stays within the budget.
func TestSample_followsConfiguredRate(t *testing.T) {
	for name, n := range map[string]uint64{"short jobs": 1000, "long ones": 5e6, "beyond the bound": 1 << 40} {
		v, _, _ := newVerifier(t, 0.01)
		v.rand = rand.New(rand.NewPCG(1, 0))
		v.worker("w").checks = initialChecks
		drawn, all := 0.0, 0.0
		for range 20_000 {
			v.Sample("w", &jobs.Report{Iterations: 1 << 50, Progress: jobs.Progress{Done: 1 + n}}, jobs.Progress{Done: 1}, 0)
			all += float64(n)
			for c := v.pop(); c != nil; c = v.pop() {
				drawn += float64(c.claims[0].at - c.from.Done)
			}
		}
		share := drawn / all
		t.Logf("%s: %.5f, %d skipped", name, share, v.skipped.Load())
		if drawn > 0.01*all+maxSampleBudget || n < maxSampleBudget && (share < 0.007 || share > 0.013) {
			t.Errorf("%s: %v of %v iterations were drawn, want a hundredth", name, drawn, all)
		}
		if n > maxSampleBudget && (drawn != 0 || v.skipped.Load() == 0) {
			t.Errorf("%s: drawn %v, skipped %d", name, drawn, v.skipped.Load())
		}
	}
}

func TestCheck_quarantinesBuiltInWorkerOnlyIfSelfTestFails(t *testing.T) {
	for _, right := range []bool{true, false} {
		v, h, logs := newVerifier(t, 1e-9)
		v.selfTest = func() bool { return right }
		j := jobstest.Fresh(t, 1000, 0)
		if _, err := v.jobTable.Enqueue(t.Context(), []jobs.Job{j}); err != nil {
			t.Fatal(err)
		}
		v.Sample("a", &jobs.Report{
			LeaseRef: jobs.LeaseRef{ID: j.ID}, V1: j.V1, Iterations: j.Iterations, Progress: jobs.Progress{Done: 600, Value: jobstest.ValueAt(j.V1, 600, false)},
		}, j.Start(), 0)
		if err := v.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
		if v.Alarms() != 1 || !strings.Contains(logs.String(), "level=ERROR") {
			t.Errorf("kernels right %v: %d alarms, want 1; logged:\n%s", right, v.Alarms(), logs)
		}
		if right != (v.Quarantined(jobs.Worker{Name: "a"}) == nil) || right != (len(h.revoked) == 0) {
			t.Errorf("kernels right %v: its leases ended: %v", right, h.revoked)
		}
		if !slices.Equal(h.rolledBack, []jobs.ID{j.ID}) {
			t.Errorf("kernels right %v: rolled back %v, want the job", right, h.rolledBack)
		}
	}
}

func TestCheck_faultyVerifierBlamesNoWorker(t *testing.T) {
	v, h, logs := newVerifier(t, 0)
	j := jobstest.Fresh(t, 1000, 0)
	if _, err := v.jobTable.Enqueue(t.Context(), []jobs.Job{j}); err != nil {
		t.Fatal(err)
	}
	right := jobstest.ValueAt(j.V1, 1000, true)
	c := &check{
		reason: disputed, id: j.ID, v1: j.V1, iterations: 1000, from: j.Start(), stops: []uint64{1000},
		claims: v.ValueClaims("w/1", &jobs.Report{Iterations: 1000, Progress: jobs.Progress{Value: right}}, nil),
		values: []jobs.Value{{1}}, reference: []jobs.Value{{2}},
	}
	if err := v.finish(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	if now, _, err := v.jobTable.Job(t.Context(), j.ID); err != nil || now.Ended() {
		t.Errorf("the job is %v, %v, want it open", now.Rank, err)
	}
	if len(h.revoked) != 0 || v.Alarms() != 1 || !strings.Contains(logs.String(), "computed two different values") {
		t.Errorf("leases of %v ended, %d alarms, logged:\n%s", h.revoked, v.Alarms(), logs)
	}
	if !areKernelsCorrect() {
		t.Error("the kernels of this machine are wrong")
	}
}

func TestVerifier_memoryIsBounded(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	v, _, _ := newVerifier(t, 1e-9)
	for n := range 3 * maxSuspects {
		id := jobs.ID{0: byte(n), 1: byte(n >> 8), 2: byte(n >> 16)}
		v.mu.Lock()
		v.queueSuspect(id)
		v.mu.Unlock()
		v.Dispute(id, make([]claim, 2*maxClaims)...)
		v.Dispute(id, make([]claim, 2*maxClaims)...)
		v.addAlarm(id, "x")
		v.Completed(string(rune('a'+n%1000)), &jobs.Job{ID: id}, nil)
		v.Completed("one", &jobs.Job{ID: id}, nil)
		if n < 3000 {
			v.quarantine(string(rune('a'+n))+"/1", quarantine.Record{ID: id, Reason: "x"})
		}
	}
	st := v.Status()
	if len(v.suspects) > maxSuspects || st.Disputed > maxDisputes || len(v.byJob) > maxSuspects+maxDisputes || len(st.Alarms) > maxAlarms ||
		len(st.Quarantined) > maxListedQuarantines || len(v.rows) > quarantine.MaxRecords || len(v.workers) > maxRecords {
		t.Errorf("suspects %d, disputes %d, known %d, workers %d", len(v.suspects), st.Disputed, len(v.byJob), len(v.workers))
	}
	if st.Skipped == 0 {
		t.Error("no check was counted as skipped")
	}
}

func TestMarks_onlyKnownJobsChangeAtTheLimit(t *testing.T) {
	jobstest.SkipIfRace(t)
	v, _, _ := newVerifier(t, 0)
	v.mu.Lock()
	defer v.mu.Unlock()
	nthID := func(n int) jobs.ID { return jobs.ID{byte(n), byte(n >> 8), byte(n >> 16)} }

	for n := range maxMarks + 1 {
		v.mark(store.Doubt{ID: nthID(n)})
	}
	v.unmark(nthID(maxMarks + 1))
	if len(v.marks) != maxMarks || v.skipped.Load() != 1 {
		t.Errorf("%d marks and %d skipped checks, want %d and 1", len(v.marks), v.skipped.Load(), maxMarks)
	}

	v.mark(store.Doubt{ID: nthID(0), Disputed: true})
	v.unmark(nthID(1))
	if first, second := v.marks[nthID(0)].kind, v.marks[nthID(1)].kind; first != markDisputed || second != markClear {
		t.Errorf("the changed marks are %d and %d, want %d and %d", first, second, markDisputed, markClear)
	}
}

func TestHistory_reachesBackWithinItsMemory(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	v, _, _ := newVerifier(t, 0)
	now := time.Now()
	v.now = func() time.Time { return now }
	var j jobs.Job
	complete := func(prefix string, workers, each int, from func() *hashlease.Origin) {
		for n := range workers * each {
			binary.BigEndian.PutUint64(j.ID[:], binary.BigEndian.Uint64(j.ID[:])+1)
			v.Completed(fmt.Sprint(prefix, n%workers), &j, from())
		}
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	empty := heap()
	checkMemory := func() {
		t.Helper()
		if got := heap() - empty; got > historyBytes {
			t.Errorf("the history takes %d bytes, want at most %d", got, historyBytes)
		}
	}

	complete("ended", 4, 10_000, func() *hashlease.Origin { return &hashlease.Origin{Trail: make([]hashlease.Claim, 8)} })
	checkMemory()

	now = now.Add(24 * time.Hour)
	complete("busy", 20, maxReports+1000, func() *hashlease.Origin { return nil })
	checkMemory()

	others := len(v.doubtsAbout(func(string) bool { return false }, now))
	if got := len(v.doubtsAbout(func(key string) bool { return key == "busy7" }, now)) - others; got != maxReports {
		t.Errorf("a quarantine reaches %d results, want %d", got, maxReports)
	}
	if !v.wasReportedHere(j.ID) {
		t.Error("the latest result is unknown")
	}
}
