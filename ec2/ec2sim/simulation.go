package ec2sim

import (
	"cmp"
	"container/heap"
	"fmt"
	"math"
	"math/rand"
	"slices"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/placement"
)

// This file runs the jobs and the workers in virtual time, which is in seconds.

type job struct {
	at, began, remaining float64
	kind                 int
}

type machine struct {
	ec2.Instance
	launched              float64
	leasedAt              time.Time // start of the first job
	running               []*job
	turn                  int // the worker with the lowest turn has waited longest for a job
	idleFrom, idleTimeout float64
	isBooted, isDraining  bool
}

// queue is a priority queue. The lowest key comes first, and equal keys keep their order.
type queue[T any] struct {
	items []*item[T]
	added int
}

type item[T any] struct {
	key   float64
	order int
	value T
}

func (q *queue[T]) Len() int { return len(q.items) }
func (q *queue[T]) Less(i, j int) bool {
	a, b := q.items[i], q.items[j]
	if a.key != b.key {
		return a.key < b.key
	}
	return a.order < b.order
}
func (q *queue[T]) Swap(i, j int) { q.items[i], q.items[j] = q.items[j], q.items[i] }
func (q *queue[T]) Push(x any)    { q.items = append(q.items, x.(*item[T])) }
func (q *queue[T]) Pop() any {
	x := q.items[len(q.items)-1]
	q.items = q.items[:len(q.items)-1]
	return x
}

func (q *queue[T]) add(key float64, value T) {
	q.added++
	heap.Push(q, &item[T]{key, q.added, value})
}

func (q *queue[T]) take() *item[T] { return heap.Pop(q).(*item[T]) }

type simulation struct {
	load         Workload
	rule         Rule
	now          float64
	rng          *rand.Rand
	events       queue[func()]
	nextDecision float64

	queue                  queue[*job]
	queuedSizes, openSizes jobs.Sizes
	arrived                jobs.Work
	kinds                  [2]kindStats

	all, alive []*machine // oldest first
	justEnded  []ec2.Instance
	turns      int

	scheduler *ec2.Scheduler
	history   []pastDecision // earlier decisions, for a rule that uses them

	latencies  []float64
	lastJobEnd float64
	result     Result
}

type pastDecision struct {
	at   float64
	want int
}

// Run runs the workload under the rule, with boot times and instance IDs drawn from the seed.
func Run(load Workload, rule Rule, seed int64) Result { return simulate(load, rule, seed).result }

func simulate(load Workload, rule Rule, seed int64) *simulation {
	w := &simulation{load: load, rule: rule, rng: rand.New(rand.NewSource(seed)), nextDecision: rule.First}
	w.scheduleArrival(0)
	for w.now < horizon && !w.isDone() {
		if w.events.Len() > 0 && w.events.items[0].key <= w.nextDecision {
			e := w.events.take()
			w.now = e.key
			e.value()
		} else {
			w.now = w.nextDecision
			w.nextDecision += rule.Tick
			rule.decide(w)
			for _, m := range w.alive {
				w.scheduleIdleEnd(m)
			}
		}
		w.assignJobs()
	}
	for _, m := range w.alive {
		w.bill(m, rule.Tail)
	}
	slices.Sort(w.latencies)
	for _, l := range w.latencies {
		w.result.Mean += l / float64(len(w.latencies))
	}
	w.result.P95 = percentile(w.latencies, 0.95)
	w.result.Stranded = float64(len(load.At) - len(w.latencies))
	return w
}

// isDone reports whether all jobs have ended and the cost is known. A rule may still launch for the jobs that it expects,
// so an empty fleet is watched for ten minutes.
func (w *simulation) isDone() bool {
	if len(w.latencies) < len(w.load.At) {
		return false
	}
	isSettled := len(w.alive) == 0 && w.now > w.lastJobEnd+600
	return isSettled || w.rule.Tail > 0
}

func (w *simulation) after(seconds float64, do func()) { w.events.add(w.now+seconds, do) }

// toTime converts a simulated time. Simulated minutes begin at whole minutes.
func toTime(s float64) time.Time { return time.Unix(86400, int64(s*1e9)).UTC() }

// scheduleArrival schedules the arrival of the workload's jobs from index i on.
func (w *simulation) scheduleArrival(i int) {
	if i == len(w.load.At) {
		return
	}
	w.events.add(w.load.At[i], func() {
		for ; i < len(w.load.At) && w.load.At[i] == w.now; i++ {
			c := &job{at: w.now, remaining: w.load.Cost[i]}
			if w.load.Second > 0 && i >= w.load.Second {
				c.kind = 1
			}
			w.arrived = w.arrived.Add(uint64(c.remaining * scale))
			w.enqueue(c)
		}
		if w.rule.Event && len(w.alive) == 0 {
			w.nextDecision = min(w.nextDecision, w.now+1)
		}
		w.scheduleArrival(i)
	})
}

func (w *simulation) enqueue(c *job) {
	key := c.at
	if w.load.isHash() && w.rule.Drain > 0 {
		key = c.remaining
		if c.remaining > w.rule.Drain {
			key -= horizon
		}
	}
	w.queue.add(key, c)
	w.kinds[c.kind].queued++
	w.queuedSizes.Add(uint64(c.remaining * scale))
}

// assignJobs starts queued jobs on the workers that wait for one.
func (w *simulation) assignJobs() {
	for w.queue.Len() > 0 {
		var best *machine
		for _, m := range w.alive {
			if !w.isWaiting(m) {
				continue
			}
			if best == nil || w.isPreferred(m, best) {
				best = m
			}
		}
		if best == nil {
			return
		}
		w.startJob(best)
	}
}

func (w *simulation) isWaiting(m *machine) bool {
	if !m.isBooted || m.isDraining || len(m.running) == w.load.slots() {
		return false
	}
	return w.rule.Poll == 0 || len(m.running) > 0
}

// isPreferred reports whether a gets a job before b. Hash jobs can move, so the nodes do not pack them.
func (w *simulation) isPreferred(a, b *machine) bool {
	if w.load.isHash() || !w.rule.packs {
		return a.turn < b.turn
	}
	return placement.Compare(placement.Worker{Name: a.ID, Running: len(a.running)}, placement.Worker{Name: b.ID, Running: len(b.running)}) < 0
}

// beginWait puts a worker behind all others that wait for a job.
func (w *simulation) beginWait(m *machine) {
	w.turns++
	m.turn = w.turns
}

func (w *simulation) startJob(m *machine) {
	c := w.queue.take().value
	w.kinds[c.kind].queued--
	w.queuedSizes.Sub(uint64(c.remaining * scale))
	c.began = w.now
	m.running = append(m.running, c)
	m.leasedAt = cmp.Or(m.leasedAt, toTime(w.now))
	w.beginWait(m)
	w.after(c.remaining, func() { w.finishJob(m, c) })
}

func (w *simulation) finishJob(m *machine, c *job) {
	i := slices.Index(m.running, c)
	if i < 0 {
		return // the job was requeued
	}
	if len(m.running) == w.load.slots() {
		w.beginWait(m)
	}
	m.running = slices.Delete(m.running, i, i+1)
	w.kinds[c.kind].add(c.remaining)
	w.latencies = append(w.latencies, w.now-c.at)
	w.lastJobEnd = w.now
	if len(m.running) == 0 {
		w.markIdle(m)
	}
}

func (w *simulation) markIdle(m *machine) {
	m.idleFrom = w.now
	w.scheduleIdleEnd(m)
	if m.isDraining {
		w.terminate(m)
	} else if w.rule.Poll > 0 {
		w.poll(m)
	}
}

func (w *simulation) poll(m *machine) {
	switch {
	case m.State.Dead():
	case w.queue.Len() > 0:
		w.startJob(m)
	default:
		w.after(w.rule.Poll, func() { w.poll(m) })
	}
}

// scheduleIdleEnd ends a worker whose idle timeout expires before the next decision, unless it gets a job first.
func (w *simulation) scheduleIdleEnd(m *machine) {
	from := m.idleFrom
	end := from + m.idleTimeout
	if !m.isBooted || len(m.running) > 0 || m.idleTimeout == 0 || end > w.nextDecision {
		return
	}
	w.after(max(end-w.now, 0), func() {
		if len(m.running) == 0 && m.idleFrom == from {
			w.terminate(m)
		}
	})
}

// launch launches up to n workers, for a rule without slots.
func (w *simulation) launch(n int) {
	for range min(n, MaxAlive-len(w.alive)) {
		w.launchInto(ec2.Slot{})
	}
}

func (w *simulation) launchInto(s ec2.Slot) ec2.Instance {
	id := fmt.Sprintf("i-%017x", w.rng.Int63()) // random as on EC2, because placement compares names
	m := &machine{launched: w.now, idleTimeout: w.rule.Idle}
	m.Instance = ec2.Instance{ID: id, State: ec2.Running, Offer: s.Offer, Slot: s.Slot, Gen: s.Gen, LaunchedAt: toTime(w.now)}
	w.all, w.alive = append(w.all, m), append(w.alive, m)
	w.result.Launches++
	w.result.Peak = max(w.result.Peak, float64(len(w.alive)))
	w.after(cmp.Or(w.rule.Boot, minBoot+w.rng.Float64()*(maxBoot-minBoot)), func() {
		m.isBooted = true
		w.beginWait(m)
		w.markIdle(m)
	})
	return m.Instance
}

// terminate ends a worker, and requeues its jobs. Hash jobs keep their progress.
func (w *simulation) terminate(m *machine) {
	if m.State.Dead() {
		return
	}
	m.State = ec2.Terminated
	w.alive = slices.DeleteFunc(w.alive, func(x *machine) bool { return x == m })
	w.justEnded = append(w.justEnded, m.Instance)
	w.bill(m, 0)
	for _, c := range m.running {
		done := w.now - c.began
		if !m.isDraining {
			done -= lostOnRequeue
		}
		if w.load.isHash() {
			c.remaining = max(0, c.remaining-max(0, done))
		}
		w.result.Moved++
		w.enqueue(c)
	}
	m.running = nil
}

func (w *simulation) bill(m *machine, tail float64) {
	w.result.Dollars += Price / 3600 * max(minBilled, math.Ceil(w.now-m.launched+tail))
}

func (w *simulation) running() int {
	n := 0
	for _, m := range w.alive {
		n += len(m.running)
	}
	return n
}
