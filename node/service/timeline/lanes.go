package timeline

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"strings"

	"workmanager/web/api"
)

const (
	// Beyond maxHosts, the remaining hosts share the group otherHosts. Beyond maxLanes, attempts
	// overlap.
	maxHosts, maxLanes = 500, 20_000
	otherHosts         = "other hosts"
	unknownWorker      = "unnamed worker"
	// maxLostLanes bounds a worker's lanes for lost attempts. A killed run loses hundreds of leases
	// whose programs never started.
	maxLostLanes = 4
	// slotJitter is the overlap, in seconds, that a worker's consecutive attempts in a slot may show: a
	// start is known only relative to the lease, which takes time to reach the worker.
	slotJitter = 0.5
)

// lane is a row of attempts that do not overlap.
type lane struct {
	slot   int
	end    float64 // end of the last attempt
	worker string  // worker of the last attempt

	host, index int // set by assignLanes at the end
}

// laneHeap is a heap of the lanes of a slot, by end. A slot has several lanes if invocations overlap.
type laneHeap []*lane

func (t laneHeap) Len() int           { return len(t) }
func (t laneHeap) Less(i, j int) bool { return t[i].end < t[j].end }
func (t laneHeap) Swap(i, j int)      { t[i], t[j] = t[j], t[i] }
func (t *laneHeap) Push(l any)        { *t = append(*t, l.(*lane)) }
func (t *laneHeap) Pop() any          { panic("lanes are never removed") }

// lostSlot is the key of the laneHeap for lost attempts without a slot.
const lostSlot = -1

// group is the lanes of a host, or of a worker whose host is unknown.
type group struct {
	lanes     []*lane
	laneHeaps map[int]*laneHeap // by slot; 0 for attempts without one
}

// laneAssigner assigns attempts to lanes.
type laneAssigner struct {
	groups map[string]*group
	lanes  int
}

// assignLanes sets the host and lane of items, which are sorted by start, and returns the hosts.
func assignLanes(items []item) []api.TimelineHost {
	p := laneAssigner{groups: map[string]*group{}}
	lanes := make([]*lane, len(items))
	var unplaced []int
	for i := range items {
		if it := &items[i]; it.State == Running && it.Host == "" {
			unplaced = append(unplaced, i)
		} else {
			lanes[i] = p.assignLane(it, cmp.Or(it.Host, it.Worker, unknownWorker))
		}
	}

	// A worker reports host and slot when an attempt ends. Until then any of its idle lanes will do.
	idle, hostOf := p.slotsByWorker()
	for _, i := range unplaced {
		it := &items[i]
		if workerLanes := idle[it.Worker]; len(workerLanes) > 0 && workerLanes[0].end <= it.start+slotJitter {
			lanes[i], idle[it.Worker] = workerLanes[0], workerLanes[1:]
		} else {
			lanes[i] = p.assignLane(it, cmp.Or(hostOf[it.Worker], it.Worker, unknownWorker))
		}
	}

	hosts := p.numberLanes()
	for i, l := range lanes {
		items[i].host, items[i].lane = l.host, l.index
	}
	return hosts
}

// slotsByWorker returns the lanes whose slot is known, keyed by the worker of their last attempt and sorted by end. It
// also returns each worker's host.
func (p *laneAssigner) slotsByWorker() (lanes map[string][]*lane, hosts map[string]string) {
	lanes, hosts = map[string][]*lane{}, map[string]string{}
	for name, g := range p.groups {
		for _, l := range g.lanes {
			if l.slot > 0 {
				lanes[l.worker], hosts[l.worker] = append(lanes[l.worker], l), max(hosts[l.worker], name)
			}
		}
	}
	for _, workerLanes := range lanes {
		slices.SortFunc(workerLanes, func(a, b *lane) int { return cmp.Compare(a.end, b.end) })
	}
	return lanes, hosts
}

// assignLane adds an attempt to a lane of the named group.
func (p *laneAssigner) assignLane(it *item, name string) *lane {
	slot := max(it.Slot, 0)
	if p.groups[name] == nil && len(p.groups) >= maxHosts-1 {
		name, slot = otherHosts, 0
	}

	g := p.groups[name]
	if g == nil {
		g = &group{laneHeaps: map[int]*laneHeap{}}
		p.groups[name] = g
	}

	key := slot
	if slot == 0 && it.State == Lost {
		key = lostSlot
	}
	t := g.laneHeaps[key]
	if t == nil && p.lanes >= maxLanes && len(g.lanes) > 0 {
		return g.lanes[len(g.lanes)-1]
	}
	if t == nil {
		t = &laneHeap{}
		g.laneHeaps[key] = t
	}

	if len(*t) > 0 {
		l, start := (*t)[0], it.start
		if slot > 0 && l.worker == it.Worker {
			start += slotJitter
		}
		if l.end <= start || p.lanes >= maxLanes || key == lostSlot && len(*t) == maxLostLanes {
			l.end, l.worker = max(l.end, it.end), it.Worker
			heap.Fix(t, 0)
			return l
		}
	}

	l := &lane{slot: slot, end: it.end, worker: it.Worker}
	heap.Push(t, l)
	g.lanes, p.lanes = append(g.lanes, l), p.lanes+1
	return l
}

// numberLanes sorts the groups by name and their lanes by slot, with unknown slots last.
func (p *laneAssigner) numberLanes() []api.TimelineHost {
	hosts := []api.TimelineHost{}
	for _, name := range slices.SortedFunc(maps.Keys(p.groups), compareNames) {
		lanes := p.groups[name].lanes
		slices.SortStableFunc(lanes, func(a, b *lane) int { return cmp.Compare(uint(a.slot-1), uint(b.slot-1)) })
		h := api.TimelineHost{Name: name, Slots: make([]int, len(lanes))}
		for i, l := range lanes {
			l.host, l.index, h.Slots[i] = len(hosts), i, l.slot
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// compareNames sorts node2 before node10.
func compareNames(a, b string) int {
	const digits = "0123456789"
	return cmp.Or(strings.Compare(strings.TrimRight(a, digits), strings.TrimRight(b, digits)), cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}
