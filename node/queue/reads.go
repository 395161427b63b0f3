package queue

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

// Job returns one job. If wait allows, it returns after the job has ended. See
// web.Reader.
func (q *Queue) Job(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	if wait <= 0 {
		return q.job(ctx, id)
	}
	ended, forget := q.watch.jobEnd(id) // before the read, so that no end is missed
	defer forget()
	v, err := q.job(ctx, id)
	if err != nil || v.Ended() {
		return v, err
	}
	t := time.NewTimer(min(wait, jobs.MaxWait))
	defer t.Stop()
	select {
	case <-ended:
	case <-t.C:
	case <-ctx.Done():
		return jobs.View{}, ctx.Err()
	case <-q.stopping:
	}
	return q.job(ctx, id)
}

// replicationPoll is how often a row is checked while its replication is awaited.
const replicationPoll = 20 * time.Millisecond

// JobReplicated returns one job as soon as it is on both disks, or as it is when the wait
// is over. Without a peer it does not wait. See web.Reader.
func (q *Queue) JobReplicated(ctx context.Context, id jobs.ID, wait time.Duration) (jobs.View, error) {
	v, err := q.job(ctx, id)
	if err != nil || v.Durability.Both || wait <= 0 || !q.pair.Paired() {
		return v, err
	}
	t, tick := time.NewTimer(min(wait, jobs.MaxWait)), time.NewTicker(replicationPoll)
	defer t.Stop()
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			row, found, err := q.store.Row(ctx, id)
			if err != nil {
				return jobs.View{}, err
			}
			if !found || !q.pair.Replicated(row.LSeq).Both {
				continue
			}
			if v, err := q.job(ctx, id); err != nil || v.Durability.Both { // else it has changed since
				return v, err
			}
		case <-t.C:
			return q.job(ctx, id)
		case <-q.stopping:
			return q.job(ctx, id)
		case <-ctx.Done():
			return jobs.View{}, ctx.Err()
		}
	}
}

// job returns the job as either node would show it: the home of an open job knows more
// than its row says, and a job that is missing here may be on the peer.
func (q *Queue) job(ctx context.Context, id jobs.ID) (jobs.View, error) {
	parked, _, err := q.store.ParkedVersion(ctx, id) // first: it may take effect meanwhile
	if err != nil {
		return jobs.View{}, err
	}
	row, found, err := q.store.Row(ctx, id)
	if err != nil {
		return jobs.View{}, err
	}
	if found && jobs.Sees(ctx, row.Job) { // a job that the client may not see is treated as missing
		views := q.views([]jobs.Row{row})
		if err := q.addTasks(ctx, views); err != nil {
			return jobs.View{}, err
		}
		v := views[0]
		if v.Kind != "" {
			return q.withPeersContents(ctx, v, row.LSeq), nil
		}
		if !v.Ended() && v.Home != q.node && q.pair.Connected() {
			if there, ok, err := q.pair.Find(ctx, id); err == nil && ok {
				return mergeViews(v, there), nil
			}
		}
		return v, nil
	}
	if parked != nil && jobs.Sees(ctx, parked.Job) {
		return q.arriving(parked.View(q.now())), nil
	}
	v, err := (&peerLookup{q: q}).find(ctx, id)
	if err == nil && v.Kind != "" && mayNameContents(&v.Job) {
		v = q.arriving(v)
	}
	return v, err
}

// mergeViews adds to this node's view what the job's home knows.
func mergeViews(here, there jobs.View) jobs.View {
	d, done := here.Durability, here.Done
	here.Job = jobs.Merge(here.Job, there.Job)
	here.Durability = d
	if here.Ended() {
		here.Done = done
		if here.Rank == jobs.Completed {
			here.Done = here.Iterations
		}
		return here
	}
	here.Done = max(done, there.Done)
	here.Leased, here.Rate, here.Worker = here.Leased || there.Leased, max(here.Rate, there.Rate), there.Worker
	return here
}

// views adds to the rows the state of their leases and of their replication.
func (q *Queue) views(page []jobs.Row) []jobs.View {
	out := make([]jobs.View, len(page))
	q.mu.Lock()
	for i := range page {
		out[i] = q.table.View(page[i].Job)
	}
	q.mu.Unlock()
	for i := range page {
		if j := &page[i].Job; j.Kind != "" && mayNameContents(j) {
			out[i].Durability = q.pair.InEffect(page[i].LSeq)
		} else {
			out[i].Durability = q.pair.Replicated(page[i].LSeq)
		}
	}
	return out
}

// addTasks adds what jobs of kinds have besides their rows.
func (q *Queue) addTasks(ctx context.Context, page []jobs.View) error {
	var ids []jobs.ID
	for i := range page {
		if page[i].Kind != "" && !page[i].Purged {
			ids = append(ids, page[i].ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	tasks, err := q.store.Tasks(ctx, ids)
	if err != nil {
		return err
	}
	invocations := q.store.Invocations()
	for i := range page {
		if t, ok := tasks[page[i].ID]; ok {
			v := &page[i]
			v.Task, v.Worker, v.Leased = &t, t.Worker, !v.Ended() && t.Phase == jobs.Leased
			v.Attempts = max(v.Attempts, uint32(t.Attempt))
			invocations.Show(v)
			if q.store.Parked(v.ID) {
				v.Arriving = q.store.Reading().Peer
			}
		}
	}
	return nil
}

// Jobs returns a page of jobs. See web.Reader.
func (q *Queue) Jobs(ctx context.Context, query jobs.ListQuery) (jobs.List, error) {
	query.Owner = jobs.ViewOf(ctx)
	if query.Filter != nil {
		f, visible := query.Filter.For(ctx)
		if query.Filter = &f; !visible {
			return jobs.List{}, nil
		}
	}
	if query.State == jobs.StateLeased && (query.Filter == nil || query.Filter.Plain()) {
		return q.leased(ctx, query)
	}
	page, next, more, err := q.store.List(ctx, q.node, query)
	if err != nil {
		return jobs.List{}, err
	}
	views := q.views(slices.DeleteFunc(page, func(r jobs.Row) bool { return jobs.Reserved(r.Job.Kind) }))
	if err := q.addTasks(ctx, views); err != nil {
		return jobs.List{}, err
	}
	q.mergePeerLeases(ctx, views)
	if query.State == jobs.StateQueued {
		views = slices.DeleteFunc(views, func(v jobs.View) bool { return v.Leased })
	}
	return jobs.List{Jobs: views, Cursor: next, More: more, Apart: q.pair.Missing()}, nil
}

// Pull returns the newest results. See web.Reader.
func (q *Queue) Pull(ctx context.Context, top int) ([]jobs.Result, error) {
	return q.store.Newest(ctx, jobs.ViewOf(ctx), top)
}

// Results returns the results after a cursor. See web.Reader.
func (q *Queue) Results(ctx context.Context, query jobs.ResultsQuery) (jobs.Results, error) {
	query.Owner = jobs.ViewOf(ctx)
	var timeout <-chan time.Time
	if query.Wait > 0 {
		t := time.NewTimer(min(query.Wait, jobs.MaxWait))
		defer t.Stop()
		timeout = t.C
	}
	for {
		more, forget := q.watch.nextResult(query.Owner) // before the read, so that no result is missed
		page, err := q.store.Results(ctx, query)
		if err != nil || len(page.Results) > 0 || query.Wait <= 0 {
			forget()
			return page, err
		}
		ended := false
		select {
		case <-more:
		case <-timeout:
			ended = true
		case <-ctx.Done():
			err = ctx.Err()
		case <-q.stopping:
			ended = true
		}
		forget()
		if err != nil {
			return jobs.Results{}, err
		}
		if ended {
			return page, nil
		}
	}
}
