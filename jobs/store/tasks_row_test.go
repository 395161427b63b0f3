package store_test

import (
	"bytes"
	"crypto/sha512"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/storetest"
)

// taskStore is a store with a fake clock and helpers for program jobs.
type taskStore struct {
	*store.Store
	t   *testing.T
	now time.Time
	dir string

	limits     jobs.Limits
	mayReplace func(store.Successor) bool
	attached   map[jobs.ID][][]byte // attached files
}

func newTaskStore(t *testing.T) *taskStore { return newLimitedTaskStore(t, jobs.Limits{}) }

func newLimitedTaskStore(t *testing.T, limits jobs.Limits) *taskStore {
	k := &taskStore{t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), dir: dbtest.Dir(t), limits: limits, attached: map[jobs.ID][][]byte{}}
	k.open()
	return k
}

func (k *taskStore) open() {
	k.t.Helper()
	s := mustOpen(k.t, k.dir, store.Options{Node: "a", Now: func() time.Time { return k.now }, KeepContents: time.Hour, Limits: k.limits, MayReplace: k.mayReplace})
	k.Store = s
	k.t.Cleanup(func() { _ = s.Close() }) // some tests have closed it
}

// expire ends the leases, retry delays and blobs that are due.
func (k *taskStore) expire() error {
	k.Leases.TakeOutage() // a commit that was slow in real time must not postpone an expiry
	return errors.Join(k.Leases.ExpireLeases(k.t.Context(), k.LeaseTime()), k.Leases.ExpireBlobs(k.t.Context(), k.now))
}

// upload receives b. The caller must release the result.
func (k *taskStore) upload(b []byte) *store.Upload {
	k.t.Helper()
	u, err := k.Blobs.Upload(k.t.Context(), bytes.NewReader(b), 1<<30)
	if err != nil {
		k.t.Fatal(err)
	}
	return u
}

// submit submits a "copy" job with an input and attached files.
func (k *taskStore) submit(id byte, input []byte, files ...[]byte) jobs.Job {
	k.t.Helper()
	u := k.upload(input)
	defer u.Release()
	o := jobs.TaskSpec{ID: jobs.ID{id}, Name: fmt.Sprint("job ", id), Retries: 1, Action: jobs.Action{Kind: "copy"}, Input: u}
	for i, b := range files {
		f := k.upload(b)
		defer f.Release()
		o.Files = append(o.Files, jobs.TaskSpecFile{Path: fmt.Sprint("file", i), Upload: f})
	}
	k.attached[o.ID] = files
	out, err := k.TaskTable.Submit(k.t.Context(), []jobs.TaskSpec{o})
	if err != nil {
		k.t.Fatal(err)
	}
	return out[0].Job
}

func (k *taskStore) lease(worker string) *jobs.TaskLease {
	k.t.Helper()
	l, err := k.Leases.LeaseTask(k.t.Context(), jobs.LeaseQuery{Kind: "copy", Worker: worker, TTL: 10 * time.Second}, func(jobs.ID, *jobs.Task) bool { return false })
	if err != nil {
		k.t.Fatal(err)
	}
	return l
}

func (k *taskStore) complete(ticket string, output []byte) (jobs.Outcome, error) {
	k.t.Helper()
	u, err := k.Leases.UploadOutput(k.t.Context(), ticket, bytes.NewReader(output), 1<<30)
	if err != nil {
		return jobs.Outcome{}, err
	}
	defer u.Release()
	return storetest.Report(k.t.Context(), k.Store, jobs.TaskReport{Ticket: ticket, Output: u, Type: "text/plain"})
}

func (k *taskStore) job(id jobs.ID) jobs.Job {
	k.t.Helper()
	j, found, err := k.Job(k.t.Context(), id)
	if err != nil || !found {
		k.t.Fatal(found, err)
	}
	return j
}

// files returns the number of blob files.
func (k *taskStore) files() int {
	k.t.Helper()
	found, err := filepath.Glob(filepath.Join(k.dir, "content", "??", "*"))
	if err != nil {
		k.t.Fatal(err)
	}
	return len(found)
}

// The sizes cover empty blobs, inline blobs and files.
func TestTask_inputToOutputForAllBlobSizes(t *testing.T) {
	t.Parallel()
	for _, size := range []int{0, 1, blobstore.SmallBytes, blobstore.SmallBytes + 1, blobstore.MediumBytes, 1 << 20} {
		k := newTaskStore(t)
		input := bytes.Repeat([]byte("x"), size)
		j := k.submit(1, input)
		if j.Rank != jobs.Open || j.Kind != "copy" || j.Home != "" {
			t.Fatalf("submitted: %+v", j)
		}
		l := k.lease("w")
		if l == nil || l.Job.ID != j.ID || l.Task.Name != "job 1" || l.Task.Attempt != 1 || !strings.Contains(string(l.Task.Action), `"kind":"copy"`) {
			t.Fatalf("leased %+v", l)
		}
		if again := k.lease("v"); again != nil {
			t.Error("one job was leased twice")
		}
		f, err := k.Blobs.Input(t.Context(), l.Job)
		if got := storetest.ReadFile(t, f, err); !bytes.Equal(got, input) {
			t.Errorf("an input of %d bytes has %d", size, len(got))
		}
		output := append([]byte("the output of "), input...)
		out, err := k.complete(l.Ticket, output)
		if err != nil || out.Job.Rank != jobs.Completed || out.Job.Result != sha512.Sum512(output) {
			t.Fatalf("completed: %+v, %v", out, err)
		}
		if f, err = k.Blobs.Output(t.Context(), out.Job); !bytes.Equal(storetest.ReadFile(t, f, err), output) || f.Type != "text/plain" {
			t.Error("wrong output")
		}
		if _, err := k.Blobs.Input(t.Context(), out.Job); jobs.CodeOf(err) != jobs.CodeNotCompleted {
			t.Errorf("the input of a completed job: %v", err)
		}
		if again, err := k.complete(l.Ticket, []byte("another")); err != nil || !again.Existed || again.Job.Result != out.Job.Result {
			t.Errorf("a second output: %+v, %v", again, err)
		}
		k.submit(1, input) // a completed job must not keep the input again
		if want := map[bool]int{true: 1}[len(output) > blobstore.SmallBytes]; k.files() != want {
			t.Errorf("size %d: %d files are left, want %d", size, k.files(), want)
		}

		k.now = k.now.Add(2 * time.Hour) // the output has expired
		if err := k.expire(); err != nil || k.files() != 0 {
			t.Errorf("%d files are left (%v)", k.files(), err)
		}
		if _, err := k.Blobs.Output(t.Context(), out.Job); jobs.CodeOf(err) != jobs.CodeNotCompleted || !strings.Contains(err.Error(), "1h0m0s") {
			t.Errorf("an expired output: %v", err)
		}
	}
}

func TestTask_failureIsRetriedAfterDelayThenFinal(t *testing.T) {
	k := newTaskStore(t)
	j := k.submit(1, nil)
	for try := range 2 {
		l := k.lease("w")
		if l == nil {
			t.Fatalf("try %d: nothing to lease", try)
		}
		if _, err := storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: l.Ticket, Error: fmt.Sprint("exit ", try), Final: false}); err != nil {
			t.Fatal(err)
		}
		if k.lease("w") != nil {
			t.Error("it was leased again at once")
		}
		if _, err := storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: l.Ticket, Error: "again", Final: false}); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
			t.Errorf("it failed twice: %v", err)
		}
		k.now = k.now.Add(1100 * time.Millisecond)
		if err := k.expire(); err != nil {
			t.Fatal(err)
		}
	}
	if j := k.job(j.ID); j.Rank != jobs.Failed || j.Err != "exit 1" || j.Attempts != 2 {
		t.Errorf("after two failures: %+v", j)
	}
	if task, _, err := k.TaskTable.Task(t.Context(), j.ID); err != nil || len(task.Tries) != 2 || task.Tries[0].Error != "exit 0" || task.Tries[0].Worker != "w" {
		t.Errorf("attempts: %+v, %v", task.Tries, err)
	}
}

func TestTask_retryWorksUntilInputExpires(t *testing.T) {
	k := newTaskStore(t)
	input := make([]byte, 10_000)
	j := k.submit(1, input)
	fail := func() {
		t.Helper()
		l := k.lease("w")
		if _, err := storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: l.Ticket, Error: "exit 3: no space", Final: true}); err != nil {
			t.Fatal(err)
		}
	}
	retry := []store.Fact{{ID: j.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) }}}
	fail()
	if j := k.job(j.ID); j.Rank != jobs.Failed || j.Err != "exit 3: no space" || j.Attempts != 1 {
		t.Errorf("failed: %+v", j)
	}
	k.now = k.now.Add(time.Minute)
	if out, err := k.JobTable.Record(t.Context(), retry); err != nil || !out[0].Changed {
		t.Fatalf("retry: %+v, %v", out, err)
	}
	if due, err := k.TaskTable.OldestTask(t.Context(), j.Kind); err != nil || k.now.Sub(due) > time.Second {
		t.Errorf("the job has been due since %v (%v), want since its retry at %v", due, err, k.now)
	}
	f, err := k.Blobs.Input(t.Context(), k.job(j.ID))
	if !bytes.Equal(storetest.ReadFile(t, f, err), input) {
		t.Error("wrong input")
	}
	fail()
	k.now = k.now.Add(2 * time.Hour)
	if err := k.expire(); err != nil || k.files() != 0 {
		t.Errorf("%d files are left (%v)", k.files(), err)
	}
	out, err := k.JobTable.Record(t.Context(), retry)
	if err != nil || out[0].Changed || jobs.CodeOf(out[0].Err) != jobs.CodeNotFailed || !strings.Contains(out[0].Err.Error(), "submit it again") {
		t.Errorf("a retry without the input: %+v, %v", out, err)
	}
}

func TestTask_failsAfterMaxExpiredLeases(t *testing.T) {
	k := newTaskStore(t)
	j := k.submit(1, nil)
	var first string
	for i := range jobs.MaxLost {
		l := k.lease(fmt.Sprint("w", i))
		if l == nil {
			t.Fatalf("loss %d: nothing to lease", i)
		}
		if i == 0 {
			first = l.Ticket
		}
		k.now = k.now.Add(9 * time.Second)
		if _, err := k.Leases.RenewTask(t.Context(), l.Ticket, 10*time.Second, 0.5); err != nil {
			t.Fatal(err)
		}
		k.now = k.now.Add(9 * time.Second)
		if err := k.expire(); err != nil || k.lease("x") != nil {
			t.Fatalf("a renewed lease has ended (%v)", err)
		}
		k.now = k.now.Add(2 * time.Second)
		if err := k.expire(); err != nil {
			t.Fatal(err)
		}
	}
	if j := k.job(j.ID); j.Rank != jobs.Failed || !strings.Contains(j.Err, "5 workers") {
		t.Errorf("after %d losses: %+v", jobs.MaxLost, j)
	}
	if _, err := k.Leases.RenewTask(t.Context(), first, time.Second, 0); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
		t.Errorf("Renew() of a lost job: %v", err)
	}
	if out, err := k.complete(first, []byte("late")); err != nil || out.Job.Rank != jobs.Completed {
		t.Errorf("a late output: %+v, %v", out, err)
	}
}

func TestTask_reportAfterExpiryReplacesTheLostAttempt(t *testing.T) {
	k := newTaskStore(t)
	for i, report := range []jobs.TaskReport{{Output: jobs.Delivered(jobs.EmptyContent)}, {Error: "exit 1", Final: true}} {
		k.submit(byte(i+1), nil)
		report.Ticket, report.Usage = k.lease("w").Ticket, jobs.Usage{Host: "h1"}
		k.now = k.now.Add(time.Hour)
		if err := k.expire(); err != nil {
			t.Fatal(err)
		}
		out, err := storetest.Report(t.Context(), k.Store, report)
		if try := out.Task.LastTry(); err != nil || len(out.Task.Tries) != 1 || try.Worker != "w" || try.Host != "h1" || try.Secs > 3601 {
			t.Errorf("got %+v, %v", out.Task, err)
		}
	}
}

func TestTask_releasedLeaseCannotBeRenewed(t *testing.T) {
	for name, giveBack := range map[string]func(k *taskStore, ticket string) (jobs.Outcome, error){
		"released": func(k *taskStore, ticket string) (jobs.Outcome, error) {
			return storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: ticket, Back: true})
		},
		"failed": func(k *taskStore, ticket string) (jobs.Outcome, error) {
			return storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: ticket, Error: "exit 1", Final: false})
		},
	} {
		k := newTaskStore(t)
		k.submit(1, nil)
		ticket := k.lease("w").Ticket
		if _, err := giveBack(k, ticket); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		k.now = k.now.Add(time.Minute) // the retry is due
		if err := k.expire(); err != nil {
			t.Fatal(err)
		}
		if _, err := k.Leases.RenewTask(t.Context(), ticket, time.Hour, 0); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
			t.Errorf("%s: Renew() = %v, want that the lease has ended", name, err)
		}
		if _, err := giveBack(k, ticket); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
			t.Errorf("%s twice: %v, want that the lease has ended", name, err)
		}
		if k.lease("x") == nil {
			t.Errorf("%s: no other worker gets the job", name)
		}
	}
}

func TestTask_rejectsInvalidTicketAndCancelledLease(t *testing.T) {
	k := newTaskStore(t)
	j := k.submit(1, make([]byte, 5000))
	l := k.lease("w")
	for _, ticket := range []string{"", "x", l.Ticket + "A", "B" + l.Ticket[1:], strings.Repeat("A", len(l.Ticket))} {
		if _, err := k.complete(ticket, nil); jobs.CodeOf(err) != jobs.CodeNotFound {
			t.Errorf("ticket %q: %v", ticket, err)
		}
	}
	cancel := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	mustRecord(t, k.Store, []store.Fact{{ID: j.ID, Apply: cancel}})
	if _, err := k.complete(l.Ticket, make([]byte, 9000)); jobs.CodeOf(err) != jobs.CodeLeaseEnded || !strings.Contains(err.Error(), "cancelled") {
		t.Errorf("an output after a cancel: %v", err)
	}
	if _, err := k.Leases.RenewTask(t.Context(), l.Ticket, time.Second, 0); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
		t.Errorf("Renew() after a cancel: %v", err)
	}
	if k.files() != 0 {
		t.Errorf("%d files are left", k.files())
	}
}

// TestTasks_model applies random operations and simulated crashes, and checks the blobs after each.
func TestTasks_model(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(16, 0))
	k := newTaskStore(t)
	inputs := make([][]byte, 5) // some jobs share an input
	for i := range inputs {
		inputs[i] = bytes.Repeat([]byte{byte(i)}, 3000+1000*i)
	}
	var tickets []string
	for id := byte(1); id < byte(tier.Repeats(40, 120)); id++ {
		k.submit(id, inputs[rng.IntN(len(inputs))], inputs[1+rng.IntN(5):]...)
		for range 3 {
			switch rng.IntN(7) {
			case 0, 1, 2:
				if l := k.lease(fmt.Sprint("w", rng.IntN(9))); l != nil {
					tickets = append(tickets, l.Ticket)
				}
			case 3:
				if len(tickets) > 0 {
					_, _ = k.complete(tickets[rng.IntN(len(tickets))], inputs[rng.IntN(len(inputs))]) // it may have ended
				}
			case 4:
				if len(tickets) > 0 {
					_, _ = storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: tickets[rng.IntN(len(tickets))], Error: "exit 1", Final: rng.IntN(2) == 0}) // likewise
				}
			case 5:
				change := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
				if rng.IntN(2) == 0 {
					change = func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }
				}
				mustRecord(t, k.Store, []store.Fact{{ID: jobs.ID{byte(rng.IntN(int(id))) + 1}, Apply: change}})
			case 6:
				k.now = k.now.Add(time.Duration(rng.IntN(20)) * time.Minute)
				if err := k.expire(); err != nil {
					t.Fatal(err)
				}
			}
		}
		if id%10 == 0 { // simulate a crash by copying the open store
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(k.dir)); err != nil {
				t.Fatal(err)
			}
			mustClose(t, k)
			k.dir = dir
			k.open()
		}
		k.compare()
	}
}

// compare checks that each job has the blobs that its state requires, and that no others exist.
func (k *taskStore) compare() {
	k.t.Helper()
	page, _, _, err := k.JobTable.List(k.t.Context(), "a", jobs.ListQuery{Limit: 1000})
	if err != nil {
		k.t.Fatal(err)
	}
	needed := map[jobs.Value]bool{}
	note := func(f jobs.File, err error) {
		if err != nil {
			return
		}
		b := storetest.ReadFile(k.t, f, nil)
		if sha512.Sum512(b) != f.Sum {
			k.t.Errorf("a blob of %d bytes does not match its hash", len(b))
		}
		if f.Size > blobstore.SmallBytes {
			needed[f.Sum] = true
		}
	}
	var counts jobs.KindCount
	for _, r := range page {
		j := r.Job
		f, err := k.Blobs.Input(k.t.Context(), j)
		if j.Rank == jobs.Open && err != nil {
			k.t.Errorf("an open job has no input: %v", err)
		}
		note(f, err)
		for i, b := range k.attached[j.ID] {
			if err != nil || len(b) <= blobstore.SmallBytes {
				continue // attached files are dropped with the input
			}
			needed[sha512.Sum512(b)] = true
			if held, err := k.Blobs.HoldContent(k.t.Context(), "", sha512.Sum512(b)); err != nil {
				k.t.Errorf("a job of rank %v has lost file %d: %v", j.Rank, i, err)
			} else {
				held.Release()
			}
		}
		task, found, terr := k.TaskTable.Task(k.t.Context(), j.ID)
		if terr != nil || found == j.Purged {
			k.t.Errorf("Task() = %v, %v of a job that is purged: %v", found, terr, j.Purged)
		}
		f, err = k.Blobs.Output(k.t.Context(), j)
		if j.Rank == jobs.Completed && !j.Purged && !task.Expired && err != nil {
			k.t.Errorf("a completed job has no output: %v", err)
		}
		note(f, err)
		switch j.Rank {
		case jobs.Open:
			counts.Queued++
		case jobs.Failed:
			counts.Failed++
		case jobs.Cancelled:
			counts.Cancelled++
		case jobs.Completed:
			counts.Completed++
		}
	}
	if k.files() != len(needed) {
		k.t.Errorf("%d files, and %d are needed", k.files(), len(needed))
	}
	kinds := k.Kinds()
	if len(kinds) != 1 {
		k.t.Fatalf("kinds: %+v", kinds)
	}
	got := kinds[0]
	if got.Queued != counts.Queued || got.Failed != counts.Failed || got.Cancelled != counts.Cancelled || got.Completed != counts.Completed {
		k.t.Errorf("counted %+v, want %+v", got, counts)
	}
}

func TestTasks_areListedButNotPulled(t *testing.T) {
	k := newTaskStore(t)
	chains := storetest.HashJobs(t, 3, 1)
	mustEnqueue(t, k.Store, chains)
	for id := range byte(5) {
		k.submit(200+id, nil)
	}
	if _, err := k.complete(k.lease("w").Ticket, []byte("x")); err != nil {
		t.Fatal(err)
	}
	for state, want := range map[jobs.State]int{"": 8, jobs.StateQueued: 4, jobs.StateCompleted: 4} {
		n, after := 0, ""
		for more := true; more; {
			var page []jobs.Row
			var err error
			if page, after, more, err = k.JobTable.List(t.Context(), "a", jobs.ListQuery{State: state, Limit: 3, After: after}); err != nil {
				t.Fatal(err)
			}
			n += len(page)
		}
		if n != want {
			t.Errorf("%d jobs of state %q, want %d", n, state, want)
		}
	}
	for kind, want := range map[string]int{"": 3, "copy": 1, "other": 0} {
		got, err := k.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Kind: kind, Limit: 10})
		if err != nil || len(got.Results) != want {
			t.Errorf("%d results of kind %q, want %d (%v)", len(got.Results), kind, want, err)
		}
	}
	if got, err := k.ResultQueue.Newest(t.Context(), "", 10); err != nil || len(got) != 3 {
		t.Errorf("Newest() = %d results (%v), want the 3 hash jobs", len(got), err)
	}
	if got, err := consume(t.Context(), k.ResultQueue, "", 10, ""); err != nil || len(got) != 3 {
		t.Errorf("Consume() = %d results (%v), want the 3 hash jobs", len(got), err)
	}
}
