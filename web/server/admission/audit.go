package admission

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"workmanager/jobs"
	"workmanager/web/api"
)

// The size of the audit log in memory, and the most rejected requests logged per second, so that no
// caller can flood the log.
const (
	maxActions = 1000 // actions of operators
	maxEvents  = 1000 // logins, enrolments and refusals
	auditRate  = 10
	auditBurst = 100
)

// MaxAuditEntries is the maximum number of entries that an AuditLog keeps.
const MaxAuditEntries = maxActions + maxEvents

// AuditLog records the actions of operators, logins, enrolments and rejected requests.
// Entries go to the log, and the newest ones stay in memory. No entry has data of a
// job, or credentials.
type AuditLog struct {
	log            *slog.Logger
	refusalLimiter *rate.Limiter

	mu      sync.Mutex // guards what follows
	actions ring
	events  ring
	omitted int64 // refusals that were counted but not recorded
}

// ring holds the latest max entries, oldest first.
type ring struct {
	max  int
	list []api.AuditEntry
}

func (r *ring) add(e api.AuditEntry) {
	if len(r.list) >= r.max {
		r.list = append(r.list[:0], r.list[len(r.list)-r.max+1:]...)
	}
	r.list = append(r.list, e)
}

func newAuditLog(log *slog.Logger) *AuditLog {
	return &AuditLog{log: log, refusalLimiter: rate.NewLimiter(auditRate, auditBurst), actions: ring{max: maxActions}, events: ring{max: maxEvents}}
}

// outcomeOf returns "done", or the code of the error.
func outcomeOf(err error) string {
	if err == nil {
		return "done"
	}
	return string(jobs.CodeOf(err))
}

// Action records an operator's action. Without authentication the entry has no name.
func (t *AuditLog) Action(ctx context.Context, what, target string, err error) {
	t.JobAction(ctx, what, target, "", err)
}

// JobAction is Action for a job, with its kind.
func (t *AuditLog) JobAction(ctx context.Context, what, target, kind string, err error) {
	e := entryOf(admissionOf(ctx), what, target, outcomeOf(err), "")
	e.Kind = kind
	t.add(&t.actions, slog.LevelInfo, e)
}

func (t *AuditLog) recordEvent(a *admission, what, target, outcome string) {
	t.add(&t.events, slog.LevelInfo, entryOf(a, what, target, outcome, ""))
}

// Enrolled records that a worker exchanged a token for a credential, or failed to.
func (t *AuditLog) Enrolled(ctx context.Context, worker string, ok bool) {
	outcome := "done"
	if !ok {
		outcome, worker = string(jobs.CodeInvalid), "" // the name is invalid, and could be any text
	}
	t.recordEvent(admissionOf(ctx), "enrol", worker, outcome)
}

// recordRefusal records a rejected request. Beyond auditRate refusals per second, it only counts the request.
func (t *AuditLog) recordRefusal(a *admission, route, code, why string) {
	if !t.refusalLimiter.Allow() {
		t.mu.Lock()
		t.omitted++
		t.mu.Unlock()
		return
	}
	t.add(&t.events, slog.LevelWarn, entryOf(a, "call", route, code, why))
}

func entryOf(a *admission, what, target, outcome, why string) api.AuditEntry {
	e := api.AuditEntry{At: time.Now().UTC().Truncate(time.Microsecond), Action: what, Target: jobs.Clip(target), Outcome: outcome, Reason: why, Role: "nobody"}
	if a != nil {
		e.Who, e.Role = jobs.Clip(a.caller.Name), a.caller.Role.Name()
		if a.addr.IsValid() {
			e.Address = a.addr.String()
		}
	}
	return e
}

func (t *AuditLog) add(to *ring, level slog.Level, e api.AuditEntry) {
	t.mu.Lock()
	to.add(e)
	t.mu.Unlock()
	attrs := []any{slog.String("who", e.Who), slog.String("role", e.Role), slog.String("address", e.Address),
		slog.String("action", e.Action), slog.String("target", e.Target), slog.String("outcome", e.Outcome)}
	if e.Kind != "" {
		attrs = append(attrs, slog.String("kind", e.Kind))
	}
	if e.Reason != "" {
		attrs = append(attrs, slog.String("reason", e.Reason))
	}
	t.log.Log(context.Background(), level, "audit", slog.Group("audit", attrs...))
}

// Newest returns the newest entries, the newest first.
func (t *AuditLog) Newest(limit int) api.AuditLog {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := slices.Concat(t.actions.list, t.events.list)
	slices.SortStableFunc(all, func(a, b api.AuditEntry) int { return b.At.Compare(a.At) })
	out := api.AuditLog{Entries: make([]api.AuditEntry, 0, min(limit, len(all))), LeftOut: t.omitted}
	out.Entries = append(out.Entries, all[:min(limit, len(all))]...)
	return out
}
