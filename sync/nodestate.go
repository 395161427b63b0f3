package sync

import (
	"cmp"
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// State says whether a node may make decisions from its own copy of the jobs.
type State uint8

// The states of a node.
const (
	// StateCurrent is the state of a node that follows its peer, whatever the lag, or has no peer.
	StateCurrent State = iota
	// StateBehind lasts from a start, a pause of the process or a failure to store the peer's rows, until the peer's
	// feed is read to its end; see also rejoin and AwaitPeer. Jobs that look queued may have ended, so the node leaves
	// decisions to its peer.
	StateBehind
	// StateAlone is the state of a node that cannot get a more recent copy of the jobs, and so decides from its own copy,
	// as during a network partition. It lasts until each node has read the other's feed to its end.
	StateAlone
)

// String returns the state's name as status shows it.
func (s State) String() string {
	return [...]string{"current", "behind", "alone"}[s]
}

const (
	// maxBehindWait bounds how long a request for a lease waits at a node that is behind.
	maxBehindWait = 10 * time.Second
	// maxRejoinWait bounds the wait for the peer's echo, which never comes if the link works only one way.
	maxRejoinWait = 2 * time.Second
	// briefCatchUp is how long a node may be behind before clients do better at its peer.
	briefCatchUp = time.Second
)

// nodeState is the one function that decides the state; mu is held.
func (co *core) nodeState(now time.Time) State {
	co.notePause()
	switch {
	case !co.pair.Paired():
		return StateCurrent
	case co.isAlone():
		return StateAlone
	case co.state.isCutOff: // see AwaitPeer
		return StateBehind
	case co.hasFailedToStore(now):
		if co.peer.canPeerStore() {
			return StateBehind
		}
		return StateAlone
	case co.feedReader.progress == readingAfterStart, co.store.HasObsoleteRows():
		return StateBehind
	case co.feedReader.progress == readingAfterPause:
		return StateBehind
	case co.splitBrain.isOpen:
		return StateAlone
	}
	return StateCurrent
}

// AwaitPeer keeps the node behind instead of alone, until it has read the feed of any peer to its end. Behind gives the
// reason meanwhile. An empty reason ends the wait.
func (co *core) AwaitPeer(reason string) {
	co.updateState(func(time.Time) { co.awaitReason = reason })
}

// IsAwaitingPeer reports whether the wait of AwaitPeer lasts.
func (co *core) IsAwaitingPeer() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.awaitReason != "" && co.pair.Paired()
}

// isAlone reports whether the node has given up on its peer; mu is held.
func (co *core) isAlone() bool { return co.state.isCutOff && co.awaitReason == "" }

// readProgress is how far a node has read the peer's feed, and why it has not reached the end.
type readProgress uint8

const (
	readingAfterStart   readProgress = iota // the node is behind: it has not reached the end since it started
	readingAfterFailure                     // the node is behind: a commit of the peer's rows has failed or stalled
	readingAfterPause                       // the node is behind: this process has stood still
	awaitingPeer                            // the node has started without a peer
	readingAlone                            // the node serves requests while it reads
	readToEnd
)

// feedReader tracks this node's progress through the peer's feed. core.mu guards it.
type feedReader struct {
	progress  readProgress
	startedAt time.Time // when the latest commit of a chunk began
	err       error     // why the latest commit failed, or nil
	notBefore time.Time // the reply to an earlier request is stored, but is too old to show that the node has caught up
	rejoin    rejoin

	// The feed is read in passes. The current pass began at passFrom, and ends at passTo, the peer's head when it began.
	passFrom, passTo jobs.LSeq
}

// record notes the outcome of the commit of a chunk that was requested at askedAt. After a stall, the feed may have
// grown far beyond c.
func (in *feedReader) record(now, askedAt time.Time, c *jobs.Chunk, err error, isPeerBehind, isPeerRefilling bool) {
	in.err = err
	switch {
	case err != nil, now.Sub(in.startedAt) >= stallTimeout:
		in.progress = readingAfterFailure
	case askedAt.Before(in.notBefore) && !now.Before(in.notBefore): // now is earlier only if the clock was set back
	case !c.More && in.isReturning() && in.rejoin.step != rejoinHeard:
		in.rejoin.step = max(in.rejoin.step, rejoinAtEnd)
	case !c.More:
		in.progress = readToEnd
	case in.progress == awaitingPeer: // the new peer has jobs, so this node may be an empty replacement for a lost node
		in.progress = readingAfterStart
	case c.Next.Refilling() && !isPeerRefilling: // this node may lack most jobs, so only the peer may stop waiting
	case in.isBehind() && isPeerBehind && in.isFeedGrowingTooFast(c):
		in.progress = readingAlone // both nodes are behind; if both waited to reach the end, neither would ever serve
	}
	if !in.isBehind() {
		in.passFrom, in.passTo = 0, 0
	}
}

// rejoin is the end of the catch-up after a start or a pause. The peer decides alone until it has heard from this node,
// so the first end of its feed is not enough. This node then issues an ack token, which the peer echoes once it has
// finished those decisions. Only a read that is requested after the echo makes this node current.
//
// Waiting for the peer's StateAlone to end would not work, since that waits for this node.
type rejoin struct {
	step     rejoinStep
	token    uint64
	issuedAt time.Time
}

type rejoinStep uint8

const (
	rejoinReading rejoinStep = iota
	rejoinAtEnd
	rejoinAwaitingEcho
	rejoinHeard
)

// advanceRejoin is called before each request for the peer's feed; mu is held.
func (co *core) advanceRejoin(now time.Time) {
	r := &co.feedReader.rejoin
	switch r.step {
	case rejoinAtEnd:
		*r = rejoin{step: rejoinAwaitingEcho, token: co.out.issueToken(), issuedAt: now}
	case rejoinAwaitingEcho:
		if co.out.ackedToken >= r.token || now.Sub(r.issuedAt).Abs() >= maxRejoinWait {
			r.step = rejoinHeard
		}
	}
}

// isPeerBehindAtEnd reports whether the peer was sent the end of this node's feed, and yet is behind; mu is held.
func (co *core) isPeerBehindAtEnd(now time.Time) bool {
	isBehind := co.peer.load.IsBehind && !co.peer.load.IsStale
	return isBehind && co.state.isPeerResponsive(now) && co.out.hasSentEnd
}

// recordCutOff notes that the feed does not arrive. A node that has read it to the end before keeps serving when the
// peer returns, even after a pause: the peer is probably behind then, and neither would serve.
func (in *feedReader) recordCutOff(now time.Time) {
	switch in.progress {
	case readToEnd, readingAfterPause, readingAlone:
		in.progress = readingAlone
		in.notBefore = now // a reply may resume after the silence
	}
}

func (in *feedReader) isBehind() bool {
	return in.progress == readingAfterStart || in.progress == readingAfterFailure || in.progress == readingAfterPause
}

func (in *feedReader) isReturning() bool {
	return in.progress == readingAfterStart || in.progress == readingAfterPause
}

// isAwaitingEnd reports whether a reply that ends the feed would change the node's state, even if it has no rows. After
// a failure, such a reply does not prove that the disk works.
func (in *feedReader) isAwaitingEnd() bool {
	return in.isReturning() || in.progress == readingAlone
}

// isFeedGrowingTooFast reports whether c ends a pass during which the feed has grown by more than half of what the
// pass has read. Clients then submit about as fast as this node reads.
func (in *feedReader) isFeedGrowingTooFast(c *jobs.Chunk) bool {
	at, head := c.Next.At, c.Next.SeenHead
	if c.Reset {
		in.passTo = 0
	}
	if at < in.passTo {
		return false
	}
	isTooFast := in.passTo > 0 && head-at > (at-in.passFrom)/2
	in.passFrom, in.passTo = at, head
	return isTooFast
}

// storeFailure returns why this node does not store the peer's rows now, or ""; mu is held.
func (co *core) storeFailure(now time.Time) string {
	switch {
	case co.feedReader.err != nil:
		return co.feedReader.err.Error()
	case co.state.committing && now.Sub(co.feedReader.startedAt) >= stallTimeout:
		return "the disk does not respond"
	}
	return ""
}

// hasFailedToStore reports whether this node cannot store the peer's rows, or has not caught up since
// it could not; mu is held.
func (co *core) hasFailedToStore(now time.Time) bool {
	return co.feedReader.progress == readingAfterFailure || co.storeFailure(now) != ""
}

// splitBrain is a period during which the nodes made decisions independently. core.mu guards it.
type splitBrain struct {
	isOpen bool      // the period has begun, and has not ended
	head   jobs.LSeq // head of this node's feed when it last served without having read the peer's feed to the end
}

// refreshNodeState records the start and end of a split and of the peer's rejoin, and publishes a change of the state;
// mu is held.
func (co *core) refreshNodeState(now time.Time) {
	co.decisions.observePeer(now, co.isPeerBehindAtEnd(now))

	isCutOff := co.isAlone() && co.pair.Paired()
	if isCutOff {
		co.feedReader.recordCutOff(now)
	}
	switch {
	case isCutOff, co.feedReader.progress == readingAlone:
		co.splitBrain = splitBrain{isOpen: true, head: co.out.head()}
	case co.feedReader.progress == readToEnd && co.hasPeerReadToEnd():
		co.splitBrain = splitBrain{}
	}
	if state := co.nodeState(now); state != co.publishedState {
		co.mon.log.Info("node state", "is", state.String(), "was", co.publishedState.String())
		co.cancelStateCtx()
		co.publishState(now, state)
	}
}

// publishState records the new state, and creates the context that is cancelled when the state changes again; mu is held.
func (co *core) publishState(now time.Time, state State) {
	co.publishedState, co.publishedAt = state, now
	co.stateCtx, co.cancelStateCtx = context.WithCancel(context.Background())
}

// hasPeerReadToEnd reports whether the peer has reached the end of this node's feed since the
// split; mu is held.
func (co *core) hasPeerReadToEnd() bool {
	c := co.state.peerCursor
	return isAtEnd(c) && c.At >= co.splitBrain.head && !co.peer.load.IsBehind
}

// State returns the node's state.
func (co *core) State() State {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.nodeState(now)
}

// Behind returns nil unless the node is behind. The error gives the reason, and directs the client to the peer.
func (co *core) Behind() error {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	return co.behindError(now)
}

// Stale is Behind, but returns nil unless the node is behind because it could not store the peer's rows.
func (co *core) Stale() error {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.hasFailedToStore(now) {
		return nil
	}
	return co.behindError(now)
}

// IsCatchingUp reports whether this node has been behind for longer than briefCatchUp, beside a peer that serves. The end
// of a job reaches this node only after all earlier changes, so a client that waits for one does better at the peer.
func (co *core) IsCatchingUp() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.publishedState != StateBehind || now.Sub(co.publishedAt) <= briefCatchUp {
		return false
	}
	return co.state.isPeerResponsive(now) && !co.peer.load.IsBehind && !co.peer.load.IsStale
}

// IsRecovering reports whether a node that is behind has a reason other than a pause: a start, obsolete rows or a
// failure to store. A node that was alone before a pause has none until its peer returns.
func (co *core) IsRecovering() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	if co.state.wasCutOff {
		return false
	}
	return co.feedReader.progress == readingAfterStart || co.store.HasObsoleteRows() || co.hasFailedToStore(co.now())
}

// behindError is Behind with mu held.
func (co *core) behindError(now time.Time) error {
	if co.nodeState(now) != StateBehind {
		return nil
	}
	if err := co.peer.tooOldError(now); err != nil {
		return err
	}

	peer := "its peer"
	if name := co.store.Reading().Peer; name != "" {
		peer = "node " + name
	}
	if co.state.isCutOff {
		return jobs.Errorf(jobs.CodeUnavailable, "node %s leases no jobs until it has caught up with %s: %s", co.pair.me.Node, peer, co.awaitReason).Retry(time.Second)
	}
	problem := cmp.Or(co.storeFailure(now), "it is catching up")
	return jobs.Errorf(jobs.CodeUnavailable, "node %s leases no jobs and leaves decisions to %s, because it lacks that node's latest changes (%s); try again, or use that node",
		co.pair.me.Node, peer, problem).Retry(time.Second)
}

// AwaitCatchUp is Behind, but first waits up to wait, and at most 10 s, for the node to catch up. It does
// not wait at a node that cannot store the peer's rows, or once stop is closed.
func (co *core) AwaitCatchUp(ctx context.Context, wait time.Duration, stop <-chan struct{}) error {
	var timeout <-chan time.Time
	for {
		now := co.now()
		co.mu.Lock()
		err, cannotStore, changed := co.behindError(now), co.storeFailure(now) != "", co.stateCtx.Done()
		co.mu.Unlock()
		if err == nil || cannotStore || wait <= 0 {
			return err
		}
		if timeout == nil {
			timeout = time.After(min(wait, maxBehindWait))
		}
		select {
		case <-changed:
		case <-timeout:
			return co.Behind()
		case <-stop:
			return err
		case <-ctx.Done():
			return err
		}
	}
}

// IsFeedArriving reports whether frames of the peer's feed arrive, however slowly. The peer is then alive,
// even if a call to it times out.
func (co *core) IsFeedArriving() bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	return co.pair.Paired() && co.state.isFeedArriving()
}

// IsFollowing reports whether this node has read the peer's feed to its end, and has kept reading since.
// Its copy then differs from the peer's only by the lag and by parked rows.
func (co *core) IsFollowing() bool {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	isReading := co.feedReader.progress == readToEnd && co.storeFailure(now) == ""
	return isReading && !co.store.Reading().Cursor.Refilling() && co.nodeState(now) != StateBehind
}

// canPeerStore reports whether the peer, according to its own reports, can store rows; mu is held.
func (v *peerView) canPeerStore() bool {
	return v.load.Storage != wire.StorageFails
}

// addState adds to l whether this node is behind, and whether it stores the peer's rows.
func (co *core) addState(l *Load) {
	now := co.now()
	co.mu.Lock()
	defer co.mu.Unlock()
	isBehind := co.nodeState(now) == StateBehind
	l.IsBehind = isBehind
	l.IsStale = isBehind && co.hasFailedToStore(now)
	if co.storeFailure(now) != "" {
		l.Storage = wire.StorageFails
	}
}
