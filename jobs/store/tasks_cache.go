package store

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
)

// A transaction reads each task (a row of the SQL table "tasks") once, changes the task in memory, and writes
// the task once, at the end. Leased tasks stay in memory after the commit, so the requests of the worker
// and the next transaction read nothing from SQLite.

const (
	// maxCachedLeases bounds the leased jobs in memory, about 1 KiB each plus the action.
	maxCachedLeases = 16384
	// maxCachedAction is the size of the largest action that is kept with its task.
	maxCachedAction = 4 << 10
	// minReclaimedBytes is how much a row must shrink to be deleted and inserted, instead of updated. SQLite merges
	// sparse pages after a DELETE, but not after an UPDATE or a REPLACE, and new rows go only to the last page.
	// A smaller gain is not worth rewriting the row's index entries.
	minReclaimedBytes = 400
)

// cachedTask is a task in memory. The embedded taskRow is kept in the form that scanTask would return; see normalize.
type cachedTask struct {
	taskRow
	id        jobs.ID
	action    []byte // nil if not read
	hasStderr bool
	created   int64  // tasks.created_at
	name      string // tasks.name
	groupKey  string // tasks.group_key

	storedBytes int // variableBytes of the row in the database

	before taskPosition // as of the last commit

	unsaved   taskChanges
	newTurn   int64 // the unsaved value of tasks.turn, or 0; see turnOrder
	isDeleted bool
}

// taskChanges selects the statements that save a task. SQLite rewrites the indexes of every column that
// an UPDATE names, changed or not.
type taskChanges uint8

const (
	leaseChanged taskChanges = 1 << iota // the columns of updateLeaseSQL
	taskChanged                          // the columns of updateTaskSQL
	nameChanged                          // the columns of renameTaskSQL
	taskIsNew
)

// OR ROLLBACK spares SQLite the statement journal, a copy of each page that the statement changes. An insert of several
// rows keeps one nevertheless.
const (
	// The 4096 is maxCachedAction.
	cachedTaskColumns = `j.id, iif(length(a.action) <= 4096, a.action, NULL), coalesce(length(a.action), 0), a.stderr IS NOT NULL, t.created_at, t.name, ` + taskColumns
	taskSQL           = `SELECT ` + cachedTaskColumns + ` FROM tasks AS t LEFT JOIN jobs AS j ON j.n = t.n LEFT JOIN actions AS a ON a.n = t.n WHERE t.n = ?`

	updateLeaseSQL = `UPDATE OR ROLLBACK tasks SET phase = ?2, due = ?3, attempt = ?4, info = ?5 WHERE n = ?1`
	// A job keeps its first turn (queue position), so that after a lost attempt it returns to the front of the
	// queue like any other job.
	updateTurnSQL = `UPDATE OR ROLLBACK tasks SET phase = ?2, due = ?3, attempt = ?4, info = ?5, turn = coalesce(turn, ?6) WHERE n = ?1`
	unholdSQL     = `UPDATE OR ROLLBACK tasks SET phase = 0 /* ready */, turn = coalesce(turn, ?), info = json_set(info, '$.ready_at', ?) WHERE n = ?`
	moveToBackSQL = `UPDATE OR ROLLBACK tasks SET turn = (` + lastTurnSQL + `) + 1 WHERE n = ?`
	updateTaskSQL = `
UPDATE OR ROLLBACK tasks SET phase = ?2, due = ?3, attempt = ?4, info = ?5, output = ?6, output_size = ?7, class = ?8, memory = ?9, tally = ?10,
  small_input = ?11, small_output = ?12 WHERE n = ?1`
	renameTaskSQL = `UPDATE OR ROLLBACK tasks SET created_at = ?2, name = ?3 WHERE n = ?1`
	setGroupSQL   = `UPDATE OR ROLLBACK tasks SET group_key = ?2 WHERE n = ?1`
	turnSQL       = `SELECT coalesce(turn, ?2) FROM tasks WHERE n = ?1`
	deleteTaskSQL = `DELETE FROM tasks WHERE n = ?`

	insertActionSQL = `INSERT OR ROLLBACK INTO actions (n, action) VALUES (?, ?)`
	actionSQL       = `SELECT action FROM actions WHERE n = ?`
	stderrSQL       = `SELECT stderr FROM actions WHERE n = ?`
	saveStderrSQL   = `INSERT OR ROLLBACK INTO actions (stderr, n, action) VALUES (?, ?, coalesce(?, x'')) ON CONFLICT (n) DO UPDATE SET stderr = excluded.stderr`

	deleteLongStderrSQL = `DELETE FROM actions WHERE n = ? AND length(stderr) >= ? RETURNING action`
)

var insertTasksSQL = insertsByRowCount(func(rows int) string {
	return `
INSERT OR ROLLBACK INTO tasks (n, phase, due, attempt, info, output, output_size, class, memory, tally, small_input, small_output,
  kind, owner, priority, input, input_size, files, created_at, name, turn, group_key, lane) VALUES ` + repeat(rows, "("+repeat(23, "?")+")")
})

// taskWriter holds the tasks that the open transaction has used, and writes them.
type taskWriter struct {
	db       *writeConn
	peer     *peerWriter
	tallies  *tallyWriter
	kinds    *kindWriter
	rows     *rowWriter
	members  *memberWriter
	opt      *Options
	clock    *leaseClock
	leased   *leaseCache
	versions *taskVersions
	fair     *fairKinds
	labels   *labelTable
	snoozes  *snoozeTable
	families *familyIndex

	lastTask int64 // upper bound on the row numbers of tasks

	// The remaining fields describe the open transaction.
	byN          map[int64]*cachedTask
	order        []*cachedTask  // the values of byN, in the order of their first use
	toCache      []*cachedLease // the commit adds these to the leaseCache
	unreplicated map[int64]bool // rows whose task changed and that still need a new lseq
}

func (w *taskWriter) load(context.Context) error {
	w.byN, w.unreplicated = map[int64]*cachedTask{}, map[int64]bool{}
	return wrap("read the last task", w.db.scan(&w.lastTask, "SELECT coalesce(max(n), 0) FROM tasks"))
}

func (w *taskWriter) commit() {
	w.versions.advance(w.order)
	w.leased.add(w.toCache)
	w.labels.update(w.order) // first, since a used permit stops counting
	w.updateSnoozes()
	w.callOnTasks()
	w.reset()
}

func (w *taskWriter) rollback() {
	w.versions.advance(w.order)
	w.leased.clear()
	w.reset()
}

func (w *taskWriter) reset() {
	for _, t := range w.order {
		delete(w.byN, t.n)
	}
	clear(w.order)
	clear(w.toCache)
	clear(w.unreplicated)
	w.order, w.toCache = w.order[:0], w.toCache[:0]
}

func (w *taskWriter) add(t *cachedTask) {
	t.before = t.position()
	if t.unsaved&taskIsNew != 0 {
		t.before = taskPosition{phase: jobs.Over}
	}

	w.byN[t.n] = t
	w.order = append(w.order, t)
}

// edit returns the transaction's copy of the task of row n, or nil if there is none.
func (w *taskWriter) edit(n int64) (*cachedTask, error) {
	if t := w.byN[n]; t != nil {
		if t.isDeleted {
			return nil, nil
		}
		return t, nil
	}

	if l := w.leased.getByN(n); l != nil {
		t := l.task
		w.add(&t)
		return &t, nil
	}

	t, err := scanCachedTask(w.db.row(taskSQL, n))
	if err == sql.ErrNoRows {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	w.add(t)
	return t, nil
}

// scanCachedTask reads cachedTaskColumns. The argument first has the destinations of any preceding columns.
func scanCachedTask(r scanner, first ...any) (t *cachedTask, err error) {
	t = new(cachedTask)
	var id []byte
	var actionBytes int
	infoBytes, err := t.scan(r, append(first, &id, &t.action, &actionBytes, &t.hasStderr, &t.created, &t.name))
	if err != nil {
		return nil, err
	}
	copy(t.id[:], id)
	t.storedBytes = t.variableBytes(infoBytes)
	t.groupKey = t.Group.Key
	if actionBytes == 0 {
		t.action = t.plainAction()
	}
	return t, nil
}

// get returns the task of row n in the open transaction.
func (w *taskWriter) get(n int64) (taskRow, bool, error) {
	t, err := w.edit(n)
	if t == nil {
		return taskRow{}, false, err
	}
	return t.taskRow, true, nil
}

// plainAction returns the action of a job that has only a kind and an input. Such an action is not stored.
func (t *taskRow) plainAction() []byte { return jobs.PlainAction(t.kind, t.input) }

// actionFrom returns a job's action, given the column actions.action.
func (t *taskRow) actionFrom(stored []byte) []byte {
	if len(stored) == 0 {
		return t.plainAction()
	}
	return stored
}

// actionOf returns the action of a task in the open transaction.
func (w *taskWriter) actionOf(t *cachedTask) (action []byte, err error) {
	if t.action != nil {
		return t.action, nil
	}
	err = w.db.scan(&action, actionSQL, t.n)
	return action, err
}

// insert adds a task and its action.
func (w *taskWriter) insert(t *cachedTask, action []byte) error {
	t.normalize()
	t.unsaved = taskIsNew
	if len(action) <= maxCachedAction {
		t.action = bytes.Clone(action) // the caller's bytes may be part of a large buffer
	}

	if parent := jobs.ParentIn(action); parent != (jobs.ID{}) {
		w.families.addMember(parent, t.Phase != jobs.Over)
		if t.kind != jobs.StepKind {
			t.Parent = parent
		}
	}

	w.add(t)
	w.lastTask = max(w.lastTask, t.n)
	if err := w.enterPhase(t, jobs.Over, member{}); err != nil {
		return err
	}

	if bytes.Equal(action, t.plainAction()) {
		return nil
	}
	return w.db.exec(insertActionSQL, t.n, action)
}

// save stores the attempts, needs and output of an existing task.
func (w *taskWriter) save(t *taskRow) error {
	c, err := w.edit(t.n)
	if err != nil {
		return err
	}
	if c == nil {
		return fmt.Errorf("save a program job: row %d has no task", t.n)
	}

	c.unsaved |= leaseChanged
	if c.Needs != t.Needs || c.Output.Size != t.Output.Size || !bytes.Equal(c.output, t.output) {
		c.unsaved |= taskChanged
	}
	if isOwnChange := t.Revision > c.Revision && t.By == w.opt.Node; isOwnChange && t.Phase != jobs.Leased {
		w.kinds.edit(c.kind).ended.Count(&c.Task, &t.Task)
	}

	if isSuspended := c.Phase == jobs.Leased && t.IsSnoozed() && w.families.isParent(c.id); isSuspended && !c.Since.IsZero() {
		end := earliest(w.clock.now(), c.Due) // the peer's report may arrive late
		w.kinds.recordDuration(c.kind, end.Sub(c.Since).Seconds())
	}

	if c.YieldsPlace() && t.Phase != jobs.Paused {
		if err := w.db.exec(moveToBackSQL, t.n); err != nil {
			return err
		}
	}

	input, oldPhase, oldMember := c.Input, c.Phase, c.member()
	c.Task, c.output = t.Task, t.output
	c.Input = input
	if isRetried := oldPhase == jobs.Over && c.Phase == jobs.Ready; isRetried {
		c.ReadyAt = w.clock.now()
	}

	c.normalize()
	return w.enterPhase(c, oldPhase, oldMember)
}

// enterPhase updates what depends on the phase and the group of a changed task. An ordered job that
// would become ready is held instead, until its group is reconciled.
func (w *taskWriter) enterPhase(t *cachedTask, oldPhase jobs.Phase, oldMember member) error {
	isOrdered := t.Group.IsOrdered()
	wasReleased := oldPhase == jobs.Ready && t.member() == oldMember // its group has already let the job start
	switch {
	case t.Phase == jobs.Held && !isOrdered: // a merge has changed the group
		t.Phase = jobs.Ready
	case t.Phase == jobs.Ready && isOrdered && !wasReleased:
		t.Phase = jobs.Held
		w.members.mark(t.member().group, "")
	}
	if t.Phase == jobs.Ready && t.kind != jobs.StepKind {
		w.kinds.markReady(t.kind, t.owner)
	}
	w.kinds.countPhase(t.kind, oldPhase, t.Phase)
	return w.members.update(oldMember, t.member())
}

// unhold makes the held task of m ready, at the given position in the queue. The change is not replicated:
// the peer derives it too.
//
// A task that the transaction has not loaded is changed in place, unless it needs a label key. Reading, decoding and
// encoding it would make BenchmarkGroups a sixth slower.
func (w *taskWriter) unhold(m *member, kind string, turn int64) error {
	w.kinds.markReady(kind, m.group.owner)
	w.kinds.countPhase(kind, jobs.Held, jobs.Ready)
	if err := w.members.activate(m); err != nil {
		return err
	}

	if w.fair.hasLabelKeys(kind) {
		if _, err := w.edit(m.n); err != nil {
			return err
		}
	}

	t := w.byN[m.n]
	if t == nil {
		return w.db.exec(unholdSQL, turn, w.clock.now().Format(time.RFC3339Nano), m.n)
	}

	t.Phase = jobs.Ready
	t.ReadyAt = w.clock.now()
	t.newTurn = turn
	t.unsaved |= leaseChanged
	return nil
}

// normalize makes t equal to what a round trip through the database would return.
func (t *taskRow) normalize() {
	t.Action, t.Due = nil, fromMicros(micros(t.Due))
	t.Input.Sum, t.Output.Sum = jobs.EmptyContent.Sum, jobs.EmptyContent.Sum
	copy(t.Input.Sum[:], t.input)
	copy(t.Output.Sum[:], t.output)
	for _, s := range []*string{&t.Name, &t.Tags.Run, &t.Tags.Label, &t.Tags.Output, &t.OutputType} {
		*s = toValidUTF8(*s)
	}
}

// saveStderr replaces the stored tail of stderr for row n.
func (w *taskWriter) saveStderr(n int64, tail []byte) error {
	t, err := w.edit(n)
	if t == nil {
		return err
	}
	var action []byte // set if the row is deleted and inserted
	if t.hasStderr {
		err := w.db.scan(&action, deleteLongStderrSQL, n, len(tail)+minReclaimedBytes)
		if err != nil && err != sql.ErrNoRows {
			return err
		}
	}
	t.hasStderr = true
	return w.db.exec(saveStderrSQL, tail, n, action)
}

// drop deletes a task and its action.
func (w *taskWriter) drop(t *cachedTask) error {
	t.isDeleted, t.unsaved = true, 0
	w.kinds.countPhase(t.kind, t.Phase, jobs.Over)
	if err := w.members.update(t.member(), member{}); err != nil {
		return err
	}
	if err := w.db.exec(deleteTaskSQL, t.n); err != nil {
		return err
	}
	return w.db.exec("DELETE FROM actions WHERE n = ?", t.n)
}

// flush writes the changed tasks. A transaction must flush before searching the SQL table "tasks".
func (w *taskWriter) flush() error {
	var added []*cachedTask
	for _, t := range w.order {
		switch {
		case t.unsaved&taskIsNew != 0:
			added = append(added, t)
		case t.unsaved != 0:
			if err := w.updateTask(t); err != nil {
				return fmt.Errorf("write program job %s: %w", t.id, err)
			}
		}
		t.unsaved = 0
	}
	return wrap("write new program jobs", w.insertTasks(added))
}

func (w *taskWriter) insertTasks(tasks []*cachedTask) (err error) {
	args := make([]any, 0, 23*min(len(tasks), maxInsertRows))
	for group := range slices.Chunk(tasks, maxInsertRows) {
		args = args[:0]
		for _, t := range group {
			if args, err = t.appendLeaseArgs(args); err != nil {
				return err
			}
			args = append(t.appendTaskArgs(args), t.kind, textIf(t.owner != "", t.owner), int64(t.priority),
				blobIf(t.input != nil, t.input), t.Input.Size, blobIf(t.files != nil, t.files), t.created, t.name, intIf(t.newTurn != 0, t.newTurn),
				textIf(t.Group.Key != "", t.Group.Key), w.labelKeyArg(t))
			t.newTurn = 0
			t.groupKey = t.Group.Key
		}

		if err := w.db.exec(insertTasksSQL(len(group)), args...); err != nil {
			return err
		}
	}

	return nil
}

func (w *taskWriter) updateTask(t *cachedTask) error {
	oldBytes := t.storedBytes
	var space [12]any
	args, err := t.appendLeaseArgs(space[:0])
	if err != nil {
		return err
	}

	if oldBytes-t.storedBytes >= minReclaimedBytes {
		return w.reinsertTask(t)
	}

	if t.groupKey != t.Group.Key { // a merge has changed the group
		t.groupKey = t.Group.Key
		if err := w.db.exec(setGroupSQL, t.n, textIf(t.groupKey != "", t.groupKey)); err != nil {
			return err
		}
	}
	if t.Phase == jobs.Ready && w.fair.hasLabelKeys(t.kind) {
		if err := w.db.exec(setLabelKeySQL, t.n, int64(t.labelKey())); err != nil {
			return err
		}
	}

	if turn := t.newTurn; turn != 0 {
		t.newTurn = 0
		if err := w.db.exec(updateTurnSQL, append(args, turn)...); err != nil || t.unsaved == leaseChanged {
			return err
		}
	}

	if t.unsaved == leaseChanged {
		return w.db.update(w.db.stmts.updateLease, 1, args...)
	}
	if err := w.db.update(w.db.stmts.updateTask, 1, t.appendTaskArgs(args)...); err != nil || t.unsaved&nameChanged == 0 {
		return err
	}
	return w.db.exec(renameTaskSQL, t.n, t.created, t.name)
}

// reinsertTask saves a task by deleting and inserting its row; see minReclaimedBytes. The turn is the only column
// that does not follow from t.
func (w *taskWriter) reinsertTask(t *cachedTask) error {
	if err := w.db.scan(&t.newTurn, turnSQL, t.n, t.newTurn); err != nil {
		return err
	}
	if err := w.db.exec(deleteTaskSQL, t.n); err != nil {
		return err
	}
	return w.insertTasks([]*cachedTask{t})
}

// variableBytes returns the size of the columns that can shrink. infoBytes is the size of the column "info".
func (t *taskRow) variableBytes(infoBytes int) int {
	return infoBytes + len(t.smallInput) + len(t.smallOutput)
}

// appendLeaseArgs appends the arguments of updateLeaseSQL. It updates t.storedBytes, so the caller must write the row.
func (t *cachedTask) appendLeaseArgs(args []any) ([]any, error) {
	info, err := json.Marshal(&t.Task)
	t.storedBytes = t.variableBytes(len(info))
	return append(args, t.n, int64(t.Phase), intIf(!t.Due.IsZero(), micros(t.Due)), int64(t.Attempt), string(info)), err
}

// appendTaskArgs appends the further arguments of updateTaskSQL.
func (t *cachedTask) appendTaskArgs(args []any) []any {
	return append(args, blobIf(t.output != nil, t.output), t.Output.Size, int64(t.Needs.Class()), t.Needs.Memory, t.tally,
		blobIf(t.smallInput != nil, t.smallInput), blobIf(t.smallOutput != nil, t.smallOutput))
}

// prepare writes the transaction's tasks just before the commit. It also removes them from the leaseCache, so that the
// cache is never older than the database. Those that are leased are added again after the commit.
func (w *taskWriter) prepare() error {
	if len(w.order) == 0 {
		return nil
	}

	if err := w.flush(); err != nil {
		return err
	}

	for _, t := range w.order {
		if t.isDeleted || t.Phase != jobs.Leased {
			continue
		}
		r, found, err := w.rows.get(t.id)
		if err != nil {
			return err
		}
		if found && r.n == t.n {
			w.toCache = append(w.toCache, &cachedLease{r, *t})
		}
	}

	w.leased.remove(w.order)
	return nil
}

// cachedLease is a leased program job as of the last commit. It is immutable.
type cachedLease struct {
	row  row
	task cachedTask
}

// leaseCache holds some or all of the leased program jobs. Only the writer changes the cache, and anyone
// may read.
type leaseCache struct {
	mu   sync.RWMutex // guards the rest
	byID map[jobs.ID]*cachedLease
	byN  map[int64]*cachedLease
}

func (c *leaseCache) get(id jobs.ID) *cachedLease {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byID[id]
}

func (c *leaseCache) getByN(n int64) *cachedLease {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byN[n]
}

func (c *leaseCache) add(leases []*cachedLease) {
	if len(leases) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil {
		c.byID, c.byN = map[jobs.ID]*cachedLease{}, map[int64]*cachedLease{}
	}
	for _, l := range leases[:min(len(leases), maxCachedLeases-len(c.byN))] {
		c.byID[l.task.id], c.byN[l.task.n] = l, l
	}
}

func (c *leaseCache) remove(tasks []*cachedTask) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range tasks {
		if l := c.byN[t.n]; l != nil {
			delete(c.byID, l.task.id)
			delete(c.byN, t.n)
		}
	}
}

// clear empties the cache after a failed transaction, in case the cache was the cause.
func (c *leaseCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byID, c.byN = nil, nil
}
