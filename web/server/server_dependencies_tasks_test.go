package server_test

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// taskQueue is the real program queue as a server.Tasks that counts unreleased uploads. Tests embed it to inject faults.
// No loop runs, so leases do not expire on a busy machine.
type taskQueue struct {
	*programjobs.Dispatcher
	*programjobs.Blobs
	node   *programjobstest.Node
	limits jobs.Limits
	held   atomic.Int64 // unreleased uploads
}

func newTasks(t testing.TB) *taskQueue {
	t.Helper()
	n := programjobstest.Open(t, t.TempDir(), store.Options{Now: time.Now, KeepInputs: true}, programjobs.Config{})
	t.Cleanup(func() {
		n.Tasks.Stop()
		if err := n.Store.Close(); err != nil {
			t.Errorf("close the store: %v", err)
		}
	})
	return &taskQueue{Dispatcher: n.Tasks.Dispatcher, Blobs: n.Tasks.Blobs, node: n, limits: jobs.DefaultLimits()}
}

// startTasks serves a fake node with a real program queue, and validates each response against
// openapi.yaml.
func startTasks(t testing.TB, change ...func(*fake)) (*service, *taskQueue) {
	t.Helper()
	k := newTasks(t)
	f := &fake{tasks: k, job: k.view}
	for _, c := range change {
		c(f)
	}
	if f.limits != nil {
		f.limits(&k.limits)
	}
	s := &service{t: t, Server: serve(t, validated(t, f.server(t)))}
	t.Cleanup(func() {
		jobstest.Await(t, k.held.Load, func(n int64) bool { return n == 0 }) // every upload must be released
	})
	return s, k
}

// view implements Reader.Job.
func (k *taskQueue) view(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	return k.node.Queue.Job(ctx, id, wait)
}

// storedTask is a program job without its action and blobs.
type storedTask struct {
	jobs.Job
	jobs.Task
}

// find returns the job with the given ID.
func (k *taskQueue) find(t testing.TB, id string) storedTask {
	t.Helper()
	parsed, err := jobs.ParseID(id)
	if err != nil {
		t.Fatal(err)
	}
	v, err := k.view(t.Context(), parsed, 0)
	if err != nil {
		t.Fatal(err)
	}
	return storedTask{v.Job, *v.Task}
}

// input returns the input of the job with the given ID.
func (k *taskQueue) input(t testing.TB, id string) string {
	t.Helper()
	f, err := k.Input(t.Context(), k.find(t, id).ID)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Body.Close()
	b, err := io.ReadAll(f.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// action leases a job, and returns the encoded action that its worker gets.
func (k *taskQueue) action(t testing.TB, id jobs.ID) []byte {
	t.Helper()
	out, err := k.LeaseJob(t.Context(), id, "w", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	l, err := k.Leased(t.Context(), out.Ticket)
	if err != nil {
		t.Fatal(err)
	}
	return l.Task.Action
}

// countJobs returns the number of stored jobs, up to one page.
func (k *taskQueue) countJobs(t testing.TB) int {
	t.Helper()
	list, err := k.node.Queue.Jobs(t.Context(), jobs.ListQuery{Limit: k.limits.ListJobs})
	if err != nil {
		t.Fatal(err)
	}
	return len(list.Jobs)
}

// cancel ends a job as DELETE /v1/jobs/{id} does.
func (k *taskQueue) cancel(t testing.TB, id string) {
	t.Helper()
	out, err := k.node.Queue.Cancel(t.Context(), []jobs.ID{k.find(t, id).ID}, false, jobs.AckDefault)
	if err != nil || out[0].Err != nil {
		t.Fatalf("cancel job %s: %+v, %v", id, out, err)
	}
}

// countedUpload is counted in held until it is released.
type countedUpload struct {
	jobs.Upload
	held       *atomic.Int64
	isReleased atomic.Bool
}

func (u *countedUpload) Release() {
	if u.isReleased.Swap(true) {
		panic("an upload is released twice")
	}
	u.Upload.Release()
	u.held.Add(-1)
}

func (k *taskQueue) wrapUpload(u jobs.Upload, err error) (jobs.Upload, error) {
	if err != nil {
		return nil, err
	}
	k.held.Add(1)
	return &countedUpload{Upload: u, held: &k.held}, nil
}

// unwrapUpload returns the store's own upload, which is the only type that the store can commit.
func unwrapUpload(u jobs.Upload) jobs.Upload {
	if counted, ok := u.(*countedUpload); ok {
		return counted.Upload
	}
	return u
}

// Receive calls the store with the test's size limit, because the limit of programjobstest is fixed.
func (k *taskQueue) Receive(ctx context.Context, body io.Reader) (jobs.Upload, error) {
	return k.wrapUpload(k.node.Store.Blobs.Upload(ctx, body, k.limits.InputBytes))
}

// ReceiveOutput has the same limit as Receive.
func (k *taskQueue) ReceiveOutput(ctx context.Context, ticket string, body io.Reader) (jobs.Upload, error) {
	return k.wrapUpload(k.node.Store.Leases.UploadOutput(ctx, ticket, body, k.limits.InputBytes))
}

func (k *taskQueue) Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error) {
	return k.wrapUpload(k.Blobs.Hold(ctx, sum))
}

func (k *taskQueue) Keep(ctx context.Context, u jobs.Upload) error {
	return k.Blobs.Keep(ctx, unwrapUpload(u))
}

func (k *taskQueue) Submit(ctx context.Context, orders []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error) {
	orders = slices.Clone(orders)
	for i := range orders {
		o := &orders[i]
		o.Input = unwrapUpload(o.Input)
		o.Files = slices.Clone(o.Files)
		for j, f := range o.Files {
			o.Files[j].Upload = unwrapUpload(f.Upload)
		}
	}
	return k.Dispatcher.Submit(ctx, orders, ack)
}

func (k *taskQueue) Report(ctx context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error) {
	reports = slices.Clone(reports)
	for i, r := range reports {
		reports[i].Output = unwrapUpload(r.Output)
	}
	return k.Dispatcher.Report(ctx, reports)
}
