package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// addKinds adds the program jobs, by kind, to a status and to both forecasts: Forecast for operators, and Plain,
// without the names of kinds, for clients. In counts, the field Growing is set while a run still reads inputs, and
// the field Seconds is the mean duration of the kind's recent jobs.
func (r *Reader) addKinds(ctx context.Context, st *api.Status, counts []jobs.KindCount) error {
	damage := r.store.Blobs.Damage()
	if len(r.store.JobTable.Kinds()) > 0 || damage.Blobs+damage.LostJobs > 0 {
		st.Content = &api.ContentStatus{Damaged: damage.Blobs, LostJobs: damage.LostJobs, LastLoss: damage.LastLoss}
		if used, largest, err := r.store.Blobs.Contents(); err == nil {
			st.Content.Bytes, st.Content.MaxBytes = used, largest
		}
	}

	if len(counts) == 0 {
		return nil
	}
	estimates, err := r.estimates(ctx, counts)
	if err != nil {
		return err
	}
	pauses, err := r.store.Registry.Pauses(ctx)
	if err != nil {
		return err
	}

	limited := sumByLimit(counts)
	for _, c := range counts {
		estimate := estimates[c.Kind]
		k := api.KindStatus{
			Kind: c.Kind, Queued: c.Queued, Leased: c.Leased, Completed: c.Completed, Failed: c.Failed, Cancelled: c.Cancelled,
			Workers: c.Workers, RunSeconds: c.Seconds, Program: c.Program, Growing: c.Growing, Fair: r.store.TaskTable.IsFair(c.Kind),
			Delayed: c.Delayed, Unserved: c.Unserved, WorkerNames: c.WorkerNames, Overdue: estimate.Overdue, Limit: wire.LimitStatusOf(c.Limit),
			Blocked: c.Blockage.Blocked, Snooze: wire.KindSnoozeOf(c.Blockage.Snooze),
		}
		k.Demand = wire.Demand(k.Leased, k.Due()-c.Blockage.ExcludedFromDemand, pauses.Of(k.Kind) != nil, c.Limit)
		isStalled := isUnserved(&k) || isBlockedByOverdue(&k) || c.Blockage.IsAllSnoozed(k.Due()) || r.store.Leases.RefusedOutputs() > 0
		if !k.Growing && !isStalled {
			k.LeftSecs = estimate.SecondsLeft(k.Due(), k.Leased, k.Workers)
		}
		if k.LeftSecs > 0 {
			k.LeftSecs = max(k.LeftSecs, c.Blockage.MinSeconds)
		}
		if c.Limit != nil && pauses.Of(k.Kind) == nil {
			limited[c.Limit.Kind].apply(&k)
		}
		st.Kinds = append(st.Kinds, k)
	}

	if err := r.addOldestTask(ctx, st, pauses); err != nil {
		return err
	}
	if err := r.addFleetResponse(ctx, st, pauses); err != nil {
		return err
	}

	kinds := discountPaused(st.Kinds, pauses)
	st.Forecast = forecastKinds(st.Forecast, kinds, st)
	clientView := *st
	clientView.Fleet = redactFleet(st.Fleet)
	st.Plain = forecastKinds(st.Plain, []api.KindStatus{mergeKinds(kinds)}, &clientView)
	return nil
}

// discountPaused returns a copy of kinds for the forecast. The due jobs of a paused kind wait for the operator, so
// they lack no worker, and their end has no estimate.
func discountPaused(kinds []api.KindStatus, pauses jobs.Pauses) []api.KindStatus {
	kinds = slices.Clone(kinds)
	for i := range kinds {
		if k := &kinds[i]; k.Due() > 0 && pauses.Of(k.Kind) != nil {
			k.Unserved, k.LeftSecs = 0, 0
		}
	}
	return kinds
}

// estimates returns the estimate of each kind.
func (r *Reader) estimates(ctx context.Context, counts []jobs.KindCount) (map[string]*store.Estimate, error) {
	byKind := map[string]*store.Estimate{}
	for _, c := range counts {
		byKind[c.Kind] = &store.Estimate{MeanSeconds: c.Seconds}
	}
	if !slices.ContainsFunc(counts, func(c jobs.KindCount) bool { return c.Leased > 0 && c.Seconds > 0 }) {
		return byKind, nil
	}
	running, err := r.store.Browser.RunningAttempts(ctx)
	now := r.cfg.Now()
	for _, a := range running {
		if e := byKind[a.Kind]; e != nil {
			e.Add(a, now)
		}
	}
	return byKind, err
}

// isBlockedByOverdue reports whether the end of a kind's work depends on overdue jobs, which no estimate covers.
func isBlockedByOverdue(k *api.KindStatus) bool {
	if k.Overdue == 0 {
		return false
	}
	return k.Overdue >= k.Leased || k.Due() == 0
}

// kindTotals sums the program jobs of all kinds, for monitoring.
func (r *Reader) kindTotals(st *api.Status) (all api.KindTotals) {
	pauses := pausesOf(st)
	for _, k := range st.Kinds {
		all.Jobs.Queued += k.Queued
		all.Jobs.Leased += k.Leased
		all.Jobs.Completed += k.Completed
		all.Jobs.Failed += k.Failed
		all.Jobs.Cancelled += k.Cancelled
		all.Delayed += k.Delayed
		if pauses.Of(k.Kind) == nil {
			all.Unserved += k.Unserved
		}
	}

	if r.cfg.ProgramWorkers != nil {
		names := r.cfg.ProgramWorkers()
		all.ProgramWorkers = len(names)
		for _, w := range st.WorkerList {
			delete(names, w.Name)
		}
		all.Workers = len(names)
	}

	all.RefusedOutputs = r.store.Leases.RefusedOutputs()

	r.mu.Lock()
	all.RateCompleted = r.programRate.rate
	r.mu.Unlock()

	all.UnservedSince = trackSince(&r.unservedSince, all.Unserved > 0, st.Now)
	return all
}

// mergeKinds sums the kinds with open jobs into a single unnamed kind, so that a client cannot
// see which programs other clients use.
func mergeKinds(kinds []api.KindStatus) (all api.KindStatus) {
	known := true
	all = api.KindStatus{AtLimit: true, ByFleet: true, Starting: true}
	for _, k := range kinds {
		all.Queued += k.Queued
		all.Delayed += k.Delayed
		if !hasWork(&k) {
			continue
		}
		all.Leased += k.Leased
		all.Unserved += k.Unserved
		all.Overdue += k.Overdue
		all.Blocked += k.Blocked
		all.Workers = max(all.Workers, k.Workers)
		all.LeftSecs = max(all.LeftSecs, k.LeftSecs)
		all.AtLimit = all.AtLimit && k.AtLimit
		known = known && k.LeftSecs > 0
		if isUnserved(&k) {
			all.ByFleet = all.ByFleet && k.ByFleet
			all.Starting = all.Starting && k.Starting
		}
	}

	if !known {
		all.LeftSecs = 0
	}
	return all
}

// maxForecastKinds is the number of kinds that a forecast names.
const maxForecastKinds = 3

// forecastKinds adds the open program jobs to the forecast of the hash jobs, unserved kinds
// first. If no hash job is open, the first kind becomes the headline.
func forecastKinds(f api.Forecast, kinds []api.KindStatus, st *api.Status) api.Forecast {
	f = forecastDue(f, kinds, st)

	var delayed int64
	hasOpenKind := false
	for _, k := range kinds {
		delayed += k.Delayed
		hasOpenKind = hasOpenKind || hasWork(&k)
	}
	if delayed == 0 {
		return f
	}

	sentence := jobs.Plural(delayed, "job") + " delayed"
	switch {
	case f.State == api.ForecastIdle:
		f.Text = nothingDue + ", " + sentence
	case isSplitWithoutHashJobs(f, st) && !hasOpenKind:
		f.Reason = nothingDue + ", " + sentence + strings.TrimPrefix(f.Reason, nothingQueued)
	default:
		f.Reason = strings.TrimSpace(f.Reason + " " + sentence + ".")
	}
	return f
}

const nothingDue = "Nothing due"

// forecastDue adds the due and the running program jobs to a forecast, unserved kinds first.
func forecastDue(f api.Forecast, kinds []api.KindStatus, st *api.Status) api.Forecast {
	open := slices.DeleteFunc(slices.Clone(kinds), func(k api.KindStatus) bool { return !hasWork(&k) })
	slices.SortStableFunc(open, func(a, b api.KindStatus) int {
		return cmp.Or(
			jobs.CompareBool(isUnserved(&b), isUnserved(&a)),
			jobs.CompareBool(a.Starting, b.Starting),
			cmp.Compare(b.Due()+b.Leased, a.Due()+a.Leased),
		)
	})
	if len(open) == 0 {
		return f
	}

	var sentences []string
	for i := range open[:min(len(open), maxForecastKinds)] {
		sentences = append(sentences, describeKind(&open[i], st))
	}
	if more := len(open) - len(sentences); more > 0 {
		sentences = append(sentences, jobs.Plural(more, "more kind")+" with open jobs")
	}

	if isSplitWithoutHashJobs(f, st) {
		f.Reason = "" // nothingQueued is wrong, since program jobs are open
	}

	if f.State == api.ForecastIdle {
		f.State, f.Reason = api.ForecastDraining, ""
		if isBlockedByOverdue(&open[0]) {
			f.State = api.ForecastMeasuring
		}
		if isUnserved(&open[0]) {
			f.State = api.ForecastStalled
			if open[0].Starting {
				f.State = api.ForecastStarting
			} else if st.Fleet.Paused != "" && open[0].ByFleet {
				f.LaunchesPaused = true
				sentences[0] = formatJobs(open[0].Unserved, open[0].Kind) + " queued, and launches are paused"
				f.Reason = pausedReason(&st.Fleet)
			}
		}
		f.Text, sentences = sentences[0], sentences[1:]
		f.LeftSeconds = open[0].LeftSecs
	}

	for _, s := range sentences {
		f.Reason = strings.TrimSpace(f.Reason + " " + s + ".")
	}
	return f
}

// isSplitWithoutHashJobs reports whether the headline is about an unreachable peer, and no hash job is open. The reason
// that forecast gives then begins with nothingQueued.
func isSplitWithoutHashJobs(f api.Forecast, st *api.Status) bool {
	return f.State == api.ForecastSplit && st.Queued+st.Leased == 0
}

// hasWork reports whether a kind has leased or due jobs.
func hasWork(k *api.KindStatus) bool { return k.Due()+k.Leased > 0 }

// isUnserved reports whether a kind has due jobs that no worker may lease.
func isUnserved(k *api.KindStatus) bool { return k.Unserved > 0 }

// formatJobs formats a job count: "3 gzip jobs", or "3 program jobs" if kind is empty.
func formatJobs(n int64, kind string) string { return jobs.Plural(n, cmp.Or(kind, "program")+" job") }

func describeKind(k *api.KindStatus, st *api.Status) string {
	text := describeProgress(k, st)
	if k.Overdue > 0 {
		text += "; " + jobs.Commas(k.Overdue) + " overdue"
		if k.RunSeconds > 0 {
			text += " (a job usually takes " + formatEstimate(k.RunSeconds) + ")"
		}
	}

	isHeldBack := k.AtLimit || k.Blocked > 0
	switch {
	case k.Snooze != nil:
		text += "; snoozed until " + k.Snooze.Until.UTC().Format(time.TimeOnly) + " UTC by " + DescribeSnoozer(k.Snooze)
	case isHeldBack && k.Limit != nil:
		text += "; limited to " + DescribeLimit(k.Limit)
	case k.AtLimit:
		text += "; held back by a limit"
	case k.Blocked > 0:
		text += "; " + jobs.Commas(k.Blocked) + " held back by a limit per label or a snooze"
	}
	return text
}

func describeProgress(k *api.KindStatus, st *api.Status) string {
	switch {
	case isUnserved(k) && k.Starting:
		return formatJobs(k.Unserved, k.Kind) + " queued, " + describeStart(st)
	case isUnserved(k) && st.Private:
		return formatJobs(k.Unserved, k.Kind) + " queued: the run has stopped or is waiting for a host"
	case isUnserved(k) && k.Unserved < k.Due()+k.Leased:
		others := k.Due() + k.Leased - k.Unserved
		return fmt.Sprintf("%s queued that no present worker may lease, and %s more in progress", formatJobs(k.Unserved, k.Kind), jobs.Commas(others))
	case isUnserved(k):
		return formatJobs(k.Unserved, k.Kind) + " queued, and no worker is available"
	case k.Growing:
		return fmt.Sprintf("%s queued so far, %d running", formatJobs(k.Due(), k.Kind), k.Leased)
	case k.LeftSecs > 0:
		return fmt.Sprintf("%s left, about %s", formatJobs(k.Due()+k.Leased, k.Kind), formatEstimate(k.LeftSecs))
	case k.Due() == 0:
		return formatJobs(k.Leased, k.Kind) + " running"
	}
	return fmt.Sprintf("%s queued, %d running", formatJobs(k.Due(), k.Kind), k.Leased)
}

// addOldestTask makes OldestQueuedAt include the due program jobs, except for kinds that a pause or
// a limit holds back on purpose. A snoozed kind counts even at its limit.
func (r *Reader) addOldestTask(ctx context.Context, st *api.Status, pauses jobs.Pauses) error {
	var kinds []string
	for _, k := range st.Kinds {
		if pauses.Of(k.Kind) != nil {
			continue
		}
		isWaiting := k.Due() > 0 && !k.AtLimit
		isSnoozed := !r.store.TaskTable.SnoozedSince(k.Kind).IsZero()
		if isWaiting || isSnoozed {
			kinds = append(kinds, k.Kind)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	c := &r.oldestTask
	if st.Now.Sub(c.readAt).Abs() >= oldestCacheTTL || !slices.Equal(kinds, c.kinds) {
		oldest, err := r.store.TaskTable.OldestUnlimitedOf(ctx, kinds)
		if err != nil {
			return err
		}
		*c = oldestTask{kinds: kinds, at: oldest, readAt: st.Now}
	}

	if !c.at.IsZero() && (st.OldestQueuedAt == nil || c.at.Before(*st.OldestQueuedAt)) {
		st.OldestQueuedAt = new(c.at)
	}
	return nil
}

// oldestTask caches the submission time of the oldest queued job among kinds.
type oldestTask struct {
	kinds      []string
	at, readAt time.Time
}
