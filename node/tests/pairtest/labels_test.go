package pairtest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
)

// Guarantee: kind-limits.
func TestPrograms_limitPerLabel(t *testing.T) {
	t.Parallel()
	runScenarios(t, labelScenarios)
}

// limitPerLabel sets a limit per label, and waits until both nodes apply it.
func (p *virtualPair) limitPerLabel(kind string, n int) {
	p.x.setLimit(jobs.KindLimit{Kind: kind, PerLabel: n})
	p.awaitFair(kind, true)
}

var labelScenarios = []scenario{
	{"workers at both nodes fill a label's slots, and no more", func(p *virtualPair) {
		p.limitPerLabel("busy", 2)
		p.x.submitLabelled("busy", 70, "a")
		starts, peak := p.work("busy", 300*time.Millisecond)
		p.require(peak == 2 && len(starts) >= 40, "%d jobs ran, at most %d together; want about 60 and 2", len(starts), peak)
	}, nil},

	{"a label that is full only at the peer does not pause the others", func(p *virtualPair) {
		for _, n := range p.nodes() {
			kind := "peer" + n.String()
			p.limitPerLabel(kind, 1)
			n.submitLabelled(kind, 1, "full")
			n.submitLabelled(kind, 20, "free")
			_, err := n.peer.tasks.Dispatcher.Admit(p.ctx, []replica.Permit{{ID: jobs.ID{1}, Kind: kind, Attempt: 1, LabelKey: store.LabelKeyOf("", "full")}}, nil)
			p.must(err)

			began := time.Now()
			started := n.runLabels(kind, 20, 1)
			p.require(!slices.Contains(started, "full") && time.Since(began) < time.Second, "%s started %q in %v", n, started, time.Since(began))
		}
	}, nil},

	{"versions share the limit, also after a restart", func(p *virtualPair) {
		p.limitPerLabel("shared", 2)
		p.x.submitLabelled("shared", 1, "a")
		p.x.submitLabelled("shared@2", 5, "a", "b")
		p.awaitFair("shared@2", true)
		p.x.leaseAll("shared", time.Hour, 1)
		p.y.leaseAll("shared@2", time.Hour, 3)
		for _, n := range p.nodes() {
			p.settle()
			n.restart()
		}
		p.settle()
		p.x.leaseAll("shared@2", time.Hour, 0)
	}, nil},

	{"an expired lease is not revived in a full label, and a submitter gets none", func(p *virtualPair) {
		p.limitPerLabel("late", 1)
		p.x.submitLabelled("late", 1, "a")
		expired := p.x.leaseAll("late", jobs.MinTaskLease, 1)[0]
		p.sleep(jobs.MinTaskLease + 5*time.Second)

		submit := func(key, label string) (ticket string) {
			spec := jobs.TaskSpec{ID: jobs.KeyID("", "late", key), Action: jobs.Action{Kind: "late"}, Tags: jobs.Tags{Label: label}, Worker: "s", TTL: time.Hour}
			out, err := single(p.y.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{spec}, jobs.AckDefault))
			p.must(err)
			return out.Ticket
		}
		p.require(submit("first", "a") != "" && submit("second", "a") == "" && submit("third", "b") != "", "want one submitter's lease for each label")
		out, err := p.x.tasks.Dispatcher.LeaseJob(p.ctx, jobs.KeyID("", "late", "second"), "s", time.Hour)
		p.require(err == nil && out.Ticket == "", "a lease by ID in a full label returned %q, %v", out.Ticket, err)

		_, err = p.x.tasks.Dispatcher.Renew(p.ctx, expired.Ticket, time.Hour, -1)
		p.require(jobs.CodeOf(err) == jobs.CodeLeaseEnded, "the renewal returned %v", err)
	}, nil},

	{"a snooze of the kind holds at both nodes and after a crash, and sends its jobs to the back", func(p *virtualPair) {
		const kind = "refused"
		p.x.submitLabelled(kind, jobs.MinSnoozers, "bad")
		p.x.submitLabelled(kind, 2, "good")
		for range 2 {
			leases, err := p.x.tasks.Dispatcher.LeaseMany(p.ctx, jobs.LeaseQuery{Kind: kind, Worker: "w", TTL: time.Hour, Max: jobs.MinSnoozers})
			p.must(err)
			for _, l := range leases {
				p.require(l.Task.Tags.Label == "bad", "a job has lost its place after one attempt")
				_, err := single(p.x.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: l.Ticket, Back: true, RetryAfter: time.Minute, SnoozesKind: true}}))
				p.must(err)
			}
			p.sleep(time.Second)
			p.y.crash()
			p.y.start()
			p.settle()

			for _, n := range p.nodes() {
				n.leaseAll(kind, time.Hour, 0)
				snooze := n.store.TaskTable.ActiveSnoozes(kind)[""]
				p.require(snooze != nil && snooze.Worker == "w", "the snooze at %s is %+v", n, snooze)
			}
			p.sleep(time.Minute)
		}
		for _, n := range p.nodes() {
			started := n.runLabels(kind, 1, 1)
			p.require(started[0] == "good", "%s started a %s job first", n, started[0])
			p.settle()
		}
	}, nil},
}

// TestPrograms_limitPerLabelSeeded mixes a limit per label with crashes, partitions, retries, snoozes, groups and priorities.
//
// Guarantee: kind-limits.
func TestPrograms_limitPerLabelSeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 12)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if err := runVirtualPair(t, seed, func(p *virtualPair) {
				w := labelWalk{virtualPair: p, running: map[jobs.ID]string{}}
				p.limitPerLabel(walkKind, walkPerLabel)
				for _, fault := range []func(){p.partition, p.x.crash, func() {}, p.y.crash} {
					w.steps(50)
					w.hasFault = true
					fault()
					w.steps(20)
					w.heal()
				}
				w.drain()
			}); err != nil {
				t.Error(err)
			}
		})
	}
}

const (
	walkKind     = "document"
	walkPerLabel = 2
)

// labelWalk takes random steps with the jobs of a kind that has a limit per label.
type labelWalk struct {
	*virtualPair
	hasFault bool

	ids     []jobs.ID
	leases  []jobs.TaskLease   // not yet reported
	running map[jobs.ID]string // the owner and label of each leased job
	filled  int                // how often a lease filled its label while the nodes were connected
}

func (w *labelWalk) liveNodes() []*virtualNode {
	return slices.DeleteFunc(w.nodes(), func(n *virtualNode) bool { return n.stop == nil })
}

func (w *labelWalk) steps(count int) {
	for range count {
		n := pick(w.rng, w.liveNodes()...)
		switch step := w.rng.IntN(12); {
		case step < 2:
			w.submit(n)
		case step < 6:
			w.lease()
		case step < 10:
			for range 3 {
				w.report(n, w.rng.IntN(8))
			}
		case step < 11:
			n.lagFeed(pick(w.rng, 150*time.Millisecond, 400*time.Millisecond))
		default:
			w.sleep(time.Duration(w.rng.IntN(2000)) * time.Millisecond)
		}
	}
}

func (w *labelWalk) submit(n *virtualNode) {
	batch := make([]jobs.TaskSpec, 1+w.rng.IntN(8))
	for i := range batch {
		batch[i] = jobs.TaskSpec{
			ID: jobs.KeyID("", walkKind, fmt.Sprint(len(w.ids))), Action: jobs.Action{Kind: walkKind}, Retries: 2, Priority: w.rng.IntN(3),
			Owner: pick(w.rng, "", "shop"), Tags: jobs.Tags{Label: pick(w.rng, "big", "big", "big", "small", "")},
			Needs: jobs.Needs{Cores: pick(w.rng, 0, 0, 4)},
		}
		if w.rng.IntN(4) == 0 {
			batch[i].Group = jobs.Group{Key: pick(w.rng, "g", "h"), Mode: jobs.Ordered}
		}
		w.ids = append(w.ids, batch[i].ID)
	}
	_, err := n.tasks.Dispatcher.Submit(w.ctx, batch, jobs.AckDefault)
	w.must(err)
}

// lease asks all live nodes at once, and checks the limit.
func (w *labelWalk) lease() {
	nodes := w.liveNodes()
	query := jobs.LeaseQuery{Kind: walkKind, TTL: jobs.MaxTaskLease, Max: 1 + w.rng.IntN(6), Wait: 10 * time.Millisecond}
	leases, errs := make([][]jobs.TaskLease, len(nodes)), make([]error, len(nodes))
	var requests sync.WaitGroup
	for i, n := range nodes {
		requests.Go(func() { leases[i], errs[i] = n.tasks.Dispatcher.LeaseMany(w.ctx, query) })
	}
	requests.Wait()

	limit := walkPerLabel
	if w.hasFault {
		limit *= 2
	}
	for i, n := range nodes {
		n.mustUnlessStale(errs[i])
		for _, l := range leases[i] {
			label := l.Job.Owner + "/" + l.Task.Tags.Label
			w.logf("lease %s of %s at %s", l.Job.ID, label, n)
			w.leases, w.running[l.Job.ID] = append(w.leases, l), label

			count := 0
			for _, other := range w.running {
				if other == label {
					count++
				}
			}
			w.require(count <= limit, "%d jobs of %s are running", count, label)
			if count == walkPerLabel && !w.hasFault {
				w.filled++
			}
		}
	}
}

// report ends a random lease in one of several ways, of which those from 4 on complete the job.
func (w *labelWalk) report(n *virtualNode, way int) {
	if len(w.leases) == 0 {
		return
	}
	i := w.rng.IntN(len(w.leases))
	l := w.leases[i]

	report := jobs.TaskReport{Ticket: l.Ticket}
	switch way {
	case 0, 1:
		report.Error = "failed"
	case 2:
		report.Back = true
	case 3:
		report.Back, report.RetryAfter, report.SnoozesKind = true, time.Second, true
	default:
		output, err := n.tasks.Blobs.Receive(w.ctx, strings.NewReader(""))
		w.must(err)
		defer output.Release()
		report.Output = output
	}

	_, err := single(n.tasks.Dispatcher.Report(w.ctx, []jobs.TaskReport{report}))
	w.logf("report %s in way %d at %s: %v", l.Job.ID, way, n, err)
	if err == nil {
		delete(w.running, l.Job.ID)
	}
	if err == nil || jobs.CodeOf(err) == jobs.CodeLeaseEnded { // otherwise the worker tries again
		w.leases = slices.Delete(w.leases, i, i+1)
	}
}

// heal ends the fault. Both nodes may have leased a job meanwhile, so the merged rows decide which jobs are running.
func (w *labelWalk) heal() {
	for _, n := range w.nodes() {
		if n.stop == nil {
			n.start()
		}
	}
	w.setLink(0, 0)
	w.settle()
	w.sleep(time.Second)
	w.hasFault = false

	clear(w.running)
	for _, l := range w.leases {
		if w.x.task(l.Job.ID).Phase == jobs.Leased {
			w.running[l.Job.ID] = l.Job.Owner + "/" + l.Task.Tags.Label
		}
	}
}

// drain runs the remaining jobs.
func (w *labelWalk) drain() {
	isOpen := func(n *virtualNode) bool { return n.store.TaskTable.Kind(walkKind).Queued > 0 }
	for round := 0; slices.ContainsFunc(w.nodes(), isOpen); round++ {
		w.require(round < 3*len(w.ids), "jobs are stuck: %+v", w.x.store.TaskTable.Kind(walkKind))
		w.lease()
		for range len(w.leases) {
			w.report(pick(w.rng, w.nodes()...), 4)
		}
		w.sleep(500 * time.Millisecond)
	}

	k := w.y.store.TaskTable.Kind(walkKind)
	w.require(int(k.Completed+k.Failed) == len(w.ids), "%d jobs were submitted, and the counts are %+v", len(w.ids), k)
	w.require(w.filled >= 10, "labels were filled only %d times", w.filled)
}
