package sim

import (
	"slices"

	"workmanager/jobs"
)

func (w *kinds) toggle(n *keeper) {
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

func (w *kinds) crash(n *keeper) {
	if n.up {
		w.stats.Faults[faultCrash]++
		w.tracef("%v crashes", n)
		n.kill()
	}
}

// restart starts a node that is down. After a crash nothing is missing: no row without its
// contents, and no job that was accepted.
func (w *kinds) restart(n *keeper) {
	if n.up {
		n = n.peer()
	}
	if n.up {
		return
	}
	w.tracef("%v starts", n)
	was := n.shadow
	n.start()
	for _, j := range w.jobs {
		if was[j.id] != nil && n.row(j.id) == nil && !w.retired(j) {
			w.violate("crash", j, "%v has lost it by a crash, or its contents", n)
		}
	}
}

func (w *kinds) save(n *keeper) {
	if n.up {
		if n.backup != nil {
			n.backup.drop()
		}
		n.backup = n.on.copy()
	}
}

// damage takes a node's disk, or puts an older one in its place. Both have to be whole since
// the last damage: else what is on both disks may be on one.
func (w *kinds) damage(n *keeper) {
	p := n.peer()
	if !n.whole || !p.whole {
		return
	}
	if n.up {
		n.kill()
	}
	w.harm(n)
	if n.backup != nil && w.rng.IntN(2) == 0 {
		w.tracef("%v is restored", n)
		w.stats.Faults[faultRestored]++
		n.on.drop()
		n.on, n.backup = n.backup, nil
		if w.chance(0.5) { // not all files were in it
			for _, j := range w.jobs {
				for _, c := range slices.Concat(j.parts, j.own[:2]) {
					if w.chance(0.1) {
						n.on.lose(contentOf(c))
					}
				}
			}
		}
	} else {
		w.tracef("%v is wiped", n)
		w.stats.Faults[faultWiped]++
		n.on.drop()
		n.on = w.newDisk()
	}
	n.start()
	if w.chance(0.5) {
		n.kill()
	}
}

// harm notes that anything on a node's disk may be gone.
func (w *kinds) harm(n *keeper) {
	p := n.peer()
	n.hurt, n.whole = n.hurt+1, false
	for _, j := range w.jobs {
		r := p.row(j.id)
		heard := r != nil || p.rows.Parked(j.id)
		j.known = j.known && heard
		if n.row(j.id) != nil && (r == nil || r.Job.Missing) {
			if j.told && !w.retired(j) {
				w.violate("loss", j, "was answered as both, and is gone with the disk of %v", n)
			}
			j.excusable, j.known = true, heard
		}
	}
}

// rot takes or spoils a file under a running node, which finds that out when it is read.
func (w *kinds) rot(n *keeper) {
	r := w.pick(n, false)
	if !n.up || !n.whole || !n.peer().whole || r == nil || len(r.Contents()) == 0 {
		return
	}
	c := r.Contents()[w.rng.IntN(len(r.Contents()))]
	b := n.rows.file(c)
	if b == nil {
		return
	}
	w.tracef("%v loses a file of job %d", n, w.index(r.Job.ID))
	w.stats.Faults[faultFile]++
	w.harm(n)
	if w.chance(0.3) {
		n.on.lose(c)
	} else {
		n.on.spoil(c, w.garble(b))
	}
	n.crashIn = 0
	offer, err := n.rows.Offer(ctx, jobs.Want{ID: r.Job.ID, Sum: c.Sum, Size: c.Size})
	if err != nil || offer.Body != nil || n.rows.file(c) != nil {
		w.violate("bytes", w.job(r.Job.ID), "%v keeps or hands out a damaged file; error %v", n, err)
	}
	n.reread()
}

// garble returns half of the bytes, or all with a wrong one.
func (w *kinds) garble(b []byte) []byte {
	if w.chance(0.5) {
		return b[:len(b)/2]
	}
	b = slices.Clone(b)
	b[len(b)-1] ^= 0x80
	return b
}
