package browse

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/commit"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/programjobs"
	peersync "workmanager/sync"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// sampleSize is the number of recent jobs from which durations and probable causes of failures are derived.
const sampleSize = 50

// TaskParts has the parts of the service for program jobs that a Browser uses.
type TaskParts struct {
	Dispatcher *programjobs.Dispatcher
	Blobs      *programjobs.Blobs
	Workers    *programjobs.Workers
	Registrar  *programjobs.Registrar
	Runs       *programjobs.Runs
	Steps      *programjobs.Steps
}

type Config struct {
	Store  store.Parts
	Commit *commit.Committer // over the same store
	Queue  *hashjobs.Queue
	Tasks  TaskParts
	// Retention is how long an ended job is kept.
	Retention time.Duration
	// CorePrice returns the fleet's price in dollars per core-hour, or 0 if unknown.
	CorePrice func() float64
	// Memory is the machine's memory in bytes, or 0 if unknown. It bounds the live texts.
	Memory int64
}

// Browser implements server.Browser. It is safe for concurrent use.
//
// Each exported method that takes a filter first restricts it to the caller's jobs, with [rights.Restrict], and reads
// nothing if no job can match. The other methods trust their filter.
type Browser struct {
	Config
	stopping chan struct{}  // closed when the context of Run is done
	running  sync.WaitGroup // the bulk actions in progress
	relay    logRelay
	texts    *textStore

	timelines timelineCache

	mu      sync.Mutex // guards actions and their fields
	actions []*action  // oldest first
}

func New(cfg Config) *Browser {
	return &Browser{Config: cfg, stopping: make(chan struct{}), texts: newTextStore(cfg.Memory)}
}

// Queries returns the handlers of the peer's queries, by topic.
func (b *Browser) Queries() map[string]peersync.QueryHandler {
	return map[string]peersync.QueryHandler{
		actionTopic: peersync.JSONHandler(b.localAction),
		logTopic:    peersync.JSONHandler(b.serveLog),
		textTopic:   peersync.JSONHandler(b.serveTexts),
	}
}

// Admit waits for a slot in which to list or count jobs. See server.Browser.
func (b *Browser) Admit(ctx context.Context, cost jobs.ReadCost) (release func(), _ error) {
	return b.Store.Browser.Admit(ctx, cost)
}

// inSlot calls read while it holds a slot of Admit.
func inSlot[T any](ctx context.Context, b *Browser, cost jobs.ReadCost, read func() (T, error)) (none T, _ error) {
	release, err := b.Admit(ctx, cost)
	if err != nil {
		return none, err
	}
	defer release()
	return read()
}

// Totals counts the jobs matching f, including the unsubmitted inputs of live runs.
func (b *Browser) Totals(ctx context.Context, f jobs.Filter) (jobs.Totals, error) {
	f, visible := rights.Restrict(ctx, f)
	if !visible {
		return jobs.Totals{}, nil
	}
	t, err := b.rowTotals(ctx, f, "")
	if err != nil {
		return t, err
	}
	live, err := b.Store.Browser.LiveRuns(ctx, f)
	for i := range live {
		t.AddUnsubmitted(&live[i])
	}
	return t, err
}

// MayHaveNames looks up names among the caller's jobs of a kind. See server.Browser.
func (b *Browser) MayHaveNames(ctx context.Context, kind string, names []string) ([]bool, error) {
	if jobs.Reserved(kind) { // its rows are not jobs
		return make([]bool, len(names)), nil
	}
	return b.Store.Browser.MayHaveNames(ctx, kind, rights.ViewOf(ctx), names)
}

// rowTotals counts the submitted jobs matching f. If a state is given, the counts of the others may be too low.
func (b *Browser) rowTotals(ctx context.Context, f jobs.Filter, state jobs.State) (jobs.Totals, error) {
	t, err := b.Store.Browser.TotalsOf(ctx, f, state)
	if err != nil || !f.Plain() || t.Queued == 0 || b.Store.TaskTable.Counts().Open == 0 {
		return t, err
	}

	if f.Owner == "" && f.Since.IsZero() && f.Until.IsZero() {
		t.Lease(b.Queue.LeasedChains())
		return t, nil
	}

	f.Kind = jobs.ChainKind
	leased, err := b.countLeased(ctx, f)
	t.Lease(leased)
	return t, err
}

// countLeased counts the running jobs that match f. It reads only one page of them, unless f is exhaustive.
func (b *Browser) countLeased(ctx context.Context, f jobs.Filter) (n int64, _ error) {
	q := jobs.ListQuery{State: jobs.StateLeased, Limit: actionPageSize, Filter: &f}
	for {
		page, err := b.Queue.Jobs(ctx, q)
		n += int64(len(page.Jobs))
		if err != nil || !page.More || !f.Exhaustive {
			return n, err
		}
		q.After = page.Cursor
	}
}

// groups returns at most limit groups of the jobs matching f, and whether there are more.
func (b *Browser) groups(ctx context.Context, f jobs.Filter, by store.Grouping, limit int) ([]store.Group, bool, error) {
	all, err := b.Store.Browser.Groups(ctx, f, by, limit+1)
	return all[:min(len(all), limit)], len(all) > limit, err
}

// Runs groups the jobs matching f by run.
func (b *Browser) Runs(ctx context.Context, f jobs.Filter, limit int) (api.RunList, error) {
	f, visible := rights.Restrict(ctx, f)
	if !visible {
		return api.RunList{Runs: []api.Run{}, Owners: []api.OwnerJobs{}}, nil
	}

	runs, more, err := b.groups(ctx, f, store.ByRun, limit)
	if err != nil {
		return api.RunList{}, err
	}

	live, err := b.Store.Browser.LiveRuns(ctx, f)
	if err == nil {
		runs, err = b.withLiveRuns(ctx, runs, live)
	}
	if err != nil {
		return api.RunList{}, err
	}

	l := api.RunList{Runs: []api.Run{}, More: more || len(runs) > limit, Owners: []api.OwnerJobs{}}
	running, err := b.Store.Browser.RunningAttempts(ctx)
	if err != nil {
		return l, err
	}

	for _, g := range runs[:min(len(runs), limit)] {
		if g.Cancelled > 0 { // a corrected input counts once
			replaced, err := b.Store.TaskTable.CountReplaced(ctx, g.Key)
			if err != nil {
				return l, err
			}
			g.Cancelled = max(g.Cancelled-replaced, 0)
		}

		r := api.Run{Run: g.Key, Name: g.Key, Owner: g.Owner, Kinds: g.Kinds, Totals: api.Totals(g.Totals), OutputBytes: g.Bytes, StartedAt: g.BeganAt}
		if name, _, ok := strings.CutLast(g.Key, "~"); ok && name != "" {
			r.Name = name
		}
		if r.Template, err = b.template(ctx, g.Owner, g.Key); err != nil {
			return l, err
		}

		if g.Failed > 0 {
			failed, err := b.Store.Browser.Latest(ctx, jobs.Filter{Owner: g.Owner, Run: g.Key}, jobs.StateFailed, sampleSize)
			if err != nil {
				return l, err
			}
			r.LocalOnly = areLocalOnly(failed)
		}

		if r.Active = activeRun(&g, live); r.Active == nil && g.Of(jobs.StateOpen) == 0 {
			r.FinishedAt = &g.LastAt
		} else if g.Leased > 0 {
			recent, err := b.recentSuccesses(ctx, jobs.Filter{Owner: g.Owner, Run: g.Key})
			if err != nil {
				return l, err
			}
			estimate := b.estimate(running, jobs.Filter{Owner: g.Owner, Run: g.Key}, mean(recent.durations))
			r.Overdue = min(estimate.Overdue, g.Leased)
			r.LeftSeconds = secondsLeft(g.Totals, estimate, recent.workers)
		}

		l.Runs = append(l.Runs, r)
	}

	owners, _, err := b.groups(ctx, f, store.ByOwner, sampleSize)
	addUnsubmitted(owners, live, func(r *jobs.LiveRun, g *store.Group) bool { return r.Owner == g.Key })
	for _, g := range owners {
		l.Owners = append(l.Owners, api.OwnerJobs{Owner: g.Key, Totals: api.Totals(g.Totals)})
	}
	return l, err
}

// successes is a sample of the latest completed jobs.
type successes struct {
	durations []float64 // in seconds, in ascending order
	workers   []string  // the worker that ran each job, newest job first
}

// add adds a job that is older than the others, if its last attempt succeeded.
func (s *successes) add(t *jobs.Task) {
	if len(t.Tries) == 0 || t.LastTry().Error != "" {
		return
	}
	last := t.LastTry()
	at, _ := slices.BinarySearch(s.durations, last.Secs)
	s.durations = slices.Insert(s.durations, at, last.Secs)
	s.workers = append(s.workers, last.Worker)
}

// recentSuccesses samples the completed jobs that match f.
func (b *Browser) recentSuccesses(ctx context.Context, f jobs.Filter) (s successes, _ error) {
	latest, err := b.Store.Browser.Latest(ctx, f, jobs.StateCompleted, sampleSize)
	for i := range latest {
		s.add(&latest[i])
	}
	return s, err
}

// recentSuccessesByKind samples the completed jobs that match f, for each of the groups, which are kinds.
func (b *Browser) recentSuccessesByKind(ctx context.Context, f jobs.Filter, groups []store.Group) (map[string]*successes, error) {
	byKind := map[string]*successes{}
	var kinds []string // those with completed jobs
	for _, g := range groups {
		byKind[g.Key] = &successes{durations: []float64{}}
		if g.Completed > 0 {
			kinds = append(kinds, g.Key)
		}
	}
	if len(kinds) == 0 {
		return byKind, nil
	}
	err := b.Store.Browser.LatestByKind(ctx, f, jobs.StateCompleted, kinds, sampleSize, func(kind string, t *jobs.Task) { byKind[kind].add(t) })
	return byKind, err
}

func mean(all []float64) (m float64) {
	for _, x := range all {
		m += x / float64(len(all))
	}
	return m
}

// secondsLeft estimates the time until all jobs finish, or returns 0 if no job is leased or the total is unknown. latest
// has the workers of recent jobs, newest first.
func secondsLeft(t jobs.Totals, e *store.Estimate, latest []string) float64 {
	if t.Leased == 0 || t.Growing {
		return 0
	}
	workers := slices.Compact(slices.Sorted(slices.Values(latest[:min(len(latest), 4*int(t.Leased))])))
	return e.SecondsLeft(t.Queued, t.Leased, len(workers))
}

func areLocalOnly(all []jobs.Task) bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(t jobs.Task) bool { return !t.IsLocalOnly() })
}

// selectsWholeKind reports whether f selects one kind, and does not narrow it by run, label or error.
func selectsWholeKind(f jobs.Filter) bool {
	isNarrowed := f.Run != "" || f.Label != "" || f.ByError()
	return jobs.CheckKind("query", f.Kind) == nil && !isNarrowed
}

// selectsOnlyKind reports whether a kind is the only condition of f.
func selectsOnlyKind(f jobs.Filter) bool { return selectsWholeKind(f) && f.Owner == "" }

// isUnused reports whether a kind has no jobs, workers or settings.
func isUnused(k *api.Kind) bool {
	hasSettings := k.Program != "" || k.Paused || k.Limit != nil
	return k.Totals == api.Totals{} && len(k.Workers) == 0 && !hasSettings
}

// Kinds groups the jobs matching f by kind. If the kind is f's only condition, that kind is always listed, because
// autoscalers take a missing value for an error. If the caller serves that kind, its demand counts all owners.
// If f also names an owner, a kind without jobs is listed only if it has workers or settings.
func (b *Browser) Kinds(ctx context.Context, f jobs.Filter, limit int) (api.KindList, error) {
	l, err := b.listKinds(ctx, f, limit)
	if err != nil || !selectsOnlyKind(f) || !rights.Serves(ctx, f.Kind) {
		return l, err
	}
	ofAllOwners, err := b.listKinds(rights.WithView(ctx, ""), f, limit)
	if err != nil {
		return api.KindList{}, err
	}
	l.Kinds[0].Demand = ofAllOwners.Kinds[0].Demand
	return l, nil
}

// listKinds groups the jobs matching f by kind. The demand counts only the jobs that the caller sees.
func (b *Browser) listKinds(ctx context.Context, f jobs.Filter, limit int) (api.KindList, error) {
	keepUnused := selectsOnlyKind(f)
	f, visible := rights.Restrict(ctx, f)
	if !visible {
		return api.KindList{Kinds: []api.Kind{}}, nil
	}

	groups, more, err := b.groups(ctx, f, store.ByKind, limit)
	l := api.KindList{Kinds: []api.Kind{}, More: more}
	if err != nil {
		return l, err
	}
	if len(groups) == 0 && selectsWholeKind(f) && f.Kind != jobs.ChainKind {
		groups = []store.Group{{Key: f.Kind}}
	}

	programs, err := b.Store.Registry.Programs(ctx)
	if err != nil {
		return l, err
	}
	pauses, err := b.Store.Registry.Pauses(ctx)
	if err != nil {
		return l, err
	}
	live, err := b.Store.Browser.LiveRuns(ctx, f)
	if err != nil {
		return l, err
	}

	addUnsubmitted(groups, live, func(r *jobs.LiveRun, g *store.Group) bool { return r.Kind == g.Key })
	kinds := make([]string, len(groups))
	for i, g := range groups {
		kinds[i] = g.Key
	}
	census, err := b.Tasks.Workers.Census(ctx, kinds)
	if err != nil {
		return l, err
	}

	retrying, err := b.Store.Browser.RetryingByKind(ctx, f)
	if err != nil {
		return l, err
	}
	for _, r := range retrying {
		l.Retrying += r.Jobs
	}

	recent, err := b.recentSuccessesByKind(ctx, f, groups)
	if err != nil {
		return l, err
	}

	mayListChains := keepUnused || b.Store.TaskTable.Counts().Total() > 0
	chains := f.Chains() && mayListChains // hash jobs have an entry of their own
	for _, g := range groups {
		k := api.Kind{Kind: g.Key, Totals: api.Totals(g.Totals), Paused: pauses.Of(g.Key) != nil}
		k.Retrying, k.FailedAttempts = retrying[g.Key].Jobs, retrying[g.Key].Failures
		f.Kind = g.Key
		k.RunSeconds = recent[g.Key].durations

		p := programs.Find(g.Key)
		if p != nil {
			k.Program, k.Cost = p.Kind(), b.cost(ctx, mean(k.RunSeconds), p.Needs)
		}
		if err := b.addForecast(ctx, &k, f, census, recent[g.Key].workers); err != nil {
			return l, err
		}

		k.Workers = census.Workers(g.Key, f.Owner)
		for _, r := range live {
			if r.Kind == g.Key {
				k.Workers = append(k.Workers, r.Workers...)
			}
		}
		slices.Sort(k.Workers)
		k.Workers = slices.Compact(k.Workers)

		if keepUnused || !isUnused(&k) {
			l.Kinds = append(l.Kinds, k)
		}
	}

	if f.Kind = jobs.ChainKind; chains {
		var t jobs.Totals
		if t, err = b.Totals(ctx, f); keepUnused || t.Of("") > 0 {
			k := api.Kind{Kind: f.Kind, Totals: api.Totals(t), Workers: []string{}, RunSeconds: []float64{}, Paused: pauses.Of(f.Kind) != nil}
			k.Demand = wire.Demand(t.Leased, t.Queued, k.Paused, nil)
			l.Kinds = append(l.Kinds, k)
		}
	}

	return l, err
}

// cost returns the fleet's price in dollars for a job of the given duration. Only operators see prices.
func (b *Browser) cost(ctx context.Context, seconds float64, n jobs.Needs) float64 {
	if rights.OwnerOf(ctx) != "" {
		return 0
	}
	return b.CorePrice() * float64(max(n.Cores, 1)) * seconds / time.Hour.Seconds()
}
