package verify

import (
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
)

// This file records which worker reported which hash (a claim), so that a wrong hash leads to the faulty worker.
// That worker is quarantined, and the worker's other results are recomputed. A lease may continue the progress of
// earlier workers: hashlease.Origin.Trail lists the claims of those workers, and hashlease.Origin.Start is the progress at
// which the lease began. Start.Done is 0 if that is unknown.

const (
	maxRecords = 512 // worker records kept; beyond this, the least recently seen worker's is dropped
	// maxUncertainErrors is the number of wrong results with an unknown start value that quarantine
	// a worker. A single such result may be another worker's fault.
	maxUncertainErrors = 3
)

// workerRecord is a worker's history since this node started.
type workerRecord struct {
	key             string    // see jobs.Worker.Key
	checks          int       // initial reports checked, up to initialChecks
	uncertainErrors int       // wrong results whose start value is unknown; see maxUncertainErrors
	at              time.Time // when the worker was last seen
	lastResult      int64     // see result.number
}

// forgetResults makes all results of the worker too old to count.
func (r *workerRecord) forgetResults() { r.lastResult += maxReports }

func (v *Verifier) dropWorker(key string) {
	v.workers[key].forgetResults()
	delete(v.workers, key)
}

func (v *Verifier) worker(worker string) *workerRecord {
	r := v.workers[worker]
	if r == nil {
		if len(v.workers) >= maxRecords {
			oldest := ""
			for name, other := range v.workers {
				if oldest == "" || other.at.Before(v.workers[oldest].at) {
					oldest = name
				}
			}
			v.dropWorker(oldest)
		}
		r = &workerRecord{key: worker}
		v.workers[worker] = r
	}
	r.at = v.now()
	return r
}

// Completed records that a worker's value is being committed as a job's result. If a quarantined worker may have
// contributed, it returns the doubt that the same commit must store. It may be repeated, and does not block.
func (v *Verifier) Completed(worker string, j *jobs.Job, from *hashlease.Origin) *store.Doubt {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.history.add(result{id: j.ID, print: v.fingerprint(j.Result), displayFingerprint: quarantine.PrintOf(j.Result), from: from, worker: v.worker(worker)})

	isBarred := func(key string) bool { return v.rows[quarantine.SubjectOf(key)].Barred }
	if hasContributed(worker, from, isBarred) || v.hasMissedSweep(j, from) {
		d := store.Doubt{ID: j.ID, Since: v.lastQuarantine()}
		v.queueDoubts(d)
		return &d
	}
	if from != nil && from.Start.Done == 0 && v.rand.Float64() < v.rate { // the start is unknown, so sample the whole chain
		v.queueSuspect(j.ID)
	}
	return nil
}

// hasMissedSweep reports whether a job's value may build on progress that a sweep discards. The caller holds mu.
func (v *Verifier) hasMissedSweep(j *jobs.Job, from *hashlease.Origin) bool {
	if from != nil && from.Start.Done == 0 { // the lease is not from this table, so no rollback has ended it
		return j.Restarts > 0 || v.sweeps.confirmed < v.sweeps.learned
	}
	return v.sweeps.swept < v.sweeps.learned && from.HasUnknownAuthor()
}

// hasContributed reports whether a matching worker reported the value or the progress it builds on.
func hasContributed(worker string, from *hashlease.Origin, match func(worker string) bool) bool {
	return match(worker) || from != nil && slices.ContainsFunc(from.Trail, func(c hashlease.Claim) bool { return c.Worker != "" && match(c.Worker) })
}

// ValueClaims returns the claims that a worker makes by reporting the value of a job.
func (v *Verifier) ValueClaims(worker string, r *jobs.Report, from *hashlease.Origin) []claim {
	s := claim{worker: worker, start: 1, at: r.Iterations, result: v.fingerprint(r.Progress.Value), displayFingerprint: quarantine.PrintOf(r.Progress.Value)}
	return v.claimsFrom(s, from)
}

// claimsFrom returns the claims that led to the start of s, followed by s.
func (v *Verifier) claimsFrom(s claim, from *hashlease.Origin) []claim {
	if from == nil {
		return []claim{s}
	}
	var out []claim
	s.start, s.startFingerprint = from.Start.Done, v.fingerprint(from.Start.Value)
	for _, c := range from.Trail {
		out = append(out, v.claimOf(c))
	}
	return append(out, s)
}

// queueDoubts has jobs stored by the next Save, and then recomputed in the store's order. The caller holds mu.
func (v *Verifier) queueDoubts(doubts ...store.Doubt) {
	for _, d := range doubts {
		v.mark(d)
	}
	v.moreInStore = true
	v.signal()
}

// queueSuspect queues a routine check of a whole chain, which does not survive a restart. The caller holds mu.
func (v *Verifier) queueSuspect(id jobs.ID) {
	if v.byJob[id] != nil {
		return
	}
	if len(v.suspects) >= maxSuspects {
		oldest := v.suspects[0]
		v.suspects = slices.Delete(v.suspects, 0, 1)
		if v.byJob[oldest.id] == oldest {
			delete(v.byJob, oldest.id)
		}
		v.skipped.Add(1)
		v.moreInStore = true // a persisted entry is loaded again later
	}
	c := &check{reason: suspected, id: id}
	v.suspects, v.byJob[id] = append(v.suspects, c), c
	v.signal()
}

// claimsAboutJob returns the local workers' claims about a job's value and progress. The caller holds mu.
func (v *Verifier) claimsAboutJob(id jobs.ID, iterations uint64) []claim {
	var out []claim
	for r := range v.history.bucketOf(id).all() {
		if r.id == id {
			out = append(out, v.claimsFrom(claim{worker: r.worker.key, start: 1, at: iterations, result: r.print, displayFingerprint: r.displayFingerprint}, r.from)...)
		}
	}
	return out
}

func (v *Verifier) wasReportedHere(id jobs.ID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.claimsAboutJob(id, 0)) > 0
}

// handleWrongClaim handles a wrong claim, usually by quarantining the worker.
func (v *Verifier) handleWrongClaim(c *check, s claim) {
	id := c.id
	switch {
	case s.worker == "":
		return
	case s.uncertain: // the start value may have been wrong already
		v.mu.Lock()
		r := v.worker(s.worker)
		r.uncertainErrors++
		out := r.uncertainErrors >= maxUncertainErrors
		v.mu.Unlock()
		if !out {
			return
		}
	}
	if s.worker == v.node {
		v.mu.Lock()
		v.queueResultsOf(func(key string) bool { return key == s.worker }, v.now())
		v.mu.Unlock()
		v.selfCheck(id)
		return
	}
	q := quarantine.Record{ID: id, Done: s.at, Said: s.displayFingerprint, Reason: fmt.Sprintf("it reported a wrong value for job %s", id)}
	if i, ok := slices.BinarySearch(c.stops, s.at); ok {
		q.Right = quarantine.PrintOf(c.values[i])
	}
	v.quarantine(s.worker, q)
}

// doubtsAbout returns the recent results to which matching workers may have contributed. The caller holds mu.
func (v *Verifier) doubtsAbout(match func(worker string) bool, since time.Time) (doubts []store.Doubt) {
	for i := range v.history.buckets {
		for r := range v.history.buckets[i].all() {
			if hasContributed(r.worker.key, r.from, match) || r.from.HasUnknownAuthor() {
				doubts = append(doubts, store.Doubt{ID: r.id, Since: since})
			}
		}
	}
	return doubts
}

// queueResultsOf queues the results of doubtsAbout, and forgets the matching workers' results. The caller holds mu.
func (v *Verifier) queueResultsOf(match func(worker string) bool, since time.Time) {
	// No queued check may delay a result that consumers wait for. The stored ones are loaded again.
	for _, c := range v.suspects {
		if v.byJob[c.id] == c {
			delete(v.byJob, c.id)
		}
	}
	v.suspects = nil

	v.queueDoubts(v.doubtsAbout(match, since)...)
	for key, r := range v.workers {
		if match(key) {
			r.forgetResults()
		}
	}
}

// selfCheck tests this machine's SIMD hash kernels after the node's own worker or the verifier was wrong.
// A single error may be a bit flip, so the node's worker is quarantined only if the test fails.
func (v *Verifier) selfCheck(id jobs.ID) {
	if v.selfTest() {
		v.log.Error("this node's own worker was wrong, but its kernels compute correctly now: watch this machine", "worker", v.node, "job", id)
		return
	}
	v.quarantine(v.node, quarantine.Record{ID: id, Reason: "the kernels of this machine compute wrong values"})
}

const selfCheckIterations = 4096

// areKernelsCorrect compares the kernels with the standard library, using every SIMD lane.
func areKernelsCorrect() bool {
	e := hashchain.NewExecutor[int](0)
	for i := range e.Lanes() {
		e.Add(hashchain.Chain[int]{Tag: i, Done: 1, Iterations: selfCheckIterations, Value: hashchain.Value([]byte{byte(i)}, 1)})
	}
	for e.Active() > 0 {
		e.Advance(hashchain.Chunk)
		for _, c := range e.Done() {
			if c.Value != hashchain.Value([]byte{byte(c.Tag)}, selfCheckIterations) {
				return false
			}
		}
	}
	return true
}
