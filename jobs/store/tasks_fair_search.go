package store

import (
	"cmp"
	"context"
	"math"

	"workmanager/jobs"
)

// lanesSQL is readySQL for the jobs of one priority whose lanes are above ?6 and at most ?7. It checks the
// owner too, because the lanes of two owners can collide.
const lanesSQL = `SELECT ` + turnOrder + `, ` + storedJobColumns + `
FROM tasks AS t INDEXED BY tasks_fair CROSS JOIN jobs AS j ON j.n = t.n LEFT JOIN actions AS a ON a.n = t.n
WHERE ` + inReadyPhase + ` AND t.kind = ?1 AND t.class = ?3 AND t.priority = ?5 AND t.lane > ?6 AND t.lane <= ?7 AND (?2 = '' OR t.owner = ?2) AND t.memory <= ?4
  AND (NOT ?8 OR ` + hasRun + `)
ORDER BY t.lane, ` + turnOrder

// readLanes returns the first limit jobs of c's class and priority in the lanes (after, last].
func (s *TaskTable) readLanes(ctx context.Context, c readyClass, after, last lane, limit int) ([]*ReadyJob, error) {
	return s.readReady(ctx, c, limit, lanesSQL, c.priority, int64(after), int64(last), c.onlyRuns)
}

// distanceTo returns how many values lie between l and other in the cyclic order. The farthest lane is l itself.
func (l lane) distanceTo(other lane) int64 { return int64(other-l-1) & math.MaxInt64 }

// cursorKey identifies a cursor: the lane that had the latest turn.
type cursorKey struct {
	turns *Turns
	turnKey
}

// Record notes that j has had its turn. The turn of its label counts only within the search, until Turns.RecordLease
// confirms it.
func (s *Search) Record(turns *Turns, j *ReadyJob) {
	turns.recordKind(j)
	if turns == nil || j.lane == 0 {
		return
	}
	if s.cursors == nil {
		s.cursors = map[cursorKey]lane{}
	}
	s.cursors[cursorKey{turns, j.turnKey()}] = j.lane
}

// nextInTurn returns the job of a fair kind that is leased in place of oldest, which is first in FIFO order. That
// is the first job of the nearest lane after the cursor, with the same kind and priority. It omits the class searched.
func (s *Search) nextInTurn(ctx context.Context, q *jobs.LeaseQuery, turns *Turns, oldest *ReadyJob, searched readyClass, skip func(*ReadyJob) bool) (*ReadyJob, error) {
	oldest.lane = oldest.stored.task.lane()
	cursor := s.cursor(turns, oldest.turnKey())
	if cursor == 0 {
		return oldest, nil
	}
	next := oldest
	ofKind := jobs.LeaseQuery{Kind: oldest.Kind, Owner: q.Owner, Has: q.Has}
	err := s.eachClass(ctx, &ofKind, func(c readyClass) error {
		if c == searched {
			return nil
		}
		c.memory = q.Has.Memory
		c.priority = oldest.priority
		c.lane = cursor
		j, err := s.firstBetween(ctx, c, oldest.lane, skip) // oldest is the first job of its own lane
		if j != nil && j.precedesAfter(cursor, next) {
			next = j
		}
		return err
	})
	return next, err
}

// precedesAfter reports whether j is leased before o: the nearest lane after the cursor first, then oldest first.
func (j *ReadyJob) precedesAfter(cursor lane, o *ReadyJob) bool {
	return cmp.Or(cmp.Compare(cursor.distanceTo(j.lane), cursor.distanceTo(o.lane)), cmp.Compare(j.turn, o.turn)) < 0
}

// firstBetween is first for the lanes after c.lane and before end that are not full. It tries at most maxReady lanes.
func (s *Search) firstBetween(ctx context.Context, c readyClass, end lane, skip func(*ReadyJob) bool) (*ReadyJob, error) {
	for range maxReady {
		next, err := s.nextOpenLane(ctx, c, end)
		if next == 0 || c.lane.distanceTo(next) >= c.lane.distanceTo(end) {
			return nil, err
		}
		c.lane = next
		j, err := s.first(ctx, c, 0, skip)
		if err != nil {
			return nil, err
		}
		if j != nil {
			j.lane = next
			return j, nil
		}
	}
	return nil, nil
}

// nextLane returns the nearest lane after c.lane that has jobs of c's class and priority, or 0.
func (s *Search) nextLane(ctx context.Context, c readyClass) (lane, error) {
	if next, isKnown := s.nextLanes[c]; isKnown {
		return next, nil
	}
	before, last := lane(0), lane(math.MaxInt64)
	if c.hasOwner() {
		before = laneBefore(c.owner)
		last = before + (1<<labelBits - 1)
	}
	head, err := s.tasks.readLanes(ctx, c, max(c.lane, before), last, 1)
	if err == nil && len(head) == 0 {
		head, err = s.tasks.readLanes(ctx, c, before, last, 1)
	}
	if err != nil {
		return 0, err
	}
	next := c
	next.lane = 0
	if len(head) > 0 {
		next.lane = head[0].stored.task.lane()
		if s.lists[next] == nil {
			s.lists[next] = &readyList{jobs: head, limit: 1}
		}
	}
	if s.nextLanes == nil {
		s.nextLanes = map[readyClass]lane{}
	}
	s.nextLanes[c] = next.lane
	return next.lane, nil
}
