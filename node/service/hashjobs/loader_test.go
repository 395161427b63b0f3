package hashjobs

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// queueWithPeer is a small queue whose peer, b, is played by the test.
type queueWithPeer struct {
	*Queue
	t            *testing.T
	beforeCommit *func() // called in the next transaction, before its commit
}

func newQueueWithPeer(t *testing.T) queueWithPeer {
	t.Helper()
	in := new(func())
	q := smallQueueOn(t, func() {
		if f := *in; f != nil {
			*in = nil
			f()
		}
	})
	if err := q.store.Replica.SetPeer(t.Context(), "b", "", ""); err != nil {
		t.Fatal(err)
	}
	take(t, q, 1) // fills the window for the first time
	return queueWithPeer{q, t, in}
}

// sends delivers rows from the peer, as the engine does.
func (c queueWithPeer) sends(rows ...jobs.Job) {
	c.t.Helper()
	chunk := jobs.Chunk{Peer: "b", Boot: jobs.ID{7}}
	for _, j := range rows {
		chunk.Rows = append(chunk.Rows, jobs.Row{Job: j, LSeq: 1})
	}
	changed, err := c.store.Replica.Receive(context.WithoutCancel(c.t.Context()), chunk)
	if err != nil {
		c.t.Error(err)
	}
	c.Arrived(changed)
}

func (c queueWithPeer) row(id jobs.ID) jobs.Job {
	c.t.Helper()
	j, found, err := c.store.JobTable.Job(context.WithoutCancel(c.t.Context()), id)
	if err != nil || !found {
		c.t.Errorf("Job(%s) = %v, %v", id, found, err)
	}
	return j
}

func (c queueWithPeer) shown(id jobs.ID) string {
	j := c.row(id)
	return fmt.Sprint(j.Rank, " at ", j.Home)
}

// ours enqueues a job at this node, and theirs a job at the peer.
func (c queueWithPeer) ours() jobs.ID { return jobstest.Enqueue(c.t, c.Queue, 1, 3)[0] }

func (c queueWithPeer) theirs() jobs.ID {
	id := c.ours()
	c.peerHas(id)
	return id
}

// Events that may happen to a job at any moment.

func (c queueWithPeer) peerHas(id jobs.ID) {
	j, _ := c.row(id).Rehome("b")
	c.sends(j)
}

func (c queueWithPeer) peerReturns(id jobs.ID) {
	j, _ := c.row(id).Rehome("a")
	c.sends(j)
}

func (c queueWithPeer) peerHasValue(id jobs.ID) {
	j := c.row(id)
	j, _ = j.Complete(jobs.Value{1}, j.CreatedAt)
	c.sends(j)
}

// hasValue reports the value late, from a worker whose lease expired or came from the peer.
func (c queueWithPeer) hasValue(id jobs.ID) {
	j := c.row(id)
	_, err := c.Report(context.WithoutCancel(c.t.Context()), jobstest.Far("late"), []jobs.Report{{
		LeaseRef: jobs.LeaseRef{ID: id}, V1: j.V1, Iterations: j.Iterations, Kind: jobs.ReportValue, Progress: jobs.Progress{Done: j.Iterations, Value: jobs.Value{1}},
	}})
	if err != nil {
		c.t.Error(err)
	}
}

func (c queueWithPeer) cancels(id jobs.ID) {
	if _, err := c.Cancel(context.WithoutCancel(c.t.Context()), []jobs.ID{id}, false, jobs.AckDefault); err != nil {
		c.t.Error(err)
	}
}

func (c queueWithPeer) peerFails(id jobs.ID) {
	j, _ := c.row(id).Fail("why", c.now())
	c.sends(j)
}

func (c queueWithPeer) peerRetries(id jobs.ID) {
	j, _ := c.row(id).Retry(c.now())
	c.sends(j)
}

func (c queueWithPeer) retries(id jobs.ID) {
	if out, err := c.Retry(context.WithoutCancel(c.t.Context()), []jobs.ID{id}, jobs.AckDefault); err != nil || out[0].Err != nil {
		c.t.Error(out, err)
	}
}

// takesOver takes over up to n jobs of the peer, as if it were dead.
func (c queueWithPeer) takesOver(n int) {
	ctx := context.WithoutCancel(c.t.Context())
	page, _, err := c.store.JobTable.Open(ctx, "b", store.Place{}, n)
	if err != nil {
		c.t.Error(err)
	}
	var ids []jobs.ID
	for _, j := range page {
		ids = append(ids, j.ID)
	}
	if _, err := c.store.JobTable.TakeOverJobs(ctx, ids, "b"); err != nil {
		c.t.Error(err)
	}
}

// leases leases all available jobs and returns how often the job was among them.
func (c queueWithPeer) leases(id jobs.ID) int {
	c.t.Helper()
	n := 0
	for _, got := range take(c.t, c.Queue, 1000) {
		if got == id {
			n++
		}
	}
	return n
}

// fates lists events for a job, each with the number of leases expected afterwards.
var fates = map[string]struct {
	befalls func(c queueWithPeer, id jobs.ID)
	want    int
}{
	"nothing":           {func(queueWithPeer, jobs.ID) {}, 1},
	"a late value":      {queueWithPeer.hasValue, 0},
	"a value at a peer": {queueWithPeer.peerHasValue, 0},
	"a cancel":          {queueWithPeer.cancels, 0},
	"goes to the peer":  {queueWithPeer.peerHas, 0},
	"goes and is taken over": {func(c queueWithPeer, id jobs.ID) {
		c.peerHas(id)
		c.takesOver(1)
	}, 1},
	"goes and comes back":         {func(c queueWithPeer, id jobs.ID) { c.peerHas(id); c.peerReturns(id) }, 1},
	"fails":                       {queueWithPeer.peerFails, 0},
	"fails, is tried again":       {func(c queueWithPeer, id jobs.ID) { c.peerFails(id); c.retries(id) }, 1},
	"fails, is tried again there": {func(c queueWithPeer, id jobs.ID) { c.peerFails(id); c.peerRetries(id) }, 1},
	"fails, is tried again, ends": {func(c queueWithPeer, id jobs.ID) { c.peerFails(id); c.retries(id); c.hasValue(id) }, 0},
	"goes, comes back and ends": {func(c queueWithPeer, id jobs.ID) {
		c.peerHas(id)
		c.peerReturns(id)
		c.hasValue(id)
	}, 0},
	"becomes other work": {func(c queueWithPeer, id jobs.ID) {
		j := c.row(id)
		j.V1 = jobs.Value{} // a key was reused with other data: the smaller is kept
		c.sends(j)
	}, 1},
}

// A job that has ended or moved to the peer is not leased, and this node's job is leased once. This
// holds for jobs in the table and on disk, and if an older page enters the table late.
func TestCommits_updateTheLeaseTable(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for fate, f := range fates {
		for _, page := range []string{"", "in the table", "on the disk", "on the disk, too many changed"} {
			t.Run(fate+"/a page read before "+page, func(t *testing.T) {
				t.Parallel()
				c := newQueueWithPeer(t)
				if strings.HasPrefix(page, "on the disk") {
					jobstest.Enqueue(t, c.Queue, 30, 9) // they fill the window
				}
				id := c.ours()
				if on := !c.table.Has(id); on != strings.HasPrefix(page, "on the disk") {
					t.Fatalf("the job waits on the disk: %v", on)
				}
				var r *pageRead
				var rows []jobs.Job
				if page != "" {
					var err error
					r = c.loader.beginRead()
					r.overflowed = strings.HasSuffix(page, "too many changed")
					if rows, _, err = c.store.JobTable.Open(t.Context(), "a", store.PlaceOf(3), 1); err != nil || len(rows) != 1 || rows[0].ID != id {
						t.Fatal(rows, err)
					}
				}
				f.befalls(c, id)
				if r != nil {
					c.mu.Lock()
					c.loader.finishRead(r, rows)
					c.mu.Unlock()
				}
				if got := c.leases(id); got != f.want {
					t.Errorf("the job was leased %d times, want %d; it is %s", got, f.want, c.shown(id))
				}
				if v1 := c.row(id).V1; f.want == 1 && c.table.Work(id).V1 != v1 {
					t.Error("it was leased as other work than it is")
				}
			})
		}
	}
}

func TestPageRead_keepsUpdatingKnownJobsWhenItIsFull(t *testing.T) {
	r := &pageRead{changed: map[jobs.ID]*jobs.Job{}}
	for i := range maxChanged {
		r.recordCommit(&jobs.Job{ID: jobs.ID{1, byte(i >> 8), byte(i)}}, i < 2)
	}
	retried, ended := jobs.Job{ID: jobs.ID{1, 0, 0}, Retries: 1}, jobs.Job{ID: jobs.ID{1, 0, 1}}
	r.recordCommit(&jobs.Job{ID: jobs.ID{2}}, true)
	r.recordCommit(&retried, true)
	r.recordCommit(&ended, false)

	if got, ok := r.newest(jobs.Job{ID: retried.ID}); !ok || got != retried {
		t.Errorf("got %+v and %v, want the retried job", got, ok)
	}
	if _, ok := r.newest(ended); ok || len(r.changed) != maxChanged {
		t.Errorf("got %v for the ended job, and %d known jobs; want false and %d", ok, len(r.changed), maxChanged)
	}
}

// A worker continues with a job that waits on disk.
func TestAdopt_loadsTheJobFromDisk(t *testing.T) {
	c := newQueueWithPeer(t)
	jobstest.Enqueue(t, c.Queue, 30, 9)
	id := c.ours()
	j := c.row(id)
	l := jobs.Lease{LeaseRef: jobs.LeaseRef{ID: id, Fence: jobs.Fence{Boot: jobs.ID{9}, N: 5}}, V1: j.V1, Iterations: j.Iterations}
	if v := jobstest.Says(t, c.Queue, jobstest.Far("has it"), l, jobs.ReportProgress, 5, jobs.Value{5}); v != jobs.Kept || !c.table.Holds(l.LeaseRef) {
		t.Errorf("progress is %v, its lease is valid: %v", v, c.table.Holds(l.LeaseRef))
	}
}

// giveNext answers a fetch of node b for the next n jobs of each priority, and returns how many have moved.
func giveNext(ctx context.Context, q *Queue, n int) (int, error) {
	var f peersync.Fetch
	for priority := range jobs.MaxPriority + 1 {
		f.Wants = append(f.Wants, hashlease.Want{Priority: priority, Before: math.MaxInt64, Jobs: n, Iterations: math.MaxUint64})
	}
	moved, _, err := q.GiveWanted(ctx, "b", f)
	return moved, err
}

// A page enters the table while one of its jobs is moved to the
// peer.
func TestCommits_jobMovedToThePeerIsNotLeased(t *testing.T) {
	c := newQueueWithPeer(t)
	ids := jobstest.Enqueue(t, c.Queue, 3, 1)
	c.loader.window = newWindow(6, 3)
	*c.beforeCommit = func() {
		if err := c.loader.fillWindow(t.Context()); err != nil {
			t.Error(err)
		}
	}
	moved, err := giveNext(t.Context(), c.Queue, 1)
	if err != nil || moved == 0 || *c.beforeCommit != nil {
		t.Fatal(moved, err)
	}
	if home, got := c.row(ids[0]).Home, c.leases(ids[0]); home != "b" || got != 0 {
		t.Errorf("a job of node %s was leased %d times", home, got)
	}
}

// Jobs stay queued here if the disk rejects their move.
func TestGiveWanted_failedCommitKeepsJobsQueued(t *testing.T) {
	r := newRefusingQueue(t, time.Now)
	take(t, r.Queue, 1)
	ids := jobstest.Enqueue(t, r.Queue, 3, 1)
	r.refuse()
	if moved, err := giveNext(t.Context(), r.Queue, 3); err == nil || moved != 0 {
		t.Fatal(moved, err)
	}
	r.accept()
	if got := take(t, r.Queue, 10); len(got) != len(ids) {
		t.Errorf("%d of %d jobs are leased afterwards", len(got), len(ids))
	}
}

// A worker continues with a job that the peer has taken over. If the worker is lost, only the peer
// leases the job, unless the job has moved back.
func TestCommits_halfDoneLeaseSurvivesTakeover(t *testing.T) {
	for fate, f := range map[string]struct {
		befalls func(c queueWithPeer, id jobs.ID)
		want    int
	}{
		"nothing": {func(queueWithPeer, jobs.ID) {}, 0},
		"returns": {queueWithPeer.peerReturns, 1},
		"taken over": {func(c queueWithPeer, _ jobs.ID) {
			c.takesOver(1)
		}, 1},
	} {
		c := newQueueWithPeer(t)
		at := time.Now()
		c.Queue.now = func() time.Time { return at }
		id := c.ours()
		l, _ := jobstest.LeaseTo(t, c.Queue, jobstest.Far("w"))
		jobstest.Says(t, c.Queue, jobstest.Far("w"), l, jobs.ReportProgress, 900, jobs.Value{9})
		c.peerHas(id)
		if v := jobstest.Says(t, c.Queue, jobstest.Far("w"), l, jobs.ReportProgress, 910, jobs.Value{9}); v != jobs.Kept {
			t.Errorf("%s: verdict %d on progress of a job that is half done, want kept", fate, v)
		}
		f.befalls(c, id)
		at = at.Add(leaseTTL + time.Second)
		for _, lost := range []time.Duration{0, time.Second} {
			if err := c.step(t.Context(), at.Add(lost)); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.leases(id); got != f.want {
			t.Errorf("%s: a job of node %s was leased %d times when its worker was lost, want %d", fate, c.row(id).Home, got, f.want)
		}
		if j := c.row(id); int(j.Lost) != f.want {
			t.Errorf("%s: %d workers of the job were lost, want %d", fate, j.Lost, f.want)
		}
	}
}

// A key was reused with other data, and the table got the change out of order, or not at all. A
// report corrects the table.
func TestCommits_reportCorrectsTheTableAfterKeyReuse(t *testing.T) {
	c := newQueueWithPeer(t)
	id := c.ours()
	l, _ := jobstest.LeaseTo(t, c.Queue, jobstest.Far("w"))
	j := c.row(id)
	j.V1 = jobs.Value{} // the smaller is kept
	if _, err := c.store.Replica.Receive(t.Context(), jobs.Chunk{Peer: "b", Boot: jobs.ID{7}, Rows: []jobs.Row{{Job: j, LSeq: 1}}}); err != nil {
		t.Fatal(err)
	}
	if v := jobstest.Says(t, c.Queue, jobstest.Far("w"), l, jobs.ReportValue, l.Iterations, jobs.Value{1}); v != jobs.Lost {
		t.Fatalf("a value of other work is %v, want lost", v)
	}
	if err := c.step(t.Context(), c.now()); err != nil {
		t.Fatal(err)
	}
	if got := take(t, c.Queue, 10); !slices.Equal(got, []jobs.ID{id}) || c.table.Work(id).V1 != j.V1 {
		t.Errorf("leased afterwards: %v of %v, want the job as it is in its row", got, c.table.Work(id).V1)
	}
}

// A lease does not expire while a slow disk writes the reported value.
func TestCommits_leaseSurvivesASlowCommit(t *testing.T) {
	c := newQueueWithPeer(t)
	at := time.Now()
	c.Queue.now = func() time.Time { return at }
	c.ours()
	l, _ := jobstest.LeaseTo(t, c.Queue, jobstest.Far("w"))
	at = at.Add(leaseTTL - time.Second)
	*c.beforeCommit = func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if lost := c.table.Expire(at.Add(leaseTTL - time.Second)); len(lost) > 0 {
			t.Error("the lease ended, and the job may be leased once more")
		}
	}
	if v := jobstest.Says(t, c.Queue, jobstest.Far("w"), l, jobs.ReportValue, l.Iterations, jobs.Value{1}); v != jobs.Kept || *c.beforeCommit != nil {
		t.Errorf("the value is %v, want kept", v)
	}
}

// A worker that guesses another worker's lease cannot renew the lease with a wrong value.
func TestCommits_wrongValueDoesNotRenewAGuessedLease(t *testing.T) {
	c := newQueueWithPeer(t)
	at := time.Now()
	c.Queue.now = func() time.Time { return at }
	c.ours()
	l, _ := jobstest.LeaseTo(t, c.Queue, jobstest.Far("dead"))
	guessed := l
	guessed.V1 = jobs.Value{}
	at = at.Add(leaseTTL - time.Second)
	if v := jobstest.Says(t, c.Queue, jobstest.Far("w"), guessed, jobs.ReportValue, l.Iterations, jobs.Value{1}); v != jobs.Lost {
		t.Errorf("a value of other work is %v, want lost", v)
	}
	if lost := c.table.Expire(at.Add(2 * time.Second)); len(lost) != 1 {
		t.Error("the lease of a dead worker goes on")
	}
}

// A take-over may bring more jobs than one worker can hold.
func TestCommits_takeoverWakesOtherWorkers(t *testing.T) {
	c := newQueueWithPeer(t)
	c.theirs()
	c.theirs()
	got := make(chan int, 1)
	go func() {
		l, _ := c.Lease(t.Context(), jobstest.Far("waits"), jobs.Capacity{Jobs: 2, Iterations: 1, Wait: jobs.MaxWait})
		got <- len(l)
	}()
	for waiting := 0; waiting == 0; {
		c.mu.Lock()
		waiting = c.waiters
		c.mu.Unlock()
		runtime.Gosched()
	}
	c.takesOver(2)
	select {
	case n := <-got:
		if n == 0 {
			t.Error("a worker that waits got nothing")
		}
	case <-time.After(jobs.MaxWait / 2):
		t.Error("a worker waits on, and two jobs wait for one")
	}
}
