package hashlease

import (
	"math"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
)

// A worker that crashes with many hash jobs is weak evidence against any single job.
// Usually the machine is at fault, and repeated crashes would fail all its jobs.
// So each worker name counts only once against a job (toward failing the job), and gets fewer jobs after
// repeated crashes.

// crash is a worker's most recent crash.
type crash struct {
	at    time.Time
	held  int // leases that the worker held when it crashed
	times int // consecutive crashes, each within crashTTL of the previous
}

// crashTTL is how long a crash is remembered.
const crashTTL = time.Minute

// soloLossesPerBlame is an exception to counting each worker once. Of the repeated crashes in which a worker held only
// this job, every soloLossesPerBlame-th counts against the job. Otherwise a job that crashes the only worker
// would never fail.
const soloLossesPerBlame = 5

// stableWorkerName returns the part of a worker's identity that is the same across restarts.
func stableWorkerName(worker string) string { return quarantine.SubjectOf(worker).Worker }

// recordLoss records that the job's worker crashed. alone means that the worker held no other job.
func (e *entry) recordLoss(worker string, alone bool) {
	p, name := e.ensureHistory(), stableWorkerName(worker)
	if e.progress.Done > e.start.Done { // the job advanced under this lease, so earlier crashes are forgotten
		p.lostBy, p.soloLosses = nil, 0
	}
	again := slices.Contains(p.lostBy, name)
	if !again {
		p.lostBy = append(p.lostBy, name)
	} else if alone {
		p.soloLosses++
	}
	p.blamed = !again || alone && p.soloLosses%soloLossesPerBlame == 0
}

// Blamed reports whether the latest crash of a worker that held the job counts toward failing the job.
func (t *Table) Blamed(id jobs.ID) bool {
	e := t.entries[id]
	return e != nil && e.leaseHistory != nil && e.leaseHistory.blamed
}

// recordCrash records that a worker crashed while holding held leases.
func (t *Table) recordCrash(now time.Time, worker string, held int) {
	for name, c := range t.crashes {
		if now.Sub(c.at) >= crashTTL {
			delete(t.crashes, name)
		}
	}
	c := t.crashes[stableWorkerName(worker)]
	t.crashes[stableWorkerName(worker)] = crash{now, held, c.times + 1}
}

// maxNewLeases returns how many more jobs a worker may lease. After two recent crashes a
// worker may hold half as many as at its last crash; otherwise there is no limit.
func (t *Table) maxNewLeases(now time.Time, worker string) int {
	if len(t.crashes) == 0 {
		return math.MaxInt
	}
	c := t.crashes[stableWorkerName(worker)]
	if c.times < 2 || now.Sub(c.at) >= crashTTL {
		return math.MaxInt
	}
	return max(c.held/2, 1) - len(t.holders[worker])
}
