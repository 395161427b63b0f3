// Package legacy stores the progress of runs in the first journal format.
//
// A run has two files in the state directory. The name file, named by the run's identity, has the
// random name from which the job keys derive. Every invocation holds a shared lock on the name
// file; replacing or deleting the run takes the exclusive lock. Earlier releases had only this
// file, and held the exclusive lock throughout.
//
// The journal, with the suffix ".journal", is a log of JSON lines to which concurrent invocations
// append. The last invocation to leave compacts the journal, or deletes both files if no job
// remains.
package legacy

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/durable"
	"workmanager/node/run/journal"
)

const (
	suffix = ".journal"
	// nameLength is the length of a run's random name.
	nameLength = 26
	// openTimeout bounds the wait for a process that has the exclusive lock.
	openTimeout  = 1500 * time.Millisecond
	openInterval = 10 * time.Millisecond
)

// Journal is the view of a run from one invocation (process). Journal is safe for concurrent use.
type Journal struct {
	// Name is the random name of the run.
	Name string
	// IsNew reports whether this invocation created the run.
	IsNew bool

	id       string // of this invocation
	nameFile *os.File
	log      *os.File
	isDirty  atomic.Bool // the log has unsynced lines
	isTorn   atomic.Bool // the log may end in a partial line
	isClosed bool

	mu      sync.Mutex // guards the rest
	others  *history   // of the other invocations; keeping our own entries would only cost memory
	reader  *bufio.Reader
	offset  int64           // up to which others reflects the log
	adopted map[string]bool // jobs of other invocations shared with this invocation
}

// Open opens or creates the run with the given identity in dir.
func Open(ctx context.Context, dir, id string) (*Journal, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the state directory: %w", err)
	}
	j := &Journal{id: rand.Text()[:8], others: newHistory(), reader: bufio.NewReader(nil), adopted: map[string]bool{}}
	for deadline := time.Now().Add(openTimeout); ; {
		holder, err := j.tryOpen(filepath.Join(dir, id))
		switch {
		case err != nil:
			return nil, fmt.Errorf("open the journal of the run: %w", err)
		case j.log != nil:
			return j, nil
		case time.Now().After(deadline):
			return nil, &BusyError{holder}
		}
		select {
		case <-time.After(openInterval):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// Size returns the size in bytes of the journal that Open would read.
func Size(dir, id string) int64 { return journal.Stat(filepath.Join(dir, id) + suffix).Size }

// BusyError is returned if another process works on the same jobs.
type BusyError struct{ PID int }

func (e *BusyError) Error() string {
	return fmt.Sprintf("the same run is already active in process %d; wait for it, or use another --label to run beside it", e.PID)
}

// tryOpen sets j.log, unless another process has the exclusive lock or has just deleted the run.
func (j *Journal) tryOpen(path string) (holder int, err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() {
		if j.log == nil {
			_ = f.Close() // nothing is unsynced
		}
	}()
	if name, _ := readName(f); name == "" && tryFlock(f, durable.Exclusive) && isLinked(f) {
		if name, _ := readName(f); name == "" {
			if err := create(f); err != nil {
				return 0, err
			}
			j.IsNew = true
		}
	}
	locked := tryFlock(f, durable.Shared)
	if j.Name, holder = readName(f); !locked || j.Name == "" || !isLinked(f) {
		return holder, nil
	}
	log, err := os.OpenFile(path+suffix, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return 0, err
	}
	j.nameFile, j.log = f, log
	j.isTorn.Store(true)
	j.TryLock(invocationLock(j.id))
	if err := j.catchUp(); err != nil {
		j.log = nil
		return 0, errors.Join(err, log.Close())
	}
	return 0, nil
}

// readName returns the contents of a name file. The name is "" if the file is empty or damaged.
func readName(f *os.File) (name string, pid int) {
	text, _ := io.ReadAll(io.NewSectionReader(f, 0, 100)) // an unreadable name is a missing name
	if _, _ = fmt.Sscan(string(text), &name, &pid); len(name) != nameLength || !strings.Contains(string(text), " ") {
		return "", pid
	}
	return name, pid
}

// create gives a run a new name and an empty journal. The caller has the exclusive lock.
func create(f *os.File) error {
	if err := os.WriteFile(f.Name()+suffix, nil, 0o600); err != nil {
		return err
	}
	if _, err := f.WriteAt(fmt.Appendf(nil, "%s %-10d\n", rand.Text(), os.Getpid()), 0); err != nil {
		return err
	}
	return errors.Join(f.Sync(), durable.SyncDir(filepath.Dir(f.Name())))
}

// isLinked reports whether f is still the file at its path.
func isLinked(f *os.File) bool {
	opened, err := f.Stat()
	if err != nil {
		return false
	}
	current, err := os.Stat(f.Name())
	return err == nil && os.SameFile(opened, current)
}

// catchUp reads the lines appended since the last call. j.mu is held.
func (j *Journal) catchUp() error {
	j.reader.Reset(io.NewSectionReader(j.log, j.offset, math.MaxInt64-j.offset))
	n, err := j.others.replay(j.reader, j.id)
	j.offset += n
	return err
}

func (j *Journal) append(l line) error {
	l.By = j.id
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return j.write(append(text, '\n'))
}

// write appends whole lines.
func (j *Journal) write(text []byte) error {
	if j.isTorn.Swap(false) {
		text = append([]byte{'\n'}, text...)
	}
	_, err := j.log.Write(text)
	j.isDirty.Store(true)
	if err != nil {
		j.isTorn.Store(true)
		if errors.Is(err, syscall.ENOSPC) {
			return fmt.Errorf("record the progress of the run in %s: the disk is full", filepath.Dir(j.log.Name()))
		}
		return fmt.Errorf("record the progress of the run: %w", err)
	}
	return nil
}

// Begin records the start of this invocation, and fails if the run is active on another host:
// appends to a file on NFS are not atomic between hosts.
func (j *Journal) Begin(inv Invocation) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for id, other := range j.others.invocations {
		if other.Host == inv.Host {
			continue
		}
		if pid, held := lockHolder(j.log, invocationLock(id)); held {
			return fmt.Errorf("the same run is already active on %s (process %d); use another --label, or set XDG_STATE_HOME to a local directory", other.Host, pid)
		}
	}
	return j.append(line{Begin: &inv})
}

// Write records the state of a job. The entry survives the end of the process at once, and a
// power cut after Sync.
func (j *Journal) Write(e Entry) error { return j.write(appendEntry(make([]byte, 0, 512), j.id, &e)) }

// Import records jobs of an earlier release, which belong to no invocation.
func (j *Journal) Import(entries []Entry) error {
	var text []byte
	for i := range entries {
		text = appendEntry(text, "", &entries[i])
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.write(text); err != nil {
		return err
	}
	return j.catchUp()
}

// Sync makes all entries durable.
func (j *Journal) Sync() error {
	j.isDirty.Store(false)
	if err := j.log.Sync(); err != nil {
		return fmt.Errorf("record the progress of the run: %w", err)
	}
	return nil
}

func (j *Journal) IsDirty() bool { return j.isDirty.Load() }

// Adopt returns another invocation's latest entry for a job, or nil, and adds the job to this
// invocation. The caller holds the job's lock. The same entry is returned only once.
func (j *Journal) Adopt(job string) (*Entry, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.catchUp(); err != nil {
		return nil, fmt.Errorf("read the journal of the run: %w", err)
	}
	e := j.peek(job)
	if e != nil {
		j.adopted[job] = true
		delete(j.others.entries, job) // the caller has the entry now
	}
	return e, nil
}

// Len returns the number of other invocations' jobs that have not been adopted.
func (j *Journal) Len() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.others.entries)
}

// Peek returns the entry for a job as of the last Open or Adopt, or nil.
func (j *Journal) Peek(job string) *Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.peek(job)
}

func (j *Journal) peek(job string) *Entry {
	if e := j.others.entries[job]; e != nil {
		return new(*e)
	}
	return nil
}

// Inactive returns the entries of interrupted invocations. They are valid until the next Adopt, and must
// not be changed.
func (j *Journal) Inactive() []*Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	isActive := map[string]bool{}
	for id := range j.others.invocations {
		_, isActive[id] = lockHolder(j.log, invocationLock(id))
	}
	var entries []*Entry
	for _, e := range j.others.entries {
		if e.State != Forgotten && !isActive[e.by] {
			entries = append(entries, e)
		}
	}
	return entries
}

// Past describes the earlier invocations of a run.
type Past struct {
	// Began is the start of the first invocation, or zero if there was none or its release had no
	// journals.
	Began        time.Time
	IsUnfinished bool
	WasCancelled bool
	IsLocalOnly  bool
	// Programs has Invocation.Programs by Invocation.Version.
	Programs map[string]map[string]string
}

func (j *Journal) Past() Past {
	j.mu.Lock()
	defer j.mu.Unlock()
	h := j.others
	p := Past{IsUnfinished: h.isUnfinished(), WasCancelled: h.events[cancelled], IsLocalOnly: h.events[localOnly], Programs: map[string]map[string]string{}}
	if h.first != nil {
		p.Began = h.first.Time
	}
	for _, inv := range h.invocations {
		p.Programs[inv.Version] = inv.Programs
	}
	return p
}

func (j *Journal) MarkCancelled() error { return j.append(line{Event: cancelled}) }

func (j *Journal) MarkLocalOnly() error { return j.append(line{Event: localOnly}) }

// Forget makes the next Adopt of each job start a new generation, in any invocation.
func (j *Journal) Forget(jobs []string) error {
	entries := make([]Entry, len(jobs))
	for i, job := range jobs {
		entries[i] = Entry{Job: job, State: Forgotten}
		if e := j.Peek(job); e != nil {
			entries[i].Generation = e.Generation
		}
	}
	return errors.Join(j.Import(entries), j.Sync())
}

// Finish ends an invocation after all outputs are delivered, and closes the journal. Unless the run has
// --key, the invocation's jobs and all jobs whose file is gone become Forgotten, and so run again next
// time. isDeleted is set if no job remained and the run was deleted.
func (j *Journal) Finish(isKeyed bool) (isDeleted bool, err error) {
	if !isKeyed {
		j.mu.Lock()
		err = j.catchUp()
		var own []string
		for job := range j.adopted {
			own = append(own, job)
		}
		hasOthers := j.hasOthers()
		j.mu.Unlock()
		if err != nil {
			return false, err
		}
		if !hasOthers && j.isAlone() { // the usual case, which needs no replay
			defer j.release()
			return true, remove(j.nameFile.Name())
		}
		// This invocation's entries may have a later generation than the adopted entries.
		if err := j.claim(own); err != nil {
			return false, err
		}
	}
	if err := errors.Join(j.append(line{Event: finished}), j.Sync()); err != nil {
		return false, err
	}
	return j.leave(!isKeyed)
}

// claim makes this invocation the author of the latest entry of each job.
func (j *Journal) claim(jobs []string) error {
	h, err := load(j.log)
	for _, job := range jobs {
		if e := h.entries[job]; err == nil && e != nil && e.by != j.id && e.State != Forgotten {
			err = j.Write(*e)
		}
	}
	return err
}

// isAlone takes the exclusive lock, and reports whether no other invocation has the run open or has
// jobs of its own.
func (j *Journal) isAlone() bool {
	if !tryFlock(j.nameFile, durable.Exclusive) {
		tryFlock(j.nameFile, durable.Shared)
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return isLinked(j.nameFile) && j.catchUp() == nil && !j.hasOthers()
}

// hasOthers reports whether the journal has a job that this invocation has not adopted. j.mu is held.
func (j *Journal) hasOthers() bool {
	for job := range j.others.entries {
		if !j.adopted[job] {
			return true
		}
	}
	return false
}

// Close leaves the run for a later invocation, and does nothing after Finish or Delete.
func (j *Journal) Close() error {
	if j.isClosed {
		return nil
	}
	if err := j.Sync(); err != nil {
		j.release()
		return err
	}
	_, err := j.leave(false)
	return err
}

// leave closes the journal. The last invocation to leave compacts or deletes the journal.
func (j *Journal) leave(forgetMissing bool) (isDeleted bool, err error) {
	defer j.release()
	if !tryFlock(j.nameFile, durable.Exclusive) || !isLinked(j.nameFile) {
		return false, nil
	}
	j.mu.Lock()
	j.others = newHistory() // frees the memory for the whole history
	j.mu.Unlock()
	h, err := load(j.log)
	if err != nil {
		return false, err
	}
	for _, e := range h.entries {
		if forgetMissing && e.IsFile {
			if _, err := os.Lstat(string(e.Name)); errors.Is(err, fs.ErrNotExist) {
				e.forget()
			}
		}
	}
	// Without a first invocation the run may be of an earlier release, and not imported yet.
	if isKnown := j.IsNew || h.first != nil; isKnown && !h.isUnfinished() && (!h.isKeyed() || len(h.entries) == 0) {
		return true, remove(j.nameFile.Name())
	}
	_ = compact(j.log.Name(), h) // the long journal is as good
	return false, nil
}

func load(log *os.File) (*history, error) {
	h := newHistory()
	if _, err := h.replay(bufio.NewReaderSize(io.NewSectionReader(log, 0, math.MaxInt64), 64<<10), "none"); err != nil {
		return h, fmt.Errorf("read the journal of the run: %w", err)
	}
	return h, nil
}

// compact replaces a journal atomically. The caller has the exclusive lock.
func compact(path string, h *history) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := durable.Replace(path, f, h.write); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// Delete forgets the whole run and closes the journal. If another invocation is active, Delete
// reports false and leaves the journal open.
func (j *Journal) Delete() (bool, error) {
	if !tryFlock(j.nameFile, durable.Exclusive) {
		tryFlock(j.nameFile, durable.Shared)
		return false, nil
	}
	defer j.release()
	return true, remove(j.nameFile.Name())
}

// remove deletes the files of a run. The caller has the exclusive lock. The name goes first: a
// name without a journal would look like a run of an earlier release.
func remove(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_TRUNC, 0)
	if err == nil {
		err = f.Close()
	}
	for _, name := range []string{path + suffix, path + suffix + ".new", path} {
		if rerr := os.Remove(name); err == nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = rerr
		}
	}
	if err = errors.Join(err, durable.SyncDir(filepath.Dir(path))); err != nil {
		return fmt.Errorf("forget the run: %w", err)
	}
	return nil
}

func (j *Journal) release() {
	j.isClosed = true
	_ = errors.Join(j.log.Close(), j.nameFile.Close()) // both are synced or deleted
}

// Created returns when the run's name was last written.
func (j *Journal) Created() time.Time { return time.Unix(0, journal.Stat(j.nameFile.Name()).Mtime) }
