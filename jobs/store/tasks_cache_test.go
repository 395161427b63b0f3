package store

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store/dbtest"
)

// cacheFixture is a store with the program job id.
type cacheFixture struct {
	*Store
	t  *testing.T
	id jobs.ID
}

func newCacheFixture(t *testing.T, isPaired bool, o jobs.TaskSpec) *cacheFixture {
	s, err := Open(t.Context(), dbtest.Dir(t), Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", Now: func() time.Time { return time.Now().UTC() }})
	if err != nil {
		t.Fatal(err)
	}
	f := &cacheFixture{s, t, jobs.ID{1}}
	t.Cleanup(func() { jobstest.Check(f.t, s.Close()) })
	if isPaired {
		jobstest.Check(f.t, s.Replica.SetPeer(t.Context(), "b", "", ""))
	}
	o.ID, o.Action.Kind = f.id, "k"
	jobstest.Must(s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{o}))
	return f
}

func (f *cacheFixture) lease() (ticket string) {
	out, err := f.Leases.LeaseJob(f.t.Context(), f.id, "w", time.Minute)
	jobstest.Check(f.t, err)
	return out.Ticket
}

func (f *cacheFixture) report(r jobs.TaskReport) {
	out, err := f.Leases.Report(f.t.Context(), []jobs.TaskReport{r})
	jobstest.Check(f.t, err)
	jobstest.Check(f.t, out[0].Err)
}

// wantCached fails unless the cache has the job exactly as the database has it, or, without isCached, not at all.
func (f *cacheFixture) wantCached(after string, isCached bool) {
	f.t.Helper()
	l := f.leased.get(f.id)
	if (l != nil) != isCached || len(f.leased.byN) != len(f.leased.byID) {
		f.t.Fatalf("after %s: cached = %v, want %v", after, l != nil, isCached)
	}
	if l == nil {
		return
	}
	r, err := scanRow(f.lookup(f.t.Context(), getSQL, f.id[:]))
	jobstest.Check(f.t, err)
	task, err := scanTask(f.lookup(f.t.Context(), taskByIDSQL, f.id[:]))
	jobstest.Check(f.t, err)
	if !reflect.DeepEqual(l.row.toReplicated(), r.toReplicated()) || !reflect.DeepEqual(l.task.taskRow, task) {
		f.t.Errorf("after %s the cache has\n%+v\n%+v\nand the database\n%+v\n%+v", after, l.row, l.task.taskRow, r, task)
	}
}

func TestLeaseCache_equalsTheDatabaseAfterEachChange(t *testing.T) {
	for _, isPaired := range []bool{false, true} {
		f, ctx := newCacheFixture(t, isPaired, jobs.TaskSpec{Name: "caf\xe9", Retries: 3, Worker: "w", TTL: time.Minute}), t.Context()
		f.wantCached("a submission with a lease", true)
		ticket := f.lease()
		jobstest.Must(f.Leases.RenewTask(ctx, ticket, time.Hour, 0.5))
		f.wantCached("a renewal", true)
		jobstest.Must(f.TaskTable.Submit(ctx, []jobs.TaskSpec{{ID: f.id, Action: jobs.Action{Kind: "k"}, Needs: jobs.Needs{Cores: 2}}}))
		f.wantCached("new needs", true)
		f.report(jobs.TaskReport{Ticket: ticket, Error: "exit 1"})
		f.wantCached("a failure", false)
		f.lease()
		f.wantCached("a second lease", true)
		jobstest.Check(f.t, f.Leases.ExpireLeases(ctx, f.LeaseTime().Add(time.Hour)))
		f.wantCached("an expiry", false)
		f.lease()
		jobstest.Must(f.JobTable.Record(ctx, []Fact{{ID: f.id, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Cancel(at()) }}}))
		f.wantCached("a cancellation", false)
	}
}

func TestLeaseCache_ignoresARolledBackChange(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	err := f.write(t.Context(), 1, func(w *writer) error {
		r, _, err := w.rows.get(f.id)
		jobstest.Check(f.t, err)
		jobstest.Must(w.leases.leaseTo(&jobs.TaskSpec{Worker: "w", TTL: time.Minute}, r))
		return fmt.Errorf("a later write fails")
	})
	if task, _, _ := f.TaskTable.Task(t.Context(), f.id); err == nil || task.Phase != jobs.Ready {
		t.Errorf("the write returned %v, and the phase is %d", err, task.Phase)
	}
	if out, err := f.Leases.LeaseJob(t.Context(), f.id, "other", time.Minute); err != nil || out.Ticket == "" {
		t.Errorf("the next transaction sees the rolled back lease (%v)", err)
	}
}

func TestLeasedTask_readsOnlyALargeActionFromTheDatabase(t *testing.T) {
	for size, needsDatabase := range map[int]bool{10: false, maxCachedAction: true} {
		arg := strings.Repeat("x", size)
		f := newCacheFixture(t, true, jobs.TaskSpec{Action: jobs.Action{Args: []jobs.Arg{jobs.Arg(arg)}}})
		ticket := f.lease()
		if l, err := f.Leases.LeasedTask(t.Context(), ticket); err != nil || !strings.Contains(string(l.Task.Action), arg) {
			t.Errorf("argument of %d bytes: action of %d bytes, %v", size, len(l.Task.Action), err)
		}
		jobstest.Check(f.t, f.read.Close())
		if _, err := f.Leases.LeasedTask(t.Context(), ticket); (err != nil) != needsDatabase {
			t.Errorf("argument of %d bytes, without readers: %v", size, err)
		}
	}
}

func TestReport_completionWritesTheTaskOnce(t *testing.T) {
	f := newCacheFixture(t, true, jobs.TaskSpec{Name: "a"})
	ticket := f.lease()
	jobstest.Must(f.w.db.conn.ExecContext(t.Context(), `
CREATE TEMP TABLE updates (n);
CREATE TEMP TRIGGER count_updates AFTER UPDATE ON tasks BEGIN INSERT INTO updates VALUES (new.n); END`))
	f.report(jobs.TaskReport{Ticket: ticket, Output: jobs.Delivered(jobs.EmptyContent)})
	if n, err := f.w.db.int(t.Context(), "SELECT count(*) FROM updates"); n != 1 || err != nil {
		t.Errorf("%d updates of the task (%v), want 1", n, err)
	}
}

func TestTallyCache_forgetsARolledBackOrDeletedTally(t *testing.T) {
	order := jobs.TaskSpec{ID: jobs.ID{2}, Action: jobs.Action{Kind: "k"}, Tags: jobs.Tags{Run: "r"}}
	for name, forget := range map[string]func(*cacheFixture){
		"rolled back": func(f *cacheFixture) {
			j, action, err := order.Job()
			jobstest.Check(f.t, err)
			_ = f.write(t.Context(), 1, func(w *writer) error { // fails on purpose
				jobstest.Must(w.intake.submit(&order, j, action, submitter{}))
				return fmt.Errorf("a later write fails")
			})
		},
		"deleted": func(f *cacheFixture) {
			earlier := order
			earlier.ID = jobs.ID{3}
			jobstest.Must(f.TaskTable.Submit(t.Context(), []jobs.TaskSpec{earlier}))
			cancel := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Cancel(at()) }
			jobstest.Must(f.JobTable.Record(t.Context(), []Fact{{ID: earlier.ID, Apply: cancel}}))
		},
	} {
		f := newCacheFixture(t, false, jobs.TaskSpec{})
		forget(f)
		jobstest.Must(f.TaskTable.Submit(t.Context(), []jobs.TaskSpec{order}))
		var counted int
		jobstest.Check(f.t, f.read.QueryRow("SELECT coalesce(sum(jobs), 0) FROM tallies WHERE run = 'r' AND rank = 0").Scan(&counted))
		if counted != 1 {
			t.Errorf("%s: the run has %d open jobs in its tally, want 1", name, counted)
		}
	}
}

// Requests in one transaction share INSERT statements. Each still sees the jobs of the earlier ones.
func TestCommitBatch_aChangeSeesTheJobsGatheredBeforeIt(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	f.running.Store(true) // the test takes the place of Run
	defer f.running.Store(false)
	var batch []*op
	errs := make(chan error)
	queue := func(write func() error) {
		go func() { errs <- write() }()
		batch = append(batch, <-f.ops)
	}
	var seen []int
	for id := range byte(5) {
		queue(func() error {
			_, err := f.TaskTable.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{2 + id}, Action: jobs.Action{Kind: "k"}}})
			return err
		})
		if id%2 == 0 {
			continue
		}
		queue(func() error {
			return f.write(t.Context(), 1, func(w *writer) error {
				n, err := w.db.int(t.Context(), "SELECT count(*) FROM jobs")
				seen = append(seen, n)
				return err
			})
		})
	}
	f.commitBatch(batch)
	for range batch {
		jobstest.Check(f.t, <-errs)
	}
	if want := []int{3, 5}; !slices.Equal(seen, want) {
		t.Errorf("the changes saw %v jobs, want %v", seen, want)
	}
	if n, err := f.w.db.int(t.Context(), "SELECT count(*) FROM jobs JOIN tasks USING (n)"); n != 6 || err != nil {
		t.Errorf("%d jobs are stored (%v), want 6", n, err)
	}
}
