package tasks

import (
	"context"
	"maps"
	"time"

	"workmanager/jobs"
	peersync "workmanager/sync"
)

// Leases travel with their rows, which takes a moment. For that moment a node claims a lease
// before it gives it: at itself, and at the peer if that has the say (see sync.Dispatcher).

const (
	// claimTTL is for how long a claim holds. If its node dies the job waits so long; if the
	// row needs longer the job may run twice.
	claimTTL = 5 * time.Second
	// exchangeInterval is how often the nodes tell each other of their workers and room, and
	// dispatchTTL for how long that counts.
	exchangeInterval = time.Second
	dispatchTTL      = 3 * exchangeInterval
	// retryFull is when a client may try again for which there was no room.
	retryFull = 10 * time.Second
)

type claim struct {
	jobs.Claim
	at time.Time
}

// Claim implements sync.Dispatcher.
func (t *Tasks) Claim(claims []jobs.Claim) []bool {
	first, now := make([]bool, len(claims)), t.cfg.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, c := range claims {
		was := t.claims[c.ID]
		if first[i] = c.Attempt > was.Attempt || jobs.Broken(jobs.RuleClaimOnce) || c.Holder != "" && c.Holder == was.Holder; first[i] {
			t.claims[c.ID] = claim{c, now}
		}
	}
	return first
}

func (t *Tasks) expireClaims() {
	now := t.cfg.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.claims, func(_ jobs.ID, c claim) bool { return now.Sub(c.at).Abs() > claimTTL })
}

// claim returns for each lease whether this node may give it.
func (t *Tasks) claim(ctx context.Context, claims ...jobs.Claim) []bool {
	first := t.Claim(claims)
	var asked []jobs.Claim
	var at []int
	for i, c := range claims {
		if first[i] {
			asked, at = append(asked, c), append(at, i)
		}
	}
	for k, passes := range t.pair.Claim(context.WithoutCancel(ctx), asked) {
		first[at[k]] = passes
	}
	return first
}

// mayLease reports whether a job that is ready here may not have ended at the peer, as far as
// that is known.
func (t *Tasks) mayLease(id jobs.ID) bool {
	return t.pair.MayLease() && !(t.cfg.Store.ParkedResult(id) && t.pair.MayTakeOver() == "")
}

// claimOwn takes the lease from those orders whose job is paused, whose worker is quarantined, or
// whose job the peer gives to another worker.
func (t *Tasks) claimOwn(ctx context.Context, batch []jobs.Order) error {
	if err := t.holdPaused(ctx, batch); err != nil {
		return err
	}
	var own []*jobs.Order
	var ids []jobs.ID
	for i := range batch {
		if o := &batch[i]; o.TTL > 0 && t.cfg.Workers.IsQuarantined(o.Worker) {
			o.TTL = 0
		} else if o.TTL > 0 && t.pair.Paired() {
			own, ids = append(own, o), append(ids, o.ID)
		}
	}
	known, err := t.cfg.Store.Tasks(ctx, ids)
	if err != nil {
		return err
	}
	var claims []jobs.Claim
	var of []*jobs.Order
	for _, o := range own {
		j, exists := known[o.ID]
		switch {
		case exists && !t.mayLease(o.ID), j.Phase == jobs.Leased && j.Worker != o.Worker:
			o.TTL = 0
		case j.Phase != jobs.Over:
			claims, of = append(claims, jobs.Claim{ID: o.ID, Attempt: j.Attempt + 1, Holder: o.Worker}), append(of, o)
		}
	}
	for i, first := range t.claim(ctx, claims...) {
		if !first {
			of[i].TTL = 0
		}
	}
	return nil
}

// mayAccept returns an error unless the peer is known to keep jobs of kinds. A node that has
// some refuses any other.
func (t *Tasks) mayAccept() error {
	s := t.cfg.Store
	keeps, said := t.pair.KeepsContents()
	switch {
	case !t.pair.Paired(), keeps, !said && (s.PeerKeepsContents() || s.KeepsKinds()):
		return nil
	case s.Reading().Peer == "":
		return jobs.Errorf(jobs.CodeUnavailable, "jobs of kinds are accepted once the other node has said that its release keeps them: %s", t.pair.Unasked()).Retry(time.Second)
	case !said: // as after a start with an empty disk: the peer's name is stored before its release
		return jobs.Errorf(jobs.CodeUnavailable, "node %s has not said yet that its release keeps jobs of kinds: %s; if it has an earlier one, upgrade the peer first", s.Reading().Peer, t.pair.Unasked()).Retry(time.Second)
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s was last seen with a release that keeps no jobs of kinds: upgrade the peer first", s.Reading().Peer).Retry(time.Minute)
}

// roomAtPeer returns an error if the peer has no room for the contents of the jobs. One that
// is away has no say.
func (t *Tasks) roomAtPeer(ctx context.Context, batch []jobs.Order) error {
	if !t.pair.Connected() {
		return nil
	}
	contents := map[jobs.Content]bool{}
	for i := range batch {
		if in := batch[i].Input; in != nil {
			contents[in.Content()] = true
		}
		for _, f := range batch[i].Files {
			contents[f.Upload.Content()] = true
		}
	}
	var need int64
	for c := range contents {
		if takes, err := t.cfg.Store.TakesRoom(c); err != nil {
			return err
		} else if takes {
			need += c.Size
		}
	}
	if _, fits := t.takeRoom(need); fits || t.exchange(ctx) != nil { // jobs may have ended there since
		return nil
	}
	if left, fits := t.takeRoom(need); !fits {
		return jobs.Errorf(jobs.CodeDiskFull, "there is no room for %s bytes at node %s, which keeps a copy: %s are left there; free some space or raise its --max-content-bytes, or wait until jobs have ended",
			jobs.Commas(need), t.cfg.Store.Reading().Peer, jobs.Commas(left)).Retry(retryFull)
	}
	return nil
}

// takeRoom takes n bytes of the peer's room, if they fit.
func (t *Tasks) takeRoom(n int64) (left int64, fits bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if fits = n <= t.peer.Room; fits {
		t.peer.Room -= n
	}
	return t.peer.Room, fits
}

// keepExchanging tells the peer of this node until ctx is done: at once when it is there, and
// then every exchangeInterval.
func (t *Tasks) keepExchanging(ctx context.Context) {
	tick := time.NewTicker(stepInterval / 2)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		t.mu.Lock()
		due := t.cfg.Now().Sub(t.peerAt).Abs() >= exchangeInterval
		t.mu.Unlock()
		if keeps, _ := t.pair.KeepsContents(); due && keeps && t.pair.Connected() {
			_ = t.exchange(ctx) // the session tells of a peer that does not answer
		}
	}
}

func (t *Tasks) exchange(ctx context.Context) error {
	ours, err := t.dispatch()
	if err != nil {
		return err
	}
	theirs, err := t.pair.Exchange(ctx, ours)
	if err == nil {
		t.learn(ctx, theirs)
	}
	return err
}

// Exchange implements sync.Dispatcher.
func (t *Tasks) Exchange(ctx context.Context, theirs peersync.Dispatch) (peersync.Dispatch, error) {
	t.learn(ctx, theirs)
	return t.dispatch()
}

func (t *Tasks) dispatch() (peersync.Dispatch, error) {
	room, err := t.cfg.Store.Room()
	d := peersync.Dispatch{TicketKeys: t.cfg.Store.TicketKeys(), Room: room, TakesRuns: true}
	for a, o := range t.ownOffers() {
		d.Workers = append(d.Workers, jobs.WorkerOffer{Kind: a.kind, Owner: a.owner, Worker: a.worker, Has: o.has, Unconfined: o.unconfined})
	}
	return d, err
}

func (t *Tasks) learn(ctx context.Context, theirs peersync.Dispatch) {
	if err := t.cfg.Store.TrustTicketKeys(ctx, theirs.TicketKeys); err != nil && ctx.Err() == nil {
		t.cfg.Log.Warn("the key of the peer's leases is not stored: after a restart it has to be told again", "err", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.peer, t.peerAt = theirs, t.cfg.Now()
}
