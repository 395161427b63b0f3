package hashjobs

import (
	"hash/crc32"
	"time"

	peersync "workmanager/sync"
	"workmanager/sync/wire"
)

// Load reports how busy this node is. Remaining is in hash iterations; Rate and Incoming are iterations per second;
// Done and Arriving are jobs per 1,000 s. FreeLanes is the workers' cores minus their leases.
func (l *leaser) Load() peersync.Load {
	localCounts, f := l.store.JobTable.CountsOf(l.node), l.meter.lastFlow()
	disk := l.store.JobTable.Disk()
	storage := wire.StorageWorks
	if disk.Short {
		storage = wire.StorageFails
	}
	isBehind := l.pair.Behind() != nil

	l.mu.Lock()
	defer l.mu.Unlock()
	load := peersync.Load{
		Leased: int64(l.table.Leased()), Remaining: localCounts.Remaining, Storage: storage, IsFull: disk.Full != nil, IsDiskSlow: l.store.JobTable.IsDiskSlow(),
		Rate: int64(min(f.Iterations, 1<<62)), Done: int64(f.Completed * 1000), Arriving: int64(f.Arriving * 1000), Incoming: int64(min(f.Incoming, 1<<62)),
	}
	if l.fleetState != nil {
		load.Fleet = l.fleetState()
	}

	d := l.loadDetails()
	load.Unsaved = d.unsaved
	load.LongestLeft, load.JobRate = d.longestLeft, d.jobRate
	load.Waiting = max(localCounts.Open-load.Leased, 0)

	// A node that is behind grants no leases, so it reports no workers and no heads. The peer then takes over the jobs.
	if isBehind {
		return load
	}

	load.Heads = new(l.table.Heads())
	load.WorkerHashes = d.workerHashes
	for key, s := range l.workers {
		cores := int64(max(s.worker.Cores, 1))
		load.Workers += cores
		if isDraining, _ := l.roster.Draining(s.worker); isDraining {
			continue
		}
		load.FreeLanes += max(cores-int64(l.table.LeasesOf(key)), 0)
	}
	return load
}

// loadDetails is the part of a Load that is too costly to compute after every commit.
type loadDetails struct {
	at                            time.Time
	unsaved, longestLeft, jobRate uint64
	workerHashes                  []uint32
}

const loadDetailsTTL = 50 * time.Millisecond

// loadDetails scans the leases and the workers, unless it has just done so. l.mu must be held.
func (l *leaser) loadDetails() loadDetails {
	now := l.now()
	if now.Sub(l.lastDetails.at).Abs() < loadDetailsTTL {
		return l.lastDetails
	}
	longest, rate := l.table.Longest()
	d := loadDetails{at: now, unsaved: l.table.Unsaved().Clamp(), longestLeft: longest, jobRate: uint64(min(rate, 1<<62))}
	for _, s := range l.workers {
		if s.worker.Instance != "" {
			d.workerHashes = append(d.workerHashes, WorkerHash(s.worker.Name, s.worker.Instance))
		}
	}
	l.lastDetails = d
	return d
}

// WorkerHash identifies a worker in Load.WorkerHashes.
func WorkerHash(name, instance string) uint32 {
	return crc32.ChecksumIEEE([]byte(name + "/" + instance))
}
