package store

import (
	"cmp"
	"container/list"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
)

// parkedInfo summarizes a parked version. Want.Boot identifies the peer process that sent the row, and Want.LSeq
// is the row's position in the peer's feed.
type parkedInfo struct {
	replica.Want                // the next blob to fetch; its size is 0 before the first check
	blobs        []jobs.Content // every blob that the version references
	isCompleted  bool
	isOpen       bool
	member       member // zero unless the job has a group
	runAt        time.Time
}

// parkedIndex mirrors the committed rows of the SQL table "parked" in memory, so that frequent queries cost the same
// however many versions are parked. parkedIndex is safe for concurrent use.
type parkedIndex struct {
	mu      sync.Mutex // guards the rest
	of      map[jobs.ID]*parkedJob
	order   list.List          // list of *parkedJob, oldest first
	refs    map[jobs.Value]int // reference count of each blob
	wanted  map[jobs.Value]*wantedBlob
	groups  map[groupKey]map[jobs.ID]*parkedInfo
	classes [replica.SizeClasses]list.List // lists of *wantedBlob by size class, oldest first
	next    uint64                         // sequence number of the next job to be parked
	bytes   int64                          // total size of the blobs in the map wanted
	results int                            // number of versions of completed jobs
}

// parkedJob is a job's entry in the parkedIndex. It keeps its position when a newer version replaces the parked one.
type parkedJob struct {
	*parkedInfo
	first             replica.Parking // the basis of parkedIndex.summary while this is the oldest parked job
	inOrder, inWanted *list.Element   // its elements in parkedIndex.order and wantedBlob.by
}

// wantedBlob is a missing blob that at least one parked version needs next.
type wantedBlob struct {
	size    int64
	by      list.List // list of the *parkedJob that wait for the blob
	class   *list.List
	inClass *list.Element
}

func (p *parkedIndex) get(id jobs.ID) *parkedInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	if j := p.of[id]; j != nil {
		return j.parkedInfo
	}
	return nil
}

// change applies the changes of a commit. A nil entry removes a job.
func (p *parkedIndex) change(by map[jobs.ID]*parkedInfo, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of, p.refs, p.wanted = map[jobs.ID]*parkedJob{}, map[jobs.Value]int{}, map[jobs.Value]*wantedBlob{}
		p.groups = map[groupKey]map[jobs.ID]*parkedInfo{}
	}

	var fresh []*parkedInfo
	for id, l := range by {
		j := p.of[id]
		if j != nil {
			p.removeVersion(j)
		}
		if l != nil {
			fresh = append(fresh, l)
		} else if j != nil {
			p.order.Remove(j.inOrder)
			delete(p.of, id)
		}
	}

	slices.SortFunc(fresh, func(a, b *parkedInfo) int { return cmp.Or(cmp.Compare(a.LSeq, b.LSeq), compareIDs(a.ID, b.ID)) })
	for _, l := range fresh {
		j := p.of[l.ID]
		if j == nil {
			j = &parkedJob{first: replica.Parking{Oldest: p.next, Since: now, Boot: l.Boot, From: l.LSeq}}
			p.next++
			p.of[l.ID], j.inOrder = j, p.order.PushBack(j)
		}
		j.parkedInfo = l
		p.addVersion(j)
	}
}

// addVersion adds a job's version to the counters. p.mu is held.
func (p *parkedIndex) addVersion(j *parkedJob) {
	for _, c := range j.blobs {
		p.refs[c.Sum]++
	}
	if j.isCompleted {
		p.results++
	}

	if group := j.member.group; j.member.exists() {
		if p.groups[group] == nil {
			p.groups[group] = map[jobs.ID]*parkedInfo{}
		}
		p.groups[group][j.ID] = j.parkedInfo
	}

	c := p.wanted[j.Sum]
	if c == nil {
		c = &wantedBlob{size: j.Size, class: &p.classes[j.SizeClass()]}
		p.wanted[j.Sum], c.inClass = c, c.class.PushBack(c)
		p.bytes += c.size
	}
	j.inWanted = c.by.PushBack(j)
}

// removeVersion undoes addVersion.
func (p *parkedIndex) removeVersion(j *parkedJob) {
	for _, c := range j.blobs {
		if p.refs[c.Sum]--; p.refs[c.Sum] == 0 {
			delete(p.refs, c.Sum)
		}
	}
	if j.isCompleted {
		p.results--
	}

	delete(p.groups[j.member.group], j.ID)
	if len(p.groups[j.member.group]) == 0 {
		delete(p.groups, j.member.group)
	}

	c := p.wanted[j.Sum]
	if c.by.Remove(j.inWanted); c.by.Len() == 0 {
		c.class.Remove(c.inClass)
		delete(p.wanted, j.Sum)
		p.bytes -= c.size
	}
}

// isReferenced reports whether a parked version references a blob, which must then be kept.
func (p *parkedIndex) isReferenced(sum jobs.Value) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refs[sum] > 0
}

func (p *parkedIndex) hasResults() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.results > 0
}

// hasMember reports whether any parked job of the group satisfies the predicate.
func (p *parkedIndex) hasMember(group groupKey, matches func(*parkedInfo) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.groups[group] {
		if matches(l) {
			return true
		}
	}
	return false
}

func (p *parkedIndex) ids() []jobs.ID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Keys(p.of), compareIDs)
}

func (p *parkedIndex) waitingFor(sum jobs.Value) (ids []jobs.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.wanted[sum]; c != nil {
		for e := c.by.Front(); e != nil; e = e.Next() {
			ids = append(ids, e.Value.(*parkedJob).ID)
		}
	}
	return ids
}

func (p *parkedIndex) summary() (s replica.Parking) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.order.Front(); e != nil {
		s = e.Value.(*parkedJob).first
	}
	s.Jobs, s.Bytes, s.Next = len(p.of), p.bytes, p.next
	return s
}

// wants returns up to limit missing blobs of each size class, alternating between the oldest and the
// newest, because while this node catches up with the peer, clients are waiting for the newest.
func (p *parkedIndex) wants(limit int) (out []replica.Want) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.classes {
		class := &p.classes[c]
		front, back := class.Front(), class.Back()
		for i := range min(limit, class.Len()) {
			e := front
			if i%2 == 0 {
				front = front.Next()
			} else {
				e, back = back, back.Prev()
			}
			if want := e.Value.(*wantedBlob).by.Front().Value.(*parkedJob).Want; want.Size > 0 {
				out = append(out, want)
			}
		}
	}

	return out
}
