package web_test

import (
	"bytes"
	"context"
	"crypto/sha512"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web"
)

// fakeTasks is an in-memory web.Tasks.
type fakeTasks struct {
	limits jobs.Limits

	mu      sync.Mutex // guards the fields below
	change  chan struct{}
	jobs    map[jobs.ID]*task
	order   []jobs.ID
	tickets map[string]jobs.ID
	held    int // unreleased uploads
	sent    map[ownedBytes][]byte
}

// ownedBytes identifies a client's blob.
type ownedBytes struct {
	owner string
	sum   jobs.Value
}

type task struct {
	jobs.Job
	jobs.Task
	ticket                 string
	input, output, message []byte
}

func newTasks() *fakeTasks {
	return &fakeTasks{limits: jobs.DefaultLimits(), change: make(chan struct{}), jobs: map[jobs.ID]*task{}, tickets: map[string]jobs.ID{}, sent: map[ownedBytes][]byte{}}
}

// startTasks serves a fake node with program jobs, and validates each response against
// openapi.yaml.
func startTasks(t testing.TB, change ...func(*fake)) (*service, *fakeTasks) {
	t.Helper()
	k := newTasks()
	f := &fake{tasks: k, job: k.view}
	for _, c := range change {
		c(f)
	}
	if f.limits != nil {
		f.limits(&k.limits)
	}
	s := &service{t: t, Server: serve(t, validated(t, f.server(t)))}
	t.Cleanup(func() {
		eventually(t, k.holds, func(n int) bool { return n == 0 }) // every upload must be released
	})
	return s, k
}

// Reschedule refuses every job, since the fake delays none.
func (k *fakeTasks) Reschedule(_ context.Context, id jobs.ID, _ time.Time, _ jobs.Ack) ([]jobs.Outcome, error) {
	return nil, jobs.Errorf(jobs.CodeConflict, "job %s is not delayed", id)
}

func (k *fakeTasks) holds() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held
}

// broadcast wakes all waiters. mu must be held.
func (k *fakeTasks) broadcast() {
	close(k.change)
	k.change = make(chan struct{})
}

// input returns the input of the job with the given ID.
func (k *fakeTasks) input(t testing.TB, id string) string {
	t.Helper()
	return string(k.find(t, id).input)
}

// find returns a copy of a job.
func (k *fakeTasks) find(t testing.TB, id string) task {
	t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, j := range k.jobs {
		if j.ID.String() == id {
			return *j
		}
	}
	t.Fatalf("no job %s", id)
	return task{}
}

// view implements Reader.Job.
func (k *fakeTasks) view(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	over := time.After(wait)
	for {
		k.mu.Lock()
		j, known := k.jobs[id]
		var v jobs.View
		if known {
			row := j.Task
			v = jobs.View{Job: j.Job, Leased: row.Phase == jobs.Leased, Worker: row.Worker, Task: &row}
		}
		change := k.change
		k.mu.Unlock()
		switch {
		case !known:
			return jobs.View{}, jobs.Errorf(jobs.CodeNotFound, "job %s is not known", id)
		case wait <= 0 || v.Ended():
			return v, nil
		}
		select {
		case <-change:
		case <-over:
			wait = 0
		case <-ctx.Done():
			return v, ctx.Err()
		}
	}
}

// memoryUpload is an in-memory jobs.Upload.
type memoryUpload struct {
	k    *fakeTasks
	b    []byte
	once sync.Once
}

func (u *memoryUpload) Content() jobs.Content {
	return jobs.Content{Sum: sha512.Sum512(u.b), Size: int64(len(u.b))}
}

func (u *memoryUpload) Release() {
	released := false
	u.once.Do(func() { released = true })
	if !released {
		panic("an upload is released twice")
	}
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	u.k.held--
}

func (k *fakeTasks) Receive(_ context.Context, body io.Reader) (jobs.Upload, error) {
	b, err := io.ReadAll(io.LimitReader(body, k.limits.InputBytes+1))
	if err != nil {
		return nil, fmt.Errorf("receive: %w", err)
	}
	if int64(len(b)) > k.limits.InputBytes {
		return nil, jobs.Errorf(jobs.CodeTooLarge, "too large")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.held++
	return &memoryUpload{k: k, b: b}, nil
}

func (k *fakeTasks) ReceiveOutput(ctx context.Context, _ string, body io.Reader) (jobs.Upload, error) {
	return k.Receive(ctx, body)
}

func (k *fakeTasks) Keep(ctx context.Context, u jobs.Upload) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sent[ownedBytes{jobs.OwnerOf(ctx), u.Content().Sum}] = u.(*memoryUpload).b
	return nil
}

func (k *fakeTasks) Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	b, there := k.sent[ownedBytes{jobs.OwnerOf(ctx), sum}]
	if !there {
		return nil, jobs.Errorf(jobs.CodeNotUploaded, "upload it first")
	}
	k.held++
	return &memoryUpload{k: k, b: b}, nil
}

func (k *fakeTasks) File(ctx context.Context, ticket string, sum jobs.Value) (f jobs.File, err error) {
	_, err = k.withLease(ticket, func(t *task) {
		f = jobs.File{Content: jobs.Content{Sum: sum}, Body: openFile{bytes.NewReader(nil)}}
		if b := k.sent[ownedBytes{t.Owner, sum}]; bytes.Contains(t.Action, []byte(sum.String())) {
			f.Size, f.Body = int64(len(b)), openFile{bytes.NewReader(b)}
		}
	})
	return f, err
}

func (k *fakeTasks) Adopt(_ context.Context, names []string) ([]jobs.Upload, []error) {
	err := jobs.Invalid("body", "file", "value_error.const", "this node takes no files by name")
	return make([]jobs.Upload, len(names)), slices.Repeat([]error{err}, len(names))
}

func (k *fakeTasks) StoresHeaders() bool { return true }

func (k *fakeTasks) Submit(_ context.Context, batch []jobs.Order, _ jobs.Ack) ([]jobs.Outcome, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	out := make([]jobs.Outcome, len(batch))
	for i, o := range batch {
		j, action, err := o.Job()
		if err != nil {
			return nil, err
		}
		if old, known := k.jobs[j.ID]; known {
			out[i] = jobs.Outcome{Job: old.Job, Existed: true}
			if old.V1 != j.V1 {
				out[i].Err = jobs.Errorf(jobs.CodeConflict, "job %s: this Idempotency-Key came with other data before", j.ID)
			}
			continue
		}
		t := &task{Job: j.Born("a", time.UnixMicro(1), nil), Task: jobs.Task{Name: o.Name, Retries: o.Retries, Needs: o.Needs, Action: action, Input: jobs.EmptyContent}}
		if o.Input != nil {
			t.Input, t.input = o.Input.Content(), o.Input.(*memoryUpload).b
		}
		k.jobs[j.ID] = t
		k.order = append(k.order, j.ID)
		out[i] = jobs.Outcome{Job: t.Job, Durability: jobs.Durability{Both: true}}
		if o.TTL > 0 {
			out[i].Ticket = k.grantLease(t, o.Worker, o.TTL)
		}
	}
	k.broadcast()
	return out, nil
}

func (k *fakeTasks) Lease(ctx context.Context, q jobs.LeaseQuery) (*jobs.TaskLease, error) {
	over := time.After(q.Wait)
	for {
		k.mu.Lock()
		for _, id := range k.order {
			t := k.jobs[id]
			if t.Ended() || t.Phase != jobs.Ready || q.Kind != "" && t.Kind != q.Kind || !q.Has.Fits(t.Needs.Class()) || q.Owner != "" && q.Owner != t.Owner {
				continue
			}
			k.grantLease(t, q.Worker, q.TTL)
			l := t.lease()
			k.mu.Unlock()
			return &l, nil
		}
		change := k.change
		k.mu.Unlock()
		select {
		case <-change:
		case <-over:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (k *fakeTasks) LeaseBatch(ctx context.Context, q jobs.LeaseQuery) (leases []jobs.TaskLease, err error) {
	for ; len(leases) < q.Max; q.Wait = 0 {
		l, err := k.Lease(ctx, q)
		if l == nil {
			return leases, err
		}
		leases = append(leases, *l)
	}
	return leases, nil
}

func (k *fakeTasks) RenewBatch(ctx context.Context, tickets []string, ttl time.Duration) ([]string, error) {
	return slices.DeleteFunc(slices.Clone(tickets), func(ticket string) bool {
		_, err := k.Renew(ctx, ticket, ttl, -1)
		return err == nil
	}), nil
}

func (k *fakeTasks) LeaseJob(_ context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.Outcome, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.jobs[id]
	if t == nil {
		return jobs.Outcome{}, jobs.Errorf(jobs.CodeNotFound, "job %s is not known", id)
	}
	out := jobs.Outcome{Job: t.Job}
	if t.Phase == jobs.Ready {
		out.Ticket = k.grantLease(t, worker, ttl)
	}
	return out, nil
}

// grantLease leases a job and returns the ticket. mu must be held.
func (k *fakeTasks) grantLease(t *task, worker string, ttl time.Duration) string {
	t.Task = t.Task.Lease(worker, time.Now(), ttl)
	sum := sha512.Sum512(fmt.Appendf(nil, "%s %d", t.ID, t.Attempt))
	t.ticket = hex.EncodeToString(sum[:16])
	k.tickets[t.ticket] = t.ID
	return t.ticket
}

func (t *task) lease() jobs.TaskLease {
	return jobs.TaskLease{Job: t.Job, Task: t.Task, Ticket: t.ticket}
}

// leased returns the job for a valid ticket. mu must be held.
func (k *fakeTasks) leased(ticket string) (*task, error) {
	id, known := k.tickets[ticket]
	if !known {
		return nil, jobs.Errorf(jobs.CodeNotFound, "no such lease")
	}
	if t := k.jobs[id]; t.Phase == jobs.Leased && t.ticket == ticket && !t.Ended() {
		return t, nil
	}
	return nil, jobs.Errorf(jobs.CodeLeaseEnded, "job %s is not leased to this worker any more", id)
}

// withLease calls f on a ticket's job and returns the outcome.
func (k *fakeTasks) withLease(ticket string, f func(*task)) (jobs.Outcome, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t, err := k.leased(ticket)
	if err != nil {
		return jobs.Outcome{}, err
	}
	f(t)
	k.broadcast()
	return jobs.Outcome{Job: t.Job, Durability: jobs.Durability{Both: true}}, nil
}

func (k *fakeTasks) Leased(_ context.Context, ticket string) (l jobs.TaskLease, err error) {
	_, err = k.withLease(ticket, func(t *task) { l = t.lease() })
	return l, err
}

func (k *fakeTasks) CurrentLease(ctx context.Context, ticket string) (jobs.TaskLease, error) {
	return k.Leased(ctx, ticket)
}

func (k *fakeTasks) Renew(_ context.Context, ticket string, ttl time.Duration, done float64) (l jobs.TaskLease, err error) {
	_, err = k.withLease(ticket, func(t *task) {
		t.Due = time.Now().Add(ttl)
		if done >= 0 {
			t.Done = done
		}
		l = t.lease()
	})
	return l, err
}

func (k *fakeTasks) Report(_ context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error) {
	var all []jobs.Outcome
	for _, r := range reports {
		out, err := k.report(r)
		out.Err = err
		all = append(all, out)
	}
	return all, nil
}

func (k *fakeTasks) report(r jobs.TaskReport) (jobs.Outcome, error) {
	k.mu.Lock()
	if t := k.jobs[k.tickets[r.Ticket]]; r.Output != nil && t != nil && t.Rank == jobs.Completed { // the first output wins
		defer k.mu.Unlock()
		return jobs.Outcome{Job: t.Job, Existed: true, Durability: jobs.Durability{Both: true}}, nil
	}
	k.mu.Unlock()
	return k.withLease(r.Ticket, func(t *task) {
		if r.Stderr != nil {
			t.message = slices.Clone(r.Stderr)
		}
		switch {
		case r.Output != nil:
			t.Task = t.Task.Complete(time.Now(), r.Output.Content(), r.Type)
			t.output = r.Output.(*memoryUpload).b
			t.Job, _ = t.Job.Complete(r.Output.Content().Sum, time.Now())
		case r.Back:
			t.Task = t.Task.HandBack()
		case r.Error != "":
			if t.Task = t.Task.Fail(time.Now(), r.Error, r.Final); t.Phase == jobs.Over {
				t.Rank, t.Err, t.DoneAt = jobs.Failed, r.Error, time.Now()
			}
		}
	})
}

// cancel ends a job as DELETE /v1/jobs/{id} does.
func (k *fakeTasks) cancel(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range k.jobs {
		if t.ID.String() == id {
			t.Rank, t.Phase, t.DoneAt = jobs.Cancelled, jobs.Over, time.Now()
		}
	}
	k.broadcast()
}

type openFile struct{ *bytes.Reader }

func (openFile) Close() error { return nil }

func (k *fakeTasks) open(id jobs.ID, of func(*task) ([]byte, string, error)) (jobs.File, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.jobs[id]
	if t == nil {
		return jobs.File{}, jobs.Errorf(jobs.CodeNotFound, "job %s is not known", id)
	}
	b, media, err := of(t)
	if err != nil {
		return jobs.File{}, err
	}
	return jobs.File{Content: jobs.Content{Sum: sha512.Sum512(b), Size: int64(len(b))}, Name: t.Name, Type: media, Body: openFile{bytes.NewReader(b)}}, nil
}

func (k *fakeTasks) Input(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) { return t.input, "", nil })
}

func (k *fakeTasks) Output(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) {
		if t.Rank != jobs.Completed {
			return nil, "", jobs.Errorf(jobs.CodeNotCompleted, "job %s is %s and has no output", id, jobs.StateOf(t.Rank, false))
		}
		return t.output, t.OutputType, nil
	})
}

func (k *fakeTasks) DropOutputs(ctx context.Context, ids []jobs.ID) (int, error) {
	n := 0
	for _, id := range ids {
		f, err := k.Output(ctx, id)
		if jobs.CodeOf(err) == jobs.CodeNotFound {
			return n, err
		}
		if err == nil {
			_ = f.Body.Close() // cannot fail
			n++
		}
	}
	return n, nil
}

func (k *fakeTasks) Messages(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) { return t.message, "text/plain; charset=utf-8", nil })
}

var _ web.Tasks = (*fakeTasks)(nil)

func (k *fakeTasks) RefuseOutput(_ context.Context, _ string, _ int64, why error) error { return why }
