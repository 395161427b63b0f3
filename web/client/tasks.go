package client

import (
	"bytes"
	"context"
	"crypto/sha512"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/wire"
)

// Task is a job of a kind to submit: work of your own, which your workers do. Only Kind is
// required.
type Task struct {
	Kind     string
	Name     string   // for people, mostly that of a file
	Program  string   // its name, or the path of the one of Files that it is; "" if it is called as Kind
	Args     []string // for the program
	Env      map[string]string
	Input    Data       // nil: empty
	Files    []TaskFile // that come along; Upload each first
	Needs    Needs      // of the machine that does it
	Priority int        // 0..jobs.MaxPriority
	Retries  int        // how often a failure is tried again; 0 is jobs.DefaultRetries, -1 never
	Key      string
	Ack      jobs.Ack

	Run        string // the same for jobs that belong together; lists show it up to its last '~'
	Label      string // to find it by
	OutputName string // of the file that the output is for
}

// TaskFile is a file that comes along with a job, below the folder in which its program
// starts.
type TaskFile struct {
	Path       string     // relative, with '/'
	Sum        jobs.Value // as Upload has returned it
	Size       int64      // of a leased job; not needed to submit one
	Executable bool
}

// Needs is what a job needs of a machine, or what that of a worker has.
type Needs = jobs.Needs

// Upload sends a file that is to come along with jobs, unless the nodes have it of this
// client. They keep it for an hour, and then for as long as a job needs it. It is safe to
// repeat: do that if a submission fails with jobs.CodeNotUploaded.
func (c *Client) Upload(ctx context.Context, d Data) (jobs.Content, error) {
	body, _, err := d()
	if err != nil {
		return jobs.Content{}, err
	}
	defer body.Close()
	hash := sha512.New()
	size, err := io.Copy(hash, body)
	if err != nil {
		return jobs.Content{}, fmt.Errorf("read a file to upload: %w", err)
	}
	content := jobs.Content{Sum: jobs.Value(hash.Sum(nil)), Size: size}
	path := "/v1/contents/" + content.Sum.String()
	_, err = c.do(ctx, request{method: http.MethodHead, path: path})
	if code := jobs.CodeOf(err); code != jobs.CodeNotFound && code != jobs.CodeNoRoute {
		return content, err
	}
	_, err = c.do(ctx, request{method: http.MethodPut, path: path, header: http.Header{"Content-Type": {"application/octet-stream"}}, data: d})
	return content, err
}

// maxQueryArgs is how many bytes of arguments go into the URL. More are sent as JSON.
const maxQueryArgs = 2 << 10

// Submit submits a job of a kind. The input is streamed, and may be sent more than once if
// a node does not answer: the job exists once.
func (c *Client) Submit(ctx context.Context, t Task) (jobs.View, error) {
	r, err := c.submission(t)
	if err != nil {
		return jobs.View{}, err
	}
	return c.view(ctx, r)
}

// submission returns the request that submits a job.
func (c *Client) submission(t Task) (request, error) {
	key := t.Key
	if key == "" {
		k, err := c.newKey()
		if err != nil {
			return request{}, err
		}
		key = k
	}
	r := request{method: http.MethodPost, path: "/v1/jobs", query: ackQuery(t.Ack), header: http.Header{api.HeaderIdempotencyKey: {key}}, data: t.Input}
	size := 0
	for _, a := range t.Args {
		size += len(a)
	}
	if len(t.Env) > 0 || size > maxQueryArgs || t.Program != "" || len(t.Files) > 0 || t.Needs != (Needs{}) {
		if r.data == nil {
			r.data = Bytes(nil)
		}
		r.header.Set("Content-Type", "application/json")
		r.data = asJSON(r.data, t.object())
		return r, nil
	}
	r.header.Set("Content-Type", "application/octet-stream")
	r.query.Set("kind", t.Kind)
	setGiven(r.query, map[string]string{"name": t.Name, "run": t.Run, "label": t.Label, "output_name": t.OutputName})
	if len(t.Args) > 0 {
		r.query["arg"] = t.Args
	}
	if t.Priority != 0 {
		r.query.Set("priority", strconv.Itoa(t.Priority))
	}
	if t.Retries != 0 {
		r.query.Set("retries", strconv.Itoa(t.retries()))
	}
	return r, nil
}

// setGiven sets the parameters that have a value.
func setGiven(q url.Values, all map[string]string) {
	for name, v := range all {
		if v != "" {
			q.Set(name, v)
		}
	}
}

func (t *Task) retries() int {
	switch {
	case t.Retries == 0:
		return jobs.DefaultRetries
	case t.Retries < 0:
		return 0
	}
	return t.Retries
}

// object returns the job as a JSON object without its input and without its last brace.
func (t *Task) object() string {
	retries := t.retries()
	o := struct {
		Kind     string            `json:"kind"` // before the data, so that that is kept
		Name     string            `json:"name,omitempty"`
		Args     []jobs.Arg        `json:"args,omitempty"`
		Env      map[string]string `json:"env,omitempty"`
		Priority int               `json:"priority"`
		Retries  *int              `json:"retries"`
		Program  string            `json:"program,omitempty"`
		Files    []api.JobFile     `json:"files,omitempty"`
		Cores    int               `json:"cores,omitempty"`
		Memory   int64             `json:"memory,omitempty"`
		Timeout  float64           `json:"timeout,omitempty"`
		Arch     string            `json:"arch,omitempty"`

		Run        string `json:"run,omitempty"`
		Label      string `json:"label,omitempty"`
		OutputName string `json:"output_name,omitempty"`
	}{
		Run: t.Run, Label: t.Label, OutputName: t.OutputName,
		Kind: t.Kind, Name: t.Name, Env: t.Env, Priority: t.Priority, Retries: &retries, Program: t.Program,
		Cores: t.Needs.Cores, Memory: t.Needs.Memory, Timeout: t.Needs.Timeout.Seconds(), Arch: t.Needs.Arch,
	}
	for _, f := range t.Files {
		o.Files = append(o.Files, api.JobFile{Path: f.Path, SHA512: f.Sum.String(), Executable: f.Executable})
	}
	for _, a := range t.Args {
		o.Args = append(o.Args, jobs.Arg(a))
	}
	b, _ := json.Marshal(o) // text and numbers never fail
	return string(b[:len(b)-1])
}

// Run submits a job of a kind, waits until it has ended, however long that takes, and
// writes its output to out. The code of the error is jobs.CodeFailed for a job that has
// none; its view has the reason.
func (c *Client) Run(ctx context.Context, t Task, out io.Writer) (jobs.View, error) {
	v, err := c.Submit(ctx, t)
	for err == nil && !v.Ended() {
		v, err = c.Job(ctx, v.ID, jobs.MaxWait)
	}
	switch {
	case err != nil:
		return v, err
	case v.Rank == jobs.Cancelled:
		return v, jobs.Errorf(jobs.CodeFailed, "job %s was cancelled", v.ID)
	case v.Rank != jobs.Completed:
		return v, jobs.Errorf(jobs.CodeFailed, "job %s has failed: %s", v.ID, v.Err)
	}
	return v, c.Output(ctx, v.ID, out)
}

// Output writes what a job of a kind gave to w. If the connection breaks it goes on where
// it was. The error is ErrDamaged if the bytes do not match their hash.
func (c *Client) Output(ctx context.Context, id jobs.ID, w io.Writer) error {
	return c.jobContent(ctx, id, "output", w)
}

// DropOutput deletes the output of a job that was fetched. The job stays. It is safe to
// repeat.
func (c *Client) DropOutput(ctx context.Context, id jobs.ID) error {
	_, err := c.view(ctx, request{method: http.MethodDelete, path: "/v1/jobs/" + id.String() + "/output"})
	return err
}

// Stderr writes the end of what the program of a job has said to w, as Output does.
func (c *Client) Stderr(ctx context.Context, id jobs.ID, w io.Writer) error {
	return c.jobContent(ctx, id, "stderr", w)
}

// Input writes the input of a job to w, as Output does.
func (c *Client) Input(ctx context.Context, id jobs.ID, w io.Writer) error {
	return c.jobContent(ctx, id, "input", w)
}

func (c *Client) jobContent(ctx context.Context, id jobs.ID, part string, w io.Writer) error {
	return c.content(ctx, "/v1/jobs/"+id.String()+"/"+part, fmt.Sprintf("the %s of job %s", part, id), w)
}

// ErrOtherOutput is the error when an output broke off and the other node has another: each may
// have had a run of its own. What was written is of no use.
var ErrOtherOutput = errors.New("is that of another run now: read it again")

// ErrDamaged is the error when an input, output or file does not match its SHA-512. What was
// written is of no use; another try may succeed.
var ErrDamaged = errors.New("arrived damaged: its bytes do not match its SHA-512")

// verify compares the hash of a body with the ETag of its response. A proxy may have weakened or
// replaced the tag, and earlier releases send zeros for stderr.
func (c *Client) verify(head http.Header, sum []byte, what string) error {
	want, err := jobs.ParseValue(strings.Trim(strings.TrimPrefix(head.Get("ETag"), "W/"), `"`))
	if err != nil || want == (jobs.Value{}) || want == jobs.Value(sum) {
		return nil
	}
	c.turn() // the other node may have an intact copy
	return fmt.Errorf("%s %w", what, ErrDamaged)
}

// content writes what path has to w, and checks its hash. what names it in errors.
func (c *Client) content(ctx context.Context, path, what string, w io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	written, sum := int64(0), sha512.New()
	r := request{method: http.MethodGet, path: path, content: true}
	r.decode = func(body io.Reader) error {
		again := sha512.New()
		same, err := io.CopyN(again, body, written)
		if err != nil && err != io.EOF {
			return fmt.Errorf("read %s: %w", what, err)
		}
		if same < written || !bytes.Equal(again.Sum(nil), sum.Sum(nil)) { // each node may have had a run of its own
			cancel(fmt.Errorf("%s broke off after %d bytes, and %w", what, written, ErrOtherOutput))
			return context.Cause(ctx)
		}
		n, err := io.Copy(io.MultiWriter(&localWriter{w, cancel}, sum), body)
		written += n
		if err != nil {
			return fmt.Errorf("read %s: %w", what, err)
		}
		return nil
	}
	head, err := c.do(ctx, r)
	if err != nil {
		return err
	}
	return c.verify(head, sum.Sum(nil), what)
}

// localWriter ends a call whose answer cannot be written here: no node can help.
type localWriter struct {
	w    io.Writer
	fail context.CancelCauseFunc
}

func (l *localWriter) Write(p []byte) (int, error) {
	n, err := l.w.Write(p)
	if err != nil {
		l.fail(err)
	}
	return n, err
}

// WorkOptions say how a worker takes jobs. The zero value is good.
type WorkOptions struct {
	Worker string        // its name; "" is that of its token, or its address
	Wait   time.Duration // for a job, if there is none
	Lease  time.Duration // how long a job stays away from others if this process dies; 0 is jobs.DefaultTaskLease
	Has    Needs         // what this machine has for a job; 0 and "" are no limit
	// Own takes this client's own jobs only, and only of nodes that require tokens: for a
	// worker that runs what the submitter has chosen.
	Own bool
	// Unconfined is set by a worker that runs registered programs without a sandbox. It is the
	// cause, as in api.Unconfined.
	Unconfined string
}

// Leased is a job in the hands of this worker.
type Leased struct {
	ID      jobs.ID
	Name    string
	Kind    string
	Program string // its name, or the path of the one of Files that it is
	Args    []string
	Env     map[string]string
	Files   []TaskFile // that came along
	Needs   Needs
	Steered bool // see jobs.Action
	Attempt int  // 1 for the first worker that has it

	Libraries []string // see jobs.Action

	lease *lease
}

// ReadFile writes a file that came along with the job to w. If the connection breaks it goes
// on where it was.
func (j *Leased) ReadFile(ctx context.Context, f TaskFile, w io.Writer) error {
	err := j.lease.c.content(ctx, j.lease.path+"/files/"+f.Sum.String(), fmt.Sprintf("file %s of job %s", f.Path, j.ID), w)
	if errors.Is(err, ErrUnreachable) || errors.Is(err, ErrDamaged) || jobs.CodeOf(err) == jobs.CodeUnavailable || gone(err) { // gone: its program was removed
		return fmt.Errorf("%w: %w", ErrFileUnavailable, err)
	}
	return err
}

// ErrFileUnavailable is the error of ReadFile when no node can serve the file now. The job has
// not failed: hand it back, so that it keeps its retries.
var ErrFileUnavailable = errors.New("no node can serve it now")

// ErrFinal, wrapped by the error of a job, says that no other try can help.
var ErrFinal = errors.New("no other try can help")

// Failed, as the error of a job, has what its program said. Only the end of that is kept.
type Failed struct {
	Reason string
	Stderr []byte
}

// Error returns the reason.
func (f *Failed) Error() string { return f.Reason }

// Done, as the output of a job, has what its program said besides.
type Done struct {
	Output io.ReadCloser
	Stderr []byte
}

// Read reads the output.
func (d *Done) Read(p []byte) (int, error) { return d.Output.Read(p) }

// Work takes the next job of a kind, calls do for it and sends back the output that do
// returns. It reports whether there was a job within o.Wait. For the kind "" it takes the
// next job of any kind of this client's own, which only nodes that require tokens give.
//
// While do works and its output is read the lease is renewed. The context of do ends if the
// job is not this worker's any more, because it was cancelled, for one. An error of do goes
// to the nodes, which try the job again, and is none of Work; if ctx has ended the job is
// handed back instead. What is read and written is kept in a file if it is large.
//
// An output for which the nodes have no room is sent again; see SendOutput. If that does not help,
// or the output exceeds the nodes' limit, the job fails and Work returns the refusal.
func (c *Client) Work(ctx context.Context, kind string, o WorkOptions, do func(ctx context.Context, input io.Reader, job Leased) (output io.Reader, err error)) (bool, error) {
	t, isLeased, err := c.takeJob(ctx, kind, o)
	if t == nil {
		return isLeased, err
	}
	defer t.Close()
	l := &t.Lease.l
	ours, lost := context.WithCancelCause(ctx)
	var keeping sync.WaitGroup
	keeping.Go(func() { l.keep(ours, lost) })
	defer keeping.Wait()
	defer lost(nil)
	output, err := run(ours, t.input, t.Leased, do)
	switch {
	case err == nil:
		defer output.Close()
		return true, l.deliver(ctx, ours, output)
	case ctx.Err() != nil:
		return true, errors.Join(context.Cause(ctx), l.back(ctx))
	case errors.Is(context.Cause(ours), errLost): // the error of do only follows from it
		return true, nil
	case errors.Is(err, ErrFileUnavailable), errors.Is(err, ErrTempDir):
		return true, errors.Join(err, l.back(ctx))
	}
	return true, l.fail(ctx, err)
}

// Taken is a leased job with its input. The caller renews and ends the lease, and calls Close.
type Taken struct {
	Leased
	Lease *Lease
	input *spool
}

// Input returns the job's input from its beginning.
func (t *Taken) Input() (io.ReadCloser, error) {
	r, _, err := t.input.open()
	return r, err
}

// Close deletes the local copy of the input.
func (t *Taken) Close() { t.input.Close() }

// Take leases the next job like Work, but leaves the lease to the caller. It returns nil if
// there was no job within o.Wait.
func (c *Client) Take(ctx context.Context, kind string, o WorkOptions) (*Taken, error) {
	t, _, err := c.takeJob(ctx, kind, o)
	return t, err
}

// takeJob also reports whether a job was leased, even if it had to be handed back.
func (c *Client) takeJob(ctx context.Context, kind string, o WorkOptions) (t *Taken, isLeased bool, err error) {
	if o.Lease == 0 {
		o.Lease = jobs.DefaultTaskLease
	}
	input, head, err := c.take(ctx, kind, o)
	if input == nil || err != nil {
		return nil, false, err
	}
	t = &Taken{Lease: &Lease{newLease(c, head.Get(api.HeaderLease), o.Lease)}, input: input}
	if err = c.verify(head, input.sum, "the input of job "+head.Get(api.HeaderJob)); err == nil {
		t.Leased, err = t.Lease.l.job(ctx, head)
	}
	if err != nil {
		t.Close()
		return nil, true, errors.Join(err, t.Lease.HandBack(ctx))
	}
	return t, true, nil
}

// take leases a job; the spool is nil if there is none.
func (c *Client) take(ctx context.Context, kind string, o WorkOptions) (*spool, http.Header, error) {
	taking, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var input *spool
	var ticket string
	r := request{method: http.MethodPost, path: "/v1/work", query: waitQuery(min(o.Wait, jobs.MaxWait)), patient: o.Wait > 0, content: true}
	r.query.Set("lease", o.Lease.String())
	switch {
	case kind != "" && o.Own:
		r.query.Set("kind", kind)
	case kind != "":
		r.path += "/" + url.PathEscape(kind)
	}
	if o.Worker != "" {
		r.query.Set("worker", o.Worker)
	}
	if o.Unconfined != "" {
		r.query.Set("unconfined", o.Unconfined)
	}
	if o.Has.Cores > 0 {
		r.query.Set("cores", strconv.Itoa(o.Has.Cores))
	}
	if o.Has.Memory > 0 {
		r.query.Set("memory", strconv.FormatInt(o.Has.Memory, 10))
	}
	if o.Has.Arch != "" {
		r.query.Set("arch", o.Has.Arch)
	}
	r.decode = func(body io.Reader) error {
		if input != nil {
			input.Close()
		}
		input = &spool{}
		hash := sha512.New()
		if _, err := io.Copy(&localWriter{input, cancel}, io.TeeReader(body, hash)); err != nil {
			return fmt.Errorf("read an input: %w", err)
		}
		input.sum = hash.Sum(nil)
		return nil
	}
	r.onHeader = func(h http.Header) { ticket = h.Get(api.HeaderLease) }
	head, err := c.do(taking, r)
	if errors.Is(err, ErrTempDir) && ticket != "" {
		l := newLease(c, ticket, o.Lease)
		err = errors.Join(err, l.back(ctx))
	}
	if input != nil && (err != nil || head.Get(api.HeaderLease) == "") { // nothing to do
		input.Close()
		input = nil
	}
	if input == nil && err == nil && o.Wait > 0 {
		c.turn()
	}
	return input, head, err
}

// lease is a job of ours, as the nodes know it.
type lease struct {
	c      *Client
	ticket string
	path   string
	ttl    time.Duration

	since  time.Time    // when the lease was received
	timing *jobs.Timing // nil if unknown

	isIgnored bool // see Lease.IsIgnored
}

func newLease(c *Client, ticket string, ttl time.Duration) lease {
	return lease{c: c, ticket: ticket, path: "/v1/leases/" + url.PathEscape(ticket), ttl: ttl, since: time.Now()}
}

// job returns what there is to do.
func (l *lease) job(ctx context.Context, head http.Header) (j Leased, err error) {
	out, err := body[api.LeasedJob](ctx, l.c, request{method: http.MethodGet, path: l.path})
	if err != nil {
		return j, err
	}
	action, err := jobs.DecodeAction(out.Action)
	if err != nil {
		return j, err
	}
	if j.ID, err = jobs.ParseID(out.Job.ID); err != nil {
		return j, err
	}
	for _, a := range action.Args {
		j.Args = append(j.Args, string(a))
	}
	for _, f := range action.Files {
		c, err := f.Content()
		if err != nil {
			return j, err
		}
		j.Files = append(j.Files, TaskFile{Path: f.Path, Sum: c.Sum, Size: c.Size, Executable: f.Executable})
	}
	j.Kind, j.Program, j.Name, j.Env, j.lease = action.Kind, action.ProgramName(), out.Job.Name, action.Env, l
	j.Needs = Needs{Cores: out.Needs.Cores, Memory: out.Needs.Memory, Timeout: time.Duration(out.Needs.Timeout * float64(time.Second)), Arch: out.Needs.Arch}
	j.Steered, j.Libraries = action.Steered, action.Libraries
	j.Attempt, _ = strconv.Atoi(head.Get(api.HeaderAttempt)) // 0 is not known
	return j, nil
}

// run calls do and keeps its output.
func run(ctx context.Context, input *spool, job Leased, do func(context.Context, io.Reader, Leased) (io.Reader, error)) (*spool, error) {
	in, _, err := input.open()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	out, err := do(ctx, in, job)
	if err != nil {
		return nil, err
	}
	kept := &spool{}
	if out == nil {
		return kept, nil
	}
	if d, ok := out.(*Done); ok {
		defer d.Output.Close()
		kept.stderr = d.Stderr
	}
	if _, err := io.Copy(kept, out); err != nil {
		kept.Close()
		return nil, fmt.Errorf("read the output: %w", err)
	}
	return kept, nil
}

// errLost is why the context of a job ends that is not ours any more.
var errLost = errors.New("the job is not this worker's any more")

// keep renews the lease until ctx ends.
func (l *lease) keep(ctx context.Context, lost context.CancelCauseFunc) {
	for sleep(ctx, l.ttl/3) {
		r := request{method: http.MethodPost, path: l.path, query: url.Values{"lease": {l.ttl.String()}}}
		if _, err := body[api.Job](ctx, l.c, r); gone(err) {
			lost(fmt.Errorf("%w: %w", errLost, err))
			return
		}
	}
}

// gone reports whether err says that the job is not ours any more.
func gone(err error) bool {
	code := jobs.CodeOf(err)
	return code == jobs.CodeLeaseEnded || code == jobs.CodeNotFound
}

// complete sends the output.
func (l *lease) complete(ctx context.Context, output Data) error {
	r := request{method: http.MethodPut, path: l.path, header: http.Header{"Content-Type": {"application/octet-stream"}}, data: output}
	return l.report(ctx, r)
}

// said sends what the program of a job has said, if that is anything.
func (l *lease) said(ctx context.Context, stderr []byte) error {
	if len(stderr) == 0 {
		return nil
	}
	_, err := l.c.do(ctx, request{method: http.MethodPut, path: l.path + "/stderr", header: http.Header{"Content-Type": {"application/octet-stream"}}, data: Bytes(stderr)})
	if gone(err) { // complete finds that out, too
		return nil
	}
	return err
}

// fail says why there is no output.
func (l *lease) fail(ctx context.Context, why error) error {
	r := request{method: http.MethodDelete, path: l.path, query: url.Values{"reason": {reasonOf(why)}}}
	if errors.Is(why, ErrFinal) {
		r.query.Set("final", "true")
	}
	if f, ok := errors.AsType[*Failed](why); ok && len(f.Stderr) > 0 {
		r.data = Bytes(f.Stderr)
	}
	return l.report(ctx, r)
}

// reasonOf is what the nodes keep of an error.
func reasonOf(why error) string {
	reason := why.Error()
	if len(reason) > jobs.MaxErrBytes {
		reason = strings.ToValidUTF8(reason[:jobs.MaxErrBytes], "")
	}
	return reason
}

// back gives the job to others.
func (l *lease) back(ctx context.Context) error {
	return l.report(ctx, request{method: http.MethodDelete, path: l.path, query: url.Values{"back": {"true"}}})
}

// lastWord is the time for a report once ctx has ended.
const lastWord = 5 * time.Second

// report tells the nodes. That the job is not ours any more is no error.
func (l *lease) report(ctx context.Context, r request) error {
	if ctx.Err() != nil {
		late, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWord)
		defer cancel()
		ctx = late
	}
	r.setTimings(wire.Timings{l.timing})
	_, err := body[api.Job](ctx, l.c, r)
	if l.isIgnored = gone(err); l.isIgnored {
		return nil
	}
	return err
}

func (r *request) setTimings(all wire.Timings) {
	if text := all.String(); text != "" {
		if r.header == nil {
			r.header = http.Header{}
		}
		r.header.Set(api.HeaderTiming, text)
	}
}
