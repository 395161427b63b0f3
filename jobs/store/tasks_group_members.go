package store

import (
	"cmp"
	"slices"

	"workmanager/jobs"
)

// The SQL table "members" lists the open jobs of each group. It is derived from the tasks, and changes with them.

// groupKey identifies a group. The zero groupKey stands for none.
type groupKey struct{ owner, key string }

// memberState orders the members of a group so that one short read finds those that decide which job may start.
type memberState uint8

const (
	memberActive    memberState = iota // ready or leased; there are several only after a partition
	memberParallel                     // a parallel job, in any phase
	memberWaiting                      // held, or waiting for its next attempt
	memberScheduled                    // not due yet
)

// member is a row of the SQL table "members". The zero member stands for a job without such a row.
type member struct {
	group      groupKey
	state      memberState
	place      int64 // the sort key within the group; see assignPlace
	id         jobs.ID
	n          int64
	uniqueKind string // the kind of a unique job that was never leased
}

func (m *member) exists() bool { return m.group.key != "" }

// precedes reports whether m runs before o, which is a member of the same group.
func (m *member) precedes(o *member) bool {
	if m.state == memberParallel {
		return true
	}
	return cmp.Or(cmp.Compare(m.place, o.place), compareIDs(m.id, o.id)) < 0
}

// member returns the row that t has in the SQL table "members".
func (t *cachedTask) member() member {
	if t.Group.Key == "" || t.Phase == jobs.Over {
		return member{}
	}
	m := member{group: groupKey{t.owner, t.Group.Key}, place: t.Group.Place, id: t.id, n: t.n}
	switch {
	case t.Group.Mode == jobs.Parallel:
		m.state = memberParallel
	case t.Phase == jobs.Ready || t.Phase == jobs.Leased:
		m.state = memberActive
	case t.Phase == jobs.Scheduled:
		m.state = memberScheduled
	default:
		m.state = memberWaiting
	}
	if t.Group.Mode == jobs.Unique && t.Attempt == 0 {
		m.uniqueKind = t.kind
	}
	return m
}

// memberAt returns a member with the position that a job has, or would have, in its group.
func memberAt(id jobs.ID, owner string, g jobs.Group) member {
	m := member{group: groupKey{owner, g.Key}, state: memberWaiting, place: g.Place, id: id}
	if g.Mode == jobs.Parallel {
		m.state = memberParallel
	}
	return m
}

// memberColumns are the columns that scanMember reads.
const memberColumns = `state, place, id, n`

func scanMember(r scanner, group groupKey) (member, error) {
	m := member{group: group}
	var state int64
	var id []byte
	err := r.Scan(&state, &m.place, &id, &m.n)
	m.state = memberState(state)
	copy(m.id[:], id)
	return m, err
}

const (
	insertMemberSQL = `INSERT OR ROLLBACK INTO members (owner, key, state, place, n, id, unique_kind) VALUES (?, ?, ?, ?, ?, ?, ?)`
	// The member is identified by the row number n, because a task has no ID if another program has deleted its job's row.
	deleteMemberSQL = `DELETE FROM members WHERE owner = ? AND key = ? AND state = ? AND place = ? AND n = ?`

	activateMemberSQL = `UPDATE OR ROLLBACK members SET state = 0 /* active */ WHERE owner = ? AND key = ? AND state = 2 /* waiting */ AND place = ? AND id = ?`

	lastPlaceIn  = `(SELECT coalesce(max(place), 0) FROM members WHERE owner = ?1 AND key = ?2 AND state = `
	lastPlaceSQL = `SELECT max(` + lastPlaceIn + `0 /* active */), ` + lastPlaceIn + `2 /* waiting */), ` + lastPlaceIn + `3 /* scheduled */))`
)

// memberWriter writes the SQL table "members", and lists the groups that the open transaction must reconcile.
type memberWriter struct {
	db *writeConn

	marked      []groupKey            // in the order of their first change
	uniqueKinds map[groupKey][]string // for each marked group, the kinds whose unique jobs have changed
}

func (w *memberWriter) commit() { w.rollback() }

func (w *memberWriter) rollback() {
	w.marked = nil
	w.uniqueKinds = nil
}

// mark schedules a group for groupWriter.reconcile. If a kind is given, the group's unique jobs of
// that kind are checked for replacement too.
func (w *memberWriter) mark(group groupKey, uniqueKind string) {
	if w.uniqueKinds == nil {
		w.uniqueKinds = map[groupKey][]string{}
	}
	kinds, isMarked := w.uniqueKinds[group]
	if !isMarked {
		w.marked = append(w.marked, group)
	}
	if uniqueKind != "" && !slices.Contains(kinds, uniqueKind) {
		kinds = append(kinds, uniqueKind)
	}
	w.uniqueKinds[group] = kinds
}

// takeMarked unmarks the group that was marked first, and returns it with its changed unique kinds.
func (w *memberWriter) takeMarked() (group groupKey, uniqueKinds []string) {
	group = w.marked[0]
	w.marked = w.marked[1:]
	uniqueKinds = w.uniqueKinds[group]
	delete(w.uniqueKinds, group)
	return group, uniqueKinds
}

// update replaces the row old by updated, and marks the groups of both for groupWriter.reconcile.
func (w *memberWriter) update(old, updated member) error {
	if old == updated {
		return nil
	}
	if old.exists() {
		w.mark(old.group, "")
	}
	if updated.exists() {
		w.mark(updated.group, updated.uniqueKind)
	}
	return w.write(old, updated)
}

// write replaces the row old by updated. Either may be the zero member.
func (w *memberWriter) write(old, updated member) error {
	if old.exists() {
		if err := w.db.exec(deleteMemberSQL, old.group.owner, old.group.key, int64(old.state), old.place, old.n); err != nil {
			return err
		}
	}
	if !updated.exists() {
		return nil
	}
	return w.db.exec(insertMemberSQL, updated.group.owner, updated.group.key, int64(updated.state), updated.place, updated.n, updated.id[:],
		textIf(updated.uniqueKind != "", updated.uniqueKind))
}

// activate makes a waiting member active.
func (w *memberWriter) activate(m *member) error {
	return w.db.exec(activateMemberSQL, m.group.owner, m.group.key, m.place, m.id[:])
}

// assignPlace returns g with Place, the new job's sort key within the group, set to the submission time. If an
// open job of the group has a key that is not lower (clock skew), it uses the highest key plus one.
func (w *memberWriter) assignPlace(owner string, g jobs.Group, stamp int64) (jobs.Group, error) {
	if g.Key == "" || g.Place != 0 {
		return g, nil
	}
	var last int64
	if g.IsOrdered() {
		if err := w.db.scan(&last, lastPlaceSQL, owner, g.Key); err != nil {
			return g, err
		}
	}
	g.Place = max(stamp, last+1)
	return g, nil
}
