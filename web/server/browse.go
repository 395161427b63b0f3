package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
)

// Browser lists, groups and changes many jobs at once, limited to the jobs visible to the caller.
type Browser interface {
	// Admit waits for a slot in which to list or count jobs. Each class of request has slots of its own.
	// Act takes its slots itself.
	Admit(ctx context.Context, cost jobs.ReadCost) (release func(), err error)
	Totals(ctx context.Context, f jobs.Filter) (jobs.Totals, error)
	// MayHaveNames reports for each name whether a job of a kind may have it. Only false is certain.
	MayHaveNames(ctx context.Context, kind string, names []string) ([]bool, error)
	// JobsWithIDSuffix returns the jobs whose IDs end in suffix, newest first.
	JobsWithIDSuffix(ctx context.Context, suffix []byte) ([]jobs.View, error)
	// NewestJobWithIDSuffix stops at the first of those jobs.
	NewestJobWithIDSuffix(ctx context.Context, suffix []byte) ([]jobs.View, error)
	// Runs, Failures and Kinds group the jobs that match f, and return at most limit groups.
	Runs(ctx context.Context, f jobs.Filter, limit int) (api.RunList, error)
	Failures(ctx context.Context, f jobs.Filter, limit int) (api.FailureList, error)
	Kinds(ctx context.Context, f jobs.Filter, limit int) (api.KindList, error)
	Timeline(ctx context.Context, q api.TimelineQuery) (api.Timeline, error)
	Activity(ctx context.Context, kind string, span, step time.Duration) (api.KindActivity, error)
	Details(ctx context.Context, v *jobs.View) (api.JobDetails, error)
	// StepsBefore returns the Steps and StepCount of a job's details as they were before one of its steps.
	StepsBefore(ctx context.Context, v *jobs.View, before jobs.ID) ([]api.StepEvent, int, error)
	// Previews returns the start of each job's input, if that is a small text and the caller may see the job.
	Previews(ctx context.Context, ids []jobs.ID) (map[jobs.ID]string, error)
	// Logs returns a job's stdout and stderr after a cursor. UploadLog supplies a live log.
	Logs(ctx context.Context, id jobs.ID, after string) (api.JobLogs, error)
	UploadLog(ctx context.Context, id jobs.ID, up api.LogUpload) (api.LogReceipt, error)
	// Watched returns those of the tickets whose job's log somebody is reading.
	Watched(tickets []string) []string
	// UploadLeaseLog stores a part of a job's live log, which the worker that holds the lease has uploaded.
	UploadLeaseLog(l *jobs.TaskLease, up api.LeaseLog) api.LogReceipt
	// UploadTexts stores parts of the live texts of current leases, and returns the offsets of an api.TextReceipt.
	UploadTexts(ctx context.Context, parts []api.TextPart) (offsets []int64)
	// Text returns a job's live text after a cursor. AwaitText waits for more, or for the job's end. It checks no
	// rights, so call Text first.
	Text(ctx context.Context, id jobs.ID, after string) (api.JobText, error)
	AwaitText(ctx context.Context, id jobs.ID, after string, wait time.Duration)
	// AwaitNews waits until any of the watches has news, and returns the indexes of those that have.
	AwaitNews(ctx context.Context, watches []api.Watch, wait time.Duration) (due []int, err error)
	// News returns the news of the due watches, or as many as fit a page. It calls reserve before it reads outputs.
	News(ctx context.Context, watches []api.Watch, due []int, reserve func(outputBytes int64) error) (api.WatchPage, error)
	// Act starts a bulk action on the jobs that match q, or on ids if q has no filter. It ignores
	// req.Delay. Action returns the progress.
	Act(ctx context.Context, req api.ActionRequest, ids []jobs.ID, q jobs.ListQuery) (api.Action, error)
	Action(ctx context.Context, id string) (api.Action, error)
	// Heartbeat records the progress of a "workmanager run" process.
	Heartbeat(ctx context.Context, v jobs.Invocation) (api.RunControl, error)
	// Ended returns ended jobs of the caller's run. The argument ids is req.IDs, parsed.
	Ended(ctx context.Context, req api.EndedQuery, ids []jobs.ID) (api.EndedJobs, error)
	// SetPause pauses the queue or one kind if "on" is set, resumes it otherwise, and returns the active pauses.
	SetPause(ctx context.Context, p jobs.Pause, on bool) (jobs.Pauses, error)
}

const (
	// A group here is an entry of GET /v1/runs, /v1/failures or /v1/kinds: the jobs with one run, error or kind.
	defaultGroups, maxGroups = 20, 200
	maxFilterBytes           = 1 << 10 // per filter value
	maxActionBody            = 1 << 20
)

// browseServer serves runs, logs, bulk actions and pauses.
type browseServer struct {
	audit   *admission.AuditLog
	browser Browser
	newID   idFunc
}

// filterParams returns the names of the filter parameters, except those in omit.
func filterParams(omit ...string) []string {
	names := append(slices.Sorted(maps.Keys(new(api.JobFilter).Params())), "error_key")
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(omit, name) })
}

// filter reads the filter parameters.
func (p *params) filter() api.JobFilter {
	in := api.JobFilter{ErrorKeys: p.r.URL.Query()["error_key"]}
	for name, to := range in.Params() {
		*to, _ = p.get(name)
	}
	return in
}

// stateOf returns the state of the jobs that a filter selects.
func stateOf(in *api.JobFilter) jobs.State {
	if jobs.Waiting(in.State).IsValid() {
		return jobs.StateQueued
	}
	return jobs.State(in.State)
}

// filterOf converts a filter. The result includes in.State only if that is a kind of waiting (jobs.Waiting), such as
// retrying. stateOf returns the job state to select.
func filterOf(where string, in *api.JobFilter) (jobs.Filter, error) {
	f := jobs.Filter{
		Kind: in.Kind, Run: in.Run, Label: in.Label, Group: in.Group, Owner: in.Owner,
		Name: in.Name, Search: in.Search, Error: in.Error, ErrorText: in.ErrorText, ErrorKeys: in.ErrorKeys,
	}
	if waiting := jobs.Waiting(in.State); waiting.IsValid() {
		f.Waiting = waiting
	}
	for name, v := range in.Params() {
		if len(*v) > maxFilterBytes {
			return f, jobs.Invalid(where, name, "value_error.any_str.max_length", "has %d bytes, at most %d are allowed", len(*v), maxFilterBytes)
		}
	}
	if len(f.ErrorKeys) > maxGroups {
		return f, jobs.Invalid(where, "error_key", "value_error.list.max_items", "has %d items, at most %d are allowed", len(f.ErrorKeys), maxGroups)
	}
	var err error
	f.Since, err = parseSince(where, in.Since)
	return f, err
}

// groupRequest is the request of GET /v1/runs or /v1/kinds.
type groupRequest struct {
	filter jobs.Filter
	limit  int
}

func (q *groupRequest) read(p *params) error {
	in := p.filter()
	f, err := filterOf("query", &in)
	p.problems.add(err)

	q.filter = f
	q.limit = p.number("limit", defaultGroups, 1, maxGroups)
	return nil
}

// groupHandler returns the handler of GET /v1/runs, /v1/failures or /v1/kinds.
func groupHandler[List any](b Browser, of func(Browser, context.Context, jobs.Filter, int) (List, error)) func(context.Context, groupRequest) (List, error) {
	return func(ctx context.Context, req groupRequest) (none List, _ error) {
		if err := reserve(ctx, req.limit, groupItemBytes); err != nil {
			return none, err
		}
		return of(b, ctx, req.filter, req.limit)
	}
}

// withKindRights wraps the handler of GET /v1/kinds, where two callers see more than their own jobs. A token that
// serves a kind gets the kind's whole demand. A monitor gets the counts of all owners, but may filter only by kind,
// since a count under another filter would reveal owners, runs, labels and error text.
func withKindRights(keeper auth.Keeper, h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		ctx := r.Context()
		switch caller, _ := auth.CallerOf(ctx); caller.Role {
		case auth.Client:
			ctx = auth.WithServedKinds(ctx, keeper, r)
		case auth.Monitor:
			for _, name := range filterParams("kind") {
				if len(queryAll(r.URL.RawQuery, name)) > 0 {
					return jobs.Errorf(jobs.CodeForbidden, "%s may not filter by %s; use only kind and limit", auth.Monitor, name)
				}
			}
			ctx = rights.WithView(ctx, "")
		}
		return h(w, r.WithContext(ctx))
	}
}

// actionBody is the body of POST /v1/jobs/actions.
type actionBody api.ActionRequest

// checkJSON implements jsonChecker. It rejects an empty time, and a state or a member of the filter that is empty or null.
func (b *actionBody) checkJSON(text []byte) error {
	if b.Do == api.DoReschedule {
		if err := checkStartNotEmpty(text); err != nil {
			return err
		}
	}

	var given struct {
		State  json.RawMessage
		Filter map[string]json.RawMessage
	}
	if err := json.Unmarshal(text, &given); err != nil {
		return translateJSONError(err, b)
	}

	if b.Filter == nil {
		if given.State != nil && b.State == "" {
			return errEmptyFilter("body", "state")
		}
		return nil
	}

	var wrong problems
	applied := b.Filter.Names()
	for _, member := range slices.Sorted(maps.Keys(given.Filter)) {
		name := strings.ToLower(member) // the decoder ignores case too
		hasEmptyItem := name == "error_key" && slices.Contains(b.Filter.ErrorKeys, "")
		if hasEmptyItem || !slices.Contains(applied, name) {
			wrong.add(errEmptyFilter("body", name))
		}
	}
	return wrong.err()
}

// bulkAction serves POST /v1/jobs/actions.
func (s *browseServer) bulkAction(ctx context.Context, body actionBody) (a api.Action, err error) {
	req := api.ActionRequest(body)
	if (req.Filter == nil) == (len(req.IDs) == 0) {
		return a, jobs.Invalid("body", "ids", "value_error.missing", "give either ids or a filter; the filter {} matches all jobs")
	}
	selectsAll := req.Filter != nil && len(req.Filter.Names()) == 0
	isFinal := req.Do == api.DoCancel || req.Do == api.DoPurge
	if selectsAll && isFinal && req.Expect == nil && !req.DryRun {
		return a, errMissing("body", "expect", "the filter is empty, so this would "+req.Do+" all jobs; to confirm, give their number, which dry_run returns")
	}

	if req.Filter != nil && req.State != "" {
		return a, jobs.Invalid("body", "state", "value_error.extra", "is allowed only with ids; give the state in the filter")
	}
	hasStatePerID := len(req.States) == len(req.IDs) && req.Filter == nil && req.State == ""
	if req.States != nil && !hasStatePerID {
		return a, jobs.Invalid("body", "states", "value_error.list", "has %d items for %d IDs; give one for each of ids, and neither state nor filter", len(req.States), len(req.IDs))
	}

	if req.Redo != "" && req.Do != api.DoRetry {
		return a, jobs.Invalid("body", "redo", "value_error.extra", "is allowed only with retry")
	}
	if err := checkRedo("body", req.Redo); err != nil {
		return a, err
	}

	ids := make([]jobs.ID, len(req.IDs))
	for i, id := range req.IDs {
		if ids[i], err = jobs.ParseID(id); err != nil {
			return a, err
		}
	}
	if err := resolveStart(&req); err != nil {
		return a, err
	}
	if err := resolveUntil(&req); err != nil {
		return a, err
	}
	var q jobs.ListQuery
	if req.Filter != nil {
		f, err := filterOf("body", req.Filter)
		if err != nil {
			return a, err
		}
		q = jobs.ListQuery{State: stateOf(req.Filter), Filter: &f}
	}
	a, err = s.browser.Act(ctx, req, ids, q)
	if c, known := auth.CallerOf(ctx); known && c.Role == auth.Operator && !req.DryRun {
		s.audit.Action(ctx, req.Do, fmt.Sprint(a.Jobs, " jobs"), err)
	}
	return a, err
}

// resolveStart checks the fields that concern reschedule, and replaces Delay with RunAt, so that all jobs
// get the same start.
func resolveStart(req *api.ActionRequest) error {
	hasDelay, hasRunAt := req.Delay != "", req.RunAt != ""
	if req.Do != api.DoReschedule {
		if hasDelay || hasRunAt {
			return jobs.Invalid("body", "do", "value_error.extra", "delay and run_at are allowed only with reschedule")
		}
		return nil
	}
	if req.Filter != nil && !jobs.Waiting(req.Filter.State).IsDelay() {
		return jobs.Invalid("body", "filter", "value_error.missing", `reschedule needs the state retrying, snoozed or scheduled; example: {"state":"retrying","kind":"mail"}`)
	}
	var at time.Time
	err := checkDelayOrRunAt("body", hasDelay, hasRunAt)
	switch {
	case err != nil:
	case hasRunAt:
		at, err = parseTime("body", "run_at", req.RunAt)
	case hasDelay:
		var delay time.Duration
		delay, err = parseDelay("body", "delay", req.Delay, jobs.MaxDelay)
		at = time.Now().Add(delay)
	}
	req.Delay = ""
	req.RunAt = at.UTC().Format(time.RFC3339Nano)
	return err
}

// resolveUntil checks Until, and rewrites it in UTC.
func resolveUntil(req *api.ActionRequest) error {
	if req.Until == "" {
		return nil
	}
	if req.Filter == nil {
		return jobs.Invalid("body", "until", "value_error.extra", "is allowed only with a filter")
	}

	at, err := parseTime("body", "until", req.Until)
	req.Until = at.UTC().Format(time.RFC3339Nano)
	return err
}

type actionRequest struct{ id string }

func (q *actionRequest) read(p *params) error {
	q.id = p.r.PathValue("action")
	return nil
}

// getAction serves GET /v1/actions/{action}.
func (s *browseServer) getAction(ctx context.Context, req actionRequest) (api.Action, error) {
	return s.browser.Action(ctx, req.id)
}

// queueBody is the body of POST /v1/queue.
type queueBody api.QueueOrder

// checkJSON implements jsonChecker. It rejects a kind that is empty or null, which would select the whole queue.
func (b *queueBody) checkJSON(text []byte) error {
	var given struct{ Kind json.RawMessage }
	if err := json.Unmarshal(text, &given); err != nil {
		return translateJSONError(err, b)
	}
	if given.Kind != nil && b.Kind == "" {
		return jobs.Invalid("body", "kind", "value_error.missing", "is empty; give a kind, or omit it for the whole queue")
	}
	return nil
}

// pauseQueue serves POST /v1/queue, which pauses or resumes the queue or one kind.
func (s *browseServer) pauseQueue(ctx context.Context, req queueBody) (api.PauseList, error) {
	id, err := s.newID(ctx, "")
	if err = cmp.Or(err, jobs.CheckKind("body", cmp.Or(req.Kind, jobs.ChainKind)), quarantine.CheckReason("body", req.Reason)); err != nil {
		return api.PauseList{}, err
	}
	caller, _ := auth.CallerOf(ctx) // unnamed on a node without tokens
	all, err := s.browser.SetPause(ctx, jobs.Pause{ID: id, Kind: req.Kind, By: caller.Name, Reason: req.Reason}, *req.Pause)
	s.audit.Action(ctx, map[bool]string{true: "pause", false: "resume"}[*req.Pause], strings.TrimSpace("queue "+req.Kind), err)
	return api.PauseList{Pauses: wire.PausesOf(all)}, err
}
