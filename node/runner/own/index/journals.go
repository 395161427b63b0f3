package index

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
)

// Journals implements store.Journals for a state directory. It is safe for concurrent use.
type Journals struct {
	state    string
	segments atomic.Pointer[[]*journal.Segment] // as of the last import, sorted by name
}

func NewJournals(state string) *Journals {
	j := &Journals{state: state}
	j.setSegments(nil)
	return j
}

func (j *Journals) setSegments(listed []*journal.Segment) { j.segments.Store(&listed) }

// find returns a listed segment, or nil.
func (j *Journals) find(name string) *journal.Segment {
	segments := *j.segments.Load()
	i, ok := slices.BinarySearchFunc(segments, name, func(s *journal.Segment, name string) int { return strings.Compare(s.Name, name) })
	if !ok {
		return nil
	}
	return segments[i]
}

// locate returns the segment that has the bytes of an extent, or nil if they were deleted.
func (j *Journals) locate(src *jobs.Source, e jobs.Extent) *journal.Segment {
	s := j.find(cmp.Or(e.Segment, src.Segment))
	if s == nil || s.HasBlob(blobOf(e)) {
		return s
	}
	if moved := s.InHistory(); moved.HasBlob(blobOf(e)) { // the run has finished since the import
		return moved
	}
	return nil
}

// Exists reports whether the bytes of an extent are still stored.
func (j *Journals) Exists(src *jobs.Source, e jobs.Extent) bool { return j.locate(src, e) != nil }

// Erase deletes the bytes of an extent.
func (j *Journals) Erase(src *jobs.Source, e jobs.Extent) error {
	s := j.locate(src, e)
	if s == nil {
		return nil
	}
	if err := s.EraseBlob(blobOf(e)); err != nil {
		// Give the error a code, so that it is not taken for a failure of the store's disk.
		return jobs.Errorf(jobs.CodeUnavailable, "delete the output from the journal: %v", err)
	}
	return nil
}

// Open verifies the bytes of an extent, and returns a reader for them.
func (j *Journals) Open(src *jobs.Source, e jobs.Extent) (io.ReadSeekCloser, error) {
	s := j.locate(src, e)
	if s == nil {
		return nil, jobs.Errorf(jobs.CodeNotCompleted, "%v", journal.ErrDeleted)
	}
	r, err := s.OpenBlob(blobOf(e))
	if errors.Is(err, journal.ErrDeleted) || errors.Is(err, journal.ErrDamaged) {
		return nil, jobs.Errorf(jobs.CodeNotCompleted, "%v", err)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}
