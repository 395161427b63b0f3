package sim

import (
	"slices"

	"workmanager/jobs/replica"
)

// This file injects faults into the simulation of program jobs: cut links, crashes, lost disks and damaged blobs.
// A retired job is one that ended before the floor; see isRetired.

func (w *programWorld) toggleLinks(n *programNode) {
	switch {
	case w.link != [2]bool{true, true}:
		w.link = [2]bool{true, true}
	case w.rng.IntN(3) > 0:
	case w.rng.IntN(3) == 0:
		w.link[n.i] = false
		w.stats.Faults[faultOneWay]++
	default:
		w.link = [2]bool{}
		w.stats.Faults[faultCut]++
	}
	w.tracef("links %v", w.link)
}

func (w *programWorld) crash(n *programNode) {
	if n.up {
		w.stats.Faults[faultCrash]++
		w.tracef("%v crashes", n)
		n.kill()
	}
}

// restart starts a stopped node, and checks that the crash lost no row and no blob.
func (w *programWorld) restart(n *programNode) {
	if n.up {
		n = n.peer()
	}
	if n.up {
		return
	}
	w.tracef("%v starts", n)
	was := n.shadow // the rows committed, with all blobs, before the crash
	n.start()
	for _, j := range w.jobs {
		if was[j.id] != nil && n.row(j.id) == nil && !w.isRetired(j) {
			w.violate("crash", j, "%v lost the job or its blobs in a crash", n)
		}
	}
}

func (w *programWorld) takeBackup(n *programNode) {
	if n.up {
		if n.backup != nil {
			n.backup.drop()
		}
		n.backup = n.disk.copy()
	}
}

// replaceDisk wipes a node's disk or restores a backup. It does nothing unless both nodes have caught up, since it could
// otherwise lose a last copy.
func (w *programWorld) replaceDisk(n *programNode) {
	p := n.peer()
	if !n.isCaughtUp || !p.isCaughtUp {
		return
	}

	if n.up {
		n.kill()
	}
	w.recordDiskFault(n)

	if n.backup != nil && w.rng.IntN(2) == 0 {
		w.tracef("%v is restored", n)
		w.stats.Faults[faultRestored]++
		n.disk.drop()
		n.disk, n.backup = n.backup, nil
		if w.chance(0.5) { // the backup lacks some files
			for _, j := range w.jobs {
				for _, c := range slices.Concat(j.inputs, j.unique[:2]) {
					if w.chance(0.1) {
						n.disk.deleteBlob(blobOf(c))
					}
				}
			}
		}
	} else {
		w.tracef("%v is wiped", n)
		w.stats.Faults[faultWiped]++
		n.disk.drop()
		n.disk = w.newDisk()
	}

	n.start()
	if w.chance(0.5) {
		n.kill()
	}
}

// recordDiskFault records, for the final checks, the possible loss of anything on a node's disk.
func (w *programWorld) recordDiskFault(n *programNode) {
	p := n.peer()
	n.diskFaults, n.isCaughtUp = n.diskFaults+1, false
	for _, j := range w.jobs {
		r := p.row(j.id)
		peerHasRow := r != nil || p.rows.Parked(j.id)
		j.survivorHasRow = j.survivorHasRow && peerHasRow
		if n.row(j.id) != nil && (r == nil || r.Job.Missing) {
			if j.isAcked && !w.isRetired(j) { // a client was told that both nodes have the job
				w.violate("loss", j, "acknowledged as both, but lost with the disk of %v", n)
			}
			j.mayBeLost, j.survivorHasRow = true, peerHasRow
		}
	}
}

// corruptFile deletes or corrupts a blob under a running node, which must notice on the next read.
func (w *programWorld) corruptFile(n *programNode) {
	r := w.pickRow(n, false)
	if !n.up || !n.isCaughtUp || !n.peer().isCaughtUp || r == nil || len(r.Contents()) == 0 {
		return
	}

	c := r.Contents()[w.rng.IntN(len(r.Contents()))]
	b := n.rows.file(c)
	if b == nil {
		return
	}

	w.tracef("%v loses a file of job %d", n, w.index(r.Job.ID))
	w.stats.Faults[faultFileDamaged]++
	w.recordDiskFault(n)
	if w.chance(0.3) {
		n.disk.deleteBlob(c)
	} else {
		n.disk.overwriteBlob(c, w.corruptBytes(b))
	}

	n.crashIn = 0 // cancels a scheduled crash
	offer, err := n.rows.Offer(ctx, replica.Want{ID: r.Job.ID, Sum: c.Sum, Size: c.Size})
	if err != nil || offer.Body != nil || n.rows.file(c) != nil {
		w.violate("bytes", w.job(r.Job.ID), "%v keeps or serves a damaged file; error %v", n, err)
	}
	n.reloadShadow()
}

// corruptBytes returns b truncated to half, or with one bit flipped.
func (w *programWorld) corruptBytes(b []byte) []byte {
	if w.chance(0.5) {
		return b[:len(b)/2]
	}
	b = slices.Clone(b)
	b[len(b)-1] ^= 0x80
	return b
}
