package sim

import (
	"encoding/binary"
	"fmt"
	"strings"

	"workmanager/jobs"
)

// job is the oracle's record of a job.
type job struct {
	i      int
	id     jobs.ID
	keyed  bool       // the job has an idempotency key, so a client may submit it again
	inputs []jobInput // more than one if the job's key was submitted with different inputs

	isAckedBoth  bool    // a write was acknowledged as durable on both nodes
	ended        bool    // the job has ended at some node
	isDropped    [2]bool // retention has dropped the job at node i
	faultsAtDrop int     // total disk faults when the nodes agreed on the floor that first dropped the job
	isPurgeAcked bool    // a purge was acknowledged as durable on both nodes
	diskFaults   int     // total disk faults when the purge was acknowledged
	isRecreated  bool    // a client has sent its key again after retention had dropped it somewhere
	retried      bool    // a client has retried the job
	timesCreated int     // times a submission has created the job's row
	isDelivered  bool    // a client has received the result from a consuming pull
}

// jobInput is the input and iteration count of a hash job.
type jobInput struct {
	v1         jobs.Value
	iterations uint64
}

// value returns the job's result. It is a cheap stand-in for the hash chain.
func (w jobInput) value() jobs.Value {
	if w.iterations == 1 {
		return w.v1
	}
	v := w.v1
	v[0] ^= 0x55
	binary.BigEndian.PutUint64(v[56:], w.iterations)
	return v
}

// hasCheckpoints reports whether a job with this input keeps checkpoints. It is derived from the input instead of a random
// number, so that older seeds produce the same events.
func (w jobInput) hasCheckpoints() bool { return w.v1[6]%3 == 0 && w.iterations > 10 }

// checkpoints returns the job's kept checkpoints with indexes in [from, to).
func (w jobInput) checkpoints(from, to int) (r jobs.Rungs) {
	for i := from; i < to; i++ {
		r = r.Add(jobInput{w.v1, uint64(1000 + i)}.value())
	}
	return r
}

func (j *job) inputIndex(v1 jobs.Value, iterations uint64) int {
	for k, w := range j.inputs {
		if w.v1 == v1 && w.iterations == iterations {
			return k
		}
	}
	return -1
}

func (w *world) job(id jobs.ID) *job {
	k := int(binary.BigEndian.Uint32(id[12:])) - 1<<20
	if k < 0 || k >= len(w.jobs) {
		w.violate("I3", nil, "a row of job %s, which was never submitted", id)
	}
	return w.jobs[k]
}

// newViolation returns a Violation of an invariant.
func (w *world) newViolation(invariant string, j *job, format string, args ...any) *Violation {
	v := &Violation{Seed: w.cfg.Seed, Step: w.step, Invariant: invariant, Detail: fmt.Sprintf(format, args...)}
	if j != nil {
		v.Job = j.id.String()
	}
	return v
}

// violate ends the simulation with a Violation.
func (w *world) violate(invariant string, j *job, format string, args ...any) {
	panic(w.newViolation(invariant, j, format, args...))
}

// totalDiskFaults returns the number of faults of both disks.
func (w *world) totalDiskFaults() int { return w.nodes[0].diskFaults + w.nodes[1].diskFaults }

// mustStayEnded reports whether it would be a violation for a job to be open again. That is so if retention has dropped the
// job, no client has resubmitted or retried it, and at most one disk has been wiped or restored since the nodes agreed on
// the floor. A second disk fault may lose the floor itself.
func (w *world) mustStayEnded(j *job) bool {
	isDropped := j.isDropped[0] || j.isDropped[1]
	return isDropped && w.totalDiskFaults() <= j.faultsAtDrop+1 && !j.isRecreated && !j.retried
}

// checkCommit checks a row that a node has committed.
func (w *world) checkCommit(n *node, c *jobs.Changed) {
	j := w.job(c.Job.ID)
	p := &n.shadow[j.i]
	w.hash(uint64(n.i)<<62 ^ uint64(j.i)<<40 ^ uint64(c.LSeq))

	if c.LSeq <= n.lastLSeq {
		w.violate("I8", j, "%v committed the job at lseq %d, after lseq %d", n, c.LSeq, n.lastLSeq)
	}
	n.lastLSeq = c.LSeq

	now := &c.Job
	if now.Purged && (now.V1 != jobs.Value{} || now.Result != jobs.Value{} || now.Checkpoint != jobs.Progress{} || now.Keep > 0 || now.Rungs != "" || now.Rank == jobs.Open) {
		w.violate("I16", j, "%v purged the job but keeps %+v", n, *now)
	}
	if !now.Purged {
		k := j.inputIndex(now.V1, now.Iterations)
		if k < 0 {
			w.violate("I5", j, "%v has the job with data that no client sent: %+v", n, *now)
		}
		if now.Rank == jobs.Completed && now.Result != j.inputs[k].value() {
			w.violate("I5", j, "%v shows a wrong result", n)
		}
		if kept := now.Rungs.Len(); kept > int(now.Keep) || now.Rungs != j.inputs[k].checkpoints(0, kept) {
			w.violate("I5", j, "%v keeps %d wrong checkpoints", n, kept)
		}
		if j.isPurgeAcked && w.totalDiskFaults() == j.diskFaults && !n.enqueuing {
			w.violate("I16", j, "%v has v1 again after a purge on both", n)
		}
	}
	if now.Rank == jobs.Open && now.Checkpoint.Done > 0 && now.Checkpoint.Done >= now.Iterations {
		w.violate("J2", j, "%v has a checkpoint at the end of the chain", n)
	}

	if p.exists {
		if m := jobs.Merge(p.job, *now); !m.Equal(*now) {
			w.violate("I5", j, "%v goes back from %+v to %+v", n, p.job, *now)
		}
		if !now.Ended() && now.GCAfter.After(p.job.GCAfter) {
			w.stats.Restamped++
		}
	} else if !now.Ended() && w.mustStayEnded(j) && !n.enqueuing {
		w.violate("I7", j, "%v reopened the job after retention dropped it: %+v", n, *now)
	}

	if now.Rank == jobs.Failed && strings.HasPrefix(now.Err, jobs.ObsoleteReason) {
		isOpenAtBoth := j.isAckedBoth && !j.ended
		if isOpenAtBoth || w.totalDiskFaults() == 0 {
			w.violate("I7", j, "%v failed a job that both nodes had open: %+v", n, *now)
		}
		j.ended = true
	}
	if now.Pulled && !j.isDelivered {
		w.violate("I18", j, "%v marked an undelivered result as pulled: %+v", n, *now)
	}

	if w.cfg.Trace != nil {
		w.tracef("    %s: %d at lseq %d: %v home %s/%d gc %v", n.name, j.i, c.LSeq, now.Rank, now.Home, now.OwnEpoch, now.GCAfter.Sub(base))
	}
	p.exists, p.lseq, p.job = true, c.LSeq, *now
}

// checkAcked checks a write that was acknowledged as durable on both nodes.
func (w *world) checkAcked(n *node, p *pendingAck, want *jobs.Job) {
	j := w.job(want.ID)
	j.isAckedBoth = true
	peer := n.peer()
	if p.operation == "purge" && !j.isPurgeAcked {
		j.isPurgeAcked, j.diskFaults = true, w.totalDiskFaults()
	}

	for _, x := range w.nodes {
		at := &x.shadow[j.i]
		if x == peer && (peer.diskFaults != n.servedFaults || peer.diskFaults != p.diskFaults) || j.isDropped[0] || j.isDropped[1] {
			continue // the node may have lost the row after confirming it
		}
		if want.Ended() && want.Key().Before(x.floor) {
			continue // the row is below the floor, so the node drops or ignores it
		}

		if !at.exists {
			w.violate("I1", j, "%v acknowledged %s as both, but the job is not at %v", n, p.operation, x)
		}
		if m := jobs.Merge(at.job, *want); !m.Equal(at.job) {
			w.violate("I1", j, "%v acknowledged %s of %+v as both, but %v has %+v", n, p.operation, *want, x, at.job)
		}
	}
}

// hasAllPeerRows reports whether a node holds all that its peer holds.
func (w *world) hasAllPeerRows(n *node) bool {
	floor := n.floor
	for i := range n.shadow {
		at, theirs := &n.shadow[i], &n.peer().shadow[i]
		if !theirs.exists {
			continue
		}
		if !at.exists {
			if theirs.job.Ended() && theirs.job.Key().Before(floor) {
				continue
			}
			return false
		}
		if m := jobs.Merge(at.job, theirs.job); !m.Equal(at.job) {
			return false
		}
	}
	return true
}

// checkExpired checks and records that node n has dropped count rows below its floor.
func (w *world) checkExpired(n *node, count int) {
	floor, _ := n.rows.Floor()
	expected := 0
	for i := range n.shadow {
		p := &n.shadow[i]
		if !p.exists || !p.job.Ended() || !p.job.Key().Before(floor) {
			continue
		}

		expected++
		j := w.jobs[i]
		if !j.ended {
			w.violate("I6", j, "%v dropped a job that never ended", n)
		}

		first := !j.isDropped[0] && !j.isDropped[1]
		if first {
			j.faultsAtDrop = n.faultsAtFloor
		}
		p.exists, j.isDropped[n.i] = false, true
		w.stats.Dropped++
		if w.cfg.Trace != nil {
			w.tracef("    %s: %d dropped", n.name, i)
		}

		// A client that has not seen the dropped result must get a cursor restart. That is not required after a disk
		// fault, because the wiped or restored node may ignore the row.
		if first && p.job.Rank == jobs.Completed && !p.job.Purged && w.totalDiskFaults() == n.faultsAtFloor {
			for _, c := range w.clients {
				c.recordDropped(j, n)
			}
		}
	}

	if expected != count {
		w.violate("I6", nil, "%v has dropped %d rows below its floor %v, want %d", n, count, floor.Sub(base), expected)
	}
}

// compareWithShadow compares a node's store with the rows that its commits reported.
func (w *world) compareWithShadow(n *node, invariant string) {
	extra := 0
	w.forEachRow(n, func(r *jobs.Row) {
		extra++
		j := w.job(r.Job.ID)
		p := &n.shadow[j.i]
		if !p.exists || !p.job.Equal(r.Job) || p.lseq != r.LSeq {
			w.violate(invariant, j, "%v has %+v, but its commits reported %+v", n, *r, *p)
		}
	})

	for i := range n.shadow {
		if n.shadow[i].exists {
			extra--
		}
	}
	if extra != 0 {
		w.violate(invariant, nil, "%v has %d rows more than its commits reported", n, extra)
	}
}

// forEachRow calls f with every row of a node's store.
func (w *world) forEachRow(n *node, f func(r *jobs.Row)) {
	q := jobs.FeedQuery{Rows: 1 << 20, Bytes: 1 << 30}
	for {
		c, err := n.rows.Feed(ctx, q)
		must(err)
		for i := range c.Rows {
			f(&c.Rows[i])
		}
		if q.Cursor = c.Next; !c.More {
			return
		}
	}
}

// client reads the results feed, switching between the nodes.
type client struct {
	w           *world
	i           int
	cursor      string
	at          *node
	diskFaults  int // total disk faults at the last read
	series      int // numbers the current series of reads; a change of node, a disk fault or a cursor restart starts a new one
	seen        []seenResult
	restartedAt int64 // when the client was last notified that its cursor had been restarted
	missed      []int // indexes of jobs dropped before the client saw their results, with no cursor restart since
}

// seenResult records which results of a job a client has seen: bit k stands for the job's k-th input.
type seenResult struct {
	inputs         byte
	inSeries       byte // like inputs, but counts only the reads of one series (see client.series)
	series         int
	isDropReported bool // a cursor restart has signaled that results were dropped, including this one
}

// read reads a page at a node.
func (c *client) read(n *node, limit int) (more bool) {
	w := c.w
	page, err := n.rows.Results(ctx, jobs.ResultsQuery{After: c.cursor, Limit: limit, PeerBoot: peerBoot(n.eng)})
	if err != nil {
		w.violate("I15", nil, "%v: %v", n, err)
	}

	if c.at != n || c.diskFaults != w.totalDiskFaults() || page.Restarted {
		c.series++
	}
	if page.Restarted {
		w.stats.Restarted++
		for _, i := range c.missed {
			c.seen[i].isDropReported = true // stays set even if the other node drops the result later
		}
		c.missed, c.restartedAt = c.missed[:0], w.t
	}

	c.at, c.diskFaults, c.cursor = n, w.totalDiskFaults(), page.Cursor
	w.stats.Results += len(page.Results)

	for i := range page.Results {
		r := &page.Results[i]
		j := w.job(r.ID)
		g := &c.seen[j.i]
		k := -1
		for x, wk := range j.inputs {
			if wk.iterations == r.Iterations && wk.value() == r.Value {
				k = x
			}
		}
		if k < 0 {
			w.violate("I5", j, "%v returned a wrong result", n)
		}

		if g.series != c.series {
			g.series, g.inSeries = c.series, 0
		}
		bit := byte(1) << k
		if g.inSeries&bit != 0 && len(j.inputs) == 1 && j.timesCreated == 1 && !j.isDropped[0] && !j.isDropped[1] {
			w.violate("I15", j, "%v returned the same result twice without a cursor reset", n)
		}
		g.inputs, g.inSeries = g.inputs|bit, g.inSeries|bit
	}

	w.hash(uint64(len(page.Results)) ^ 0xabc)
	if w.cfg.Trace != nil {
		w.tracef("%d %.2fs client %d reads at %s: %d results, more %v, restarted %v, cursor %s", w.step, float64(w.t)/1e6, c.i, n.name, len(page.Results), page.More, page.Restarted, c.cursor)
		for _, r := range page.Results {
			w.tracef("    result %d", w.job(r.ID).i)
		}
	}
	return page.More
}

// recordDropped is called for a result that node n was the first to drop. It adds the job to c.missed if the client has
// neither seen the result nor been told of the drop by a cursor restart.
func (c *client) recordDropped(j *job, n *node) {
	if c.cursor != "" && c.seen[j.i].inputs == 0 && !c.seen[j.i].isDropReported && c.restartedAt <= n.floorAt {
		c.missed = append(c.missed, j.i)
	}
}

// converge stops injecting faults, replicates until nothing changes and compares the two nodes.
func (w *world) converge() {
	w.traceEvent("rest")
	w.link = [2]bool{true, true}
	for _, n := range w.nodes {
		n.slowUntil, n.crashIn = 0, 0
		if !n.up {
			n.start()
		}
	}

	for len(w.net) > 0 {
		w.tick(20_000)
	}

	idleRounds := 0
	for round := 0; idleRounds < 3; round++ {
		if round == 400 {
			w.violate("I3", nil, "the nodes do not converge: %+v and %+v", w.nodes[0].rows.Reading(), w.nodes[1].rows.Reading())
		}
		w.tick(20_000)
		heads := [2]jobs.LSeq{w.nodes[0].lastLSeq, w.nodes[1].lastLSeq}
		done := true
		for _, n := range w.nodes {
			done = !w.exchange(n, 1000) && done
			w.expire(n)
		}
		if idleRounds++; !done || heads != [2]jobs.LSeq{w.nodes[0].lastLSeq, w.nodes[1].lastLSeq} {
			idleRounds = 0
		}
	}

	for _, n := range w.nodes {
		for _, p := range n.waits {
			p.until = 0
		}
		n.ackWrites(nil)
		w.compareWithShadow(n, "I3")
	}

	a, b := w.nodes[0], w.nodes[1]
	if fa, fb := a.floor, b.floor; !fa.Equal(fb) {
		w.violate("I3", nil, "floors %v and %v", fa.Sub(base), fb.Sub(base))
	}

	digest := w.cfg.SQLite || w.cfg.Seed%8 == 0
	var sum [2]int64
	for i, j := range w.jobs {
		x, y := &a.shadow[i], &b.shadow[i]
		if x.exists != y.exists || x.exists && !x.job.Equal(y.job) {
			w.violate("I3", j, "the rows differ after convergence\na %+v\nb %+v", *x, *y)
		}
		if x.exists && !x.job.Ended() && w.mustStayEnded(j) {
			w.violate("I7", j, "open again after retention dropped it: %+v", *x)
		}
		if digest && x.exists {
			sum[0], sum[1] = sum[0]+x.job.Hash(), sum[1]+y.job.Hash()
		}
		if j.isAckedBoth && !x.exists && !j.isDropped[0] && !j.isDropped[1] {
			w.violate("I1", j, "acknowledged as both, but on neither node")
		}
		if j.isPurgeAcked && x.exists && !x.job.Purged && w.totalDiskFaults() == j.diskFaults {
			w.violate("I16", j, "reappeared after a purge on both: %+v", *x)
		}
	}
	if sum[0] != sum[1] {
		w.violate("I3", nil, "equal rows, different digests")
	}

	w.clients = append(w.clients, &client{w: w, i: len(w.clients), seen: make([]seenResult, len(w.jobs))}) // add a client that starts only now
	for _, c := range w.clients {
		if !reachesEnd(w.rng, len(w.jobs), func(i, limit int) bool { return c.read(w.nodes[i], limit) }) {
			w.violate("I15", nil, "client %d changes nodes and does not reach the end of the results", c.i)
		}
		for i, j := range w.jobs {
			p := &a.shadow[i]
			if p.exists && p.job.Rank == jobs.Completed && !p.job.Purged && !c.seen[i].isDropReported && !j.isRecreated && c.seen[i].inputs&(1<<j.inputIndex(p.job.V1, p.job.Iterations)) == 0 {
				w.violate("I15", j, "client %d has followed the results to the end without seeing the job", c.i)
			}
		}
		for _, i := range c.missed {
			if c.seen[i].inputs == 0 && !a.shadow[i].job.Purged && !b.shadow[i].job.Purged && w.jobs[i].timesCreated <= 1 {
				w.violate("I15", w.jobs[i], "dropped before client %d saw it, without a cursor reset", c.i)
			}
		}
	}
}
