package hashjobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

const (
	// takeOverBatch bounds the jobs that join a reserve at once. Taking all would add to what the peer has to read.
	takeOverBatch = 1024
	// A dead peer may only be cut off, and a move would end its leases. So a reserve has few of its long jobs.
	longJobsPerCore   = 4
	longJobIterations = 1_000_000
	// restartGrace is how long the peer may be behind before a node without idle workers takes over any of its jobs.
	restartGrace = time.Second
	// refillInterval is how often a reserve that the workers do not use up looks for more jobs.
	refillInterval = 200 * time.Millisecond
	// maxRest bounds a rest, since takeoverInputs misses some changes, such as a lease of the peer that becomes overdue.
	maxRest = 5 * time.Second
)

// takeover leases in place of a peer that is dead or behind. It keeps the peer's oldest waiting jobs of each priority
// in the lease table, which then orders the jobs of both nodes. A fetch would not work, since a peer that is behind may
// lack the rows, or be unable to commit. Only the rebalancer uses it.
//
// Its rules are:
//   - A reserve is refilled once over half of it is leased, or after refillInterval if it has room.
//   - A dead peer loses no job to a node without workers. Otherwise a reserve has at most longJobsPerCore of its long
//     jobs per core, and the short jobs behind them.
//   - A peer that is behind keeps its running jobs. For restartGrace it keeps the others too, unless a worker is idle.
//     It keeps all while it rejoins.
//   - While the peer has jobs of a higher priority, a reserve gets only its share of long jobs.
//   - A takeover that has gained nothing rests: it reads nothing until one of its jobs is leased, the workers or the
//     peer's open jobs change, or maxRest has passed.
type takeover struct {
	*deps
	leases      leaseTaker
	reserves    [jobs.MaxPriority + 1]reserve
	behindSince time.Time // zero unless the peer is behind
	lead        float64   // iterations by which the long jobs of outranked priorities are ahead of their share
	rest        rest
}

// takeoverInputs is what decides whether a round can gain a job. It is known without a query.
type takeoverInputs struct {
	maxLong              int   // follows the workers' cores
	reserved             int   // jobs in all reserves
	peerOpen, peerLeased int64 // hash jobs
}

// rest tracks for how long the rounds have had the same inputs. A round that gains a job changes them.
type rest struct {
	inputs    takeoverInputs
	changedAt time.Time
	roundAt   time.Time // the last successful round with these inputs
}

// observe records the current inputs, and reports whether to skip the round.
func (r *rest) observe(now time.Time, inputs takeoverInputs) (isResting bool) {
	if inputs != r.inputs {
		*r = rest{inputs: inputs, changedAt: now}
		return false
	}
	// An earlier round may have skipped a reserve that was not due yet.
	hasTriedAll := r.roundAt.Sub(r.changedAt).Abs() >= refillInterval
	return hasTriedAll && now.Sub(r.roundAt).Abs() < maxRest
}

// reserve is the jobs of one priority that were taken over, and may still wait in the lease table.
type reserve struct {
	short, long []jobs.ID
	refilledAt  time.Time
	refilledTo  int // its size then
}

// fromDead refills the reserves for workers with the given number of cores.
func (t *takeover) fromDead(ctx context.Context, peer string, cores int) error {
	if cores == 0 {
		return nil
	}
	noneRunning := func() (map[jobs.ID]bool, error) { return nil, nil }
	return t.refill(ctx, peer, cores*longJobsPerCore, noneRunning)
}

// fromBehind refills the reserves. Jobs that are running at the peer stay there.
func (t *takeover) fromBehind(ctx context.Context, peer string, isIdle bool) error {
	now := t.now()
	if t.behindSince.IsZero() {
		t.behindSince = now
	}
	if !isIdle && now.Sub(t.behindSince).Abs() < restartGrace {
		return nil
	}

	running := sync.OnceValues(func() (map[jobs.ID]bool, error) { return t.runningAtPeer(ctx) })
	err := t.refill(ctx, peer, takeOverBatch, running)
	if errors.Is(err, peersync.ErrNoPeer) {
		return nil
	}
	return err
}

// refill runs a round, unless the takeover rests.
func (t *takeover) refill(ctx context.Context, peer string, maxLong int, running func() (map[jobs.ID]bool, error)) error {
	now, open := t.now(), t.store.JobTable.CountsOf(peer).Open
	inputs := takeoverInputs{maxLong: maxLong, reserved: t.leases.dropLeased(t.reserves[:]), peerOpen: open, peerLeased: t.pair.Peer().Load.Leased}
	if t.rest.observe(now, inputs) || open == 0 {
		return nil
	}

	if err := t.runRound(ctx, peer, maxLong, running); err != nil {
		return err
	}
	t.rest.roundAt = now
	return nil
}

// runRound adds the peer's oldest jobs to each reserve that is due. It skips the running ones, and lets a reserve have
// at most maxLong long jobs.
func (t *takeover) runRound(ctx context.Context, peer string, maxLong int, running func() (map[jobs.ID]bool, error)) error {
	table, now := t.store.JobTable, t.now()
	isOutranked := false
	for priority := jobs.MaxPriority; priority >= 0; priority-- {
		// A page continues into lower priorities, so its first job has the next priority that is in use.
		first, _, err := table.Open(ctx, peer, store.PlaceOf(priority), 1)
		if err != nil || len(first) == 0 {
			return err
		}
		priority = int(first[0].Priority)

		r := &t.reserves[priority]
		if r.isDue(now) {
			r.refilledAt, r.refilledTo = now, 0
			page, err := t.oldestWaiting(ctx, peer, priority, running)
			if err != nil {
				return err
			}
			if err := t.leases.takeOver(ctx, t.choose(r, page, maxLong, isOutranked), peer); err != nil {
				return fmt.Errorf("take over jobs of node %s: %w", peer, err)
			}
			r.refilledTo = r.size()
		}
		isOutranked = isOutranked || r.size() > 0
	}
	return nil
}

func (r *reserve) size() int { return len(r.short) + len(r.long) }

// isDue reports whether to refill the reserve: once the workers have leased over half of it, or after a while if it
// has room.
func (r *reserve) isDue(now time.Time) bool {
	if 2*r.size() < r.refilledTo {
		return true
	}
	hasRoom := r.size() <= takeOverBatch/2
	return hasRoom && now.Sub(r.refilledAt).Abs() >= refillInterval
}

// oldestWaiting returns up to takeOverBatch of the peer's open jobs of a priority that are not running.
func (t *takeover) oldestWaiting(ctx context.Context, peer string, priority int, running func() (map[jobs.ID]bool, error)) ([]jobs.Job, error) {
	isRunning, err := running()
	if err != nil {
		return nil, fmt.Errorf("list the leases of node %s: %w", peer, err)
	}
	page, _, err := t.store.JobTable.Open(ctx, peer, store.PlaceOf(priority), takeOverBatch+len(isRunning))
	page = slices.DeleteFunc(page, func(j jobs.Job) bool { return int(j.Priority) != priority || isRunning[j.ID] })
	return page[:min(len(page), takeOverBatch)], err
}

// choose adds jobs of a page to a reserve, and returns their IDs. It skips the long jobs beyond maxLong, so that a few
// waiting chains do not hide the short jobs behind them.
//
// A reserve is outranked while the peer has jobs of a higher priority. It then gets only its share of long jobs, which
// would otherwise occupy every lane in the moment between two refills of the higher reserve.
func (t *takeover) choose(r *reserve, page []jobs.Job, maxLong int, isOutranked bool) (ids []jobs.ID) {
	for i := range page {
		j := &page[i]
		work := float64(j.Remaining())
		switch {
		case work <= longJobIterations:
			r.short = append(r.short, j.ID)
		case len(r.long) >= maxLong, isOutranked && t.lead > 0:
			continue
		default:
			r.long = append(r.long, j.ID)
		}
		ids = append(ids, j.ID)

		if !isOutranked {
			t.lead = max(t.lead-work/hashlease.LowPriorityRatio, 0)
		} else if work > longJobIterations {
			t.lead += work
		}
	}
	return ids
}

// runningAtPeer returns the hash jobs that the peer has leased.
func (t *takeover) runningAtPeer(ctx context.Context) (map[jobs.ID]bool, error) {
	running := map[jobs.ID]bool{}
	page := peersync.LeasedPage{More: true}
	for page.More {
		var err error
		page, err = t.pair.Leased(ctx, nil, page.Until, takeOverBatch)
		if err != nil {
			return nil, err
		}
		for i := range page.Jobs {
			running[page.Jobs[i].ID] = true
		}
	}
	return running, nil
}
