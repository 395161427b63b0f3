package journal

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
)

// Journal is one invocation's access to its run: it reads the segments of the other invocations, and
// after Begin writes a segment of its own. Journal is safe for concurrent use.
type Journal struct {
	// Name is the random name of the run.
	Name string
	// Writer is nil before Begin.
	Writer *Writer

	mu      sync.Mutex // guards the rest
	view    *view
	records blockCache

	outputsMu sync.Mutex // guards outputs
	outputs   blockCache
}

// Open reads the earlier invocations of a run. run is the run's identity, and scope is run or a KeyScope.
func Open(state, scope, run string) (*Journal, error) {
	if err := CheckFormat(state); err != nil {
		return nil, err
	}
	v, err := openView(state, scope, run)
	if err != nil {
		return nil, err
	}
	j := &Journal{Name: rand.Text(), view: v}
	for inv := range j.invocations() {
		j.Name = inv.Invocation.Name
		break
	}
	return j, nil
}

// Size returns the bytes that Open would read.
func Size(state, scope string) (size int64) {
	segments, _ := ScopeSegments(state, scope) // Open reports the error
	for _, s := range segments {
		size += s.JournalStamp().Size
	}
	return size
}

// invocations yields the other invocations of the run, oldest first.
func (j *Journal) invocations() iter.Seq[*peer] {
	return func(yield func(*peer) bool) {
		for _, p := range j.view.peers {
			if p.Invocation != nil && p.Invocation.Run == j.view.run && !yield(p) {
				return
			}
		}
	}
}

// Begin creates the segment of this invocation, and sets inv.Run and inv.Name.
func (j *Journal) Begin(inv Invocation) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	v := j.view
	inv.Run, inv.Name = v.run, j.Name
	w, err := Create(v.state, v.scope, inv)
	if err != nil {
		return err
	}
	j.Writer, v.known[w.Name], v.now = w, true, w.fileTime
	return nil
}

// Past describes the earlier invocations of a run.
type Past struct {
	Began        time.Time // zero if there was none
	IsUnfinished bool
	IsActive     bool // another invocation of the run is live
	WasCancelled bool
	IsLocalOnly  bool // workers must not get the run's jobs; see EventLocalOnly
	// IsUnlisted is set if 0.2.0, which had no journals, began the run, and its jobs are known only to its node.
	IsUnlisted bool
	// Programs maps the Invocation.Version of each earlier invocation to its Invocation.Programs.
	Programs map[string]map[string]string

	failures []time.Time // the times of EventFailed, sorted
}

// FailedAfter returns when the run first ended with failures after t, or the zero time.
func (p *Past) FailedAfter(t time.Time) time.Time {
	i, _ := slices.BinarySearchFunc(p.failures, t, time.Time.Compare)
	if i == len(p.failures) {
		return time.Time{}
	}
	return p.failures[i]
}

// Past returns what the segments record about the run as a whole.
func (j *Journal) Past() Past {
	j.mu.Lock()
	defer j.mu.Unlock()
	past := Past{Programs: map[string]map[string]string{}}
	for p := range j.invocations() {
		inv := p.Invocation
		if past.Began.IsZero() {
			past.Began = inv.Time
		}
		past.IsUnfinished = !p.events[EventFinished] || inv.Key == ""
		past.IsActive = past.IsActive || p.isLive
		past.WasCancelled = past.WasCancelled || p.events[EventCancelled]
		past.IsLocalOnly = past.IsLocalOnly || p.events[EventLocalOnly]
		past.IsUnlisted = inv.isUnlisted() && len(j.view.latest.all) == 0
		past.Programs[inv.Version] = inv.Programs
		if !p.failedAt.IsZero() {
			past.failures = append(past.failures, p.failedAt)
		}
	}

	slices.SortFunc(past.failures, time.Time.Compare)
	return past
}

// ChangedFiles returns the files of EventFilesChanged in the other invocations whose Invocation.Family is family.
func (j *Journal) ChangedFiles(family string) (names []string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, p := range j.view.peers {
		if p.Invocation != nil && p.Invocation.Family == family {
			names = append(names, p.changedFiles...)
		}
	}
	return names
}

// Outline holds the fields of a job's latest record that are available without reading it from disk.
type Outline struct {
	Job      Hash
	State    State
	HasInput bool   // Record.Input exists
	Version  string // the Version of the record's Invocation
	IsActive bool   // the record's invocation is live
}

func (v *view) outline(at position) Outline {
	p := v.peers[at.peer]
	return Outline{Job: at.job, State: v.stateAt(at), HasInput: at.hasInput, Version: p.Invocation.Version, IsActive: p.isLive}
}

// Outline returns the outline of a job, and whether another invocation has a record of it.
func (j *Journal) Outline(job Hash) (Outline, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	at := j.view.latest.find(job)
	if at == nil {
		return Outline{}, false
	}
	return j.view.outline(*at), true
}

// Outlines yields the jobs of the other invocations, except forgotten jobs. The loop must not use j.
func (j *Journal) Outlines() iter.Seq[Outline] {
	return func(yield func(Outline) bool) {
		j.mu.Lock()
		defer j.mu.Unlock()
		for _, at := range j.view.latest.all {
			if o := j.view.outline(at); o.State != Forgotten && !yield(o) {
				return
			}
		}
	}
}

// Peek returns another invocation's latest record of a job, or nil. For a Forgotten job, only Generation and Revision are
// meaningful.
func (j *Journal) Peek(job Hash) *Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	at := j.view.latest.find(job)
	if at == nil {
		return nil
	}
	at.isRead = true
	return j.readLatest(*at)
}

// Take is like Peek, but also marks the job as this invocation's, so that Finish forgets it.
func (j *Journal) Take(job Hash) *Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	at := j.view.latest.find(job)
	if at == nil {
		return nil
	}
	at.isTaken, at.isRead = true, true
	return j.readLatest(*at)
}

// readLatest returns the record at a position. A record that has become unreadable counts as forgotten.
func (j *Journal) readLatest(at position) *Record {
	r := j.view.read(at, &j.records)
	if r == nil {
		return &Record{Job: at.job, State: Forgotten, Revision: at.revision}
	}
	if j.view.stateAt(at) == Forgotten {
		return &Record{Job: at.job, State: Forgotten, Revision: at.revision, Generation: r.Generation}
	}
	return r
}

// Result returns the Done or Purged record with an ID, or nil. It finds only the jobs of runs with --key,
// and Imported jobs.
func (j *Journal) Result(id jobs.ID) *Record {
	j.mu.Lock()
	defer j.mu.Unlock()
	at, ok := j.view.results[id]
	if !ok || j.view.stateAt(at) == Forgotten {
		return nil
	}
	return j.view.read(at, &j.records)
}

// ReadSmall returns a verified copy of a blob in a segment's file "outputs". The error may be ErrDeleted or ErrDamaged.
func (j *Journal) ReadSmall(s *Segment, b Blob) ([]byte, error) {
	j.outputsMu.Lock()
	defer j.outputsMu.Unlock()
	data := j.outputs.read(s, outputsName, b.Offset, b.Size)
	switch {
	case data == nil && !Stat(s.path(outputsName)).Exists():
		return nil, ErrDeleted
	case data == nil || checksum(data) != b.CRC:
		return nil, ErrDamaged
	}
	return bytes.Clone(data), nil
}

// BusyError is returned if another invocation works on a job.
type BusyError struct{ Holder *Invocation }

func (e *BusyError) Error() string {
	return fmt.Sprintf("the same run is already active in %s; wait for it, or use another --label to run beside it", e.Holder.Process())
}

// ErrOutdated means that another invocation has recorded a job since the caller read its record.
var ErrOutdated = errors.New("the job has a newer record")

// minRefreshInterval limits how often waiting jobs make the journals be reread.
const minRefreshInterval = 20 * time.Millisecond

// IsHeld reports whether another invocation had a claim on a job a moment ago. After an error it reports
// false, and the next Claim returns the error.
func (j *Journal) IsHeld(job Hash, id jobs.ID) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	v := j.view
	if time.Since(v.refreshed) >= minRefreshInterval && v.refresh() != nil {
		return false
	}
	return v.holder(job, id) != nil
}

// Claim reserves a job for this invocation by writing r, whose State must be Claimed. r.Revision must be one more than
// that of the record on which the caller based its decision to run the job, and Result must have returned nil for r.ID.
// The claim lasts until a record ends the job or releases it. The error may be a *BusyError or ErrOutdated.
func (j *Journal) Claim(r Record) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	v := j.view
	if v.hasLivePeer() { // check first, so that a waiting job writes no records
		if err := v.checkClaim(&r); err != nil {
			return err
		}
	}
	if err := j.Writer.Append(r); err != nil {
		return err
	}
	if !v.isLocal { // other hosts must see the claim before this one looks for theirs
		if err := j.Writer.journal.Sync(); err != nil {
			return j.Writer.wrapError(err)
		}
	}
	conflict := v.checkClaim(&r)
	if conflict == nil {
		return nil
	}
	if err := j.Writer.Append(Record{Job: r.Job, ID: r.ID, State: Released}); err != nil {
		return err
	}
	return conflict
}

// checkClaim returns why a job cannot be claimed now, or nil.
func (v *view) checkClaim(r *Record) error {
	if err := v.refresh(); err != nil {
		return err
	}
	if holder := v.holder(r.Job, r.ID); holder != nil {
		return &BusyError{holder}
	}
	// The revision alone does not reveal a newer record: all records of an attempt share one, so the job may have ended since
	// the caller saw it start. isRead is false for a record that the caller has not seen.
	if at := v.latest.find(r.Job); at != nil {
		if at.revision >= r.Revision || !at.isRead {
			return ErrOutdated
		}
	}
	at, ok := v.results[r.ID]
	if !ok || v.stateAt(at) == Forgotten {
		return nil
	}
	if v.read(at, new(blockCache)) != nil {
		return ErrOutdated
	}
	return nil
}

// lockTries is how many times Lock tries. Two invocations that start together may both withdraw their claims.
const lockTries = 4

// Lock reserves a name until the invocation ends, or returns a *BusyError.
func (j *Journal) Lock(name string) (err error) {
	sum := sha256.Sum256([]byte("lock " + name))
	for range lockTries {
		err = j.Claim(Record{Job: Hash(sum[:]), State: Claimed, Revision: 1})
		if _, isBusy := errors.AsType[*BusyError](err); !isBusy {
			break
		}
		time.Sleep(mathrand.N(10 * time.Millisecond))
	}
	return err
}
