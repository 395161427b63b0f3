package journal

import (
	"cmp"
	"slices"
	"sync"
)

// History finds the last attempt of a job among the finished runs of a command. It reads segments on demand, skips
// unreadable ones, and is safe for concurrent use.
type History struct {
	family string

	mu     sync.Mutex // guards the rest
	unread []*Segment // oldest first
	view   view       // only its peers are set: the segments read so far, newest first
	latest map[Hash]position
	cache  blockCache
	// isTruncated is set if the search has reached an unfinished run that did not use the history. Older results are ignored,
	// since the user wanted all jobs to run again.
	isTruncated bool
}

// OpenHistory returns the history of the invocations whose Invocation.Family is family. It searches the segments of scope as
// well as the retired ones.
func OpenHistory(state, scope, family string) *History {
	retired, _ := ScopeSegments(state, "")
	current, _ := ScopeSegments(state, scope)
	segments := slices.Concat(retired, current)
	slices.SortFunc(segments, func(a, b *Segment) int { return cmp.Compare(a.Name, b.Name) })
	return &History{family: family, unread: segments, latest: map[Hash]position{}}
}

// Result returns the record of a job's last attempt if that has succeeded, or nil.
func (h *History) Result(job Hash) *Record {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, ok := h.find(job)
	if !ok || at.state != Done {
		return nil
	}
	return h.view.read(at, &h.cache)
}

// Lacks reports whether a job has no record in the history. It is false if the search stopped early; see isTruncated.
func (h *History) Lacks(job Hash) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, ok := h.find(job)
	return !ok && !h.isTruncated
}

func (h *History) find(job Hash) (position, bool) {
	for {
		at, ok := h.latest[job]
		if ok || h.isTruncated || len(h.unread) == 0 {
			return at, ok
		}
		last := len(h.unread) - 1
		h.read(h.unread[last])
		h.unread = h.unread[:last]
	}
}

// read adds the jobs of a segment that no newer segment has.
func (h *History) read(s *Segment) {
	if s.ReadInvocation() != nil || s.Invocation == nil || s.Invocation.Family != h.family {
		return
	}
	index := int32(len(h.view.peers))
	h.view.peers = append(h.view.peers, &peer{Segment: s})
	isFinished := s.Scope == ""
	_, _ = s.scan(0, func(offset int64, frame []byte) error {
		payload := frame[frameHeaderSize:]
		if !isRecord(payload) {
			if e, err := decodeEntry(payload); err == nil && e.Event != nil && e.Event.Type == EventFinished {
				isFinished = true
			}
			return nil
		}
		r := decodeHeader(payload)
		at, isKnown := h.latest[r.job]
		isSuperseded := isKnown && at.peer != index
		if r.state.isProgress() && r.state != Forgotten && !isSuperseded {
			h.latest[r.job] = position{job: r.job, offset: offset, peer: index, state: r.state}
		}
		return nil
	})
	h.isTruncated = !isFinished && !s.Invocation.UsesHistory
}
