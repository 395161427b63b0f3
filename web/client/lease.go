package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// Lease is a time-limited right to execute a program job, which the caller renews with Keep and ends
// with Complete, Fail or HandBack.
type Lease struct{ l lease }

// Keep renews the lease until ctx ends, and calls lost if the lease is lost, for example because the
// job was cancelled.
func (l *Lease) Keep(ctx context.Context, lost func()) {
	l.l.keepAlive(ctx, func(error) { lost() })
}

// Renew renews the lease once.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) Renew(ctx context.Context) error { return l.l.renew(ctx) }

// Start reports that the job's work begins. It fails with jobs.CodeAlreadyStarted if an earlier attempt has reported that.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) Start(ctx context.Context) error {
	line, err := json.Marshal(api.WorkReport{Lease: l.l.ticket, Start: true})
	if err != nil {
		return fmt.Errorf("report a start: %w", err)
	}

	var refusal error
	r := request{method: http.MethodPost, path: "/v1/leases"}
	err = l.l.c.postLines(ctx, r, append(line, '\n'), 1, func(_ int, reply api.BatchLine) error {
		if reply.Error != nil {
			refusal = fromProblem(*reply.Error)
		} else if reply.ID == "" {
			return errNotANode
		}
		return nil
	})
	return cmp.Or(err, refusal)
}

// SetTiming records the program's start and duration for the next report. By default an attempt lasts
// from the lease to the report.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) SetTiming(start time.Time, d time.Duration) {
	if l.l.timing = nil; !start.IsZero() {
		l.l.timing = &jobs.Timing{Wait: start.Sub(l.l.receivedAt), Duration: d}
	}
}

// SetUsage records the program's resource usage and host for the next report.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) SetUsage(u jobs.Usage) { l.l.usage = u }

// SetMediaType records the media type of the output for Complete.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) SetMediaType(mediaType string) { l.l.mediaType = mediaType }

// SetUnstarted records that no handler or program has seen the job. If the lease is then released, it does not
// count towards Leased.Attempt.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) SetUnstarted() { l.l.isUnstarted = true }

// SetExcused records that the attempt has failed with err, perhaps because of the worker's stop. If the lease is then
// released, the nodes count that; see jobs.MaxExcuses.
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (l *Lease) SetExcused(err error) { l.l.excused = err }

// Complete uploads the job's output and stderr. The nodes keep the tail of stderr.
func (l *Lease) Complete(ctx context.Context, output Data, stderr []byte) error {
	l.EndText(ctx, true)
	if err := l.l.sendStderr(ctx, stderr); err != nil {
		return err
	}
	return l.l.complete(ctx, output)
}

// Fail reports a failed attempt. See Failed, Permanent, RetryAfter, Snooze and SnoozeAll.
func (l *Lease) Fail(ctx context.Context, why error) error {
	l.EndText(ctx, true)
	return l.l.fail(ctx, why)
}

// HandBack releases the lease without using up a retry, so that another worker can run the job.
func (l *Lease) HandBack(ctx context.Context) error { return l.l.release(ctx) }

// IsIgnored reports whether the node ignored a report because the lease had ended: the job was
// cancelled, or the node lost the job or the lease. Such a report returns no error.
func (l *Lease) IsIgnored() bool { return l.l.isIgnored }

// lease is the client's side of a program job's lease.
type lease struct {
	c      *Client
	ticket string // identifies the lease to the nodes
	path   string
	ttl    time.Duration

	receivedAt time.Time    // when the lease was received
	timing     *jobs.Timing // nil if unknown
	usage      jobs.Usage

	isUnstarted bool  // see Lease.SetUnstarted
	excused     error // see Lease.SetExcused

	mediaType string      // media type of the output; "" if unknown
	isWatched atomic.Bool // the job's live log is being read

	progress atomic.Pointer[float64] // the fraction done, which each renewal reports; nil if unknown

	text liveText

	isIgnored bool // the nodes ignored the final report, because the lease was lost

	reportState atomic.Int32 // of a final report in a batch
}

// The values of lease.reportState.
const (
	reportUnsent = iota // also after a failure
	reportInFlight
	reportAccepted
)

func newLease(c *Client, ticket string, ttl time.Duration) lease {
	return lease{c: c, ticket: ticket, path: "/v1/leases/" + url.PathEscape(ticket), ttl: ttl, receivedAt: time.Now()}
}

// fetchJob requests the description of the leased job. head is the header of the response that granted the lease.
func (l *lease) fetchJob(ctx context.Context, head http.Header) (j Leased, err error) {
	out, err := fetchJSON[api.LeasedJob](ctx, l.c, request{method: http.MethodGet, path: l.path})
	if err != nil {
		return j, err
	}
	action, err := jobs.DecodeAction(out.Action)
	if err != nil {
		return j, err
	}
	info := api.BatchJob{ID: out.Job.ID, Name: out.Job.Name, Needs: out.Needs, Headers: out.Headers}
	// A header that is absent or invalid leaves the zero value.
	info.Attempt, _ = strconv.Atoi(head.Get(api.HeaderAttempt))
	info.RunAttempt, _ = strconv.Atoi(head.Get(api.HeaderRunAttempt))
	info.Group, _ = url.PathUnescape(head.Get(api.HeaderGroup))
	info.Label, _ = url.PathUnescape(head.Get(api.HeaderLabel))
	if n, err := strconv.Atoi(head.Get(api.HeaderRetriesLeft)); err == nil {
		info.RetriesLeft = &n
	}
	return l.newLeased(&info, action)
}

func (l *lease) newLeased(info *api.BatchJob, action jobs.Action) (j Leased, err error) {
	if j.ID, err = jobs.ParseID(info.ID); err != nil {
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
	j.lease = l
	j.Name = info.Name
	j.Kind, j.Program, j.Env = action.Kind, action.ProgramName(), action.Env
	needs := info.Needs
	j.Needs = Needs{Cores: needs.Cores, Memory: needs.Memory, Timeout: time.Duration(needs.Timeout * float64(time.Second)), Arch: needs.Arch}
	j.Steered, j.Libraries = action.Steered, action.Libraries
	j.Attempt = cmp.Or(info.RunAttempt, info.Attempt)
	j.RetriesLeft = info.RetriesLeft
	j.Group, j.Label = info.Group, info.Label
	j.Headers = info.Headers
	return j, nil
}

// errLeaseLost is the cause with which a job's context is cancelled when its lease ends.
var errLeaseLost = errors.New("lease lost")

// maxRenewalInterval bounds how long a handler keeps running after its job is cancelled.
const maxRenewalInterval = 3 * time.Second

func renewalInterval(ttl time.Duration) time.Duration { return min(ttl/3, maxRenewalInterval) }

// keepAlive renews the lease until ctx ends.
func (l *lease) keepAlive(ctx context.Context, lost context.CancelCauseFunc) {
	for ctxtime.Sleep(ctx, renewalInterval(l.ttl)) == nil {
		if err := l.renew(ctx); isLeaseLost(err) {
			lost(fmt.Errorf("%w: %w", errLeaseLost, err))
			return
		}
	}
}

func (l *lease) renew(ctx context.Context) error {
	r := request{method: http.MethodPost, path: l.path}
	if done := l.progress.Load(); done != nil {
		r = jsonRequest(http.MethodPost, l.path, api.Renewal{Done: done})
	}
	r.query = url.Values{"lease": {l.ttl.String()}}
	return l.update(ctx, r)
}

// update sends a request about the lease. A node responds with the job, so a response without one is an error.
func (l *lease) update(ctx context.Context, r request) error {
	job, err := fetchJSON[api.Job](ctx, l.c, r)
	if err == nil && job.ID == "" {
		return fmt.Errorf("%w: %w", ErrUnreachable, errNotANode)
	}
	return err
}

// isLeaseLost reports whether err means that this worker no longer holds the lease.
func isLeaseLost(err error) bool {
	code := jobs.CodeOf(err)
	return code == jobs.CodeLeaseEnded || code == jobs.CodeNotFound
}

func isTooLarge(err error) bool { return jobs.CodeOf(err) == jobs.CodeTooLarge }

func (l *lease) complete(ctx context.Context, output Data) error {
	r := request{method: http.MethodPut, path: l.path, data: output}
	r.setHeader("Content-Type", cmp.Or(l.mediaType, "application/octet-stream"))
	return l.report(ctx, r)
}

// sendStderr uploads the program's stderr, unless it is empty. It is not an error if a proxy rejects it as too large.
func (l *lease) sendStderr(ctx context.Context, stderr []byte) error {
	if len(stderr) == 0 {
		return nil
	}
	_, err := l.c.do(ctx, request{method: http.MethodPut, path: l.path + "/stderr", header: http.Header{"Content-Type": {"application/octet-stream"}}, data: Bytes(stderr)})
	if isLeaseLost(err) || isTooLarge(err) { // a lost lease is detected again by lease.complete, which follows
		return nil
	}
	return err
}

func (l *lease) fail(ctx context.Context, cause error) error {
	r := request{method: http.MethodDelete, path: l.path, query: url.Values{"reason": {truncateReason(cause)}}}
	if IsSnooze(cause) {
		r.query = url.Values{"back": {"true"}}
	} else if errors.Is(cause, ErrFinal) {
		r.query.Set("final", "true")
	}
	if IsSnoozeAll(cause) {
		r.query.Set("scope", api.ScopeKind)
	}
	setNonEmpty(r.query, map[string]string{"retry_after": retryAfterOf(cause)})

	if stderr := stderrOf(cause); len(stderr) > 0 {
		r.data = Bytes(stderr)
		if err := l.report(ctx, r); !isTooLarge(err) {
			return err
		}
		r.data = nil // stderr was too large, so report the failure without it
	}
	return l.report(ctx, r)
}

// stderrOf returns the stderr that an error carries, or nil.
func stderrOf(err error) []byte {
	if f, ok := errors.AsType[*Failed](err); ok && len(f.Stderr) > 0 {
		return f.Stderr
	}
	if f, ok := errors.AsType[*joberr.Failed](err); ok {
		return f.Stderr
	}
	return nil
}

// truncateReason returns the error's text, cut to a length that the nodes store.
func truncateReason(cause error) string { return joberr.RemoveMiddle(cause.Error()) }

// reasonOf is like truncateReason, but never blank: a node would not read that as a failure.
func reasonOf(cause error) string {
	reason := truncateReason(cause)
	if strings.TrimSpace(reason) == "" {
		return "the worker gave no reason"
	}
	return reason
}

// release returns the job to the queue.
func (l *lease) release(ctx context.Context) error {
	r := request{method: http.MethodDelete, path: l.path, query: url.Values{"back": {"true"}}}
	if l.excused != nil {
		r.query.Set("reason", reasonOf(l.excused))
	}
	return l.report(ctx, r)
}

// finalReportTimeout bounds a report that is sent after ctx has ended.
const finalReportTimeout = 5 * time.Second

// report sends the request that ends the lease. A lost lease is not an error.
func (l *lease) report(ctx context.Context, r request) error {
	if ctx.Err() != nil {
		late, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalReportTimeout)
		defer cancel()
		ctx = late
	}
	r.setHeader(api.HeaderTiming, wire.Timings{l.timing}.String())
	r.setHeader(api.HeaderUsage, wire.Usages{l.usage}.String())
	r.setHeader(api.HeaderUnstarted, wire.Flags{l.isUnstarted}.String())
	err := l.update(ctx, r)
	if l.isIgnored = isLeaseLost(err); l.isIgnored {
		return nil
	}
	return err
}
