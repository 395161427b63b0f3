package status

import (
	"context"
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/queue"
	"workmanager/web/api"
)

// Explain returns why a job is in its state and what it waits for. See web.Insight.
func (r *Reader) Explain(ctx context.Context, id jobs.ID) (api.Explanation, error) {
	v, err := r.queue.Job(ctx, id, 0)
	if err != nil {
		return api.Explanation{}, err
	}
	st, err := r.Status(ctx)
	if err != nil {
		return api.Explanation{}, err
	}
	e := api.Explanation{ID: id.String(), State: string(v.State()), Reasons: []string{}}
	if paused, err := r.explainPause(ctx, &e, &v); paused || err != nil {
		return e, err
	}
	if v.Kind != "" {
		if jobs.OwnerOf(ctx) != "" {
			st.Fleet = redactFleet(st.Fleet)
		}
		return e, r.explainTask(ctx, &e, v, &st)
	}
	if v.Ended() {
		explainEnd(&e, v)
		return e, nil
	}
	if v.ResumedFrom > 0 {
		addReason(&e, "It resumed after iteration %s, which another job over the same data had reached.", jobs.Commas(int64(v.ResumedFrom)))
	}
	if v.Leased {
		explainLease(&e, v)
		return e, nil
	}
	if jobs.OwnerOf(ctx) != "" { // clients see totals only
		st.Fleet, st.Forecast = redactFleet(st.Fleet), st.Plain
		for i := range st.Audit.Quarantined {
			st.Audit.Quarantined[i] = api.Quarantine{}
		}
	}
	w := waiting{isHome: v.Home == r.cfg.Node, homeDead: r.pair.MayTakeOver() == v.Home}
	if w.Place, err = r.queue.Place(ctx, v.Job); err != nil {
		return api.Explanation{}, err
	}
	explainWait(&e, v, &st, w)
	return e, nil
}

// addReason adds a reason.
func addReason(e *api.Explanation, format string, args ...any) {
	e.Reasons = append(e.Reasons, fmt.Sprintf(format, args...))
}

// explainEnd explains a job that has ended.
func explainEnd(e *api.Explanation, v jobs.View) {
	took := v.DoneAt.Sub(v.CreatedAt)
	switch v.Rank {
	case jobs.Failed:
		e.Text = "It failed: " + strings.TrimSuffix(v.Err, ".") + "."
		addReason(e, "It had %s. Retry it once the cause is fixed: it keeps its ID, and calls that wait for it keep waiting.", jobs.Plural(v.Attempts, "attempt"))
	case jobs.Cancelled:
		e.Text = fmt.Sprintf("Its owner cancelled it %s after it came in.", formatAge(took))
	default:
		e.Text = fmt.Sprintf("It was completed %s after it came in.", formatDuration(took))
		switch {
		case v.Iterations == 1:
			addReason(e, "One iteration is computed as the data arrives: no worker is needed.")
		case v.Attempts == 0:
			addReason(e, "No worker was needed: the result of the same work was cached.")
		case v.Attempts > 1:
			addReason(e, "It had %s: a worker was lost or handed it back, and the next resumed from its last checkpoint.", jobs.Plural(v.Attempts, "attempt"))
		}
		if v.Verified {
			addReason(e, "A node recomputed its value, because it was in doubt.")
		}
	}
	if v.Purged {
		addReason(e, "Its value and its checkpoints were erased by its owner.")
	}
}

// formatDuration formats a time that may be shorter than a second.
func formatDuration(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", max(d.Milliseconds(), 0))
	}
	return formatAge(d)
}

// explainLease explains a job that is being computed.
func explainLease(e *api.Explanation, v jobs.View) {
	e.Text = fmt.Sprintf("Worker %s computes it, %d %% done.", v.Worker, 100*(v.Done/1024)/max(v.Iterations/1024, 1))
	if v.Iterations < 1<<20 {
		e.Text = fmt.Sprintf("Worker %s computes it, %d %% done.", v.Worker, 100*v.Done/v.Iterations)
	}
	if eta := v.ETA(); eta > 0 {
		addReason(e, "About %s to go at %s iterations/s. It is one chain: more workers do not shorten it.", formatEstimate(eta.Seconds()), formatSI(v.Rate))
	} else {
		addReason(e, "The worker has not reported its speed yet.")
	}
	explainPast(e, v)
}

// explainPast adds what happened to an open job before.
func explainPast(e *api.Explanation, v jobs.View) {
	tries := v.Attempts
	if v.Leased && tries > 0 {
		tries--
	}
	if tries > 0 {
		addReason(e, "%s before: a worker was lost, failed to compute it or handed it back.", jobs.Plural(tries, "attempt"))
	}
	if v.Lost > 0 {
		addReason(e, "%s lost without progress in between; at %d the job fails.", jobs.Plural(v.Lost, "worker"), jobs.MaxLost)
	}
	if c := v.Checkpoint.Done; c > 0 && !v.Leased {
		addReason(e, "Its next worker resumes after iteration %s.", jobs.Commas(int64(c)))
	}
}

// waiting is the position of a job that waits, and the state of its home.
type waiting struct {
	queue.Place
	isHome   bool // this node is its home
	homeDead bool // the home is dead, and this node may take over its jobs
}

// explainWait explains a job that waits: the worst obstacle first, and then its position.
func explainWait(e *api.Explanation, v jobs.View, st *api.Status, w waiting) {
	f := &st.Fleet
	switch {
	case w.Blocked && w.isHome:
		e.Text = "It waits because this node does not lease jobs yet: it has not read all of its peer's jobs since its start."
	case !w.isHome && w.homeDead:
		e.Text = fmt.Sprintf("It waits at node %s, which does not answer: this node takes it over as soon as one of its workers is free.", v.Home)
	case !w.isHome && st.Peer.Session == "down":
		e.Text = fmt.Sprintf("It waits at node %s, which does not answer.", v.Home)
	case st.Workers == 0 && booting(st) > 0:
		e.Text = fmt.Sprintf("It waits for a worker: %s starting%s.", jobs.Plural(booting(st), "instance"), readyIn(st))
	case st.Workers == 0:
		e.Text = "It waits because no worker is connected."
		addReason(e, "%s", noWorker(st))
	case w.Ahead == 0:
		e.Text = "It is next: it waits for a worker to come free."
	case w.AtLeast:
		e.Text = fmt.Sprintf("It waits its turn: at least %s are ahead of it.", jobs.Plural(w.Ahead, "job"))
	default:
		e.Text = fmt.Sprintf("It waits its turn: %s ahead of it.", jobsAre(w.Ahead))
	}
	n := int64(w.Ahead)
	e.Position, e.AtLeast = &n, w.AtLeast
	if st.Workers > 0 && w.Work > 0 && st.Forecast.RateIterations > 0 {
		e.WaitSeconds = w.Work / st.Forecast.RateIterations
		addReason(e, "Those ahead have %s iterations to go, about %s at %s/s.", formatSI(w.Work), formatEstimate(e.WaitSeconds), formatSI(st.Forecast.RateIterations))
	}
	if f := &st.Forecast; st.Workers > 0 && (f.State == api.ForecastGrowing || f.State == api.ForecastHolding) {
		addReason(e, "%s.", f.Text)
	}
	if st.Workers > 0 {
		addReason(e, "%s connected. Higher priorities go first; within one (this job's is %d) short jobs go before long ones, and none waits forever.", jobs.Plural(st.Workers, "worker"), v.Priority)
	}
	if f.Paused != "" && st.Workers > 0 {
		addReason(e, "%s", pausedReason(f))
	} else if f.Max > 0 && f.Have >= f.Max && f.Want > f.Have {
		addReason(e, "The fleet is at its maximum of %d and wants %d.", f.Max, f.Want)
	}
	for _, q := range st.Audit.Quarantined[:min(len(st.Audit.Quarantined), 3)] {
		if q.Worker == "" {
			addReason(e, "%s quarantined and given no jobs.", jobs.Plural(len(st.Audit.Quarantined), "worker"))
			break
		}
		addReason(e, "Worker %s is quarantined and gets no jobs: %s.", q.Worker, q.Reason)
	}
	explainPast(e, v)
}

func jobsAre(n int) string {
	if n == 1 {
		return "1 job is"
	}
	return jobs.Plural(n, "job") + " are"
}
