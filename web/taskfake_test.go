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

// tasks is a web.Tasks in memory, with the jobs that its clients see.
type tasks struct {
	limits jobs.Limits

	mu      sync.Mutex // guards what follows
	change  chan struct{}
	jobs    map[jobs.ID]*task
	order   []jobs.ID
	tickets map[string]jobs.ID
	held    int // uploads that were not released
	sent    map[ownedBytes][]byte
}

// ownedBytes names a content of a client.
type ownedBytes struct {
	owner string
	sum   jobs.Value
}

// task is one job of the fake.
type task struct {
	jobs.Job
	jobs.Task
	ticket                 string
	input, output, message []byte
}

func newTasks() *tasks {
	return &tasks{limits: jobs.DefaultLimits(), change: make(chan struct{}), jobs: map[jobs.ID]*task{}, tickets: map[string]jobs.ID{}, sent: map[ownedBytes][]byte{}}
}

// startTasks serves a fake node that keeps jobs of kinds, with each answer checked against
// openapi.yaml.
func startTasks(t testing.TB, change ...func(*fake)) (*service, *tasks) {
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
		eventually(t, k.holds, func(n int) bool { return n == 0 }) // nothing is kept that no job names
	})
	return s, k
}

func (k *tasks) holds() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.held
}

// changed wakes those that wait. mu is held.
func (k *tasks) changed() {
	close(k.change)
	k.change = make(chan struct{})
}

// input returns what a job was sent with, by the ID in an answer.
func (k *tasks) input(t testing.TB, id string) string {
	t.Helper()
	return string(k.find(t, id).input)
}

// find returns a copy of a job.
func (k *tasks) find(t testing.TB, id string) task {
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

// view is Reader.Job.
func (k *tasks) view(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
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

// upload is a content in memory.
type stored struct {
	k    *tasks
	b    []byte
	once sync.Once
}

func (u *stored) Content() jobs.Content {
	return jobs.Content{Sum: sha512.Sum512(u.b), Size: int64(len(u.b))}
}

func (u *stored) Release() {
	released := false
	u.once.Do(func() { released = true })
	if !released {
		panic("an upload is released twice")
	}
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	u.k.held--
}

func (k *tasks) Receive(_ context.Context, body io.Reader) (jobs.Upload, error) {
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
	return &stored{k: k, b: b}, nil
}

func (k *tasks) ReceiveOutput(ctx context.Context, _ string, body io.Reader) (jobs.Upload, error) {
	return k.Receive(ctx, body)
}

func (k *tasks) Keep(ctx context.Context, u jobs.Upload) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.sent[ownedBytes{jobs.OwnerOf(ctx), u.Content().Sum}] = u.(*stored).b
	return nil
}

func (k *tasks) Hold(ctx context.Context, sum jobs.Value) (jobs.Upload, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	b, there := k.sent[ownedBytes{jobs.OwnerOf(ctx), sum}]
	if !there {
		return nil, jobs.Errorf(jobs.CodeNotUploaded, "upload it first")
	}
	k.held++
	return &stored{k: k, b: b}, nil
}

func (k *tasks) File(ctx context.Context, ticket string, sum jobs.Value) (f jobs.File, err error) {
	_, err = k.with(ticket, func(t *task) {
		f = jobs.File{Content: jobs.Content{Sum: sum}, Body: openFile{bytes.NewReader(nil)}}
		if b := k.sent[ownedBytes{t.Owner, sum}]; bytes.Contains(t.Action, []byte(sum.String())) {
			f.Size, f.Body = int64(len(b)), openFile{bytes.NewReader(b)}
		}
	})
	return f, err
}

func (k *tasks) Adopt(_ context.Context, names []string) ([]jobs.Upload, []error) {
	err := jobs.Invalid("body", "file", "value_error.const", "this node takes no files by name")
	return make([]jobs.Upload, len(names)), slices.Repeat([]error{err}, len(names))
}

func (k *tasks) Submit(_ context.Context, batch []jobs.Order, _ jobs.Ack) ([]jobs.Outcome, error) {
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
			t.Input, t.input = o.Input.Content(), o.Input.(*stored).b
		}
		k.jobs[j.ID] = t
		k.order = append(k.order, j.ID)
		out[i] = jobs.Outcome{Job: t.Job, Durability: jobs.Durability{Both: true}}
		if o.TTL > 0 {
			out[i].Ticket = k.give(t, o.Worker, o.TTL)
		}
	}
	k.changed()
	return out, nil
}

func (k *tasks) Lease(ctx context.Context, q jobs.LeaseQuery) (*jobs.TaskLease, error) {
	over := time.After(q.Wait)
	for {
		k.mu.Lock()
		for _, id := range k.order {
			t := k.jobs[id]
			if t.Ended() || t.Phase != jobs.Ready || q.Kind != "" && t.Kind != q.Kind || !q.Has.Fits(t.Needs.Class()) || q.Owner != "" && q.Owner != t.Owner {
				continue
			}
			k.give(t, q.Worker, q.TTL)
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

func (k *tasks) LeaseJob(_ context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.Outcome, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.jobs[id]
	if t == nil {
		return jobs.Outcome{}, jobs.Errorf(jobs.CodeNotFound, "job %s is not known", id)
	}
	out := jobs.Outcome{Job: t.Job}
	if t.Phase == jobs.Ready {
		out.Ticket = k.give(t, worker, ttl)
	}
	return out, nil
}

// give leases a job. mu is held.
func (k *tasks) give(t *task, worker string, ttl time.Duration) string {
	t.Task = t.Task.Lease(worker, time.Now(), ttl)
	sum := sha512.Sum512(fmt.Appendf(nil, "%s %d", t.ID, t.Attempt))
	t.ticket = hex.EncodeToString(sum[:16])
	k.tickets[t.ticket] = t.ID
	return t.ticket
}

func (t *task) lease() jobs.TaskLease {
	return jobs.TaskLease{Job: t.Job, Task: t.Task, Ticket: t.ticket}
}

// leased returns the job of a ticket that still counts. mu is held.
func (k *tasks) leased(ticket string) (*task, error) {
	id, known := k.tickets[ticket]
	if !known {
		return nil, jobs.Errorf(jobs.CodeNotFound, "no such lease")
	}
	if t := k.jobs[id]; t.Phase == jobs.Leased && t.ticket == ticket && !t.Ended() {
		return t, nil
	}
	return nil, jobs.Errorf(jobs.CodeLeaseEnded, "job %s is not leased to this worker any more", id)
}

// with calls f for the job of a ticket and returns its outcome.
func (k *tasks) with(ticket string, f func(*task)) (jobs.Outcome, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t, err := k.leased(ticket)
	if err != nil {
		return jobs.Outcome{}, err
	}
	f(t)
	k.changed()
	return jobs.Outcome{Job: t.Job, Durability: jobs.Durability{Both: true}}, nil
}

func (k *tasks) Leased(_ context.Context, ticket string) (l jobs.TaskLease, err error) {
	_, err = k.with(ticket, func(t *task) { l = t.lease() })
	return l, err
}

func (k *tasks) Renew(_ context.Context, ticket string, ttl time.Duration, done float64) (l jobs.TaskLease, err error) {
	_, err = k.with(ticket, func(t *task) {
		t.Due = time.Now().Add(ttl)
		if done >= 0 {
			t.Done = done
		}
		l = t.lease()
	})
	return l, err
}

func (k *tasks) Report(_ context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error) {
	var all []jobs.Outcome
	for _, r := range reports {
		out, err := k.report(r)
		out.Err = err
		all = append(all, out)
	}
	return all, nil
}

func (k *tasks) report(r jobs.TaskReport) (jobs.Outcome, error) {
	k.mu.Lock()
	if t := k.jobs[k.tickets[r.Ticket]]; r.Output != nil && t != nil && t.Rank == jobs.Completed { // the first output stays
		defer k.mu.Unlock()
		return jobs.Outcome{Job: t.Job, Existed: true, Durability: jobs.Durability{Both: true}}, nil
	}
	k.mu.Unlock()
	return k.with(r.Ticket, func(t *task) {
		if r.Stderr != nil {
			t.message = slices.Clone(r.Stderr)
		}
		switch {
		case r.Output != nil:
			t.Task = t.Task.Complete(time.Now(), r.Output.Content(), r.Type)
			t.output = r.Output.(*stored).b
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
func (k *tasks) cancel(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range k.jobs {
		if t.ID.String() == id {
			t.Rank, t.Phase, t.DoneAt = jobs.Cancelled, jobs.Over, time.Now()
		}
	}
	k.changed()
}

type openFile struct{ *bytes.Reader }

func (openFile) Close() error { return nil }

func (k *tasks) open(id jobs.ID, of func(*task) ([]byte, string, error)) (jobs.File, error) {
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

func (k *tasks) Input(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) { return t.input, "", nil })
}

func (k *tasks) Output(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) {
		if t.Rank != jobs.Completed {
			return nil, "", jobs.Errorf(jobs.CodeNotCompleted, "job %s is %s and has no output", id, jobs.StateOf(t.Rank, false))
		}
		return t.output, t.OutputType, nil
	})
}

func (k *tasks) DropOutputs(ctx context.Context, ids []jobs.ID) (int, error) {
	n := 0
	for _, id := range ids {
		f, err := k.Output(ctx, id)
		if jobs.CodeOf(err) == jobs.CodeNotFound {
			return n, err
		}
		if err == nil {
			_ = f.Body.Close() // it is memory
			n++
		}
	}
	return n, nil
}

func (k *tasks) Messages(_ context.Context, id jobs.ID) (jobs.File, error) {
	return k.open(id, func(t *task) ([]byte, string, error) { return t.message, "text/plain; charset=utf-8", nil })
}

var _ web.Tasks = (*tasks)(nil)

func (k *tasks) RefuseOutput(_ context.Context, _ string, _ int64, why error) error { return why }
