package sync

import (
	"container/heap"
	"slices"

	"workmanager/jobs"
)

// A write waits for the peer to confirm its rows, by job ID. The wait is registered before the commit, since the peer
// may confirm before COMMIT returns. When a row gets a new lseq, the wait moves to that lseq: otherwise the peer's
// cursor would pass a number that the row no longer has.

// Wait is a write's pending confirmation from the peer. See Engine.Expect.
type Wait struct {
	items   []waiter
	pending int           // items not yet decided
	done    chan struct{} // closed when pending reaches 0
	reason  string        // why the unconfirmed rows count as local; "" while waiting

	defersScrub bool // see DeferScrub
}

// waiter is one row of a write.
type waiter struct {
	w         *Wait
	id        jobs.ID
	lseq      jobs.LSeq // 0 until the row's lseq is assigned
	hasBlobs  bool      // the row has blobs, so only a replica.Effect from the peer confirms the row
	bytes     int64     // size of the blobs
	rank      jobs.Rank // the job's stored state
	ackToken  uint64    // the row counts as confirmed only after the peer has echoed this ack token
	heapIndex int       // index in the heap, or -1 if not in it
	both      bool      // the peer has confirmed the row, so it is on both disks
	ended     bool      // the wait for this row is over, with or without confirmation
	next      *waiter   // the next waiter for the same row
}

// waiters indexes the rows that await confirmation, by ID and by lseq. core.mu guards it.
type waiters struct {
	byID map[jobs.ID]*waiter
	heap waiterHeap
}

// Expect registers rows that are about to be written. If the peer is out of
// sync there is nothing to wait for: the Wait then only holds the reason.
func (o *outbound) Expect(ids []jobs.ID) *Wait {
	w := &Wait{}
	o.mu.Lock()
	defer o.mu.Unlock()
	w.reason = o.reason()
	if w.reason != "" {
		return w
	}
	w.done = make(chan struct{})
	w.pending = len(ids)
	w.items = make([]waiter, len(ids))
	for i, id := range ids {
		it := &w.items[i]
		*it = waiter{w: w, id: id, heapIndex: -1, next: o.waiters.byID[id]}
		o.waiters.byID[id] = it
	}
	if len(ids) == 0 {
		close(w.done)
	}
	return w
}

// DeferScrub lets the peer confirm the purges of w before it has erased their remains from its files. Call it before the
// commit. The peer erases them before it confirms the next purge for which this was not called.
func (o *outbound) DeferScrub(w *Wait) {
	o.mu.Lock()
	defer o.mu.Unlock()
	w.defersScrub = true
}

// defersScrub reports whether rows has purged rows, and each is awaited only by writes that have called DeferScrub.
func (ws *waiters) defersScrub(rows []jobs.Row) bool {
	hasPurged := false
	for i := range rows {
		if !rows[i].Job.Purged {
			continue
		}
		hasPurged = true

		it := ws.byID[rows[i].Job.ID]
		if it == nil {
			return false
		}
		for ; it != nil; it = it.next {
			if !it.w.defersScrub {
				return false
			}
		}
	}
	return hasPurged
}

// reason returns why writes do not wait; mu is held.
func (o *outbound) reason() string {
	if !o.pair.Paired() {
		return reasonNone
	}
	return o.state.reason()
}

// Stamped is called with the rows of a transaction after their lseqs are assigned, and before the commit.
func (o *outbound) Stamped(changed []jobs.Changed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.waiters.byID) == 0 {
		return
	}
	for i := range changed {
		for it := o.waiters.byID[changed[i].Job.ID]; it != nil; it = it.next {
			o.setRequired(it, &changed[i])
			o.waiters.move(it, changed[i].LSeq)
		}
	}
}

// setRequired records whether the peer must confirm the row alone, or the blobs too. The peer confirms blobs with
// an effect (see effects.go), which does not say which version of the row it is for. So a row with blobs also gets a new
// ack token, and an effect counts only once the peer has echoed that token; mu is held.
func (o *outbound) setRequired(it *waiter, c *jobs.Changed) {
	it.rank, it.bytes = c.Job.Rank, 0
	for _, content := range c.Contents() {
		it.bytes += content.Size
	}
	isFromPeer := c.Via != (jobs.ID{}) && c.Via == o.requesterBoot // already applied at the peer, so not sent back
	it.hasBlobs = it.bytes > 0 && !isFromPeer
	if it.bytes > 0 { // publish sets dueToken later, so that one reply carries both the token and the row
		o.ackToken++
		it.ackToken = o.ackToken
	}
}

// isAwaitingBlobs reports whether the peer has the row but not yet its blobs; mu
// is held.
func (o *outbound) isAwaitingBlobs(it *waiter) bool {
	return it.hasBlobs && !it.both && o.state.peerCursor.Covers(it.lseq)
}

// SetLSeq sets the lseq of the i-th row of a wait, for a row that the write left unchanged. Call SetLSeq
// before Await for each row that existed already.
func (o *outbound) SetLSeq(w *Wait, i int, at jobs.LSeq) {
	if w.items == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	it := &w.items[i]
	if it.ended || it.lseq >= at {
		if it.lseq < at && it.bytes != 0 { // the peer confirmed an earlier lease renewal, not this write
			it.both = false
		}
		return
	}
	o.waiters.move(it, at)
	it.ackToken = o.issueToken() // require a new request: a delayed one may be from before the peer's disk was replaced
}

// Drop removes the i-th row from a wait, because nothing was written for it.
func (o *outbound) Drop(w *Wait, i int) {
	if w.items == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiters.end(&w.items[i], false)
}

// Cancel ends a wait whose write failed.
func (o *outbound) Cancel(w *Wait) {
	if w.items == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range w.items {
		o.waiters.end(&w.items[i], false)
	}
}

// timedOut records that a wait has timed out.
func (o *outbound) timedOut(w *Wait) {
	o.mu.Lock()
	defer o.mu.Unlock()
	// A slow blob transfer must not end sync, which would make writes of hash jobs local too.
	if w.reason == "" && slices.ContainsFunc(w.items, func(it waiter) bool { return !it.ended && !o.isAwaitingBlobs(&it) }) {
		o.mon.count.timeouts.Add(1)
		o.state.timeouts++
		if o.state.update(o.now(), o.head()) {
			o.leaveSync()
		}
	}
}

// Confirmed reports, without blocking, whether a wait has ended, and whether the peer has confirmed all of its rows.
func (o *outbound) Confirmed(w *Wait) (both, decided bool) {
	if w.items == nil {
		return false, true
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range w.items {
		if !w.items[i].both {
			return false, w.pending == 0
		}
	}
	return true, true
}

// TimeOut is like Await, but does not block: it behaves as if the timeout had just expired.
func (o *outbound) TimeOut(w *Wait, ack jobs.Ack) []jobs.Durability {
	if w.items != nil {
		o.timedOut(w)
	}
	return o.finishWait(w, ack)
}

// finishWait removes a wait and returns its outcome.
func (o *outbound) finishWait(w *Wait, ack jobs.Ack) []jobs.Durability {
	if w.items == nil {
		return []jobs.Durability{{Reason: w.reason}}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	reason := w.reason
	switch {
	case reason != "":
	case ack == jobs.AckLocal:
		reason = reasonAckLocal
	default:
		reason = reasonTimeout
	}
	out := make([]jobs.Durability, len(w.items))
	for i := range w.items {
		it := &w.items[i]
		o.waiters.end(it, it.both)
		out[i] = jobs.Durability{Both: it.both}
		if !it.both {
			out[i].Reason = reason
			if reason == reasonTimeout && o.isAwaitingBlobs(it) {
				out[i].Reason = reasonContent
			}
		}
	}
	return out
}

// release confirms all rows that the peer's cursor covers; mu is held.
func (o *outbound) release(c jobs.Cursor) {
	ws := &o.waiters
	var later []*waiter // rows that cannot be confirmed yet, for example because the backfill has not reached them
	for len(ws.heap) > 0 && ws.heap[0].lseq <= max(c.At, c.BackAt) {
		it := ws.heap[0]
		if !it.hasBlobs && c.Covers(it.lseq) && it.ackToken <= o.ackedToken {
			o.state.timeouts = 0
			ws.end(it, true)
			continue
		}
		heap.Pop(&ws.heap)
		later = append(later, it)
	}
	for _, it := range later {
		heap.Push(&ws.heap, it)
	}
}

// leaveSync ends all waits as local: the session has left sync; mu is held.
func (o *outbound) leaveSync() {
	reason := o.state.reason()
	for _, first := range o.waiters.byID {
		for it := first; it != nil; {
			next := it.next
			it.w.reason = reason
			o.waiters.end(it, false)
			it = next
		}
	}
}

// move changes the lseq of a waiter.
func (ws *waiters) move(it *waiter, at jobs.LSeq) {
	if it.ended {
		return
	}
	it.lseq = at
	if it.heapIndex < 0 {
		heap.Push(&ws.heap, it)
	} else {
		heap.Fix(&ws.heap, it.heapIndex)
	}
}

// end removes a waiter, and completes its Wait if it was the last one.
func (ws *waiters) end(it *waiter, both bool) {
	if it.ended {
		return
	}
	it.ended, it.both = true, both
	if it.heapIndex >= 0 {
		heap.Remove(&ws.heap, it.heapIndex)
	}
	if first := ws.byID[it.id]; first == it {
		if it.next == nil {
			delete(ws.byID, it.id)
		} else {
			ws.byID[it.id] = it.next
		}
	} else {
		for p := first; p != nil; p = p.next {
			if p.next == it {
				p.next = it.next
				break
			}
		}
	}
	it.w.pending--
	if it.w.pending == 0 {
		close(it.w.done)
	}
}

// waiterHeap orders waiters by the lseq of their row.
type waiterHeap []*waiter

func (h waiterHeap) Len() int           { return len(h) }
func (h waiterHeap) Less(i, j int) bool { return h[i].lseq < h[j].lseq }
func (h waiterHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

// Push and Pop are for container/heap.
func (h *waiterHeap) Push(x any) {
	it := x.(*waiter) //nolint:forcetypeassert // only move and release push
	it.heapIndex = len(*h)
	*h = append(*h, it)
}

func (h *waiterHeap) Pop() any {
	old := *h
	it := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	it.heapIndex = -1
	return it
}
