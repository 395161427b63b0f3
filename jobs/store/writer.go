package store

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"time"

	"workmanager/jobs"
)

const (
	// maxQueuedOps bounds the writes that wait for the writer; beyond it a new
	// job is rejected as busy, and reports wait.
	maxQueuedOps = 4096
	// maxBatchOps and maxBatchRows bound one transaction, and with it the time
	// that the next write waits: 2,048 rows are about 20 ms.
	maxBatchOps  = 512
	maxBatchRows = 2048
	// maxCached bounds the rows that the writer caches, about 500 bytes each.
	maxCached = 32768
	// maxCachedRungs bounds the kept checkpoints of a cached row. A larger row is reread for each
	// change, which costs little compared with the write.
	maxCachedRungs = 512
	// retryBusy is how long a client should wait after a full queue.
	retryBusy = time.Second
	// truncateInterval is how often the store tries to truncate a WAL that a reader
	// holds: each time all writes wait 0.1 s.
	truncateInterval = time.Second
)

// op is one write. apply runs in the writer's transaction, and again if the transaction
// is retried. apply must pass a caller's mistake back by other means: a returned error
// rolls back the transaction for all ops.
type op struct {
	rows  int
	kind  opKind
	apply func(*writer) error
	done  chan error // capacity 1
}

// opKind classifies an op's apply. New jobs are only gathered, so that jobs of different requests
// can share an INSERT statement.
type opKind uint8

const (
	opChange  opKind = iota // executes statements
	opEnqueue               // gathers hash jobs; rejected rather than made to wait
	opSubmit                // gathers program jobs
)

// writer is the state of the only writing connection, guarded by core.mu.
type writer struct {
	s    *Store
	db   *sql.DB
	conn *sql.Conn

	lseq          jobs.LSeq
	rseq          jobs.RSeq
	last          int64 // microseconds of the newest stamp issued
	counts        map[string]*counts
	cache         map[jobs.ID]row // rows not ended, coherent with the database
	prefetched    map[jobs.ID]row // rows of the open transaction, read by lookAhead
	defersEnds    bool            // completions may be deferred until flush
	deferredEnds  []completion    // the deferred completions
	reading       jobs.Reading    // the position in the peer's feed, including the open transaction
	readingSaved  time.Time       // when that was last written
	pairs         int             // written since the start
	changed       []jobs.Changed  // of the open transaction
	newJobs       []insertion     // gathered in the transaction, not yet inserted
	submissions   []submission    // likewise, of program jobs
	purging       bool            // a purge is in the open transaction
	truncate      bool            // purged bytes may still be in the WAL
	truncateAfter time.Time       // a reader holds the WAL, so no truncation before this time
	countsOld     map[string]counts
	sharedLosses  map[string]time.Time // when each worker last lost one of several leases
	moves         []move               // of the open transaction

	hasObsoleteRows bool // core.hasObsoleteRows, including the open transaction

	// The state of the open transaction for program jobs: see blobrefs.go and kinds.go.
	kinds            map[string]*kindCounts
	kindsOld         map[string]kindCounts
	used             map[string]int64 // change in each client's blob usage, in bytes
	unreferenced     []jobs.Content   // blobs that lost a reference
	erased           []ownedBlob      // blobs of purged jobs
	uploadRefChanges []uploadRefChange
	readyKinds       map[readyKind]bool
	tallies          txTallies
	tasks            txTasks
	lastTask         int64 // no task has a higher row number
	parking
	addsSchedules bool // see noteSchedules
	taskSynced    bool // the task already matches the new row, so put skips syncTask

	checkpointAt int // WAL size in pages that triggers a checkpoint
	walRoom      int // pages that can be written before the WAL may have that size
	restartNext  time.Time

	begin, commit, rollback *sql.Stmt
	walSize, checkpointWAL  *sql.Stmt
	stmts                   statements
	prepared                []*sql.Stmt // all of them
	once                    preparedOnce
}

// preparedOnce runs statements on the writer's connection, and prepares each when it is
// first needed.
type preparedOnce struct {
	w     *writer
	stmts map[string]*sql.Stmt
}

func (p *preparedOnce) stmt(ctx context.Context, query string) (*sql.Stmt, error) {
	if s := p.stmts[query]; s != nil {
		return s, nil
	}
	s, err := p.w.conn.PrepareContext(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", query, err)
	}
	if p.stmts == nil {
		p.stmts = map[string]*sql.Stmt{}
	}
	p.stmts[query] = s
	p.w.prepared = append(p.w.prepared, s)
	return s, nil
}

func (p *preparedOnce) exec(query string, args ...any) error {
	ctx := context.Background()
	s, err := p.stmt(ctx, query)
	if err == nil {
		_, err = s.ExecContext(ctx, args...)
	}
	return err
}

func (p *preparedOnce) query(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	s, err := p.stmt(ctx, query)
	if err != nil {
		return nil, err
	}
	return s.QueryContext(ctx, args...) //nolint:sqlclosecheck // sqlrows closes it
}

// scan reads a single value, or returns sql.ErrNoRows.
func (p *preparedOnce) scan(to any, query string, args ...any) error {
	return p.row(query, args...).Scan(to)
}

func (p *preparedOnce) row(query string, args ...any) scanner {
	ctx := context.Background()
	s, err := p.stmt(ctx, query)
	if err != nil {
		return failedRow{err}
	}
	return s.QueryRowContext(ctx, args...)
}

type failedRow struct{ err error }

func (f failedRow) Scan(...any) error { return f.err }

// counts is one row of the counts table.
type counts struct {
	jobs.Counts
	dirty bool
}

// Run commits writes until ctx is done, then commits the waiting writes and returns nil. An error
// means that the store can no longer be trusted. Without Run a write commits on the caller's
// goroutine.
func (s *Store) Run(ctx context.Context) error {
	s.running.Store(true)
	defer s.finishStart(ctx)()
	defer close(s.stop)
	batch := make([]*op, 0, maxBatchOps)
	for {
		select {
		case o := <-s.ops:
			runtime.Gosched() // lets concurrent writers enqueue first: fewer, larger commits, and no wait if there are none
			batch = s.fill(append(batch[:0], o))
			s.commitBatch(batch)
			clear(batch)
		case <-s.failed:
			s.rejectWaiting()
			return s.failure
		case <-ctx.Done():
			for n := len(s.ops); n > 0; n -= len(batch) { // later writes are rejected, or this would not end
				batch = s.fill(append(batch[:0], <-s.ops))
				s.commitBatch(batch)
			}
			return s.Err()
		}
	}
}

// fill adds the waiting writes to batch, within the bounds of a transaction. It
// adds no delay: the next batch gathers during a commit.
func (s *core) fill(batch []*op) []*op {
	rows := batch[0].rows
	for len(batch) < maxBatchOps && rows < maxBatchRows {
		select {
		case o := <-s.ops:
			batch = append(batch, o)
			rows += o.rows
		default:
			return batch
		}
	}
	return batch
}

// rejectWaiting rejects the waiting writes after a fatal error.
func (s *core) rejectWaiting() {
	for {
		select {
		case o := <-s.ops:
			o.done <- s.failure
		default:
			return
		}
	}
}

// write commits the changes that apply makes, given an estimate of the rows changed. write waits for
// the writer for as long as ctx allows.
func (s *core) write(ctx context.Context, rows int, apply func(*writer) error) error {
	return s.do(ctx, &op{rows: rows, apply: apply})
}

// do passes an op to the writer and waits for the commit or rejection. An accepted write is not
// abandoned when ctx ends: do waits for the outcome, which takes one commit. New jobs are rejected as
// busy if the queue is full; everything else waits.
func (s *core) do(ctx context.Context, o *op) error {
	if err := s.Err(); err != nil {
		return err
	}
	o.done = make(chan error, 1)
	select {
	case <-s.stop:
		return s.stoppedError()
	default:
	}
	if !s.running.Load() {
		s.commitBatch([]*op{o})
		return <-o.done
	}
	if o.kind != opEnqueue {
		select {
		case s.ops <- o:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.failed:
			return s.failure
		case <-s.stop:
			return s.stoppedError()
		}
	} else {
		select {
		case s.ops <- o:
		default:
			return jobs.Errorf(jobs.CodeBusy, "%d writes are waiting for the disk: try again", maxQueuedOps).Retry(retryBusy)
		}
	}
	select {
	case err := <-o.done:
		return err
	case <-s.stop: // Run has returned: the ops that it committed have an answer, the others are rejected
		select {
		case err := <-o.done:
			return err
		default:
			return s.stoppedError()
		}
	}
}

// stoppedError returns why no write is accepted after Run has returned.
func (s *core) stoppedError() error {
	if err := s.Err(); err != nil {
		return err
	}
	return errStopping
}

var errStopping = jobs.Errorf(jobs.CodeStopping, "this node is stopping: use the other one").Retry(retryBusy)

// commitBatch commits the ops in a single transaction and answers each. A failing op rolls back the
// transaction; the ops are then retried singly, so that the others can succeed.
func (s *core) commitBatch(batch []*op) {
	s.outages.beginBatch() // before the lock, which maintenance may hold for long
	defer s.outages.endBatch()
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.Err()
	if err == nil {
		err = s.w.transact(batch)
	}
	if err != nil && len(batch) > 1 && s.Err() == nil && jobs.CodeOf(err) != jobs.CodeDiskFull {
		defer s.w.checkpoint(context.Background())
		for _, o := range batch {
			if err = s.Err(); err == nil { // an op may hit the failing disk
				err = s.w.transact([]*op{o})
			}
			o.done <- err
		}
		return
	}
	for _, o := range batch {
		o.done <- err
	}
	if err == nil {
		s.w.checkpoint(context.Background())
	}
}

// transact runs the ops in one transaction. The context is the store's own: a
// cancelled request must not interrupt the commit of the others.
func (w *writer) transact(batch []*op) error {
	if err := w.s.checkOwner(); err != nil {
		return err
	}
	ctx := context.Background()
	w.s.timing.begin()
	defer func() { w.s.timing.end(len(w.changed)) }()
	lseq, rseq, last, reading := w.lseq, w.rseq, w.last, w.reading
	floor, promise, offset := w.s.floor.Load(), w.s.promise.Load(), w.s.clock.offset.Load()
	w.changed, w.purging, w.moves = w.changed[:0], false, w.moves[:0]
	w.addsSchedules = false
	defer w.tasks.reset()
	err := w.run(ctx, batch)
	w.s.versions.advance(w.tasks.order)
	if err != nil {
		if _, rerr := w.rollback.ExecContext(ctx); rerr != nil && fatal(rerr) {
			err = rerr
		}
		w.lseq, w.rseq, w.last, w.reading, w.readingSaved = lseq, rseq, last, reading, time.Time{}
		w.s.floor.Store(floor)
		w.s.promise.Store(promise)
		w.s.clock.offset.Store(offset)
		w.hasObsoleteRows = w.s.hasObsoleteRows.Load()
		if w.addsSchedules {
			w.s.release.hasSchedules.Store(false)
		}
		clear(w.cache)
		clear(w.tallies.ids)
		w.s.leased.clear()
		for home, c := range w.countsOld {
			*w.counts[home] = c
		}
		clear(w.countsOld)
		for kind, c := range w.kindsOld {
			*w.kinds[kind] = c
		}
		clear(w.kindsOld)
		w.rollbackBlobs()
		clear(w.s.owned.changes)
		w.s.holds.resetScans()
		if fatal(err) {
			err = explain("commit", err)
			w.s.fail(err)
			return err
		}
		return explain("commit", err)
	}
	w.s.leased.add(w.tasks.leased)
	clear(w.countsOld)
	w.s.owned.commit()
	w.s.sizing.commit(w.moves)
	if w.purging {
		w.s.purged.Store(int64(w.lseq))
	}
	if w.truncate && !time.Now().Before(w.truncateAfter) && w.s.isWritable() {
		w.truncateWAL(ctx)
	}
	w.s.publish()
	w.publishTasks()
	clear(w.kindsOld)
	w.commitBlobs()
	if f := w.s.opt.OnCommit; f != nil && len(w.changed) > 0 {
		f(w.changed)
	}
	w.s.hasObsoleteRows.Store(w.hasObsoleteRows) // after OnCommit, which takes failed jobs out of the lease table
	return nil
}

func (w *writer) run(ctx context.Context, batch []*op) error {
	if _, err := w.begin.ExecContext(ctx); err != nil {
		return err
	}
	w.newJobs, w.submissions = w.newJobs[:0], w.submissions[:0]
	clear(w.s.owned.pending)
	w.tallies.begin()
	for _, o := range batch {
		if o.kind == opChange {
			if err := w.insertGathered(); err != nil {
				return err
			}
		}
		if err := o.apply(w); err != nil {
			return err
		}
	}
	if err := w.insertGathered(); err != nil {
		return err
	}
	if err := w.replicateTasks(); err != nil {
		return err
	}
	if err := w.recheckParked(); err != nil {
		return err
	}
	if err := w.prepareTasks(); err != nil {
		return err
	}
	if err := w.deleteInlineBlobs(); err != nil {
		return err
	}
	if err := w.saveCounts(ctx); err != nil {
		return err
	}
	if err := w.s.owned.save(ctx, &w.stmts); err != nil {
		return err
	}
	if err := w.saveTallies(); err != nil {
		return err
	}
	if err := w.saveKinds(); err != nil {
		return err
	}
	if w.purging {
		if _, err := w.conn.ExecContext(ctx, markPurgeSQL); err != nil {
			return err
		}
	}
	if w.addsSchedules { // before the commit, so that no earlier release reads such a row
		w.s.release.hasSchedules.Store(true)
	}
	if f := w.s.opt.OnStamp; f != nil && len(w.changed) > 0 {
		f(w.changed)
	}
	if err := w.s.checkOwner(); err != nil { // the process may have been stopped meanwhile
		return err
	}
	_, err := w.commit.ExecContext(ctx)
	return err
}

// insertGathered stores the new jobs gathered from the ops so far. The hash jobs come first: they have
// passed the limits already.
func (w *writer) insertGathered() error {
	if err := w.insertNew(); err != nil {
		return err
	}
	return w.submitGathered()
}

// publish makes the committed heads and counts visible to readers.
func (s *core) publish() {
	var sum jobs.Counts
	if homes := s.homes.Load(); homes == nil || len(*homes) != len(s.w.counts) {
		fresh := slices.Sorted(maps.Keys(s.w.counts))
		s.homes.Store(&fresh)
	}
	each := make(map[string]jobs.Counts, len(s.w.counts))
	for home, c := range s.w.counts {
		each[home] = c.Counts
		sum.Open += c.Open
		sum.Failed += c.Failed
		sum.Cancelled += c.Cancelled
		sum.Completed += c.Completed
		sum.Pulled += c.Pulled
		sum.Remaining = sum.Remaining.Plus(c.Remaining)
	}
	s.w.publishKinds()
	s.counts.Store(&sum)
	s.byHome.Store(&each)
	s.committed.Store(int64(s.w.lseq))
	s.results.Store(int64(s.w.rseq))
	if r := s.reading.Load(); r == nil || *r != s.w.reading {
		fresh := s.w.reading
		s.reading.Store(&fresh)
	}
}

// Counts returns how many jobs there are as of the last commit. It costs the
// same however many there are; OldestOpen is left to Oldest.
func (s *core) Counts() jobs.Counts { return *s.counts.Load() }

// CountsOf is Counts for the jobs of one home.
func (s *core) CountsOf(home string) jobs.Counts { return (*s.byHome.Load())[home] }

// Head returns the newest lseq committed.
func (s *core) Head() jobs.LSeq { return jobs.LSeq(s.committed.Load()) }

// ResultsHead returns the newest rseq committed.
func (s *core) ResultsHead() jobs.RSeq { return jobs.RSeq(s.results.Load()) }

// stamp returns an instant at which no job of this node was enqueued or
// completed: the clock's, or the next microsecond if the clock has not advanced
// or has gone back.
func (w *writer) stamp() time.Time {
	w.last = max(w.last+1, micros(w.s.opt.Now()))
	return instant(w.last)
}

// count updates the counters for a change of a row. An empty job represents a
// missing row.
func (w *writer) count(old, now jobs.Job) {
	w.s.owned.count(&old, &now)
	if old.Kind != "" || now.Kind != "" {
		w.countKind(&old, &now)
	}
	w.moved(&old, &now)
	if old.Home != "" {
		c := w.countsOf(old.Home)
		*c.of(old.Rank)--
		c.Remaining = c.Remaining.Sub(old.Remaining())
		if old.Pulled {
			c.Pulled--
		}
	}
	if now.Rank == jobs.Completed && !now.Pulled && !now.Purged {
		w.s.holds.completed(now.Home, micros(now.DoneAt))
	}
	if now.Home != "" {
		c := w.countsOf(now.Home)
		*c.of(now.Rank)++
		c.Remaining = c.Remaining.Add(now.Remaining())
		if now.Pulled {
			c.Pulled++
		}
	}
}

// countsOf returns the counters of home for a change, and saves their old values.
func (w *writer) countsOf(home string) *counts {
	c, ok := w.counts[home]
	if !ok {
		c = &counts{}
		w.counts[home] = c
	}
	if !c.dirty {
		w.countsOld[home] = *c
		c.dirty = true
	}
	return c
}

func (c *counts) of(r jobs.Rank) *int64 {
	switch r {
	case jobs.Failed:
		return &c.Failed
	case jobs.Cancelled:
		return &c.Cancelled
	case jobs.Completed:
		return &c.Completed
	}
	return &c.Open
}

const saveCountsSQL = `
INSERT INTO counts (home, open, failed, cancelled, completed, pulled, hi, lo) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)
ON CONFLICT (home) DO UPDATE SET open = ?2, failed = ?3, cancelled = ?4, completed = ?5, pulled = ?6, hi = ?7, lo = ?8`

func (w *writer) saveCounts(ctx context.Context) error {
	for home, c := range w.counts {
		if !c.dirty {
			continue
		}
		c.dirty = false
		if _, err := w.stmts.saveCounts.ExecContext(ctx, home, c.Open, c.Failed, c.Cancelled, c.Completed, c.Pulled,
			int64(c.Remaining.Hi), int64(c.Remaining.Lo)); err != nil {
			return err
		}
	}
	return nil
}

// load reads the heads and the counters that the last start stored.
func (w *writer) load(ctx context.Context) error {
	var lseq, rseq, newest int64
	err := w.conn.QueryRowContext(ctx, `
SELECT max(coalesce((SELECT max(lseq) FROM jobs), 0), coalesce((SELECT v FROM meta WHERE k = 'lseq_high'), 0), coalesce((SELECT max(start_lseq) - 1 FROM boots), 0)),
       max(coalesce((SELECT max(rseq) FROM jobs WHERE rseq IS NOT NULL), 0), coalesce((SELECT v FROM meta WHERE k = 'rseq_high'), 0), coalesce((SELECT max(start_rseq) - 1 FROM boots), 0)),
       max(coalesce((SELECT max(created_at) FROM jobs), 0), coalesce((SELECT done_at FROM jobs WHERE rseq IS NOT NULL ORDER BY rseq DESC LIMIT 1), 0)),
       coalesce((SELECT max(n) FROM tasks), 0)`).Scan(&lseq, &rseq, &newest, &w.lastTask)
	if err != nil {
		return fmt.Errorf("read heads: %w", err)
	}
	w.lseq, w.rseq, w.last = jobs.LSeq(lseq), jobs.RSeq(rseq), newest
	w.counts, w.countsOld = map[string]*counts{}, map[string]counts{}
	err = w.eachRow("SELECT home, open, failed, cancelled, completed, pulled, hi, lo FROM counts", func(r scanner) error {
		var home string
		var c counts
		var hi, lo int64
		err := r.Scan(&home, &c.Open, &c.Failed, &c.Cancelled, &c.Completed, &c.Pulled, &hi, &lo)
		c.Remaining = jobs.Work{Hi: uint64(hi), Lo: uint64(lo)}
		w.counts[home] = &c
		return err
	})
	if err != nil {
		return fmt.Errorf("read counts: %w", err)
	}
	var floor, promise int64
	if err := w.conn.QueryRowContext(ctx, "SELECT coalesce((SELECT v FROM meta WHERE k = 'gc_floor'), 0), coalesce((SELECT v FROM meta WHERE k = 'gc_promise'), 0)").Scan(&floor, &promise); err != nil {
		return fmt.Errorf("read the floor: %w", err)
	}
	w.s.floor.Store(floor)
	w.s.promise.Store(promise)
	w.last = max(w.last, floor, promise)
	if err := w.loadReleaseFlags(ctx); err != nil {
		return err
	}
	if err := w.s.owned.load(ctx, w.conn); err != nil {
		return err
	}
	return w.loadReading(ctx)
}

// int returns the single integer that a query returns.
func (w *writer) int(ctx context.Context, query string) (int, error) {
	var n int
	err := w.conn.QueryRowContext(ctx, query).Scan(&n)
	return n, err
}
