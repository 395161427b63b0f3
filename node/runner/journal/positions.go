package journal

// position locates a record in a peer's journal, and caches the fields that Outline needs.
type position struct {
	offset   int64
	peer     int32 // the index of the record's segment, usually in view.peers
	revision uint32
	job      Hash
	state    State
	hasInput bool
	isTaken  bool // this invocation has taken over the job
	isRead   bool // Peek or Take has returned the record
}

// replaces reports whether a record supersedes one that was read earlier. A Forgotten record has the revision of the
// record that it forgets, which may be in a newer segment.
func (at position) replaces(old position) bool {
	if at.revision != old.revision {
		return at.revision > old.revision
	}
	return old.state != Forgotten
}

// positions holds the latest record of each job, in the order in which the jobs first started. A resume looks them up in
// the same order, so find usually avoids the cache misses of a large map.
type positions struct {
	all   []position
	index map[Hash]int32
	next  int // index in all at which the next lookup is expected
}

// find returns the position of a job, or nil. The pointer is valid until the next call of add.
func (p *positions) find(job Hash) *position {
	if p.next < len(p.all) && p.all[p.next].job == job {
		p.next++
		return &p.all[p.next-1]
	}
	i, ok := p.index[job]
	if !ok {
		return nil
	}
	p.next = int(i) + 1
	return &p.all[i]
}

// add enters a record, unless its job has a later one.
func (p *positions) add(at position) {
	old := p.find(at.job)
	switch {
	case old == nil:
		if p.index == nil {
			p.index = map[Hash]int32{}
		}
		p.index[at.job] = int32(len(p.all))
		p.all = append(p.all, at)
	case at.replaces(*old):
		at.isTaken = old.isTaken
		*old = at
	}
}
