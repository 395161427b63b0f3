package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"mime"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/auth"
	"workmanager/web/upload"
	"workmanager/web/wire"
)

// anyWork is the route that leases jobs of any kind.
const anyWork = "POST /v1/work"

// leasePath is where the ticket of a lease stands.
const leasePath = "/v1/leases/"

// lease reads how long a worker may have a job without a word: a Go duration or seconds.
func (p *params) lease() time.Duration {
	v, ok := p.get("lease")
	if !ok {
		return jobs.DefaultTaskLease
	}
	d, ok := parseDuration(v)
	switch {
	case !ok:
		p.wrong.add(errDuration("lease", v))
	case d < jobs.MinTaskLease || d > jobs.MaxTaskLease:
		p.wrong.add(jobs.Invalid("query", "lease", "value_error.duration", "%q is not from %v to %v", jobs.Clip(v), jobs.MinTaskLease, jobs.MaxTaskLease))
	}
	return d
}

// parseDuration reads a Go duration or seconds. One that is longer than any that is allowed
// is cut.
func parseDuration(v string) (time.Duration, bool) {
	d, err := time.ParseDuration(v)
	if err == nil {
		return d, true
	}
	secs, err := strconv.ParseFloat(v, 64)
	return durationOf(secs), err == nil && !math.IsNaN(secs)
}

// durationOf returns so many seconds, cut to twice what any job may have.
func durationOf(secs float64) time.Duration {
	return time.Duration(min(max(secs, -1), 2*jobs.MaxTimeout.Seconds()) * float64(time.Second))
}

func errDuration(name, v string) error {
	return jobs.Invalid("query", name, "type_error.duration", "value is not a duration: %q; give seconds, or a number with a unit such as 90s or 10m", jobs.Clip(v))
}

// maxWorkerBytes bounds the name that a worker gives itself.
const maxWorkerBytes = 100

// worker reads the name of the worker that asks: by default that of its token, or its
// address.
func (p *params) worker() string {
	v, _ := p.get("worker")
	if len(v) > maxWorkerBytes || strings.IndexFunc(v, func(r rune) bool { return r <= ' ' || r > '~' }) >= 0 {
		p.wrong.add(jobs.Invalid("query", "worker", "value_error.str", "%q is not 1 to %d visible ASCII characters", jobs.Clip(v), maxWorkerBytes))
	}
	if v != "" && !jobs.Enrolled(p.r.Context()) { // which has the name of its credential
		return v
	}
	if c, known := auth.CallerOf(p.r.Context()); known && c.Name != "" {
		return c.Name
	}
	return addrOf(p.r).String()
}

// causePattern matches the name of a sysctl, and api.CauseOther.
var causePattern = regexp.MustCompile(`^[a-z0-9_.]{0,64}$`)

// unconfined reads why a worker has no sandbox.
func (p *params) unconfined() string {
	v, _ := p.get("unconfined")
	if !causePattern.MatchString(v) {
		p.wrong.add(jobs.Invalid("query", "unconfined", "value_error.str.regex", "%q is neither the name of a sysctl nor %q", jobs.Clip(v), api.CauseOther))
	}
	return v
}

// leaseAny answers POST /v1/work: the next job of any kind, or of that of the query. Who
// takes such jobs runs programs that their submitters chose, so they are the caller's own, by
// its token, or for an enrolled worker those of registered programs.
func (s *Server) leaseAny(w http.ResponseWriter, r *http.Request) error {
	if s.open {
		return jobs.Errorf(jobs.CodeForbidden, "this node requires no tokens, so anybody who reaches it could choose what its workers run: start it with --keys, or take jobs of one kind (POST /v1/work/KIND) and run a command of your own for them")
	}
	return s.leaseTask(w, r)
}

// leaseTask answers POST /v1/work/{kind}: the next job of that kind, its input as the
// body.
func (s *Server) leaseTask(w http.ResponseWriter, r *http.Request) error {
	tasks, err := s.tasks()
	if err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	// A client gets its own jobs only, also where clients may read those of others: their
	// arguments are not to reach its programs.
	owner := jobs.OwnerOf(r.Context())
	if owner != "" {
		r = r.WithContext(jobs.WithView(r.Context(), owner))
	}
	q := jobs.LeaseQuery{Kind: r.PathValue("kind"), Owner: owner, Has: p.needs(), Worker: p.worker(), TTL: p.lease(), Wait: p.wait()}
	if jobs.Enrolled(r.Context()) {
		q.Unconfined = p.unconfined()
	}
	in := "path"
	if r.Pattern == anyWork {
		in = "query"
		q.Kind, _ = p.get("kind")
	}
	if in == "path" || q.Kind != "" {
		p.wrong.add(jobs.CheckKind(in, q.Kind))
	}
	if err := p.wrong.err(); err != nil {
		return err
	}
	if s.stopping() {
		return errStopping()
	}
	var l *jobs.TaskLease
	if q.Wait > 0 {
		l, err = pollAs(s, r, func(ctx context.Context) (*jobs.TaskLease, error) { return tasks.Lease(ctx, q) })
	} else {
		l, err = tasks.Lease(r.Context(), q)
	}
	if l == nil {
		switch {
		case s.stopping():
			return errStopping()
		case err != nil:
			return err
		}
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	taken := false
	defer func() { // after a panic too
		if !taken {
			s.handBack(r.Context(), l)
		}
	}()
	if err != nil {
		return err
	}
	f, err := tasks.Input(r.Context(), l.Job.ID)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted { // it has ended just now: an earlier worker was late, or it was cancelled
		taken = true
		return s.leaseTask(w, r)
	}
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // it was only read
	h := w.Header()
	h.Set(api.HeaderJob, l.Job.ID.String())
	h.Set(api.HeaderLease, l.Ticket)
	h.Set(api.HeaderLeaseSeconds, seconds(q.TTL))
	h.Set(api.HeaderAttempt, strconv.Itoa(l.Task.Attempt))
	if l.Task.Name != "" {
		h.Set(api.HeaderName, visible(l.Task.Name))
	}
	taken = sendFile(w, r, &f)
	return nil
}

func seconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }

// handBackTimeout bounds how long the job of a client that has gone is given back.
const handBackTimeout = 5 * time.Second

// handBack gives a job to others whose worker did not get it whole.
func (s *Server) handBack(ctx context.Context, l *jobs.TaskLease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), handBackTimeout)
	defer cancel()
	if _, err := s.tell(ctx, jobs.TaskReport{Ticket: l.Ticket, Back: true}); err != nil {
		s.log.Debug("a job was not handed back, its lease ends by itself", "job", l.Job.ID, "err", err)
	}
}

// leaseRequest names a lease by its ticket.
type leaseRequest struct{ ticket string }

func (q *leaseRequest) read(p *params) error {
	q.ticket = p.r.PathValue("lease")
	return nil
}

// getLease answers GET /v1/leases/{lease}.
func (s *Server) getLease(ctx context.Context, req leaseRequest) (api.LeasedJob, error) {
	tasks, err := s.tasks()
	if err != nil {
		return api.LeasedJob{}, err
	}
	l, err := tasks.Leased(ctx, req.ticket)
	if err != nil {
		return api.LeasedJob{}, err
	}
	left := max(time.Until(l.Task.Due), 0).Round(time.Millisecond)
	return api.LeasedJob{Job: leasedJob(&l), Action: json.RawMessage(l.Task.Action), Needs: needsOf(l.Task.Needs), LeaseSeconds: left.Seconds()}, nil
}

// leasedJob is the job of a lease as the API shows it.
func leasedJob(l *jobs.TaskLease) api.Job {
	return wire.JobOf(jobs.View{Job: l.Job, Leased: true, Worker: l.Task.Worker, Task: &l.Task})
}

// completeTask answers PUT /v1/leases/{lease}: the body is the output.
func (s *Server) completeTask(w http.ResponseWriter, r *http.Request) error {
	tasks, err := s.tasks()
	if err != nil {
		return err
	}
	if err := s.acceptsUpload(r); err != nil {
		return err
	}
	timings, err := wire.ParseTimings(r.Header.Get(api.HeaderTiming))
	if err != nil {
		return err
	}
	refuse := func(err error) error {
		return tasks.RefuseOutput(r.Context(), r.PathValue("lease"), r.ContentLength, s.overInput(err))
	}
	b, err := s.openBody(w, r, s.cfg.Limits.InputBytes)
	if err != nil {
		return refuse(err)
	}
	defer b.Close()
	held, err := tasks.ReceiveOutput(r.Context(), r.PathValue("lease"), b)
	if err != nil {
		return refuse(err)
	}
	defer held.Release()
	if err := s.recheck(r); err != nil {
		return err
	}
	out, err := s.tell(r.Context(), jobs.TaskReport{Ticket: r.PathValue("lease"), Output: held, Type: outputType(r), Timing: timings.At(0)})
	if err != nil {
		return refuse(err)
	}
	return s.replyTask(w, r, out, nil)
}

// maxMediaBytes bounds the media type of an output.
const maxMediaBytes = 255

// outputType returns the media type of the body, "" if there is none to rely on: curl
// sends that of a form where it is not told another.
func outputType(r *http.Request) string {
	v := r.Header.Get("Content-Type")
	media, params, err := mime.ParseMediaType(v)
	if err != nil || media == "application/x-www-form-urlencoded" {
		return ""
	}
	if v = mime.FormatMediaType(media, params); len(v) > maxMediaBytes {
		return ""
	}
	return v
}

// tell passes on what a worker says of one job.
func (s *Server) tell(ctx context.Context, report jobs.TaskReport) (jobs.Outcome, error) {
	out, err := s.cfg.Tasks.Report(ctx, []jobs.TaskReport{report})
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], out[0].Err
}

// replyTask answers a report of a worker with the job as it is now.
func (s *Server) replyTask(w http.ResponseWriter, r *http.Request, out jobs.Outcome, err error) error {
	if err != nil {
		return err
	}
	setDurability(w.Header(), out.Durability)
	job := s.taskOf(r.Context(), out)
	return s.reply(w, r, &job)
}

// maxRenewal bounds the body that renews a lease.
const maxRenewal = 4 << 10

// renewTask answers POST /v1/leases/{lease}. The body is empty or an api.Renewal.
func (s *Server) renewTask(w http.ResponseWriter, r *http.Request) error {
	tasks, err := s.tasks()
	if err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	ttl := p.lease()
	b, err := s.openBody(w, r, maxRenewal)
	if err != nil {
		return err
	}
	defer b.Close()
	text, err := io.ReadAll(b)
	if err != nil {
		return err
	}
	done := -1.0 // not known
	if len(bytes.TrimSpace(text)) > 0 {
		var req api.Renewal
		if err := unmarshal(text, &req); err != nil && !p.wrong.add(err) {
			return err
		}
		if req.Done != nil {
			if done = *req.Done; done < 0 || done > 1 {
				p.wrong.add(jobs.Invalid("body", "done", "value_error.number", "%v is not from 0 to 1", done))
			}
		}
	}
	if err := p.wrong.err(); err != nil {
		return err
	}
	l, err := tasks.Renew(r.Context(), r.PathValue("lease"), ttl, done)
	if err != nil {
		return err
	}
	w.Header().Set(api.HeaderLeaseSeconds, seconds(ttl))
	job := leasedJob(&l)
	return s.reply(w, r, &job)
}

// endTask answers DELETE /v1/leases/{lease}: the job has no output, or is handed back. The
// body is the end of what the program said.
func (s *Server) endTask(w http.ResponseWriter, r *http.Request) error {
	if _, err := s.tasks(); err != nil {
		return err
	}
	p := params{r: r, limits: &s.cfg.Limits}
	reason, _ := p.get("reason")
	final, back := p.flag("final"), p.flag("back")
	if final && back {
		p.wrong.add(jobs.Invalid("query", "final", "value_error.const", "a job that is handed back has not failed; give final or back, not both"))
	}
	if err := p.wrong.err(); err != nil {
		return err
	}
	timings, err := wire.ParseTimings(r.Header.Get(api.HeaderTiming))
	if err != nil {
		return err
	}
	tail, err := s.messages(w, r)
	if err != nil {
		return err
	}
	report := jobs.TaskReport{Ticket: r.PathValue("lease"), Back: back, Final: final, Stderr: tail, Timing: timings.At(0)}
	if report.Error = reason; !back && strings.TrimSpace(reason) == "" {
		report.Error = lastLine(tail)
	}
	out, err := s.tell(r.Context(), report)
	return s.replyTask(w, r, out, err)
}

// putMessages answers PUT /v1/leases/{lease}/stderr.
func (s *Server) putMessages(w http.ResponseWriter, r *http.Request) error {
	if _, err := s.tasks(); err != nil {
		return err
	}
	tail, err := s.messages(w, r)
	if err != nil {
		return err
	}
	if _, err := s.tell(r.Context(), jobs.TaskReport{Ticket: r.PathValue("lease"), Stderr: append([]byte{}, tail...)}); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// messages reads a body and returns its end.
func (s *Server) messages(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if err := upload.CheckEncoding(r); err != nil {
		return nil, err
	}
	b, err := s.openBody(w, r, max(s.cfg.Limits.InputBytes, jobs.MaxStderrBytes)) // a low limit must not block the report
	if err != nil {
		return nil, s.overInput(err)
	}
	defer b.Close()
	var tail []byte
	piece := make([]byte, 16<<10)
	for {
		n, err := b.Read(piece)
		if tail = append(tail, piece[:n]...); len(tail) > 2*jobs.MaxStderrBytes {
			tail = append(tail[:0], tail[len(tail)-jobs.MaxStderrBytes:]...)
		}
		if errors.Is(err, io.EOF) {
			return tail[max(0, len(tail)-jobs.MaxStderrBytes):], nil
		}
		if err != nil {
			return nil, s.overInput(err)
		}
	}
}

// lastLine is the reason of a failure whose worker gives none.
func lastLine(said []byte) string {
	said = bytes.TrimSpace(said)
	if len(said) == 0 {
		return "the worker gave no reason"
	}
	return string(bytes.ToValidUTF8(bytes.TrimSpace(said[bytes.LastIndexByte(said, '\n')+1:]), []byte("\uFFFD")))
}
