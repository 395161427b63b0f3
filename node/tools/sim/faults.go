package sim

import (
	"time"
)

func (w *world) crash(n *node) {
	if !n.up {
		return
	}
	w.stats.Faults[faultCrash]++
	w.traceNodeEvent("crash", n.i)
	n.kill()
}

// start starts a stopped node: n, or its peer if n is up.
func (w *world) start(n *node) {
	if n.up {
		n = n.peer()
	}
	if n.up {
		return
	}
	w.traceNodeEvent("start", n.i)
	n.start()
}

func (w *world) takeBackup(n *node) {
	if !n.up {
		return
	}
	if n.backup != nil {
		n.backup.drop()
	}
	n.backup = n.storage.copy()
}

// replaceDisk wipes a node's disk or restores a backup. It does nothing unless the peer has everything that the node has, so that
// no job acknowledged as durable on both nodes is lost.
func (w *world) replaceDisk(n *node) {
	if !w.hasAllPeerRows(n.peer()) {
		return
	}

	if n.up {
		n.kill()
	}
	n.storage.drop()
	for i := range n.shadow { // ended rows below the peer's floor were due for deletion, so count them as dropped, not lost
		if p := &n.shadow[i]; p.exists && p.job.Ended() && p.job.Key().Before(n.peer().floor) {
			w.jobs[i].isDropped[n.i] = true
		}
	}

	n.lastLSeq, n.floor = 0, time.Time{}
	n.diskFaults++
	for _, c := range w.clients { // a restored disk may have no record of which results were dropped
		c.missed = c.missed[:0]
	}
	n.damaged = true
	clear(n.shadow)

	if n.backup != nil && w.rng.IntN(2) == 0 {
		w.traceNodeEvent("restored", n.i)
		w.stats.Faults[faultRestored]++
		n.storage, n.backup = n.backup, nil
		n.start()
	} else {
		w.traceNodeEvent("wiped", n.i)
		w.stats.Faults[faultWiped]++
		n.storage = w.newStorage()
		n.start()
	}

	for i, j := range w.jobs {
		if j.isAckedBoth && !n.peer().shadow[i].exists && !n.shadow[i].exists && !j.isDropped[0] && !j.isDropped[1] {
			w.violate("I1", j, "acknowledged as both, but lost with the disk of %v", n)
		}
	}

	if w.chance(0.5) {
		n.kill()
	}
}

func (w *world) slowDown(n *node) {
	n.slowUntil = w.t + 100_000 + w.rng.Int64N(1_000_000)
	w.stats.Faults[faultSlow]++
}
