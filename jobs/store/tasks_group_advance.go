package store

import (
	"context"
	"database/sql"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// Of the ordered jobs of a group that are due, only the first may be ready, and only while no other is
// leased and no parallel job is open. The others are held. To release a held job is to make it ready. The rule
// reads only replicated state and the clock, so two nodes with the same rows release the same job.
//
// When an ordered job would become ready, taskWriter stores it as held instead, and marks its group. In the same
// transaction, groupWriter.reconcile then applies the rule to each marked group, so a crash loses no release.

const (
	frontSQL = `
SELECT iif(state = 2 /* waiting */, (SELECT kind FROM tasks AS t WHERE t.n = m.n AND t.phase = 5 /* held */), NULL), ` + memberColumns + `
FROM members AS m WHERE owner = ? AND key = ? AND state < 3 /* not scheduled */ ORDER BY state, place, id`

	// lastTurnSQL returns the position of the back of the queue; see turnOrder.
	lastTurnSQL = `
SELECT max((SELECT coalesce(max(n), 0) << 16 FROM jobs), (SELECT coalesce(max(turn), 0) FROM tasks WHERE ` + inReadyPhase + ` AND turn IS NOT NULL))`
)

// groupFront is the part of a group that decides which job may start.
type groupFront struct {
	active []member
	next   member // a parallel job if there is one, otherwise the first waiting job; zero if neither exists

	heldKind string // the kind of the job in the field next, if its stored phase is Held; otherwise empty
}

func readFront(ctx context.Context, query sqlrows.QueryFunc, group groupKey) (f groupFront, _ error) {
	err := sqlrows.Each(ctx, query, frontSQL, func(r scanner) error {
		var heldKind sql.NullString
		m, err := scanMember(scanFirst{r, &heldKind}, group)
		if err != nil {
			return err
		}
		if m.state != memberActive {
			f.next, f.heldKind = m, heldKind.String
			return sqlrows.ErrStop
		}
		f.active = append(f.active, m)
		return nil
	}, group.owner, group.key)
	return f, err
}

// groupWriter releases, holds and replaces the jobs of groups.
type groupWriter struct {
	db       *writeConn
	rows     *rowWriter
	members  *memberWriter
	tasks    *taskWriter
	jobs     *jobWriter
	merge    *mergeWriter
	clock    *leaseClock
	opt      *Options
	deferred *deferredSet

	lastTurn int64 // the highest turn (queue position) that the open transaction has assigned, or 0
}

func (w *groupWriter) commit()   { w.lastTurn = 0 }
func (w *groupWriter) rollback() { w.lastTurn = 0 }

// reconcile updates which jobs are ready, held or replaced in the marked groups. A transaction must call it before it leases a
// job, and at its end.
func (w *groupWriter) reconcile() error {
	for len(w.members.marked) > 0 {
		group, uniqueKinds := w.members.takeMarked()
		if err := w.advance(group); err != nil {
			return wrap("release the next job of a group", err)
		}
		for _, kind := range uniqueKinds {
			if err := w.replaceUnique(uniqueKey{group, kind}); err != nil {
				return wrap("replace a unique job", err)
			}
		}
	}
	return nil
}

// advance makes the group's next job ready if it may start, and holds a ready job that may no longer start.
func (w *groupWriter) advance(group groupKey) error {
	f, err := readFront(context.Background(), w.db.query, group)
	if err != nil {
		return err
	}
	if len(f.active) == 0 {
		return w.release(&f.next, f.heldKind)
	}
	isPreceded := f.next.exists() && f.next.precedes(&f.active[0])
	if len(f.active) == 1 && !isPreceded {
		return nil
	}
	for _, m := range f.active {
		t, found, err := w.tasks.get(m.n)
		if err != nil {
			return err
		}
		if found && t.Phase == jobs.Ready {
			t.Phase = jobs.Held
			if err := w.tasks.save(&t); err != nil {
				return err
			}
			return w.advance(group) // recurses only once, since no other job is ready
		}
	}
	return nil
}

// release makes the first job of an idle group ready, if it is held. heldKind is as in groupFront.
func (w *groupWriter) release(first *member, heldKind string) error {
	if first.state != memberWaiting {
		return nil
	}
	kind, isHeld := heldKind, heldKind != ""
	if t := w.tasks.byN[first.n]; t != nil { // a loaded task may have unsaved changes
		kind, isHeld = t.kind, t.Phase == jobs.Held
	}
	if !isHeld {
		return nil
	}
	if w.lastTurn == 0 {
		if err := w.db.scan(&w.lastTurn, lastTurnSQL); err != nil {
			return err
		}
	}
	w.lastTurn++
	return w.tasks.unhold(first, kind, w.lastTurn)
}
