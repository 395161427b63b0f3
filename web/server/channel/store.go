// Package channel keeps channels: named lists of recent messages, in memory. The Celery transport sends
// commands, replies and events over them.
//
// Each node process has one [Store], and a message is published to the stores of both nodes. A reader may
// change between them with one [Cursor]. It may then get a message twice, but never one from before its start.
package channel

import (
	"container/list"
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// MaxAge is how long a message is kept.
	MaxAge = time.Minute
	// sweepInterval is the minimum time between two searches for expired messages.
	sweepInterval = time.Second

	// The memory that is charged in addition to the text of a message or channel, and of an address.
	itemOverhead    = 256
	addressOverhead = 32
)

// Limits bound the bytes that are kept. At a limit, the oldest messages of the channel, of the owner,
// or of the store's largest owner are evicted.
type Limits struct {
	Channel, Owner, Store int
}

// DefaultLimits returns the limits of a node.
func DefaultLimits() Limits {
	return Limits{Channel: 4 << 20, Owner: 32 << 20, Store: 128 << 20}
}

// Config has the dependencies and settings of a Store.
type Config struct {
	Now    func() time.Time
	Limits Limits
}

// Key identifies a channel. Each owner has its own names.
type Key struct {
	Owner, Name string
}

// Message is a message in a channel.
type Message struct {
	Payload string
	// At is when the message was sent, in Unix microseconds by the clock of either node.
	At int64
	// To has the addresses of the message's readers. If it is empty, every reader gets the message.
	To []string
}

// Query selects the messages of a channel that follow a cursor and are meant for an address.
type Query struct {
	Key
	After   Cursor
	Address string
}

// Page is the result of a read.
type Page struct {
	Payloads []string // in order of arrival
	Cursor   Cursor
	// NextSize is the size of the first payload that did not fit, or 0 if all did.
	NextSize int
}

// Store has the channels of a node process. It is safe for concurrent use.
type Store struct {
	cfg Config
	id  uint64 // identifies the store in cursors

	mu       sync.Mutex // guards the fields below, and all that they refer to
	seq      uint64     // of the newest message; channels have no counters, because an empty channel is deleted
	size     int
	channels map[Key]*channel
	owners   map[string]*queue
	waiters  map[Key]map[*waiter]struct{}
	sweptAt  time.Time
}

// queue is a list of *entry in order of arrival.
type queue struct {
	entries list.List
	size    int
}

func (q *queue) oldest() *entry { return q.entries.Front().Value.(*entry) }

type channel struct {
	queue
	key      Key
	newestAt int64
}

func (c *channel) overhead() int { return itemOverhead + len(c.key.Name) }

// entry is a stored message. It is in the queues of its channel and of its owner.
type entry struct {
	Message
	seq       uint64
	expiresAt int64
	size      int
	channel   *channel

	inChannel, inOwner *list.Element
}

// waiter is a call of Wait.
type waiter struct {
	query Query
	ready chan struct{} // closed when a message matches the query
}

// New returns an empty store.
func New(cfg Config) *Store {
	return &Store{
		cfg: cfg, id: rand.Uint64(),
		channels: map[Key]*channel{}, owners: map[string]*queue{}, waiters: map[Key]map[*waiter]struct{}{},
	}
}

// Publish appends messages to a channel. It drops a message whose time differs from the store's by MaxAge or
// more: an old one has expired, and one from the future would postpone the start of new readers.
func (s *Store) Publish(key Key, messages []Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.sweep()
	// These are the latest times of the messages for every reader, and of those for each address.
	latestForAll, latestFor := int64(-1), map[string]int64{}
	for _, m := range messages {
		if m.At <= now-MaxAge.Microseconds() || m.At >= now+MaxAge.Microseconds() {
			continue
		}
		s.add(key, m, now)
		s.evict(key)
		if len(m.To) == 0 {
			latestForAll = max(latestForAll, m.At)
		}
		for _, address := range m.To {
			latestFor[address] = max(latestFor[address], m.At)
		}
	}
	for w := range s.waiters[key] {
		latest, isAddressed := latestFor[w.query.Address]
		if !isAddressed || latest < latestForAll {
			latest = latestForAll
		}
		if latest >= w.query.After.start {
			close(w.ready)
			s.removeWaiter(w)
		}
	}
}

// Start returns the cursor of a new reader, which gets no message that was sent earlier. Its start follows the
// channel's newest message, in case the peer's clock is ahead.
func (s *Store) Start(key Key) Cursor {
	s.mu.Lock()
	defer s.mu.Unlock()
	start := s.sweep()
	if c := s.channels[key]; c != nil {
		start = max(start, c.newestAt+1)
	}
	return Cursor{start: start}.withPosition(s.id, s.seq)
}

// Read returns the first messages that match q, with payloads of at most maxBytes in total.
func (s *Store) Read(q Query, maxBytes int) Page {
	s.mu.Lock()
	defer s.mu.Unlock()
	var page Page
	seq := s.seq
	for e := range s.matches(q, s.sweep()) {
		if len(e.Payload) > maxBytes {
			page.NextSize = len(e.Payload)
			seq = e.seq - 1
			break
		}
		maxBytes -= len(e.Payload)
		page.Payloads = append(page.Payloads, e.Payload)
	}
	page.Cursor = q.After.withPosition(s.id, seq)
	return page
}

// Wait returns when a message matches q, or ctx is done. It creates no channel.
func (s *Store) Wait(ctx context.Context, q Query) {
	w := &waiter{query: q, ready: make(chan struct{})}
	if !s.addWaiter(w) {
		return
	}
	select {
	case <-w.ready:
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		s.removeWaiter(w)
	}
}

// addWaiter adds w unless a message already matches its query, and reports whether it did.
func (s *Store) addWaiter(w *waiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range s.matches(w.query, s.sweep()) {
		return false
	}
	key := w.query.Key
	if s.waiters[key] == nil {
		s.waiters[key] = map[*waiter]struct{}{}
	}
	s.waiters[key][w] = struct{}{}
	return true
}

// The methods below require s.mu.

func (s *Store) removeWaiter(w *waiter) {
	key := w.query.Key
	delete(s.waiters[key], w)
	if len(s.waiters[key]) == 0 {
		delete(s.waiters, key)
	}
}

// matches returns the entries that q selects, oldest first.
func (s *Store) matches(q Query, now int64) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		c := s.channels[q.Key]
		if c == nil {
			return
		}
		after := q.After.seqAt(s.id)
		var first *list.Element
		for el := c.entries.Back(); el != nil && el.Value.(*entry).seq > after; el = el.Prev() {
			first = el
		}
		for el := first; el != nil; el = el.Next() {
			e := el.Value.(*entry)
			isCurrent := e.At >= q.After.start && e.expiresAt > now
			isAddressed := len(e.To) == 0 || slices.Contains(e.To, q.Address)
			if isCurrent && isAddressed && !yield(e) {
				return
			}
		}
	}
}

func (s *Store) add(key Key, m Message, now int64) {
	c := s.channels[key]
	if c == nil {
		// The name may be part of a much longer string, such as a request's URL.
		c = &channel{key: Key{key.Owner, strings.Clone(key.Name)}}
		s.channels[c.key] = c
		if s.owners[key.Owner] == nil {
			s.owners[key.Owner] = new(queue)
		}
		s.charge(c, c.overhead())
	}
	m.To = slices.Clone(m.To) // drops spare capacity, which is not charged
	s.seq++
	e := &entry{Message: m, seq: s.seq, channel: c, size: itemOverhead + len(m.Payload)}
	// Counting from At makes a copy that arrives late expire with the original, while readers remember its ID.
	e.expiresAt = min(m.At, now) + MaxAge.Microseconds()
	for _, address := range m.To {
		e.size += addressOverhead + len(address)
	}
	e.inChannel = c.entries.PushBack(e)
	e.inOwner = s.owners[key.Owner].entries.PushBack(e)
	c.newestAt = max(c.newestAt, m.At)
	s.charge(c, e.size)
}

// remove deletes e, and its channel and owner if they have no other message.
func (s *Store) remove(e *entry) {
	c := e.channel
	owner := s.owners[c.key.Owner]
	c.entries.Remove(e.inChannel)
	owner.entries.Remove(e.inOwner)
	s.charge(c, -e.size)
	if c.entries.Len() == 0 {
		s.charge(c, -c.overhead())
		delete(s.channels, c.key)
	}
	if owner.entries.Len() == 0 {
		delete(s.owners, c.key.Owner)
	}
}

func (s *Store) charge(c *channel, bytes int) {
	c.size += bytes
	s.owners[c.key.Owner].size += bytes
	s.size += bytes
}

// evict restores the limits after a message was added to the channel key.
func (s *Store) evict(key Key) {
	c, owner := s.channels[key], s.owners[key.Owner]
	for c.size > s.cfg.Limits.Channel {
		s.remove(c.oldest())
	}
	for owner.size > s.cfg.Limits.Owner {
		s.remove(owner.oldest())
	}
	for s.size > s.cfg.Limits.Store {
		s.remove(s.largestOwner().oldest())
	}
}

func (s *Store) largestOwner() *queue {
	var largest *queue
	for _, owner := range s.owners {
		if largest == nil || owner.size > largest.size {
			largest = owner
		}
	}
	return largest
}

// sweep removes expired messages, and returns the time in Unix microseconds. An expired message stays while an
// earlier arrival of its owner has not expired, so reads must skip it.
func (s *Store) sweep() int64 {
	t := s.cfg.Now()
	now := t.UnixMicro()
	if t.Sub(s.sweptAt) < sweepInterval {
		return now
	}
	s.sweptAt = t
	for _, owner := range s.owners {
		for owner.entries.Len() > 0 && owner.oldest().expiresAt <= now {
			s.remove(owner.oldest())
		}
	}
	return now
}
