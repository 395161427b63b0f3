package store

import (
	"cmp"
	"container/list"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
)

// lacking is what is known of a parked version.
type lacking struct {
	jobs.Want                // the next content to ask for; its size is 0 before the first look
	all       []jobs.Content // that it names
	result    bool           // it is completed
}

// parked is the committed table of parked versions, as readers need it. Nothing that they ask
// for often costs more with many versions than with few. It is safe for concurrent use.
type parked struct {
	mu      sync.Mutex // guards the rest
	of      map[jobs.ID]*parkedJob
	order   list.List          // of *parkedJob, as they were parked
	names   map[jobs.Value]int // versions that name each content
	wanted  map[jobs.Value]*wantedContent
	classes [jobs.SizeClasses]list.List // of *wantedContent, as they came
	next    uint64
	bytes   int64 // of wanted
	results int
}

type parkedJob struct {
	*lacking
	first             jobs.Parking // as if it were the oldest
	inOrder, inWanted *list.Element
}

type wantedContent struct {
	size    int64
	by      list.List // of *parkedJob
	class   *list.List
	inClass *list.Element
}

func (p *parked) get(id jobs.ID) *lacking {
	p.mu.Lock()
	defer p.mu.Unlock()
	if j := p.of[id]; j != nil {
		return j.lacking
	}
	return nil
}

// change takes the changes of a commit; nil is parked no more.
func (p *parked) change(by map[jobs.ID]*lacking, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of, p.names, p.wanted = map[jobs.ID]*parkedJob{}, map[jobs.Value]int{}, map[jobs.Value]*wantedContent{}
	}
	var fresh []*lacking
	for id, l := range by {
		j := p.of[id]
		if j != nil {
			p.leave(j)
		}
		if l != nil {
			fresh = append(fresh, l)
		} else if j != nil {
			p.order.Remove(j.inOrder)
			delete(p.of, id)
		}
	}
	slices.SortFunc(fresh, func(a, b *lacking) int { return cmp.Or(cmp.Compare(a.LSeq, b.LSeq), compareIDs(a.ID, b.ID)) })
	for _, l := range fresh {
		j := p.of[l.ID]
		if j != nil && jobs.Broken(jobs.RuleParkedSince) {
			j.first.Oldest = p.next
		}
		if j == nil {
			j = &parkedJob{first: jobs.Parking{Oldest: p.next, Since: now, Boot: l.Boot, From: l.LSeq}}
			p.next++
			p.of[l.ID], j.inOrder = j, p.order.PushBack(j)
		}
		j.lacking = l
		p.enter(j)
	}
}

// enter counts the version of a job; p.mu is locked.
func (p *parked) enter(j *parkedJob) {
	for _, c := range j.all {
		p.names[c.Sum]++
	}
	if j.result {
		p.results++
	}
	c := p.wanted[j.Sum]
	if c == nil {
		c = &wantedContent{size: j.Size, class: &p.classes[j.SizeClass()]}
		p.wanted[j.Sum], c.inClass = c, c.class.PushBack(c)
		p.bytes += c.size
	}
	j.inWanted = c.by.PushBack(j)
}

// leave undoes enter.
func (p *parked) leave(j *parkedJob) {
	for _, c := range j.all {
		if p.names[c.Sum]--; p.names[c.Sum] == 0 {
			delete(p.names, c.Sum)
		}
	}
	if j.result {
		p.results--
	}
	c := p.wanted[j.Sum]
	if c.by.Remove(j.inWanted); c.by.Len() == 0 {
		c.class.Remove(c.inClass)
		delete(p.wanted, j.Sum)
		p.bytes -= c.size
	}
}

// named reports whether a parked version names a content: what has come of it stays.
func (p *parked) named(sum jobs.Value) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.names[sum] > 0
}

func (p *parked) hasResults() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.results > 0
}

func (p *parked) ids() []jobs.ID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Keys(p.of), compareIDs)
}

// lacking returns the parked versions that lack a content.
func (p *parked) lacking(sum jobs.Value) (ids []jobs.ID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.wanted[sum]; c != nil {
		for e := c.by.Front(); e != nil; e = e.Next() {
			ids = append(ids, e.Value.(*parkedJob).ID)
		}
	}
	return ids
}

func (p *parked) summary() (s jobs.Parking) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e := p.order.Front(); e != nil {
		s = e.Value.(*parkedJob).first
	}
	s.Jobs, s.Bytes, s.Next = len(p.of), p.bytes, p.next
	return s
}

// wants returns up to most contents of each class: the oldest and the newest in turns, since
// during a refill the newest are those that clients wait for.
func (p *parked) wants(most int) (out []jobs.Want) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.classes {
		class := &p.classes[c]
		front, back := class.Front(), class.Back()
		for i := range min(most, class.Len()) {
			e := front
			if i%2 == 0 {
				front = front.Next()
			} else {
				e, back = back, back.Prev()
			}
			if want := e.Value.(*wantedContent).by.Front().Value.(*parkedJob).Want; want.Size > 0 {
				out = append(out, want)
			}
		}
	}
	return out
}
