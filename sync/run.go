package sync

import (
	"context"
	"errors"
	"sync"
	"time"

	"workmanager/sync/wire"
)

const (
	// settledAge is how long a row is unchanged before it is compared.
	settledAge = time.Minute
	// roundsInterval is how often the engine checks whether a periodic task (a round) is due, such as raising the floor,
	// comparing rows or sharing quarantines.
	roundsInterval = 250 * time.Millisecond
)

// Run follows the peer, gossips and runs the rounds until ctx is done, and
// returns when all of that has ended. It may be called once.
func (e *Engine) Run(ctx context.Context) error {
	var all sync.WaitGroup
	var gossipErr error
	e.startCaching()
	all.Go(func() { e.cacheInputs(ctx) })
	all.Go(func() { e.tickLoop(ctx) })
	all.Go(func() { e.follower.follow(ctx) })
	all.Go(func() { e.fetchBlobs(ctx) })
	all.Go(func() { e.retryWrites(ctx) })
	all.Go(func() { e.announceEffects(ctx) })
	all.Go(func() { e.runPeriodicTasks(ctx) })
	all.Go(func() { e.receiveCopies(ctx) })

	if e.agent != nil {
		member, leave := context.WithCancel(ctx)
		defer leave()
		all.Go(func() { gossipErr = e.agent.Run(member) })
		all.Go(func() { e.sendCopies(member) })
		all.Go(func() {
			select {
			case <-member.Done():
			case <-e.twins.excluded: // another node has this node's name
				e.agent.SkipLeave()
				leave()
			}
		})
	}

	<-ctx.Done()
	all.Wait()
	e.net.client.CloseIdleConnections()
	return gossipErr
}

// Stop answers the peer's open long polls at once, and rejects later requests. Stop may be called
// once, before Run's context ends, so that the peer gets a response instead of a timeout.
func (e *Engine) Stop() {
	close(e.server.stop)
}

func (e *Engine) tickLoop(ctx context.Context) {
	e.setAwakeAt(e.systemNow())
	defer e.setAwakeAt(time.Time{})
	t := time.NewTicker(stepInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			e.Step()
		}
	}
}

// runPeriodicTasks periodically proposes floors, compares rows and stores the peer's addresses.
func (e *Engine) runPeriodicTasks(ctx context.Context) {
	t := time.NewTicker(roundsInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		e.mute()
		if err := e.follower.proposeFloor(ctx); err != nil && ctx.Err() == nil {
			if r, ok := errors.AsType[*wire.Refusal](err); ok {
				e.mon.log.Debug("no floor agreed", "reason", r.Error())
			} else {
				e.mon.warn("floor", "cannot agree on a retention floor; will retry", "err", err)
			}
		}
		if err := e.storePeerAddrs(ctx); err != nil && ctx.Err() == nil {
			e.mon.warn("peer", "cannot store the peer's address; will retry", "err", err)
		}
		if err := e.compareRound(ctx); err != nil && ctx.Err() == nil {
			e.mon.warn("compare", "cannot compare rows; will retry", "err", err)
		}
		if err := e.shareRound(ctx); err != nil && ctx.Err() == nil {
			e.mon.warn("quarantines", "cannot share quarantines; will retry", "err", err)
		}
	}
}

// mute silences gossip once the peer was found, if that is configured.
func (g *gossiper) mute() {
	if !g.cfg.Muted || g.agent == nil || g.store.Reading().API == "" {
		return
	}
	g.agent.Mute(true)
}
