package server

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/api/timetext"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
	"workmanager/web/server/upload"
)

// This file has the routes by which a worker leases a program job (a task), renews the lease and reports
// the result. A worker requests jobs by kind, the name under which jobs were submitted. An enrolled worker has
// a worker credential, and runs only the programs that operators have registered.

// leaseAnyRoute is the route that leases jobs of any kind.
const leaseAnyRoute = "POST /v1/work"

// leaseByIDRoute is the route that leases a particular job.
const leaseByIDRoute = "POST /v1/jobs/{id}/lease"

// leasePath is the prefix of URLs that contain a ticket, the signed token of a lease.
const leasePath = "/v1/leases/"

// leaseServer serves the workers of program jobs.
type leaseServer struct {
	gate      *admission.Gate
	transport *transport
	log       *slog.Logger
	reader    jobFinder
	tasks     Tasks
	browser   Browser
	limiter   Limiter
	maxInput  int64
}

// renewalDuration is like leaseDuration, but returns 0 if the parameter is absent.
func (p *params) renewalDuration() time.Duration {
	if _, ok := p.get("lease"); !ok {
		return 0
	}
	return p.leaseDuration()
}

// leaseDuration parses the lease duration: a Go duration or seconds.
func (p *params) leaseDuration() time.Duration {
	v, ok := p.get("lease")
	if !ok {
		return jobs.DefaultTaskLease
	}
	d, ok := timetext.ParseDuration(v, jobs.MaxTaskLease)
	switch {
	case !ok:
		p.problems.add(errDuration("lease", v))
	case d < jobs.MinTaskLease || d > jobs.MaxTaskLease:
		p.problems.add(jobs.Invalid("query", "lease", "value_error.duration", "%q is not from %v to %v", jobs.Clip(v), jobs.MinTaskLease, jobs.MaxTaskLease))
	}
	return d
}

const maxWorkerBytes = 100

// worker reads the worker's name, which defaults to the token's name or the remote address.
func (p *params) worker() string {
	v, _ := p.get("worker")
	if len(v) > maxWorkerBytes || strings.IndexFunc(v, func(r rune) bool { return r <= ' ' || r > '~' }) >= 0 {
		p.problems.add(jobs.Invalid("query", "worker", "value_error.str", "%q is not 1 to %d visible ASCII characters", jobs.Clip(v), maxWorkerBytes))
	}
	if v != "" && !rights.Enrolled(p.r.Context()) { // an enrolled worker cannot choose its name
		return v
	}
	if c, known := auth.CallerOf(p.r.Context()); known && c.Name != "" {
		return c.Name
	}
	return admission.AddrOf(p.r).String()
}

// pathKinds reads the comma-separated kinds in the path.
func (p *params) pathKinds() []string {
	kinds := strings.SplitN(p.r.PathValue("kind"), ",", api.MaxLeaseKinds+1)
	if len(kinds) > api.MaxLeaseKinds {
		p.problems.add(jobs.Invalid("path", "kind", "value_error.list.max_items", "lists more than %d kinds", api.MaxLeaseKinds))
		return nil
	}
	for _, kind := range kinds {
		if err := jobs.CheckKind("path", kind); err != nil {
			p.problems.add(err)
			return nil
		}
	}
	return kinds
}

// servesAll reports whether kinds is not empty and the caller's token may lease any owner's jobs of all of
// them. If that holds for only some, it records an error, because a lease query has a single owner filter.
func (p *params) servesAll(kinds []string) bool {
	var served, other string
	for _, kind := range kinds {
		if rights.Serves(p.r.Context(), kind) {
			served = kind
		} else {
			other = kind
		}
	}
	if served != "" && other != "" {
		p.problems.add(jobs.Invalid("path", "kind", "value_error.const", "the token serves %s but not %s; lease them in separate requests", served, other))
		return false
	}
	return served != ""
}

// leaseAny serves POST /v1/work, where the kind is optional. A worker that calls this route executes
// programs chosen by the submitter, so the route requires tokens: a client gets only its own jobs, and an
// enrolled worker only jobs of registered programs.
func (s *leaseServer) leaseAny(w http.ResponseWriter, r *http.Request) error {
	if s.gate.Open {
		return jobs.Errorf(jobs.CodeForbidden, "this node requires no tokens, so any caller could make a worker execute any program; start the node with --keys, or lease a single kind (POST /v1/work/KIND) and execute a fixed command")
	}
	return s.leaseTask(w, r)
}

// leaseTask serves POST /v1/work/{kind}. The response body is the job's input.
func (s *leaseServer) leaseTask(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	q := jobs.LeaseQuery{Has: p.resources().Needs, Worker: p.worker(), TTL: p.leaseDuration(), Wait: p.wait(), Max: p.number("jobs", 0, 1, api.MaxBatchJobs)}
	q.EnforceTimeout = p.enforceTimeout(q.Max)

	var kinds []string
	if r.Pattern != leaseAnyRoute {
		kinds = p.pathKinds()
	} else if kind, isGiven := p.get("kind"); isGiven {
		q.Kind = kind
		p.problems.add(jobs.CheckKind("query", q.Kind))
	}
	if len(kinds) == 1 {
		q.Kind = kinds[0]
	} else {
		q.Kinds = kinds
	}

	lookup := p.nameLookup() // before the view changes
	// A client leases only its own jobs, even with Config.Shared: other clients' arguments must not
	// reach the client's programs. The exception is a kind that its token serves.
	if owner := rights.OwnerOf(r.Context()); owner != "" {
		if !p.servesAll(kinds) {
			q.Owner = owner
		}
		r = r.WithContext(rights.WithView(r.Context(), q.Owner))
	}

	// In the parameter "as", a fleet worker names the client on whose behalf its handler program runs. The node needs
	// this because a newer version of the program may be registered for another client.
	if client, _ := p.get("as"); client != "" && rights.IsFleetWorker(r.Context()) {
		r = r.WithContext(rights.WithView(r.Context(), client))
	}

	if err := p.problems.err(); err != nil {
		return err
	}
	if s.gate.Stopping() {
		return errStopping()
	}

	if q.Max > 0 {
		return s.leaseBatch(w, r, q, lookup)
	}

	l, err := pollLeases(s.gate, r, q, s.tasks.Lease, func(l *jobs.TaskLease) bool { return l != nil })
	if l == nil {
		return s.replyNoJob(w, err)
	}

	delivered := false
	defer func() { // also runs on panic
		if !delivered {
			s.releaseLeases(r.Context(), *l)
		}
	}()
	if err != nil {
		return err
	}

	f, err := s.tasks.Input(r.Context(), l.Job.ID)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted { // just cancelled, or completed by a previous worker's late report
		delivered = true // the job has ended, so there is no lease to release
		return s.leaseTask(w, r)
	}
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // read-only

	if err := s.transport.reserveDownload(w, r, f.Size); err != nil {
		return err
	}

	h := w.Header()
	h.Set(api.HeaderJob, l.Job.ID.String())
	h.Set(api.HeaderLease, l.Ticket)
	h.Set(api.HeaderLeaseSeconds, formatSeconds(q.TTL))
	h.Set(api.HeaderAttempt, strconv.Itoa(l.Task.Attempt))
	h.Set(api.HeaderRunAttempt, strconv.Itoa(l.Task.RunAttempt()))
	h.Set(api.HeaderRetriesLeft, strconv.Itoa(l.Task.RetriesLeft()))

	group, label := groupAndLabel(r.Context(), l)
	textBytes := setTextHeader(h, api.HeaderName, l.Task.Name)
	textBytes += setTextHeader(h, api.HeaderGroup, group)
	textBytes += setTextHeader(h, api.HeaderLabel, label)
	if timeout := l.Task.Needs.Timeout; timeout > 0 {
		h.Set(api.HeaderTimeout, formatSeconds(timeout))
	}
	if err := setArgsHeader(h, l.Task.Action, min(maxArgsHeader, maxTextHeaders-textBytes)); err != nil {
		return err
	}

	delivered = sendFile(w, r, &f)
	return nil
}

// groupAndLabel returns the group and label of a leased job. They may name the owner's customers, so they are
// empty for a worker that runs the jobs of other clients. That keeps them from its handlers, but not from the worker
// itself: the api.Job in the responses of /v1/leases/{ticket} has both, as a released part of the API.
func groupAndLabel(ctx context.Context, l *jobs.TaskLease) (group, label string) {
	group, label = l.Task.Group.Key, l.Task.Tags.Label
	if group == "" && label == "" {
		return "", ""
	}
	if !actsAsOwner(ctx, l.Job.Owner) {
		return "", ""
	}
	return group, label
}

// actsAsOwner reports whether the caller acts for the given owner of a job: it is that client, a fleet worker that runs
// that client's handlers, or an operator.
func actsAsOwner(ctx context.Context, owner string) bool {
	if rights.Enrolled(ctx) {
		return rights.IsFleetWorker(ctx) && owner != "" && rights.ViewOf(ctx) == owner
	}
	client := rights.OwnerOf(ctx)
	return client == "" || client == owner
}

// setTextHeader sets a header to percent-encoded text, unless that is empty, and returns the value's length.
func setTextHeader(h http.Header, name, text string) int {
	if text == "" {
		return 0
	}
	value := headerValue(text)
	h.Set(name, value)
	return len(value)
}

// enforceTimeout reads whether the node fails attempts that exceed their timeout. By default it does for
// a request for a single lease, for which batchSize is 0. Workers that lease batches usually time their programs
// themselves.
func (p *params) enforceTimeout(batchSize int) bool {
	if _, given := p.get("enforce_timeout"); given {
		return p.flag("enforce_timeout")
	}
	return batchSize == 0
}

// These limits keep the header of a lease within the 4 KiB that common proxies accept.
const (
	maxArgsHeader = 2 << 10
	// maxTextHeaders bounds the total length of the headers with the arguments, name, group and label.
	// Percent-encoding may make a job's name three times as long.
	maxTextHeaders = maxArgsHeader + 3*jobs.MaxNameBytes
)

// setArgsHeader sets the header with the arguments of an encoded action, if it has any.
func setArgsHeader(h http.Header, action []byte, maxBytes int) error {
	a, err := jobs.DecodeAction(action)
	if err != nil {
		return err
	}
	query := url.Values{}
	for _, arg := range a.Args {
		query.Add("arg", string(arg))
	}
	if text := query.Encode(); len(text) > maxBytes {
		h.Set(api.HeaderArgsOmitted, "too long for a header; read action.args from GET /v1/leases/{ticket}")
	} else if text != "" {
		h.Set(api.HeaderArgs, text)
	}
	return nil
}

func formatSeconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }

// pollLeases is leaseOrWait for program jobs. If the caller's credentials were revoked meanwhile, it returns an error
// along with any leases.
func pollLeases[T any](g *admission.Gate, r *http.Request, q jobs.LeaseQuery, lease func(context.Context, jobs.LeaseQuery) (T, error), hasJob func(T) bool) (T, error) {
	if q.Wait <= 0 {
		return lease(r.Context(), q)
	}
	leaseWithin := func(ctx context.Context, wait time.Duration) (T, error) {
		q.Wait = wait
		return lease(ctx, q)
	}
	poll := func(ctx context.Context, wait time.Duration) (T, error) {
		return leaseOrWait(ctx, g, wait, leaseWithin, hasJob)
	}
	return admission.Call(r.Context(), g, r, poll, q.Wait)
}

// leaseOrWait calls lease as a long poll. If that is refused, it still leases a job that is due, since the callers who
// fill the limit may be waiting for that job. Without one it returns the refusal, whose delay keeps the worker from spinning.
func leaseOrWait[T any](ctx context.Context, g *admission.Gate, wait time.Duration, lease func(context.Context, time.Duration) (T, error), hasJob func(T) bool) (T, error) {
	isAdmitted := false
	leased, pollErr := admission.LongPoll(ctx, g, func(ctx context.Context) (T, error) {
		isAdmitted = true
		return lease(ctx, wait)
	})
	if isAdmitted {
		return leased, pollErr
	}

	leased, err := lease(ctx, 0)
	if err != nil || hasJob(leased) {
		return leased, err
	}
	return leased, pollErr
}

// replyNoJob responds to a worker that gets no job. err, if not nil, is the reason.
func (s *leaseServer) replyNoJob(w http.ResponseWriter, err error) error {
	if s.gate.Stopping() {
		return errStopping()
	}
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// releaseTimeout bounds releaseLeases, which outlives the request.
const releaseTimeout = 5 * time.Second

// releaseLeases requeues the jobs of a worker that did not receive the whole response.
func (s *leaseServer) releaseLeases(ctx context.Context, leases ...jobs.TaskLease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	reports := make([]jobs.TaskReport, len(leases))
	for i := range leases {
		reports[i] = jobs.TaskReport{Ticket: leases[i].Ticket, Back: true, Unstarted: true, ByNode: true}
	}
	if _, err := s.tasks.Report(ctx, reports); err != nil {
		s.log.Debug("cannot release leases; they will expire", "jobs", len(leases), "err", err)
	}
}

// leaseRequest names a lease by its ticket.
type leaseRequest struct{ ticket string }

func (q *leaseRequest) read(p *params) error {
	q.ticket = p.r.PathValue("ticket")
	return nil
}

// getLease serves GET /v1/leases/{ticket}.
func (s *leaseServer) getLease(ctx context.Context, req leaseRequest) (api.LeasedJob, error) {
	l, err := s.tasks.Leased(ctx, req.ticket)
	if err != nil {
		return api.LeasedJob{}, err
	}
	left := max(time.Until(l.Task.Due), 0).Round(time.Millisecond)
	return api.LeasedJob{
		Job: leasedJob(&l), Action: json.RawMessage(l.Task.Action), Needs: needsOf(l.Task.Needs), LeaseSeconds: left.Seconds(),
		Headers: l.Task.Headers,
	}, nil
}

func leasedJob(l *jobs.TaskLease) api.Job {
	return wire.JobOf(jobs.View{Job: l.Job, Leased: true, Worker: l.Task.Worker, Task: &l.Task})
}

// completeTask serves PUT /v1/leases/{ticket}. The request body is the output.
func (s *leaseServer) completeTask(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}
	timings, usages, err := readMeasurements(r)
	if err != nil {
		return err
	}

	refuse := func(err error) error {
		return s.tasks.RefuseOutput(r.Context(), r.PathValue("ticket"), r.ContentLength, explainInputLimit(err, s.maxInput))
	}
	b, err := s.transport.openBody(w, r, s.maxInput)
	if err != nil {
		return refuse(err)
	}
	defer b.Close()

	blob, err := s.tasks.ReceiveOutput(r.Context(), r.PathValue("ticket"), b)
	if err != nil {
		return refuse(err)
	}
	defer blob.Release()

	if err := s.gate.Recheck(r); err != nil {
		return err
	}
	out, err := s.reportTask(r.Context(), jobs.TaskReport{Ticket: r.PathValue("ticket"), Output: blob, Type: outputType(r), Timing: timings.At(0), Usage: usages.At(0)})
	if err != nil {
		return refuse(err)
	}
	return s.replyTask(w, r, out, nil)
}

// readMeasurements returns the optional timings and usages of the reports in a request.
func readMeasurements(r *http.Request) (wire.Timings, wire.Usages, error) {
	timings, err := wire.ParseTimings(r.Header.Get(api.HeaderTiming))
	if err != nil {
		return nil, nil, err
	}
	usages, err := wire.ParseUsages(r.Header.Get(api.HeaderUsage))
	return timings, usages, err
}

const maxMediaBytes = 255

// outputType returns the body's media type, or "" for an invalid type or for curl's default,
// application/x-www-form-urlencoded.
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

func (s *leaseServer) reportTask(ctx context.Context, report jobs.TaskReport) (jobs.Outcome, error) {
	out, err := s.tasks.Report(ctx, []jobs.TaskReport{report})
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], out[0].Err
}

// replyTask responds to a report with the updated job.
func (s *leaseServer) replyTask(w http.ResponseWriter, r *http.Request, out jobs.Outcome, err error) error {
	if err != nil {
		return err
	}
	setDurability(w.Header(), out.Durability)
	job := jobAfterWrite(r.Context(), s.reader, out)
	return s.transport.reply(w, r, &job)
}

const maxRenewalBody = 4 << 10

// renewTask serves POST /v1/leases/{ticket}. The body is empty or an api.Renewal.
func (s *leaseServer) renewTask(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	ttl := p.renewalDuration()
	text, err := s.transport.readBody(w, r, maxRenewalBody)
	if err != nil {
		return err
	}

	done := -1.0 // unknown
	if len(bytes.TrimSpace(text)) > 0 {
		var req api.Renewal
		if err := unmarshal(text, &req); err != nil && !p.problems.add(err) {
			return err
		}
		if req.Done != nil {
			done = *req.Done
			p.problems.add(validateStruct("body", &req))
		}
	}
	if err := p.problems.err(); err != nil {
		return err
	}

	l, err := s.tasks.Renew(r.Context(), r.PathValue("ticket"), ttl, done)
	if err != nil {
		return err
	}

	w.Header().Set(api.HeaderLeaseSeconds, formatSeconds(l.Task.Period))
	job := leasedJob(&l)
	return s.transport.reply(w, r, &job)
}

// endTask serves DELETE /v1/leases/{ticket}, which reports a failed attempt or releases the
// lease. The request body is the program's stderr.
func (s *leaseServer) endTask(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	reason, _ := p.get("reason")
	final, back := p.flag("final"), p.flag("back") // final fails the job without a retry; back releases the lease
	if final && back {
		p.problems.add(jobs.Invalid("query", "final", "value_error.const", "releasing a lease is not a failure; give final or back, not both"))
	}

	report := jobs.TaskReport{Ticket: r.PathValue("ticket"), Back: back, Final: final}
	if delay, given := p.get("retry_after"); given {
		p.problems.add(setRetryAfter(&report, "query", delay))
	}
	if scope, _ := p.get("scope"); scope != "" {
		p.problems.add(setSnoozeScope(&report, scope))
	}
	if err := p.problems.err(); err != nil {
		return err
	}

	timings, usages, err := readMeasurements(r)
	if err != nil {
		return err
	}
	unstarted, stopped, err := readReleaseFlags(r)
	if err != nil {
		return err
	}
	tail, err := s.readStderr(w, r)
	if err != nil {
		return err
	}

	report.Unstarted, report.Stopped = unstarted.At(0), stopped.At(0)
	report.Stderr, report.Timing, report.Usage = tail, timings.At(0), usages.At(0)
	report.Error = reason
	if !back && strings.TrimSpace(reason) == "" {
		report.Error = lastLine(tail)
	}

	out, err := s.reportTask(r.Context(), report)
	return s.replyTask(w, r, out, err)
}

// putStderr serves PUT /v1/leases/{ticket}/stderr.
func (s *leaseServer) putStderr(w http.ResponseWriter, r *http.Request) error {
	tail, err := s.readStderr(w, r)
	if err != nil {
		return err
	}
	if _, err := s.reportTask(r.Context(), jobs.TaskReport{Ticket: r.PathValue("ticket"), Stderr: append([]byte{}, tail...)}); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// readStderr returns the last jobs.MaxStderrBytes of the request body.
func (s *leaseServer) readStderr(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if err := upload.CheckEncoding(r); err != nil {
		return nil, err
	}

	b, err := s.transport.openBody(w, r, max(s.maxInput, jobs.MaxStderrBytes)) // a low maxInput must not block the report
	if err != nil {
		return nil, explainInputLimit(err, s.maxInput)
	}
	defer b.Close()

	var tail []byte
	buf := make([]byte, 16<<10)
	for {
		n, err := b.Read(buf)
		if tail = append(tail, buf[:n]...); len(tail) > 2*jobs.MaxStderrBytes {
			tail = append(tail[:0], tail[len(tail)-jobs.MaxStderrBytes:]...)
		}
		if errors.Is(err, io.EOF) {
			return tail[max(0, len(tail)-jobs.MaxStderrBytes):], nil
		}
		if err != nil {
			return nil, explainInputLimit(err, s.maxInput)
		}
	}
}

// lastLine returns the last line of stderr, the default reason for a failure.
func lastLine(stderr []byte) string {
	stderr = bytes.TrimSpace(stderr)
	if len(stderr) == 0 {
		return "the worker gave no reason"
	}
	return string(bytes.ToValidUTF8(bytes.TrimSpace(stderr[bytes.LastIndexByte(stderr, '\n')+1:]), []byte("\uFFFD")))
}
