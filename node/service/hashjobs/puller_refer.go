package hashjobs

import (
	"context"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/rights"
	"workmanager/node/service/commit"
	"workmanager/node/service/pull"
	peersync "workmanager/sync"
)

const (
	// maxPullWait is how long a pull waits for one of the nodes to catch up. It exceeds the time after which a node that
	// starts without its peer is alone.
	maxPullWait = 5 * time.Second
	// referralTimeout allows for a large answer on a slow link. A silent peer ends the query sooner.
	referralTimeout = 30 * time.Second
	// maxReferredResults bounds a consuming pull, whose holds are not renewed until the answer has reached the peer.
	maxReferredResults = 10_000
)

// pullQuery is a pull that a node refers to its peer.
type pullQuery struct {
	Top     int    `json:"top"`
	Consume bool   `json:"consume,omitempty"`
	Key     string `json:"key,omitempty"`
}

// referPull returns the peer's answer if this node is behind, and nil if this node answers the pull itself.
func (p *puller) referPull(ctx context.Context, query pullQuery) (*pull.Referral, error) {
	deadline := time.Now().Add(maxPullWait)
	for {
		behind := p.pair.Behind()
		if behind == nil {
			return nil, nil
		}

		answer, err := queryPeer[pull.Referral](ctx, p.pair, referralTimeout, peersync.PullTopic, query)
		if err == nil {
			return &answer, nil
		}

		if time.Now().After(deadline) || ctxtime.Sleep(ctx, stepInterval) != nil {
			p.log.Debug("cannot refer a pull to the peer", "err", err)
			return nil, behind
		}
	}
}

// servePull answers a pull that the peer has referred here.
func (p *puller) servePull(ctx context.Context, query pullQuery) (pull.Referral, error) {
	if err := p.pair.Behind(); err != nil {
		return pull.Referral{}, err
	}

	top := max(query.Top, 0)
	if !query.Consume {
		results, err := p.store.ResultQueue.Newest(ctx, rights.ViewOf(ctx), top)
		return pull.Referral{Results: results}, err
	}

	endDecision := p.pair.BeginDecision()
	defer endDecision()
	if p.isStopping() {
		return pull.Referral{}, commit.ErrStopping
	}

	a, err := p.pulls.Begin(ctx, min(top, maxReferredResults), query.Key)
	if err != nil {
		return pull.Referral{}, err
	}
	return a.Refer(), nil
}
