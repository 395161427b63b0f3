package hashjobs

import (
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/quarantine"
	"workmanager/web/api"
)

// completeBy has a worker complete n new jobs, every second one wrongly if it is "liar". It returns the right values.
func (a *verifiedQueue) completeBy(worker string, n int) map[jobs.ID]jobs.Value {
	a.t.Helper()
	batch := make([]jobs.Job, n)
	for i := range batch {
		batch[i] = jobstest.Fresh(a.t, 2, 0)
	}
	jobstest.Must(a.Enqueue(a.t.Context(), batch, jobs.AckDefault))

	right := map[jobs.ID]jobs.Value{}
	var reports []jobs.Report
	leases, _ := a.grant(jobstest.Elsewhere(worker), jobs.Capacity{Jobs: n, Iterations: 1 << 40})
	for i, l := range leases {
		right[l.ID] = jobstest.ValueAt(l.V1, l.Iterations, true)
		reports = append(reports, valueReport(l, worker != "liar" || i%2 == 0))
	}
	jobstest.Must(a.Report(a.t.Context(), jobstest.Elsewhere(worker), reports))
	return right
}

func valueReport(l jobs.Lease, isRight bool) jobs.Report {
	value := jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, isRight)}
	return jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue, Progress: value}
}

func (a *verifiedQueue) quarantineLiar() {
	jobstest.Check(a.t, a.OrderQuarantine(a.t.Context(), api.QuarantineAdd, "liar", "", ""))
}

func (a *verifiedQueue) wantConsumed(key string, n int) []jobs.Result {
	a.t.Helper()
	got, _, err := a.Consume(a.t.Context(), 10_000, key)
	if err != nil || len(got) != n {
		a.t.Fatalf("consumed %d results (%v), want %d", len(got), err, n)
	}
	return got
}

// Guarantee: wrong-values.
func TestConsume_waitsForDoubtedResults(t *testing.T) {
	const pulled, doubted = 4, 1100
	a := newVerifiedQueue(t, 0)
	a.completeBy("liar", pulled)
	a.wantConsumed("key", pulled)
	right := a.completeBy("liar", doubted)
	a.completeBy("good", 3)
	a.quarantineLiar()
	a.restart()

	if got := a.verifier.Status().Doubted; got != pulled+doubted {
		t.Errorf("%d results are doubted, want %d", got, pulled+doubted)
	}
	for _, d := range jobstest.Must(a.store.Replica.Doubts(t.Context(), doubted)) {
		if _, isHeld := right[d.ID]; !isHeld {
			t.Fatal("a pulled result is recomputed before a held one")
		}
	}
	a.wantConsumed("key", pulled)

	// This pull stays open, with its position beyond the doubted results.
	passing := jobstest.Must(a.HandOut(t.Context(), 10, ""))
	defer passing.Settle(true)
	if len(passing.Results) != 3 {
		t.Fatalf("%d results pass the doubted ones, want 3", len(passing.Results))
	}

	a.check()
	for _, r := range a.wantConsumed("", doubted) {
		if r.Value != right[r.ID] {
			t.Fatalf("job %s has a wrong value", r.ID)
		}
	}
}

func TestConsume_waitsForAResultThatTheQuarantineOvertook(t *testing.T) {
	a := newVerifiedQueue(t, 0)
	liar := jobstest.Elsewhere("liar")
	jobstest.Enqueue(t, a.Queue, 1, 0)
	leases, _ := a.grant(liar, jobs.Capacity{Jobs: 1})
	batch := a.applyReports(liar, []jobs.Report{valueReport(leases[0], false)})
	a.quarantineLiar()
	jobstest.Must(a.store.JobTable.Record(t.Context(), batch.facts))

	a.wantConsumed("", 0)
	a.check()
	a.want(leases[0], true)
	a.wantConsumed("", 1)
}

func TestConsume_holdEndsAnHourAfterTheQuarantine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newVerifiedQueue(t, 0)
		a.completeBy("liar", 2)
		a.completeBy("good", 1)
		atPeer := quarantine.Record{Subject: quarantine.Subject{Worker: "liar"}, Turn: 1, Barred: true, Since: time.Now(), Node: "b"}
		time.Sleep(59 * time.Minute)
		jobstest.Check(t, a.TakeQuarantines(t.Context(), []quarantine.Record{atPeer}))
		a.wantConsumed("", 1)
		time.Sleep(time.Minute)
		a.wantConsumed("", 2)
	})
}

func TestDoubts_beginWithTheNewestResultOfEachWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newVerifiedQueue(t, 0)
		var newest []map[jobs.ID]jobs.Value
		for _, worker := range []string{"first", "second"} {
			a.completeBy(worker, 20)
			time.Sleep(time.Second)
			newest = append(newest, a.completeBy(worker, 1))
			jobstest.Check(t, a.OrderQuarantine(t.Context(), api.QuarantineAdd, worker, "", ""))
		}

		doubts := jobstest.Must(a.store.Replica.Doubts(t.Context(), 2))
		for i, want := range newest {
			if _, ok := want[doubts[i].ID]; !ok {
				t.Errorf("recheck %d is not of that worker's newest result", i)
			}
		}
	})
}
