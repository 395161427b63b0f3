package browse

import (
	"container/list"
	"math/bits"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// textTTL is how long a text is kept after its last upload.
	textTTL = time.Minute
	// textSilence is the time without an upload after which a text counts as ended, as when its job was cancelled.
	// A worker repeats an empty part every 2 s while its handler emits nothing.
	textSilence = 10 * time.Second

	// Texts take the machine's memory divided by textMemoryDivisor, but at most maxTextMemory.
	textMemoryDivisor = 16
	maxTextMemory     = 64 << 20
	// textOverhead is the memory of a text without its bytes.
	textOverhead = 512
)

// textStore has the live texts of jobs, in memory. A text has the form of a live log's stdout, but unlike a logRelay,
// the store never drops a text's start: when it is full, it drops ended texts, and then refuses new bytes.
type textStore struct {
	memory jobs.Quota // in bytes

	mu      sync.Mutex // guards the rest, and the fields of the texts
	used    int
	texts   map[jobs.ID]*liveText
	owners  map[string]*textOwner
	waiters map[jobs.ID]map[*func()]struct{}
}

// textOwner has the texts of one client's jobs.
type textOwner struct {
	used  int
	texts list.List // of *liveText, in the order of their last uploads
}

// liveText is the text of the latest call of a job's handler.
type liveText struct {
	liveAttempt // Stdout has the text, from offset 0
	id          jobs.ID
	owner       string
	element     *list.Element
	expiry      *time.Timer
}

// textPart is an api.TextPart whose lease was checked. Its JSON passes between nodes of different releases.
type textPart struct {
	ID    jobs.ID
	Owner string
	Key   attemptKey
	Chunk api.LogChunk
	Last  bool
}

// newTextStore returns a store for a machine with the given memory, which is 0 if unknown.
func newTextStore(machineMemory int64) *textStore {
	s := &textStore{
		memory: maxTextMemory,
		texts:  map[jobs.ID]*liveText{}, owners: map[string]*textOwner{}, waiters: map[jobs.ID]map[*func()]struct{}{},
	}
	if machineMemory > 0 {
		s.memory = jobs.Quota(min(machineMemory/textMemoryDivisor, maxTextMemory))
	}
	return s
}

// store adds a part to its text, unless that would leave a gap. It returns the text's length, or api.TextRefused.
func (s *textStore) store(p *textPart) int64 {
	if p.Chunk.Offset < 0 || p.Chunk.End() > api.MaxTextBytes {
		return api.TextRefused
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.open(p)
	if t == nil {
		return api.TextRefused
	}
	if t.Ended {
		return t.Stdout.End()
	}

	t.uploadedAt = time.Now()
	t.expiry.Reset(textTTL)
	s.owners[t.owner].texts.MoveToBack(t.element)

	// Grow even before a gap. Otherwise a full node would keep asking for bytes that it then refuses.
	if !s.grow(t, int(p.Chunk.End())) {
		return api.TextRefused
	}
	if isContiguous(&t.Stdout, &p.Chunk) {
		t.Ended = p.Last
		if appendChunk(&t.Stdout, &p.Chunk) > 0 {
			s.wake(t.id)
		}
	}
	return t.Stdout.End()
}

// open returns the text to which a part belongs, and removes an earlier call's text. It returns nil if the part
// is from an earlier call, or there is no room. s.mu is held.
func (s *textStore) open(p *textPart) *liveText {
	if t := s.texts[p.ID]; t != nil {
		switch p.Key.compare(t.Key) {
		case -1:
			return nil
		case 0:
			return t
		}
		s.remove(t)
	}
	if !s.reserve(p.Owner, textOverhead) {
		return nil
	}

	t := &liveText{Key: p.Key, id: p.ID, owner: p.Owner}
	t.element = s.owners[p.Owner].texts.PushBack(t)
	t.expiry = time.AfterFunc(textTTL, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.remove(t)
	})
	s.texts[p.ID] = t
	s.wake(p.ID)
	return t
}

// grow raises the capacity of a text to the power of two that holds size bytes, and reports success. s.mu is held.
func (s *textStore) grow(t *liveText, size int) bool {
	old := t.Stdout.Data
	if size <= cap(old) {
		return true
	}

	capacity := 1 << bits.Len(uint(size-1))
	if !s.reserve(t.owner, capacity-cap(old)) {
		return false
	}
	t.Stdout.Data = append(make([]byte, 0, capacity), old...)
	return true
}

// reserve counts n more bytes for an owner, and reports success. It drops ended texts to make room. s.mu is held.
func (s *textStore) reserve(owner string, n int) bool {
	o := s.owners[owner]
	if o == nil {
		o = new(textOwner)
		s.owners[owner] = o
	}

	isWithinShare := func() bool { return o.used+n <= s.memory.Share(owner) }
	hasRoom := func() bool { return s.used+n <= int(s.memory) }
	if !s.dropEnded(o, func() bool { return isWithinShare() && hasRoom() }) {
		if !isWithinShare() {
			return false
		}
		for _, other := range s.owners {
			s.dropEnded(other, hasRoom)
		}
	}
	if !hasRoom() {
		return false
	}

	o.used += n
	s.used += n
	return true
}

// dropEnded removes an owner's ended texts, oldest first, until isEnough, and returns its last result. s.mu is held.
func (s *textStore) dropEnded(o *textOwner, isEnough func() bool) bool {
	for e := o.texts.Front(); e != nil && !isEnough(); {
		t := e.Value.(*liveText)
		e = e.Next()
		if t.Ended || time.Since(t.uploadedAt) >= textSilence {
			s.remove(t)
		}
	}
	return isEnough()
}

// remove frees a text, unless it is nil or was removed already. s.mu is held.
func (s *textStore) remove(t *liveText) {
	if t == nil || s.texts[t.id] != t {
		return
	}
	t.expiry.Stop()
	delete(s.texts, t.id)

	o, size := s.owners[t.owner], textOverhead+cap(t.Stdout.Data)
	o.texts.Remove(t.element)
	o.used -= size
	s.used -= size
}

func (s *textStore) forget(id jobs.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(s.texts[id])
}

// read returns a job's text, or the zero value.
func (s *textStore) read(id jobs.ID) liveAttempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.texts[id]; t != nil {
		return t.liveAttempt
	}
	return liveAttempt{}
}

// onChange calls wake, which must not block, whenever a job's text grows or restarts, until stop is called.
func (s *textStore) onChange(id jobs.ID, wake func()) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiters[id] == nil {
		s.waiters[id] = map[*func()]struct{}{}
	}
	s.waiters[id][&wake] = struct{}{}

	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.waiters[id], &wake)
		if len(s.waiters[id]) == 0 {
			delete(s.waiters, id)
		}
	}
}

// wake calls the functions of onChange. s.mu is held.
func (s *textStore) wake(id jobs.ID) {
	for wake := range s.waiters[id] {
		(*wake)()
	}
}
