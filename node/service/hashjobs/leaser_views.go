package hashjobs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// leasedIDs returns the hash jobs that this node has leased.
func (l *leaser) leasedIDs() []jobs.ID {
	isBehind, now := l.pair.Behind() != nil, l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := l.table.LeasedIDs()
	// No lease expires while this node is behind. Omit the overdue ones, so that the peer takes over the jobs of dead
	// workers; see takeover.fromBehind.
	if isBehind {
		ids = slices.DeleteFunc(ids, func(id jobs.ID) bool { return l.table.IsOverdue(now, id) })
	}
	return ids
}

// viewJob adds the state of its lease to a job.
func (l *leaser) viewJob(j jobs.Job) jobs.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.table.View(j)
}

func (l *leaser) viewRows(page []jobs.Row) []jobs.View {
	out := make([]jobs.View, len(page))
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range page {
		out[i] = l.table.View(page[i].Job)
	}
	return out
}

// attemptsOf counts the leases of each job, including those that its row lacks.
func (l *leaser) attemptsOf(ids []jobs.ID) []uint32 {
	attempts := make([]uint32, len(ids))
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, id := range ids {
		attempts[i] = l.table.Attempts(id)
	}
	return attempts
}

// LeasedChains counts the leased hash jobs of this node and, if its load report is recent, of the peer.
func (l *leaser) LeasedChains() (n int64) {
	if p := l.pair.Peer(); p.LoadFresh {
		n = p.Load.Leased
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return n + int64(l.table.Leased())
}

// addLeaseStats sets the fields of s that come from the lease table.
func (l *leaser) addLeaseStats(s *Stats) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.Leased, s.Unsaved = l.table.Leased(), l.table.Unsaved()
	s.LongestLeft, s.JobRate = l.table.Longest()
}

// sumWorkers sums this node's workers. The rate of a worker with leases at both nodes is divided between them.
func (l *leaser) sumWorkers() (t workerTotals) {
	atPeer := l.peerSummary.latest().Workers
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, k := range l.workers {
		t.cores += max(k.worker.Cores, 1)
		if n := l.table.LeasesOf(key); n > 0 {
			t.rate += k.worker.Rate * float64(n) / float64(n+atPeer[key].Leases)
		}
	}
	return t
}

// OldestWaiting returns when the oldest waiting job of this node was submitted, or the zero time if none waits. The
// cost is linear in the jobs in memory.
func (l *leaser) OldestWaiting(ctx context.Context) (time.Time, error) {
	l.mu.Lock()
	at, complete := l.table.OldestWaiting(), !l.loader.window.moreOnDisk
	l.mu.Unlock()
	if complete {
		return at, nil
	}
	return l.store.JobTable.Oldest(ctx, l.node) // older jobs may wait on disk
}

func (l *leaser) summarize(ctx context.Context, _ struct{}) (summary, error) {
	oldest, err := l.OldestWaiting(ctx)
	return summary{l.now(), l.localWorkers(), oldest}, err
}

func (l *leaser) localWorkers() map[string]api.WorkerStatus {
	l.mu.Lock()
	defer l.mu.Unlock()
	workers := make(map[string]api.WorkerStatus, len(l.workers))
	for key, k := range l.workers {
		w := &k.worker
		workers[key] = api.WorkerStatus{
			Name: w.Name, Instance: w.Instance, Node: l.node, Cores: max(w.Cores, 1), Lanes: w.Lanes, Leases: l.table.LeasesOf(key),
			Rate: w.Rate, Kernel: w.Kernel, Version: w.Version, SeenAt: k.at.UTC(),
		}
	}
	return workers
}

// pairWorkers lists each worker of either node once, with its latest report and its leases at both.
func (l *leaser) pairWorkers() []api.WorkerStatus {
	workers := l.localWorkers()
	for key, w := range l.peerSummary.latest().Workers {
		if local, ok := workers[key]; ok {
			leases := w.Leases + local.Leases
			if local.SeenAt.After(w.SeenAt) {
				w = local
			}
			w.Node, w.Leases = "", leases
		}
		workers[key] = w
	}
	return slices.SortedFunc(maps.Values(workers), func(a, b api.WorkerStatus) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Instance, b.Instance))
	})
}
