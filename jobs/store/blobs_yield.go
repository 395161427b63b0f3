package store

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
	"workmanager/jobs/store/internal/sqlrows"
)

const (
	// keptSQL selects a page of the ended jobs that have blobs, after the deadline ?1 and row ?2, up to the deadline ?3.
	keptSQL = `
SELECT t.n, t.due, j.done_at, j.rank, coalesce(t.owner, ''), coalesce(t.output_size, 0), coalesce(length(t.small_input), 0)
FROM tasks AS t INDEXED BY tasks_due CROSS JOIN jobs AS j ON j.n = t.n
WHERE t.phase = ` + phaseOver + ` AND t.due BETWEEN ?1 AND ?3 AND (t.due > ?1 OR t.n > ?2) ORDER BY t.due, t.n LIMIT ?4`

	// maxYieldPages bounds the pages that one search reads before the space and the peer's consent are checked again.
	maxYieldPages = 20
	// maxYieldRest is the longest time after which a finished search starts over, for the rows that were too young.
	maxYieldRest = 10 * time.Minute
)

type keptRow struct {
	n, due, doneAt          int64
	rank                    jobs.Rank
	owner                   string
	outputBytes, inputBytes int64
}

func scanKept(r scanner) (k keptRow, err error) {
	err = r.Scan(&k.n, &k.due, &k.doneAt, &k.rank, &k.owner, &k.outputBytes, &k.inputBytes)
	return k, err
}

// outputBudget is an amount of bytes or inodes above which outputs are deleted early.
type outputBudget struct {
	name   string
	owner  string // whose blobs count, or allOwners
	limit  int64
	used   func() int64
	costOf func(keptRow) int64 // the most that deleting the row's blobs can free
}

func (b outputBudget) isExceeded() bool { return b.used() > b.limit }

// yieldState is what YieldOutputs remembers between calls.
type yieldState struct {
	mu       sync.Mutex // serializes YieldOutputs, and guards the rest
	cursors  map[yieldSearch]yieldCursor
	unlogged map[string]int // deleted outputs, by the name of the budget
	loggedAt time.Time
}

// yieldSearch identifies a search for old outputs.
type yieldSearch struct {
	budget       string
	isKeptLonger bool // it reads the deadlines that an earlier, longer Options.KeepContents has set
}

// yieldCursor is the last row that a search has read.
type yieldCursor struct {
	due, n    int64
	startedAt time.Time
}

// outputBudgets returns the budgets, each somewhat below the limit that it protects. Those of the clients come first.
func (s *Blobs) outputBudgets(u Usage) (budgets []outputBudget) {
	m, err := s.measure()
	if err != nil {
		return nil
	}

	for _, owner := range s.owners() {
		used := func() int64 { return s.committedBytes(owner) }
		ownBytes := func(k keptRow) int64 {
			if k.owner != owner {
				return 0
			}
			return k.outputBytes + k.inputBytes
		}
		budgets = append(budgets, outputBudget{"share of client " + owner, owner, m.Client(used()).DeleteEarly, used, ownBytes})
	}

	p := s.Pressure()
	inodes := func(k keptRow) int64 { return min(k.fileBytes(), 1) }
	if p.Files.Stop[space.Output] > 0 {
		budgets = append(budgets, outputBudget{"room for files", allOwners, p.Files.DeleteEarly, s.files.Bytes, keptRow.fileBytes},
			outputBudget{"inodes", allOwners, p.Inodes.DeleteEarly, s.files.Count, inodes})
	}
	rows := min(u.Used, u.Share) // they yield beyond their share
	return append(budgets, outputBudget{"room for backups", allOwners, m.BackupLimit(rows), s.files.Bytes, keptRow.fileBytes})
}

func (k keptRow) fileBytes() int64 {
	if k.outputBytes <= blobstore.SmallBytes {
		return 0
	}
	return k.outputBytes
}

// YieldOutputs deletes some of the oldest outputs if the blobs are close to a limit, but none that is younger than
// minimum at now. The deletion is replicated, so the caller needs the peer's consent.
func (s *Leases) YieldOutputs(ctx context.Context, now time.Time, minimum time.Duration) error {
	y := &s.yield
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.cursors == nil {
		y.cursors = map[yieldSearch]yieldCursor{}
		y.unlogged = map[string]int{}
	}
	if now.Sub(y.loggedAt).Abs() >= time.Minute {
		for name, n := range y.unlogged {
			s.opt.Log.Info("deleted old outputs early to make room", "outputs", n, "limit", name, "min_retention", minimum)
			y.loggedAt = now
		}
		clear(y.unlogged)
	}

	usage := s.Usage()
	budgets := s.blobs.outputBudgets(usage)
	if !slices.ContainsFunc(budgets, outputBudget.isExceeded) {
		return nil
	}
	// A limit adds the files to the free space, and is too low if files were deleted between the two readings.
	if err := s.betweenCommits(ctx, func() { budgets = s.blobs.outputBudgets(usage) }); err != nil {
		return err
	}

	for _, b := range budgets {
		for _, isKeptLonger := range []bool{true, false} {
			if isDone, err := s.yieldTo(ctx, b, isKeptLonger, now, minimum); !isDone {
				return err
			}
		}
	}
	return nil
}

// betweenCommits calls measure in the writer. Elsewhere, a deletion may already show in the rows but not yet in the
// counters or the free space.
func (s *Leases) betweenCommits(ctx context.Context, measure func()) error {
	return s.write(ctx, 0, func(*writer) error {
		measure()
		return nil
	})
}

// yieldTo continues a search, and reports whether the budget is met or the search has nothing left to delete.
//
// A slow clock may have set a job's end, so the job must also be old enough by its deadline: see keepUntil. A deadline
// from before a change of Options.KeepContents gives no such protection. Then the end decides, as it does for rows.
func (s *Leases) yieldTo(ctx context.Context, b outputBudget, isKeptLonger bool, now time.Time, minimum time.Duration) (isDone bool, _ error) {
	search := yieldSearch{b.name, isKeptLonger}
	endedBy, keep := micros(now.Add(-minimum)), s.opt.KeepContents.Microseconds()
	for range maxYieldPages {
		if !b.isExceeded() { // measured again, since a shared blob is freed only with its last job
			return true, nil
		}

		at, lastDue := s.yield.cursors[search], endedBy+keep
		if isKeptLonger {
			soon := max(micros(s.opt.Now()), s.peerClock.Load()) + time.Minute.Microseconds()
			at.due = max(at.due, soon+keep)
			lastDue = math.MaxInt64
		}
		page, err := sqlrows.Collect(ctx, s.query, keptSQL, scanKept, at.due, at.n, lastDue, dueBatchSize)
		if err != nil {
			return false, s.readError("look for the oldest outputs", err)
		}
		if len(page) == 0 {
			if now.Sub(at.startedAt).Abs() >= min(minimum/4, maxYieldRest) {
				s.yield.cursors[search] = yieldCursor{startedAt: now}
			}
			return true, nil
		}

		// The page lacks the outputs that the peer has just deleted, so the excess is measured after it.
		var excess int64
		if err := s.betweenCommits(ctx, func() { excess = b.used() - b.limit }); err != nil {
			return false, err
		}
		var rows []int64
		for i := 0; i < len(page) && excess > 0; i++ {
			k := page[i]
			at.due, at.n = k.due, k.n
			if k.rank > jobs.Failed && k.doneAt <= endedBy && b.costOf(k) > 0 {
				rows = append(rows, k.n)
				excess -= b.costOf(k)
			}
		}

		n, err := s.changeInBackground(ctx, rows, func(w *writer, rows []int64) (int, error) {
			return w.jobs.yieldOutputs(rows, endedBy, fromMicros(at.due))
		})
		if n > 0 {
			s.yield.unlogged[b.name] += n
		}
		if err != nil {
			return false, err
		}
		s.yield.cursors[search] = at
	}
	return false, nil
}

// yieldOutputs deletes the blobs of those rows that became final by endedBy and are due by dueBy, and counts them. The
// only blobs of cancelled rows are the kept values of steps and answers.
func (w *jobWriter) yieldOutputs(rows []int64, endedBy int64, dueBy time.Time) (deleted int, _ error) {
	for _, n := range rows {
		r, err := scanRow(w.db.row(rowByNSQL, n))
		isOld := err == nil && r.job.Rank > jobs.Failed && micros(r.job.DoneAt) <= endedBy
		if isOld && !w.families.isNeeded(r.job.ID) {
			err = w.expireBlobs(n, dueBy)
			deleted++
		}
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return 0, err
		}
	}
	return deleted, nil
}
