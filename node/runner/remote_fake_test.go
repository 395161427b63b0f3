package runner_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha512"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	. "workmanager/node/runner"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/shared"
	"workmanager/web/api"
	"workmanager/web/client"
)

// fakeQueue is a node in memory.
type fakeQueue struct {
	resultDelay time.Duration // of Result
	// grantsDespitePause stands for leases that were granted before the pause.
	grantsDespitePause bool

	mu      sync.Mutex // guards the rest, and is held during the hooks
	jobs    []*fakeJob
	control api.RunControl
	beats   []api.RunHeartbeat
	beatErr error
	// fail returns the error of a call, or nil. onSubmit may change a new job, as a worker would.
	fail     func(call string, j *fakeJob) error
	onSubmit func(j *fakeJob)
}

type fakeJob struct {
	jobs.View
	task           client.Task
	output, stderr string
}

func (j *fakeJob) complete(output string) {
	j.Rank, j.DoneAt, j.output = jobs.Completed, time.Now(), output
	j.Task.Output = jobs.Content{Sum: sha512.Sum512([]byte(output)), Size: int64(len(output))}
}

// call runs f on a job, unless the fail hook refuses the call.
func (q *fakeQueue) call(name string, id jobs.ID, f func(*fakeJob) error) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	j := q.jobs[slices.IndexFunc(q.jobs, func(j *fakeJob) bool { return j.ID == id })]
	if q.fail != nil {
		if err := q.fail(name, j); err != nil {
			return err
		}
	}
	return f(j)
}

func (q *fakeQueue) status(name string, id jobs.ID, withLease bool) (s shared.Status, err error) {
	err = q.call(name, id, func(j *fakeJob) error {
		s.View = j.View
		s.Task = new(*j.Task)
		isHeld := q.control.Paused && !q.grantsDespitePause
		if withLease && !j.Ended() && !j.Leased && !isHeld {
			s.Lease = &fakeLease{q, id}
		}
		return nil
	})
	return s, err
}

func (q *fakeQueue) Submit(_ context.Context, t client.Task, withLease bool) (shared.Status, error) {
	id := jobs.KeyID("", "", t.Key)
	q.mu.Lock()
	i := slices.IndexFunc(q.jobs, func(j *fakeJob) bool { return j.ID == id })
	if i < 0 {
		j := &fakeJob{View: jobs.View{Job: jobs.Job{ID: id, CreatedAt: time.Now()}, Task: &jobs.Task{Name: t.Name}}, task: t}
		if q.jobs = append(q.jobs, j); q.onSubmit != nil && t.Needs.Arch != jobs.NoArch {
			q.onSubmit(j)
		}
	} else if was := q.jobs[i].task; !slices.Equal(was.Args, t.Args) || (was.Input == nil) != (t.Input == nil) || !slices.Equal(was.Files, t.Files) {
		q.mu.Unlock()
		return shared.Status{}, jobs.Errorf(jobs.CodeConflict, "the key has another action")
	}
	q.mu.Unlock()
	return q.status("submit", id, withLease)
}

func (q *fakeQueue) Lease(_ context.Context, id jobs.ID) (shared.Status, error) {
	return q.status("lease", id, true)
}

func (q *fakeQueue) Status(ctx context.Context, id jobs.ID, wait time.Duration) (shared.Status, error) {
	if s, err := q.status("status", id, false); err != nil || s.Ended() || wait == 0 {
		return s, err
	}
	if err := ctxtime.Sleep(ctx, wait); err != nil {
		return shared.Status{}, err
	}
	return q.status("status", id, false)
}

func (q *fakeQueue) Retry(_ context.Context, id jobs.ID) error {
	return q.call("retry", id, func(j *fakeJob) error {
		j.Rank = jobs.Open
		return nil
	})
}

func (q *fakeQueue) Upload(_ context.Context, file string) (jobs.Content, error) {
	f, err := HashFile(file)
	return jobs.Content{Sum: f.Sum, Size: f.Size}, err
}

func (q *fakeQueue) Output(_ context.Context, id jobs.ID, w io.Writer) error {
	return q.call("output", id, func(j *fakeJob) error {
		if j.Task.Expired {
			return jobs.Errorf(jobs.CodeNotCompleted, "the output has expired")
		}
		_, err := io.WriteString(w, j.output)
		return err
	})
}

func (q *fakeQueue) Stderr(_ context.Context, id jobs.ID) (stderr []byte, err error) {
	err = q.call("stderr", id, func(j *fakeJob) error {
		stderr = []byte(j.stderr)
		return nil
	})
	return stderr, err
}

func (q *fakeQueue) Heartbeat(_ context.Context, h api.RunHeartbeat) (_ api.RunControl, cancelled []jobs.ID, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.beatErr != nil {
		return api.RunControl{}, nil, q.beatErr
	}
	q.beats = append(q.beats, h)
	for _, j := range q.jobs {
		if j.Rank == jobs.Cancelled {
			cancelled = append(cancelled, j.ID)
		}
	}
	return q.control, cancelled, nil
}

func (q *fakeQueue) Offer(ctx context.Context, t client.Task) (shared.Status, error) {
	return q.Submit(ctx, t, false)
}

func (q *fakeQueue) Result(ctx context.Context, id jobs.ID) (shared.Status, error) {
	time.Sleep(q.resultDelay)
	return q.Status(ctx, id, 0)
}

func (q *fakeQueue) Ended(context.Context, api.EndedQuery) (client.EndedPage, error) {
	return client.EndedPage{}, jobs.Errorf(jobs.CodeUnavailable, "the fake lists no ended jobs")
}

func (q *fakeQueue) UploadLog(context.Context, api.LogUpload) (api.LogReceipt, error) {
	panic("a log was uploaded although no job is watched")
}

func (q *fakeQueue) Explain(context.Context, jobs.ID) (string, error) { return "", nil }

// change calls f for each job with the given name, or for all jobs if name is "".
func (q *fakeQueue) change(name string, f func(*fakeJob)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, j := range q.jobs {
		if name == "" || j.task.Name == name {
			f(j)
		}
	}
}

func (q *fakeQueue) setControl(c api.RunControl) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.control = c
}

func (q *fakeQueue) setHeartbeatError(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.beatErr = err
}

type fakeLease struct {
	queue *fakeQueue
	id    jobs.ID
}

func (l *fakeLease) Keep(context.Context, func())  {}
func (l *fakeLease) Release(context.Context) error { return nil }

func (l *fakeLease) Complete(_ context.Context, r *exec.Result) error {
	return l.queue.call("complete", l.id, func(j *fakeJob) error {
		output, err := io.ReadAll(io.NewSectionReader(r.Output, 0, r.Output.Size()))
		j.complete(string(output))
		return err
	})
}

func (l *fakeLease) Fail(_ context.Context, _ *exec.Result, reason error) error {
	return l.queue.call("fail", l.id, func(j *fakeJob) error {
		j.Task.Tries = append(j.Task.Tries, jobs.Try{Error: reason.Error()})
		if exec.IsFinal(reason) || len(j.Task.Tries) > j.task.Retries {
			j.Rank, j.Err = jobs.Failed, reason.Error()
		}
		return nil
	})
}

// program stands for a command. It gets the last argument or the stdin of an attempt, and the
// number of the attempt for that input, from 1.
type program func(ctx context.Context, in string, attempt int) (stdout string, err error)

func echo(_ context.Context, in string, _ int) (string, error) { return in + ";", nil }

// fixture runs the engine without a real node or processes, in a directory of its own.
type fixture struct {
	observer
	t       *testing.T
	state   string
	runName string // replaces the random name of the run
	isLocal bool   // the run does not use queue
	queue   *fakeQueue
	program program
	stop    context.CancelCauseFunc // interrupts the present invocation

	attemptsMu sync.Mutex // guards attempts
	attempts   []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, state: t.TempDir(), queue: &fakeQueue{}, program: echo}
	t.Chdir(t.TempDir())
	return f
}

// Execute implements Slot.
func (f *fixture) Execute(ctx context.Context, a Attempt) (*exec.Result, error) {
	in := a.StdinFile + strings.TrimSpace(a.StdinText)
	if in == "" {
		in = a.Args[len(a.Args)-1]
	}
	f.attemptsMu.Lock()
	f.attempts = append(f.attempts, in)
	n := len(slices.DeleteFunc(slices.Clone(f.attempts), func(s string) bool { return s != in }))
	f.attemptsMu.Unlock()
	stdout, err := f.program(ctx, in, n)
	if err != nil {
		return &exec.Result{}, err
	}
	return &exec.Result{Output: command.BytesOutput([]byte(stdout))}, nil
}

func (f *fixture) ran() string {
	f.attemptsMu.Lock()
	defer f.attemptsMu.Unlock()
	return strings.Join(f.attempts, " ")
}

// run is Run with the fakes. It leaves the run unfinished, as after a kill, so that the next call
// resumes.
func (f *fixture) run(cfg Config) (Summary, error) {
	f.observer = observer{}
	cfg.State, cfg.Observer, cfg.Stdout, cfg.MaxOutput = f.state, &f.observer, &f.stdout, 1<<20
	cfg.Jobs = max(cfg.Jobs, 1)
	if cfg.Command == nil {
		cfg.Command = []string{"echo", "{}"}
	}
	if !f.isLocal {
		node := shared.NewNode(nil)
		node.Queue = f.queue
		cfg.Client = node
		cfg.Node = cmp.Or(cfg.Node, "http://node")
	}
	ctx, stop := context.WithCancelCause(f.t.Context())
	defer stop(nil)
	f.stop = stop
	return RunUnfinished(ctx, stop, cfg, f, f.runName)
}

func (f *fixture) mustRun(cfg Config) Summary {
	f.t.Helper()
	sum, err := f.run(cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	return sum
}

// observer is an Observer that keeps all events.
type observer struct {
	stdout bytes.Buffer

	mu       sync.Mutex // guards the rest
	messages strings.Builder
	total    int
}

func (r *observer) Started(input.Record) {}
func (r *observer) Stopped(input.Record) {}
func (r *observer) Notice(text string)   { r.Log(strings.NewReader(text + "\n")) }
func (r *observer) Warn(text string)     { r.Notice("warning: " + text) }
func (r *observer) Waiting(text string)  { r.Notice(text) }

func (r *observer) Planned(_, total int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.total = total
}

func (r *observer) Ended(res Result) {
	if res.Err != nil {
		r.Notice(fmt.Sprintf("FAILED %s: %v", res.Input.Name(), res.Err))
	}
}

func (r *observer) Log(from io.Reader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, _ = io.Copy(&r.messages, from) // a missing message fails the test
}

func (r *observer) expect(t *testing.T, stdout string, messages ...string) {
	t.Helper()
	if got := r.stdout.String(); got != stdout {
		t.Errorf("stdout is %.200q, want %.200q; messages:\n%s", got, stdout, &r.messages)
	}
	for _, want := range messages {
		unwanted, isNegated := strings.CutPrefix(want, "!")
		if strings.Contains(r.messages.String(), unwanted) == isNegated {
			t.Errorf("the messages do not satisfy %q:\n%s", want, &r.messages)
		}
	}
}

// lines returns a stream of lines, which can be read once.
func lines(entries ...string) input.Source {
	return &input.List{Paths: []string{input.Stdin}, Stdin: strings.NewReader(strings.Join(entries, "\n"))}
}

var writeFile = WriteFile

// overwrite replaces the content of a file, and keeps its modification time.
func overwrite(t *testing.T, name, content string) {
	t.Helper()
	was := journal.Stat(name)
	writeFile(t, name, content)
	if err := os.Chtimes(name, time.Time{}, time.Unix(0, was.Mtime)); err != nil {
		t.Fatal(err)
	}
}

func expectFile(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(name); err != nil || string(got) != want {
		t.Errorf("%s has %.100q (%v), want %.100q", name, got, err, want)
	}
}

// withFixtures runs a test at a fake node, and unless needsNode also as a local run.
func withFixtures(t *testing.T, name string, needsNode bool, test func(*testing.T, *fixture)) {
	t.Run(name+"/node", func(t *testing.T) { test(t, newFixture(t)) })
	if needsNode {
		return
	}
	t.Run(name+"/local", func(t *testing.T) {
		f := newFixture(t)
		f.isLocal = true
		test(t, f)
	})
}
