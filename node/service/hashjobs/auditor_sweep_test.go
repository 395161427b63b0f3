package hashjobs

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// sweptChain is a queue whose peer is down, and a job that the worker "author" has computed wrongly up to 500.
type sweptChain struct {
	*verifiedQueue
	lease jobs.Lease
}

func newSweptChain(t *testing.T) sweptChain {
	a := newVerifiedQueue(t, 0)
	c := sweptChain{a, a.reportWrong("author", jobs.ReportHandBack, 500)}
	c.must(a.store.Replica.SetPeer(t.Context(), "b", "", ""))
	return c
}

func (c sweptChain) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c sweptChain) row() jobs.Job {
	j, _, err := c.store.JobTable.Job(c.t.Context(), c.lease.ID)
	c.must(err)
	return j
}

// do applies the events, which are separated by spaces.
func (c sweptChain) do(events string) {
	ctx, ids := c.t.Context(), []jobs.ID{c.lease.ID}
	row := quarantine.Record{Subject: quarantine.Subject{Worker: "author"}, Turn: 1, Barred: true, Since: time.Now().Add(time.Second)}
	peer := func() queueWithPeer { return queueWithPeer{Queue: c.Queue, t: c.t} }
	for event := range strings.FieldsSeq(events) {
		var err error
		switch event {
		case "quarantine":
			err = c.verifier.OrderQuarantine(ctx, api.QuarantineAdd, "author", "", "")
		case "quarantineOther":
			err = c.verifier.OrderQuarantine(ctx, api.QuarantineAdd, "other", "", "")
		case "learnLifted":
			row.Turn, row.Barred = 2, false
			err = c.TakeQuarantines(ctx, []quarantine.Record{row})
		case "commitOnly":
			err = c.store.Replica.Distrust(ctx, store.Distrust{Quarantines: []quarantine.Record{row}})
		case "as0.9.0":
			err = c.store.Replica.SetSweepStage(ctx, store.SweepNone)
		case "confirm":
			_, sum := c.Quarantines()
			err = c.verifier.EndSweep(ctx, sum)
		case "restart":
			c.restart()
		case "unload":
			c.table.Remove(c.lease.ID)
		case "leave":
			_, err = c.store.JobTable.GiveAway(ctx, ids, "b")
		case "takeOver":
			_, err = c.store.JobTable.TakeOverJobs(ctx, ids, "b")
		case "return":
			j, _ := c.row().Rehome("a")
			peer().sends(j)
		case "merge":
			j, _ := c.row().Advance(jobs.Progress{Done: 600})
			peer().sends(j)
		case "advance":
			c.fromPeer(c.lease.ID, jobs.Progress{Done: 700})
		default:
			c.t.Fatalf("unknown event %q", event)
		}
		c.must(err)
	}
}

func TestSweep_restartsAChainOnceUnlessItsAuthorsAreInnocent(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		events   string
		done     uint64
		restarts uint32
	}{
		{"unload quarantine", 1, 1},
		{"restart quarantine", 1, 1},
		{"commitOnly restart", 1, 1},
		{"commitOnly as0.9.0 restart advance restart", 700, 1},
		{"learnLifted", 1, 1},
		{"leave return quarantine", 1, 1},
		{"leave quarantine return", 1, 1},
		{"leave quarantine restart takeOver", 1, 1},
		{"merge quarantineOther", 1, 1},
		{"quarantineOther merge", 1, 1},
		{"restart quarantine advance restart", 700, 1},
		{"restart quarantine advance quarantineOther", 1, 2},
		{"quarantineOther restart", 500, 0},
		{"leave quarantineOther confirm restart return", 500, 0},
	} {
		t.Run(tc.events, func(t *testing.T) {
			c := newSweptChain(t)
			c.do(tc.events)
			if j := c.row(); j.Start().Done != tc.done || j.Restarts != tc.restarts {
				t.Errorf("at %d after %d restarts, want %d after %d", j.Start().Done, j.Restarts, tc.done, tc.restarts)
			}
			if n := strings.Count(c.logs.String(), "progress discarded"); n != int(tc.restarts) {
				t.Errorf("%d restarts are logged, want %d", n, tc.restarts)
			}
		})
	}
}

// An innocent worker finishes a chain from wrong progress, under a lease that no rollback ends.
func TestSweep_valueWithUnknownAuthorIsRecomputed(t *testing.T) {
	for _, tc := range []struct{ before, after string }{
		{"restart", "quarantine"},
		{"leave quarantine", ""},
		{"quarantine confirm leave", ""},
	} {
		t.Run(tc.before, func(t *testing.T) {
			c := newSweptChain(t)
			c.do(tc.before)
			c.value("good", c.lease, false)
			c.do(tc.after)
			c.check()
			c.want(c.lease, true)
		})
	}
}

func TestSweep_noLeaseIsAdoptedUntilThePeerConfirms(t *testing.T) {
	c := newSweptChain(t)
	for _, tc := range []struct {
		events string
		want   jobs.Verdict
	}{{"quarantineOther", jobs.Lost}, {"confirm", jobs.Kept}} {
		c.do(tc.events)
		if got := jobstest.Says(t, c.Queue, jobstest.Elsewhere("good"), c.lease, jobs.ReportProgress, 600, jobs.Value{}); got != tc.want {
			t.Errorf("after %s: %v, want %v", tc.events, got, tc.want)
		}
	}
}

func TestQuarantine_newJobUsesNoEarlierResultUntilThatIsRecomputed(t *testing.T) {
	for name, beforeLookup := range map[string]func(*verifiedQueue){
		"running":   func(*verifiedQueue) {},
		"restarted": (*verifiedQueue).restart,
	} {
		t.Run(name, func(t *testing.T) {
			a := newVerifiedQueue(t, 0)
			compute := func(worker string, isRight bool) jobs.Job {
				j := jobstest.Fresh(t, minPrefix, 0)
				if _, err := a.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
					t.Fatal(err)
				}
				a.reportAt(worker, a.leaseTo(worker), jobs.ReportValue, j.Iterations, isRight)
				return j
			}
			// wantReuse checks a job that repeats j, and a longer one.
			wantReuse := func(when string, j jobs.Job, want bool) {
				t.Helper()
				beforeLookup(a)
				if err := a.preloadCache(t.Context()); err != nil {
					t.Fatal(err)
				}
				var value jobs.Value
				if want {
					value = jobstest.ValueAt(j.V1, j.Iterations, true)
				}
				if got := a.withCachedProgress(j).Result; got != value {
					t.Errorf("%s: a repeated job has the result %x, want %x", when, got[:], value[:])
				}
				j.Iterations++
				if got := a.withCachedProgress(j).Checkpoint.Value; got != value {
					t.Errorf("%s: a longer job resumes from %x, want %x", when, got[:], value[:])
				}
			}
			spoiled := compute(a.node, false)
			if err := a.OrderQuarantine(t.Context(), api.QuarantineAdd, a.node, "", ""); err != nil {
				t.Fatal(err)
			}
			wantReuse("after the quarantine", spoiled, false)
			a.check()
			wantReuse("after the recomputation", spoiled, true)
			wantReuse("for a later result", compute("honest", true), true)
		})
	}
}
