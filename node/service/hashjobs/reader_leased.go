package hashjobs

import (
	"bytes"
	"context"
	"encoding/base64"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	peersync "workmanager/sync"
)

// The leases of hash jobs are in memory and are not replicated. So a list of leased jobs combines this node's leases
// with the peer's.

// maxScanned bounds the leases examined per page of a filtered list.
const maxScanned = 1024

// maxLeasedTasks bounds the leased program jobs in a list.
const maxLeasedTasks = 10_000

func (r *reader) LeasedHere(ctx context.Context, onlyIDs []jobs.ID, after jobs.ID, limit int) (peersync.LeasedPage, error) {
	ids := r.leases.leasedIDs()
	programJobs, err := r.store.TaskTable.LeasedTasks(ctx, maxLeasedTasks)
	if err != nil {
		return peersync.LeasedPage{}, err
	}
	ids = append(ids, programJobs...)

	isRequested := make(map[jobs.ID]bool, len(onlyIDs))
	for _, id := range onlyIDs {
		isRequested[id] = true
	}
	ids = slices.DeleteFunc(ids, func(id jobs.ID) bool { return len(onlyIDs) > 0 && !isRequested[id] || compareID(id, after) <= 0 })
	slices.SortFunc(ids, compareID)
	p := peersync.LeasedPage{Until: after, More: len(ids) > limit}
	if p.More {
		ids = ids[:limit]
	}

	var page []jobs.Row
	for _, id := range ids {
		p.Until = id
		row, found, err := r.store.JobTable.Row(ctx, id)
		if err != nil {
			return peersync.LeasedPage{}, err
		}
		if found {
			page = append(page, row)
		}
	}
	views := r.views(page)
	if err := r.commit.AttachTasks(ctx, views); err != nil {
		return peersync.LeasedPage{}, err
	}
	p.Jobs = slices.DeleteFunc(views, func(v jobs.View) bool { return !v.Leased })
	return p, nil
}

// listLeased returns a page of the leases of both nodes, ordered by job ID. The cursor is the last ID.
func (r *reader) listLeased(ctx context.Context, query jobs.ListQuery) (jobs.List, error) {
	var after jobs.ID
	if query.After != "" {
		text, err := base64.RawURLEncoding.DecodeString(query.After)
		if err != nil || len(text) != len(after) {
			return jobs.List{}, jobs.Invalid("query", "after", "value_error.cursor", "is not a cursor of this list; omit it to start from the beginning")
		}
		after = jobs.ID(text)
	}

	limit := query.Limit
	// Some leases will be filtered out, so read more of them.
	if query.Owner != "" || query.Filter != nil {
		limit = max(limit, maxScanned)
	}

	ours, err := r.LeasedHere(ctx, nil, after, limit)
	if err != nil {
		return jobs.List{}, err
	}

	var theirs peersync.LeasedPage
	if r.pair.Connected() {
		// If the peer does not respond, its leases are omitted.
		theirs, _ = r.pair.Leased(ctx, nil, after, limit)
		if err := r.mergeOwnRows(ctx, theirs.Jobs); err != nil {
			return jobs.List{}, err
		}
	}

	// Each node has listed its leases up to the ID in Until. If a node has more, the merged page must end at that node's
	// Until, or at the lower of the two if both have more. If neither has more, it ends at the higher.
	until, more := ours.Until, ours.More || theirs.More
	if theirs.More && (!ours.More || compareID(theirs.Until, until) < 0) || !more && compareID(theirs.Until, until) > 0 {
		until = theirs.Until
	}

	all := slices.Concat(ours.Jobs, theirs.Jobs)
	all = slices.DeleteFunc(all, func(v jobs.View) bool {
		return !v.Leased || !rights.Sees(ctx, v.Job) || !query.Filter.MatchesRow(&v.Job) || more && compareID(v.ID, until) > 0
	})
	slices.SortStableFunc(all, func(a, b jobs.View) int { return compareID(a.ID, b.ID) })
	// A job that has just moved between the nodes may be listed by both.
	all = slices.CompactFunc(all, func(a, b jobs.View) bool { return a.ID == b.ID })

	if len(all) > query.Limit {
		all, more = all[:query.Limit], true
		until = all[len(all)-1].ID
	}
	return jobs.List{Jobs: all, Cursor: base64.RawURLEncoding.EncodeToString(until[:]), More: more, Apart: r.pair.Missing()}, nil
}

// mergeOwnRows merges this node's rows into the peer's view of the same jobs.
func (r *reader) mergeOwnRows(ctx context.Context, theirs []jobs.View) error {
	hasHeartbeats := len(r.store.Browser.Invocations().All) > 0
	for i, v := range theirs {
		row, found, err := r.store.JobTable.Row(ctx, v.ID)
		if err != nil {
			return err
		}
		if found {
			theirs[i] = mergeViews(r.views([]jobs.Row{row})[0], v)
		}

		// A "workmanager run" process may send its heartbeats only to this node, so the peer's view may lack them.
		if found && hasHeartbeats {
			if err := r.commit.AttachTasks(ctx, theirs[i:i+1]); err != nil {
				return err
			}
		}
	}
	return nil
}

// mergePeerLeases adds the leases of the open hash jobs whose home is the peer.
func (r *reader) mergePeerLeases(ctx context.Context, page []jobs.View) {
	var open []jobs.ID
	at := map[jobs.ID]int{}
	for i, v := range page {
		if !v.Ended() && v.Home != r.node && v.Kind == "" {
			open = append(open, v.ID)
			at[v.ID] = i
		}
	}

	if len(open) == 0 || !r.pair.Connected() {
		return
	}

	p, err := r.pair.Leased(ctx, open, jobs.ID{}, len(open))
	if err != nil {
		return // the rows suffice if the peer does not respond
	}

	for _, v := range p.Jobs {
		if i, ok := at[v.ID]; ok {
			page[i] = mergeViews(page[i], v)
		}
	}
}

func compareID(a, b jobs.ID) int { return bytes.Compare(a[:], b[:]) }
