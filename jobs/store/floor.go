package store

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

// The floor is the instant below which no ended row is kept. The floor only rises, and both
// nodes agree on it; otherwise a node back from a long outage could not distinguish a row
// that its peer has dropped from a row that the peer never had. A promise to create no
// more rows below an instant precedes each rise. See package sync.

// Floor returns the floor and the promise. The key of a row created on this
// node is never below either.
func (s *core) Floor() (floor, promise time.Time) {
	return instant(s.floor.Load()), instant(s.promise.Load())
}

const (
	setMetaSQL = `INSERT INTO meta (k, v) VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = max(v, ?2)`

	// oldestFreshSQL and oldestRaisedSQL find the oldest key of open rows: of
	// those whose retention was never restarted, and of the others.
	oldestFreshSQL  = `SELECT created_at FROM jobs WHERE rank = 0 AND home = ?1 AND priority = ?2 AND gc_after = 0 ORDER BY created_at LIMIT 1`
	oldestRaisedSQL = `SELECT max(gc_after, created_at) FROM jobs WHERE rank = 0 AND gc_after > 0 ORDER BY gc_after LIMIT 1`

	belowSQL = `
SELECT ` + rowColumns + ` FROM jobs
WHERE rank = 0 AND home = ?1 AND priority = ?2 AND created_at < ?3 AND gc_after < ?3 ORDER BY created_at LIMIT ?4`
)

// Promise commits that no row is created below the returned instant: the earlier of upTo and the key
// of the oldest open row. The head after the commit is also returned. An instant at or below the floor
// promises nothing.
func (s *Replica) Promise(ctx context.Context, upTo time.Time) (time.Time, jobs.LSeq, error) {
	var t int64
	var head jobs.LSeq
	err := s.write(ctx, 1, func(w *writer) error {
		t, head = micros(upTo), w.lseq
		oldest, err := w.oldestOpen()
		if err != nil {
			return err
		}
		if oldest > 0 {
			t = min(t, oldest)
		}
		if t <= s.floor.Load() || t <= s.promise.Load() {
			return nil
		}
		if _, err := w.conn.ExecContext(context.Background(), setMetaSQL, "gc_promise", t); err != nil {
			return err
		}
		s.promise.Store(t) // before the commit: a promise that is then rolled back costs nothing
		w.last = max(w.last, t)
		return nil
	})
	return instant(t), head, err
}

// openHomes returns the homes that may have open rows; program jobs have the home "". They are
// sorted, so that a simulator seed is reproducible.
func (w *writer) openHomes() (homes []string) {
	if len(w.kinds) > 0 {
		homes = append(homes, "")
	}
	for home, c := range w.counts {
		if c.Open != 0 {
			homes = append(homes, home)
		}
	}
	slices.Sort(homes)
	return homes
}

// oldestOpen returns the key of the oldest open row, 0 if none is open.
func (w *writer) oldestOpen() (int64, error) {
	var oldest int64
	note := func(query string, args ...any) error {
		return w.eachRow(query, func(r scanner) error {
			at, err := sqlrows.Column[int64](r)
			if oldest == 0 || at < oldest {
				oldest = at
			}
			return err
		}, args...)
	}
	for _, home := range w.openHomes() {
		for p := range jobs.MaxPriority + 1 {
			if err := note(oldestFreshSQL, home, p); err != nil {
				return 0, err
			}
		}
	}
	return oldest, note(oldestRaisedSQL)
}

// Raise commits a higher floor that this node has promised, and restarts the retention of older open
// rows at the floor: an open row is never dropped.
func (s *Replica) Raise(ctx context.Context, floor time.Time) error {
	return s.write(ctx, 1, func(w *writer) error { return w.raise(floor) })
}

func (w *writer) raise(floor time.Time) error {
	if hasRisen, err := w.setFloor(floor); !hasRisen {
		return err
	}
	return w.changeBelowFloor(func(j jobs.Job) jobs.Job {
		j.GCAfter = instant(micros(floor))
		return j
	})
}

// setFloor stores a floor that is higher than the present one.
func (w *writer) setFloor(floor time.Time) (hasRisen bool, err error) {
	t := micros(floor)
	if t <= w.s.floor.Load() {
		return false, nil
	}
	if _, err := w.conn.ExecContext(context.Background(), setMetaSQL, "gc_floor", t); err != nil {
		return false, err
	}
	w.s.floor.Store(t)
	w.last = max(w.last, t)
	return true, nil
}

// changeBelowFloor changes all open rows below the floor. change must end the job or raise its key.
func (w *writer) changeBelowFloor(change func(jobs.Job) jobs.Job) error {
	for _, home := range w.openHomes() {
		for p := range jobs.MaxPriority + 1 {
			if err := w.changeOpen(home, p, change); err != nil {
				return err
			}
		}
	}
	return nil
}

// changeOpen is changeBelowFloor for one home and priority.
func (w *writer) changeOpen(home string, priority int, change func(jobs.Job) jobs.Job) error {
	for {
		found, err := w.openBelow(home, priority, w.s.floor.Load(), expireSlice)
		if err != nil {
			return err
		}
		for _, old := range found {
			if err := w.put(old, &row{job: change(old.job), n: old.n, ext: old.ext}, false); err != nil {
				return err
			}
		}
		if len(found) < expireSlice {
			return nil
		}
	}
}

func (w *writer) openBelow(home string, priority int, below int64, limit int) ([]row, error) {
	if limit <= 0 {
		return nil, nil
	}
	return sqlrows.Collect(context.Background(), w.conn.QueryContext, belowSQL, scanRow, home, priority, below, limit)
}

// Refresh restarts the retention of at most limit open jobs created before an instant, among this
// home's jobs and program jobs, and returns the number. An old job must not hold back the floor
// forever.
func (s *Replica) Refresh(ctx context.Context, before time.Time, limit int) (int, error) {
	var n int
	err := s.write(ctx, limit, func(w *writer) error {
		n = 0
		for p := range jobs.MaxPriority + 1 {
			found, err := w.openBelow(s.opt.Node, p, micros(before), limit-n)
			if err != nil {
				return err
			}
			ofKinds, err := w.openBelow("", p, micros(before), limit-n-len(found))
			if err != nil {
				return err
			}
			for _, old := range append(found, ofKinds...) {
				r := row{job: old.job, n: old.n, ext: old.ext}
				r.job.GCAfter = w.stamp()
				if err := w.put(old, &r, false); err != nil {
					return err
				}
				n++
			}
		}
		return nil
	})
	return n, err
}
