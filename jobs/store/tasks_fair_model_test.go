package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// fairModel adds labels, classes, fair settings and leases in turns to the calls of a groupModel. The model of a fair
// kind is one FIFO queue per priority and label, and that of another kind is one per priority.
type fairModel struct {
	*groupModel
	workers  map[*groupNode][]*modelWorker
	settings int // the number of stored settings
	numTurns int // the number of leases that overtook an older job
}

type ownedLabel struct{ owner, label string }

// queuedJob is a ready job.
type queuedJob struct {
	ownedLabel
	id    jobs.ID
	queue turnKey
	class jobs.Class
}

// modelWorker is one type of request at one node.
type modelWorker struct {
	query jobs.LeaseQuery
	turns *Turns
	// passed has, for each label that awaits its turn, the labels that have started a job meanwhile.
	passed map[turnKey]map[ownedLabel][]ownedLabel
}

func newModelWorker(q jobs.LeaseQuery) *modelWorker {
	turns := &Turns{LabelsOnly: q.Kinds == nil}
	return &modelWorker{query: q, turns: turns, passed: map[turnKey]map[ownedLabel][]ownedLabel{}}
}

func (w *modelWorker) accepts(j queuedJob) bool {
	q := w.query
	isOfKind := q.Kind == "" || q.Kind == j.queue.kind
	isOfOwner := q.Owner == "" || q.Owner == j.owner
	return isOfKind && isOfOwner && q.Has.Fits(j.class)
}

func newFairModel(t *testing.T, seed uint64) *fairModel {
	m := &fairModel{
		groupModel: &groupModel{Rand: rand.New(rand.NewPCG(seed, 11)), t: t},
		workers:    map[*groupNode][]*modelWorker{},
	}
	m.nodes[0], m.nodes[1] = newGroupPair(t)
	for _, n := range m.nodes {
		for _, q := range []jobs.LeaseQuery{
			{Kind: "mail"},
			{Kind: "mail", Has: jobs.Needs{Cores: 1}},
			{Kind: "sync", Owner: "ann"},
			{Kinds: modelKinds},
			{Owner: "ann"},
		} {
			m.workers[n] = append(m.workers[n], newModelWorker(q))
		}
	}
	return m
}

// readyJobs returns the ready jobs of n, oldest first. It checks that in a fair kind each has the key of its label.
func (m *fairModel) readyJobs(n *groupNode) (ready []queuedJob) {
	const query = `
SELECT j.id, t.kind, t.priority, t.class, coalesce(t.owner, ''), coalesce(t.info ->> '$.tags.label', ''), coalesce(t.lane, 0)
FROM tasks AS t JOIN jobs AS j ON j.n = t.n WHERE t.phase = 0 AND t.kind != ? ORDER BY ` + turnOrder
	jobstest.Check(n.t, n.eachRow(m.t.Context(), query, func(r scanner) error {
		var j queuedJob
		var id []byte
		var got labelKey
		if err := r.Scan(&id, &j.queue.kind, &j.queue.priority, &j.class, &j.owner, &j.label, &got); err != nil {
			return err
		}
		j.id = jobs.ID(id)
		ready = append(ready, j)
		if want := labelKeyOf(j.owner, j.label); n.TaskTable.IsFair(j.queue.kind) && got != want {
			return fmt.Errorf("node %s: job %+v has the label key %d, want %d", n.name, j, got, want)
		}
		return nil
	}, jobs.LimitKind))
	return ready
}

// submitLabelled submits a batch in which one label is the most common.
func (m *fairModel) submitLabelled(n *groupNode) {
	orders := make([]jobs.TaskSpec, 1+m.IntN(12))
	for i := range orders {
		o := m.order(n)
		o.Tags.Label = pick(m.groupModel, "flood", "flood", "flood", "x", "y", "")
		o.Needs.Cores = pick(m.groupModel, 0, 0, 2)
		if m.IntN(5) > 0 {
			o.Group = jobs.Group{}
		}
		orders[i] = o
	}
	n.submit(orders...)(n.Store)
}

func (m *fairModel) setFair(n *groupNode, kind string, isFair bool) {
	m.settings++
	l := jobs.KindLimit{ID: jobs.ID{0, 0, 0, 2, byte(m.settings)}, Kind: kind, Fair: isFair}
	jobstest.Check(n.t, jobstest.Must(n.TaskTable.Submit(m.t.Context(), []jobs.TaskSpec{l.TaskSpec()}))[0].Err)
}

// lease runs a round as the dispatcher does. Sometimes its last jobs get no permit.
func (m *fairModel) lease(n *groupNode, w *modelWorker) {
	ctx := m.t.Context()
	ready := slices.DeleteFunc(m.readyJobs(n), func(j queuedJob) bool { return !w.accepts(j) })
	want := pick(m.groupModel, 1, 1, 3, 8)
	search := n.TaskTable.NewSearch(want)
	var grants []Grant
	for range min(want, len(ready)+1) {
		j := jobstest.Must(search.Take(ctx, &w.query, w.turns, func(*ReadyJob) bool { return false }))
		if j != nil {
			search.Record(w.turns, j)
			grants = append(grants, Grant{Job: j, Worker: "w", TTL: 10 * time.Second})
		}
	}
	if len(grants) != min(want, len(ready)) {
		m.t.Fatalf("node %s: %+v got %d of %d jobs, and %d are ready", n.name, w.query, len(grants), want, len(ready))
	}
	if m.IntN(4) == 0 {
		grants = grants[:m.IntN(len(grants)+1)]
	}
	for i, l := range jobstest.Must(n.Leases.LeaseReady(ctx, grants)) {
		at := slices.IndexFunc(ready, func(j queuedJob) bool { return j.id == grants[i].Job.ID })
		if at < 0 {
			m.t.Fatalf("node %s: %+v got job %s, which is not among %+v", n.name, w.query, grants[i].Job.ID, ready)
		}
		if err := m.checkStart(n, w, ready, at); err != nil {
			m.t.Fatalf("node %s: %+v got job %+v: %v", n.name, w.query, ready[at], err)
		}
		ready = slices.Delete(ready, at, at+1)
		if l == nil { // an earlier lease of the round has made its group hold it
			clear(w.passed)
			continue
		}
		w.turns.RecordLease(grants[i].Job)
		m.tickets = append(m.tickets, &l.Ticket)
	}
}

// checkStart returns an error if ready[at] may not be the next job of w.
func (m *fairModel) checkStart(n *groupNode, w *modelWorker, ready []queuedJob, at int) error {
	started := ready[at]
	isFair := n.TaskTable.IsFair(started.queue.kind)
	passed := map[ownedLabel][]ownedLabel{}
	hasOvertaken := false
	for i, j := range ready {
		isSameLabel := j.ownedLabel == started.ownedLabel
		switch {
		case j.queue.priority > started.queue.priority:
			return fmt.Errorf("job %+v has a higher priority", j)
		case j.queue != started.queue:
		case i < at && (isSameLabel || !isFair):
			return fmt.Errorf("job %+v is older", j)
		case isFair && !isSameLabel:
			before := w.passed[j.queue][j.ownedLabel]
			if slices.Contains(before, started.ownedLabel) {
				return fmt.Errorf("job %+v has waited since the turns of %v", j, before)
			}
			passed[j.ownedLabel] = append(slices.Clone(before), started.ownedLabel)
			hasOvertaken = hasOvertaken || i < at
		}
	}
	w.passed[started.queue] = passed
	if hasOvertaken {
		m.numTurns++
	}
	return nil
}

// sort calls SortFair, and checks that exactly the kinds with the setting are fair.
func (m *fairModel) sort(n *groupNode) {
	jobstest.Check(n.t, n.TaskTable.SortFair(m.t.Context()))
	settings := jobs.KindLimits(jobstest.Must(n.Registry.LimitSettings(m.t.Context())))
	for _, kind := range modelKinds {
		if got, want := n.TaskTable.IsFair(kind), settings.Of(kind) != nil; got != want {
			m.t.Fatalf("node %s: IsFair(%q) = %t with the settings %+v", n.name, kind, got, settings)
		}
	}
}

// sortAmidCalls calls SortFair, and makes other calls before each of its writes. Some of those writes fail.
func (m *fairModel) sortAmidCalls(n, peer *groupNode) {
	errInjected := errors.New("injected")
	n.running.Store(true) // the test takes the place of Run
	defer n.running.Store(false)
	done := make(chan error, 1)
	go func() { done <- n.TaskTable.SortFair(m.t.Context()) }()
	for hasFailed := false; ; {
		select {
		case o := <-n.ops:
			n.running.Store(false)
			m.submitLabelled(n)
			m.lease(n, pick(m.groupModel, m.workers[n]...))
			m.call(n, peer)(n.Store)
			n.running.Store(true)
			if apply := o.apply; m.IntN(8) == 0 {
				o.apply = func(w *writer) error { return errors.Join(apply(w), errInjected) }
				hasFailed = true
			}
			n.commitBatch([]*op{o})
		case err := <-done:
			if !hasFailed {
				jobstest.Check(n.t, err)
			}
			return
		}
	}
}

func (m *fairModel) step() {
	i := m.IntN(2)
	n, peer := m.nodes[i], m.nodes[1-i]
	worker := m.IntN(len(m.workers[n]))
	switch m.IntN(24) {
	case 0:
		m.setFair(n, pick(m.groupModel, modelKinds...), m.IntN(3) > 0)
	case 1:
		m.sort(n)
	case 2, 3:
		m.sortAmidCalls(n, peer)
	case 4: // the cursors are lost
		m.workers[n][worker] = newModelWorker(m.workers[n][worker].query)
	case 5, 6, 7:
		m.submitLabelled(n)
	case 8, 9, 10, 11, 12, 13, 14:
		m.lease(n, m.workers[n][worker])
	default:
		m.groupModel.step()
	}
	n.check()
	for _, n := range m.nodes {
		m.readyJobs(n)
	}
}

func TestFair_model(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	numTurns := 0
	for seed := range uint64(tier.Repeats(1, 50)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := newFairModel(t, seed)
			m.setFair(m.nodes[0], "mail", true)
			for range tier.Repeats(80, 250) {
				m.step()
			}
			m.drain()
			numTurns += m.numTurns
		})
	}
	t.Logf("%d leases overtook an older job", numTurns)
}
