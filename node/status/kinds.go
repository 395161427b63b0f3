package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

func (r *Reader) kindCounts(ctx context.Context) ([]jobs.KindCount, error) {
	if r.cfg.Kinds == nil {
		return nil, nil
	}
	return r.cfg.Kinds(ctx)
}

// addKinds adds the program jobs to a status, and to its forecast.
func (r *Reader) addKinds(st *api.Status, counts []jobs.KindCount) {
	damage := r.store.Damage()
	if len(counts) > 0 || damage.Blobs+damage.LostJobs > 0 {
		st.Content = &api.ContentStatus{Damaged: damage.Blobs, LostJobs: damage.LostJobs, LastLoss: damage.LastLoss}
		if used, most, err := r.store.Contents(); err == nil {
			st.Content.Bytes, st.Content.MaxBytes = used, most
		}
	}
	if len(counts) == 0 {
		return
	}
	for _, c := range counts {
		k := api.KindStatus{
			Kind: c.Kind, Queued: c.Queued, Leased: c.Leased, Completed: c.Completed, Failed: c.Failed, Cancelled: c.Cancelled,
			Workers: c.Workers, RunSeconds: c.Seconds, Program: c.Program, Growing: c.Growing,
		}
		if at := max(int64(c.Workers), c.Leased); at > 0 && c.Seconds > 0 && !c.Growing {
			k.LeftSecs = c.Seconds * float64(c.Queued+c.Leased) / float64(at)
		}
		st.Kinds = append(st.Kinds, k)
	}
	st.Forecast = forecastKinds(st.Forecast, st.Kinds, st)
	st.Plain = forecastKinds(st.Plain, []api.KindStatus{allKinds(st.Kinds)}, st)
}

// kindTotals sums up the kinds of a status, for monitoring.
func (r *Reader) kindTotals(st *api.Status) (all api.KindTotals) {
	var pauses jobs.Pauses
	for _, p := range st.Pauses {
		pauses = append(pauses, jobs.Pause{Kind: p.Kind})
	}
	for _, k := range st.Kinds {
		all.Jobs.Queued += k.Queued
		all.Jobs.Leased += k.Leased
		all.Jobs.Completed += k.Completed
		all.Jobs.Failed += k.Failed
		all.Jobs.Cancelled += k.Cancelled
		if unserved(&k) && pauses.Of(k.Kind) == nil {
			all.Unserved += k.Queued
		}
	}
	if r.cfg.ProgramWorkers != nil {
		names := r.cfg.ProgramWorkers()
		for _, w := range st.WorkerList {
			delete(names, w.Name)
		}
		all.Workers = len(names)
	}
	all.RefusedOutputs = r.store.RefusedOutputs()
	if r.cfg.SetAside != nil {
		all.SetAside = r.cfg.SetAside()
	}
	r.mu.Lock()
	all.RateCompleted = r.programRate.rate
	r.mu.Unlock()
	if all.Unserved == 0 {
		r.unservedSince.Store(nil)
		return all
	}
	r.unservedSince.CompareAndSwap(nil, new(st.Now))
	all.UnservedSince = r.unservedSince.Load()
	return all
}

// allKinds sums up the kinds with open jobs as one without a name: a client does not learn
// what others have submitted.
func allKinds(kinds []api.KindStatus) (all api.KindStatus) {
	known := true
	for _, k := range kinds {
		if k.Queued+k.Leased > 0 {
			all.Queued, all.Leased, all.Workers = all.Queued+k.Queued, all.Leased+k.Leased, max(all.Workers, k.Workers)
			all.LeftSecs, all.Program, known = max(all.LeftSecs, k.LeftSecs), cmp.Or(all.Program, k.Program), known && k.LeftSecs > 0
		}
	}
	if !known {
		all.LeftSecs = 0
	}
	return all
}

// maxKindsTold bounds the kinds of a forecast: the table of kinds has the others.
const maxKindsTold = 3

// forecastKinds adds the open jobs of kinds to the forecast of the chains: those that
// nobody works on first. If there are no chains, the first kind is the forecast.
func forecastKinds(f api.Forecast, kinds []api.KindStatus, st *api.Status) api.Forecast {
	open := slices.DeleteFunc(slices.Clone(kinds), func(k api.KindStatus) bool { return k.Queued+k.Leased == 0 })
	slices.SortStableFunc(open, func(a, b api.KindStatus) int {
		return cmp.Or(jobs.CompareBool(unserved(&b), unserved(&a)), cmp.Compare(b.Queued+b.Leased, a.Queued+a.Leased))
	})
	if len(open) == 0 {
		return f
	}
	var told []string
	for i := range open[:min(len(open), maxKindsTold)] {
		told = append(told, kindText(&open[i]))
	}
	if more := len(open) - len(told); more > 0 {
		told = append(told, jobs.Plural(more, "more kind")+" with open jobs")
	}
	if f.State == api.ForecastSplit && strings.HasPrefix(f.Reason, nothingQueued) { // that is of chains
		f.Reason = ""
	}
	if f.State == api.ForecastIdle {
		f.State = api.ForecastDraining
		if unserved(&open[0]) {
			f.State = api.ForecastStalled
			if n := booting(st); n > 0 && open[0].Program != "" {
				f.State = api.ForecastStarting
				told[0] = jobsOf(open[0].Queued, open[0].Kind) + " queued, " + jobs.Plural(n, "instance") + " starting" + readyIn(st)
			}
		}
		f.Text, f.Reason, told = told[0], "", told[1:]
		f.LeftSeconds = open[0].LeftSecs
	}
	for _, s := range told {
		f.Reason = strings.TrimSpace(f.Reason + " " + s + ".")
	}
	return f
}

// unserved reports whether nobody works on the jobs of a kind.
func unserved(k *api.KindStatus) bool { return k.Workers == 0 && k.Leased == 0 && k.Queued > 0 }

// jobsOf counts jobs of a kind, or of any ("").
func jobsOf(n int64, kind string) string {
	if kind == "" {
		return jobs.Plural(n, "job") + " of programs"
	}
	return jobs.Plural(n, "job") + " of kind " + kind
}

func kindText(k *api.KindStatus) string {
	switch {
	case unserved(k):
		return fmt.Sprintf("%s queued, and no worker asks for them", jobsOf(k.Queued, k.Kind))
	case k.Growing:
		return fmt.Sprintf("%s queued so far, %d running", jobsOf(k.Queued, k.Kind), k.Leased)
	case k.LeftSecs > 0:
		return fmt.Sprintf("%s done in about %s", jobsOf(k.Queued+k.Leased, k.Kind), formatEstimate(k.LeftSecs))
	case k.Queued == 0:
		return fmt.Sprintf("%s running", jobsOf(k.Leased, k.Kind))
	}
	return fmt.Sprintf("%s queued, %d running", jobsOf(k.Queued, k.Kind), k.Leased)
}

// maxAhead bounds the jobs that are counted ahead of one.
const maxAhead = 10_000

// explainTask explains a job of a kind.
func (r *Reader) explainTask(ctx context.Context, e *api.Explanation, v jobs.View, st *api.Status) error {
	if v.Task == nil { // purged
		explainEnd(e, v)
		return nil
	}
	t, now := v.Task, r.cfg.Now()
	var kind api.KindStatus
	for _, k := range st.Kinds {
		if k.Kind == v.Kind {
			kind = k
		}
	}
	coming, err := r.onItsWay(ctx, &v, &st.Peer)
	if err != nil {
		return err
	}
	run, err := r.liveRunOf(ctx, &v)
	if err != nil {
		return err
	}
	refusal, isRefused := r.store.Refusal(v.ID)
	switch {
	case v.Arriving != "" && !v.Ended():
		e.Text, coming = coming, ""
	case v.Missing:
		e.Text = "It failed: " + v.Err + "."
		addReason(e, "With the same Idempotency-Key it keeps its ID.")
	case v.Rank == jobs.Completed:
		e.Text = fmt.Sprintf("It was completed %s after it came in.", formatDuration(v.DoneAt.Sub(v.CreatedAt)))
		if t.Delivered {
			addReason(e, "Its output was written to the --out file %q; the node kept no copy.", t.Tags.Output)
		} else if t.OutputLoss != "" {
			addReason(e, "It has no output any more: %s.", t.OutputLoss)
		} else if t.Expired {
			addReason(e, "Its output is no longer kept: --keep-outputs says how long.")
		}
	case v.Rank == jobs.Failed:
		e.Text = "It failed: " + strings.TrimSuffix(v.Err, ".") + "."
		addReason(e, "%s", failedWhere(t))
	case v.Rank == jobs.Cancelled:
		e.Text = fmt.Sprintf("Its owner cancelled it %s after it came in.", formatAge(v.DoneAt.Sub(v.CreatedAt)))
	case isRefused && (refusal.Attempt == t.Attempt || t.Phase != jobs.Leased) && (t.Phase == jobs.Leased || r.store.AwaitsRoom(v.ID)):
		e.Text = api.ExplainNoRoom + ": " + refusal.Reason + "."
		if t.Phase == jobs.Leased {
			addReason(e, "Worker %s has the lease, and can send the output again.", t.Worker)
		} else {
			addReason(e, "The worker has discarded the output. The job runs again when there is room.")
		}
		addReason(e, "Without room the job fails in %s.", formatEstimate(max((jobs.MaxOutputWait-now.Sub(refusal.First)).Seconds(), 0)))
	case t.Phase == jobs.Leased:
		e.Text = fmt.Sprintf("Worker %s has worked on it for %s.", t.Worker, formatAge(now.Sub(t.Since)))
		if t.Done > 0 {
			addReason(e, "It is %.0f %% done, as the worker says.", 100*t.Done)
		}
		if kind.RunSeconds > 0 {
			addReason(e, "A job of kind %s takes about %s.", v.Kind, formatEstimate(kind.RunSeconds))
		}
		if !t.IsLocalOnly() {
			addReason(e, "If nothing is heard of the worker for %s, another gets the job.", formatEstimate(max(t.Due.Sub(now).Seconds(), 0)))
			if t.Due.Sub(now) > jobs.DefaultTaskLease {
				addReason(e, "If the worker is dead, an operator can free its leases now: 'workmanager quarantine add %s'.", t.Worker)
			}
		}
	case run != nil && t.IsLocalOnly() && len(run.Workers) > 0 && r.queue.IsQuarantined(run.Workers[0]):
		e.Text = fmt.Sprintf("It waits because %s, the worker of its run, is quarantined; 'workmanager quarantine lift %[1]s' ends that.", run.Workers[0])
	case run != nil && run.Slots > 0 && t.Phase == jobs.Ready && !slices.ContainsFunc(run.Workers, r.queue.IsQuarantined):
		e.Text = "It waits for a free slot of the 'workmanager run' that submitted it."
		addReason(e, "The run has %s, and has finished %s of %s.", jobs.Plural(run.Slots, "slot"), jobs.Commas(run.Done+run.Failed), jobs.Plural(run.Total, "input"))
	case t.IsLocalOnly() && run == nil:
		e.Text = "It waits for the 'workmanager run' that submitted it: what it needs is on that machine only."
		addReason(e, "If that run was interrupted, the same command in the same folder goes on with it.")
	case t.Phase == jobs.Paused:
		e.Text = fmt.Sprintf("It has failed, and is tried again in %s.", formatEstimate(max(t.Due.Sub(now).Seconds(), 0)))
		addReason(e, "That is try %d of %d; it waits for the pause after a failure, and then for a worker.", t.Failures+1, t.Retries+1)
	default:
		programs, err := r.store.Programs(ctx)
		if err != nil {
			return err
		}
		program, needs := programs.Find(v.Kind), t.Needs
		if program != nil {
			needs = program.NeedsOf(needs)
		}
		ahead, visible, err := r.aheadOfTask(ctx, v.Job, program != nil)
		if err != nil {
			return err
		}
		offers := r.cfg.Offers(v.Job, program != nil)
		if last := len(t.Tries) - 1; last >= 0 && len(offers) > 1 {
			addReason(e, "Its next attempt goes to a worker other than %s, if one is active.", cmp.Or(t.Tries[last].Worker, "the last"))
		}
		var excluded []string
		if r.cfg.Exclusions != nil {
			excluded = r.cfg.Exclusions(v.Job, t, program != nil)
		}
		e.Reasons = append(e.Reasons, excluded...)
		n := int64(visible)
		e.Position, e.AtLeast = &n, visible == maxAhead
		switch {
		case len(offers) == 0 && len(excluded) > 0:
			e.Text = fmt.Sprintf("It waits because every worker that offers %s is quarantined.", v.Kind)
		case len(offers) == 0 && program != nil:
			e.Text = fmt.Sprintf("It waits for a worker that runs the registered program %s.", program.Kind())
		case len(offers) == 0:
			e.Text = fmt.Sprintf("It waits because no worker offers %s.", v.Kind)
			addReason(e, "No program is registered under that name, or it was removed: 'workmanager program add %s FILE' registers one for the fleet.", v.Kind)
			addReason(e, "A worker of your own offers it by 'workmanager worker --kind %[1]s=COMMAND', by '--programs', or by POST /v1/work/%[1]s.", v.Kind)
		case len(offers) > 0 && lacking(offers, needs) != "":
			e.Text = fmt.Sprintf("It waits because %s.", lacking(offers, needs))
		case ahead == 0:
			e.Text = "It is next: it waits for a worker to ask for a job of kind " + v.Kind + "."
		default:
			e.Text = fmt.Sprintf("It waits its turn: %s ahead of it.", jobsOf(n, v.Kind))
			if visible < ahead {
				e.Text = fmt.Sprintf("It waits its turn behind jobs of other clients, who share its workers, and %s of yours.", jobs.Plural(n, "job"))
			}
			if kind.RunSeconds > 0 && kind.Workers > 0 {
				e.WaitSeconds = kind.RunSeconds * float64(ahead) / float64(max(int64(kind.Workers), kind.Leased))
				addReason(e, "Each takes about %s, at %s.", formatEstimate(kind.RunSeconds), jobs.Plural(kind.Workers, "worker"))
			}
		}
		if program != nil {
			if why := fleetReason(st, r.cfg.Unfit(needs), len(offers) > 0 && lacking(offers, needs) == ""); why != "" {
				addReason(e, "%s", why)
			}
		}
	}
	if coming != "" {
		addReason(e, "%s", coming)
	}
	for i, try := range t.Tries {
		if try.Error != "" {
			addReason(e, "Run %d, at worker %s, ended after %s: %s", i+1, cmp.Or(try.Worker, "?"), formatDuration(time.Duration(try.Secs*float64(time.Second))), try.Error)
		}
	}
	return nil
}

// aheadOfTask returns how many jobs the workers of j take first, and how many of those the caller
// may see. A client's workers take only its own jobs. Those of a registered program or of an
// operator take everybody's.
func (r *Reader) aheadOfTask(ctx context.Context, j jobs.Job, isRegistered bool) (ahead, visible int, err error) {
	owner := j.Owner
	if isRegistered || len(r.cfg.Offers(jobs.Job{Kind: j.Kind}, false)) > 0 {
		owner = ""
	}
	ahead, err = r.store.AheadOfTask(ctx, j, owner, maxAhead)
	if err != nil || owner != "" || jobs.ViewOf(ctx) == "" {
		return ahead, ahead, err
	}
	visible, err = r.store.AheadOfTask(ctx, j, j.Owner, maxAhead)
	return ahead, visible, err
}

// addOldestTask extends OldestQueuedAt to the program jobs that wait for a worker, except those of
// paused kinds.
func (r *Reader) addOldestTask(ctx context.Context, st *api.Status) error {
	pauses, err := r.store.Pauses(ctx)
	if err != nil {
		return err
	}
	var kinds []string
	for _, k := range st.Kinds {
		if k.Queued > 0 && pauses.Of(k.Kind) == nil {
			kinds = append(kinds, k.Kind)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.oldestTask
	if st.Now.Sub(c.readAt).Abs() >= oldestInterval || !slices.Equal(kinds, c.kinds) {
		var oldest time.Time
		for _, kind := range kinds {
			at, err := r.store.OldestTask(ctx, kind)
			if err != nil {
				return err
			}
			if oldest.IsZero() || !at.IsZero() && at.Before(oldest) {
				oldest = at
			}
		}
		*c = oldestTask{kinds: kinds, at: oldest, readAt: st.Now}
	}
	if !c.at.IsZero() && (st.OldestQueuedAt == nil || c.at.Before(*st.OldestQueuedAt)) {
		st.OldestQueuedAt = new(c.at)
	}
	return nil
}

// oldestTask caches when the oldest waiting job of some kinds was submitted.
type oldestTask struct {
	kinds      []string
	at, readAt time.Time
}

// liveRunOf returns the run of a job, or nil if no process works on that run.
func (r *Reader) liveRunOf(ctx context.Context, v *jobs.View) (*jobs.LiveRun, error) {
	live, err := r.store.LiveRuns(ctx, jobs.Filter{Owner: v.Owner, Run: v.Task.Tags.Run})
	for i := range live {
		if live[i].Owner == v.Owner && live[i].Run == v.Task.Tags.Run {
			return &live[i], nil
		}
	}
	return nil, err
}

// lacking returns which need no worker has, or that none has all of them.
func lacking(has []jobs.Needs, n jobs.Needs) string {
	cores := func(h jobs.Needs) bool { return h.Cores == 0 || n.Cores <= h.Cores }
	memory := func(h jobs.Needs) bool { return h.Memory == 0 || n.Memory <= h.Memory }
	arch := func(h jobs.Needs) bool { return h.Arch == "" || n.Arch == "" || n.Arch == h.Arch }
	switch {
	case slices.ContainsFunc(has, func(h jobs.Needs) bool { return cores(h) && memory(h) && arch(h) }):
		return ""
	case !slices.ContainsFunc(has, arch):
		return fmt.Sprintf("it needs a machine of the architecture %s, and no worker has one", n.Arch)
	case !slices.ContainsFunc(has, cores):
		most := slices.MaxFunc(has, func(a, b jobs.Needs) int { return cmp.Compare(a.Cores, b.Cores) })
		return fmt.Sprintf("it needs %d cores, and the largest worker has %d", n.Cores, most.Cores)
	case !slices.ContainsFunc(has, memory):
		most := slices.MaxFunc(has, func(a, b jobs.Needs) int { return cmp.Compare(a.Memory, b.Memory) })
		return fmt.Sprintf("it needs %s of memory, and the largest worker has %s", mib(n.Memory), mib(most.Memory))
	}
	return "no worker has all that it needs: its cores, its memory and its architecture together"
}

func mib(n int64) string { return jobs.Commas((n+1<<20-1)>>20) + " MiB" }

// failedWhere says whether the input or a machine seems to be the cause.
func failedWhere(t *jobs.Task) string {
	at := map[string]bool{}
	for _, try := range t.Tries {
		if try.Error != "" {
			at[try.Worker] = true
		}
	}
	const retry = " Retry it once the cause is mended: it keeps its ID and its input."
	switch {
	case t.Needs.Arch == jobs.NoArch:
		return "To try it again, repeat its 'workmanager run' in the same folder."
	case len(at) > 1:
		return fmt.Sprintf("It failed at %d workers: the input is the likely cause.", len(at)) + retry
	case len(t.Tries) > 1:
		return "It failed at one worker only: another may do it." + retry
	}
	return strings.TrimSpace(retry)
}
