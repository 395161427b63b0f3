package store

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/replica"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/sqlrows"
)

// groupNode is a store with a clock of its own.
type groupNode struct {
	*Store
	t         *testing.T
	name, dir string
	now       time.Time
	woken     map[readyKind]bool // since the last check
	seen      map[jobs.ID]seenTask
}

// seenTask is a task as the database has it.
type seenTask struct {
	taskRow
	id jobs.ID
}

func newGroupNode(t *testing.T, name string, skew time.Duration) *groupNode {
	n := &groupNode{t: t, name: name, dir: dbtest.Dir(t), woken: map[readyKind]bool{}, seen: map[jobs.ID]seenTask{}}
	n.now = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(skew)
	n.open()
	t.Cleanup(func() { jobstest.Check(t, n.Close()) })
	return n
}

func (n *groupNode) open() {
	n.Store = jobstest.Must(Open(n.t.Context(), n.dir, Options{
		Node:    n.name,
		DSN:     "&_pragma=synchronous(OFF)",
		Now:     func() time.Time { return n.now },
		OnReady: func(kind, owner string) { n.woken[readyKind{kind, owner}] = true },
	}))
}

// feedFrom returns the call that receives up to limit of the peer's rows.
func (n *groupNode) feedFrom(peer *groupNode, limit int) write {
	q := jobs.FeedQuery{Cursor: n.Reading().Cursor, Me: n.boot, Rows: limit, Bytes: 1 << 24}
	c := jobstest.Must(peer.Replica.Feed(n.t.Context(), q))
	return func(s *Store) string { return fmt.Sprint(s.Replica.Receive(n.t.Context(), c)) }
}

// together makes the calls so that their first writes share a transaction, in order.
func (n *groupNode) together(calls ...write) {
	n.peerOps = n.ops
	n.running.Store(true) // the test takes the place of Run
	defer n.running.Store(false)
	done := make(chan string)
	var batch []*op
	for _, call := range calls {
		go func() { done <- call(n.Store) }()
		select {
		case o := <-n.ops:
			batch = append(batch, o)
		case <-done:
		}
	}
	n.commitBatch(batch)
	for left := len(batch); left > 0; {
		select {
		case o := <-n.ops:
			n.commitBatch([]*op{o})
		case <-done:
			left--
		}
	}
}

// openTasks returns the open jobs that satisfy keep, in the order of their places.
func (n *groupNode) openTasks(keep func(seenTask) bool) (tasks []seenTask) {
	for _, t := range n.seen {
		if t.Phase != jobs.Over && keep(t) {
			tasks = append(tasks, t)
		}
	}
	slices.SortFunc(tasks, func(a, b seenTask) int {
		return cmp.Or(cmp.Compare(a.Group.Place, b.Group.Place), compareIDs(a.id, b.id))
	})
	return tasks
}

// groupOf returns the open jobs of t's group in order.
func (n *groupNode) groupOf(t seenTask) []seenTask {
	return n.openTasks(func(o seenTask) bool { return o.owner == t.owner && o.Group.Key == t.Group.Key })
}

// mayStart is the rule of groups, for a job that waits for no time.
func (n *groupNode) mayStart(t seenTask) bool {
	if t.Group.Key == "" || t.Group.Mode == jobs.Parallel {
		return true
	}
	isEarlier := true
	for _, o := range n.groupOf(t) {
		switch {
		case o.id == t.id:
			isEarlier = false
		case o.Group.Mode == jobs.Parallel, o.Phase == jobs.Leased:
			return false
		case isEarlier && o.Phase != jobs.Scheduled:
			return false
		}
	}
	return true
}

// hasReplacement reports whether a later unique job of t's group and kind awaits its first attempt.
func (n *groupNode) hasReplacement(t seenTask) bool {
	if t.Group.Mode != jobs.Unique || t.Attempt > 0 {
		return false
	}
	return slices.ContainsFunc(n.groupOf(t), func(o seenTask) bool {
		isLater := cmp.Or(cmp.Compare(o.Group.Place, t.Group.Place), compareIDs(o.id, t.id)) > 0
		return isLater && o.Group.Mode == jobs.Unique && o.kind == t.kind && o.Attempt == 0
	})
}

// check reads all tasks, and compares the phases, the table members and the counters with what follows
// from them. It returns the tasks of the previous check.
func (n *groupNode) check() (before map[jobs.ID]seenTask) {
	n.t.Helper()
	before, n.seen = n.seen, map[jobs.ID]seenTask{}
	jobstest.Check(n.t, n.eachRow(n.t.Context(), "SELECT j.id, "+taskColumns+" FROM tasks AS t JOIN jobs AS j ON j.n = t.n", func(r scanner) error {
		id, t, err := scanTaskWithID(r)
		if !isRegistryKind(t.kind) {
			n.seen[id] = seenTask{t, id}
		}
		return err
	}))
	held := map[string]int64{}
	for id, t := range n.seen {
		isQueued := t.Phase == jobs.Ready || t.Phase == jobs.Held
		isWaiting := t.Phase == jobs.Held || t.Phase == jobs.Scheduled && t.RunAt.After(n.now)
		wasReady := before[id].id == id && before[id].Phase == jobs.Ready
		switch {
		case isQueued && n.mayStart(t) != (t.Phase == jobs.Ready):
			n.t.Fatalf("node %s: job %s has phase %d in group %+v", n.name, id, t.Phase, n.groupOf(t))
		case isWaiting && n.hasReplacement(t):
			n.t.Fatalf("node %s: job %s was not replaced in group %+v", n.name, id, n.groupOf(t))
		case t.Phase == jobs.Ready && !wasReady && !n.woken[readyKind{t.kind, t.owner}]:
			n.t.Fatalf("node %s: job %s became ready, and no worker was woken", n.name, id)
		case t.Phase == jobs.Held:
			held[t.kind]++
		}
	}
	clear(n.woken)
	for _, k := range n.Kinds() {
		if k.Held != held[k.Kind] {
			n.t.Fatalf("node %s: %+v, want %d held", n.name, k, held[k.Kind])
		}
	}
	const stored = `SELECT json_array(owner, key, state, place, hex(id), n, unique_kind) FROM members ORDER BY n`
	const derived = `
SELECT json_array(coalesce(t.owner, ''), info ->> '$.group.key',
  CASE WHEN info ->> '$.group.mode' = 2 THEN 1 WHEN phase IN (0, 1) THEN 0 WHEN phase = 4 THEN 3 ELSE 2 END,
  info ->> '$.group.place', hex(j.id), t.n, iif(info ->> '$.group.mode' = 1 AND attempt = 0, t.kind, NULL))
FROM tasks AS t JOIN jobs AS j ON j.n = t.n WHERE j.rank = 0 AND info -> 'group' IS NOT NULL ORDER BY t.n`
	got := jobstest.Must(sqlrows.Collect(n.t.Context(), n.shortQuery, stored, sqlrows.Column[string]))
	want := jobstest.Must(sqlrows.Collect(n.t.Context(), n.shortQuery, derived, sqlrows.Column[string]))
	if !slices.Equal(got, want) {
		n.t.Fatalf("node %s: members has\n%s\nwant\n%s", n.name, got, want)
	}
	return before
}

// grant returns the call that leases a job which is ready now, if there is one, and stores the ticket.
func (n *groupNode) grant(kind string, skip func(*ReadyJob) bool, ticket *string) write {
	j := jobstest.Must(n.TaskTable.NewSearch(1).Take(n.t.Context(), &jobs.LeaseQuery{Kind: kind}, nil, skip))
	return func(s *Store) string {
		if j == nil {
			return ""
		}
		leases, err := s.Leases.LeaseReady(n.t.Context(), []Grant{{Job: j, Worker: "w", TTL: 10 * time.Second}})
		if err == nil && leases[0] != nil {
			*ticket = leases[0].Ticket
		}
		return ""
	}
}

func (n *groupNode) submit(orders ...jobs.TaskSpec) write {
	return func(s *Store) string { return fmt.Sprint(s.TaskTable.Submit(n.t.Context(), orders)) }
}

func (n *groupNode) report(r jobs.TaskReport) write {
	return func(s *Store) string { return fmt.Sprint(s.Leases.Report(n.t.Context(), []jobs.TaskReport{r})) }
}

// groupModel makes random calls at two nodes that exchange their rows late, and lease without asking each other.
type groupModel struct {
	*rand.Rand
	t       *testing.T
	nodes   [2]*groupNode
	ids     []jobs.ID // in the order of submission
	tickets []*string
}

var modelKinds = []string{"mail", "sync"}

func pick[T any](m *groupModel, from ...T) T { return from[m.IntN(len(from))] }

// pickRecent returns one of the last elements, or the zero value.
func pickRecent[T any](m *groupModel, from []T, last int) (v T) {
	if len(from) == 0 {
		return v
	}
	return pick(m, from[max(0, len(from)-last):]...)
}

func (m *groupModel) order(n *groupNode) jobs.TaskSpec {
	o := jobs.TaskSpec{Owner: pick(m, "", "", "ann"), Priority: m.IntN(2), Retries: m.IntN(3), Action: jobs.Action{Kind: pick(m, modelKinds...)}}
	if key := pick(m, "a", "a", "a", "b", "b", ""); key != "" {
		o.Group = jobs.Group{Key: key, Mode: pick(m, jobs.Ordered, jobs.Ordered, jobs.Ordered, jobs.Unique, jobs.Unique, jobs.Unique, jobs.Parallel)}
	}
	if m.IntN(4) == 0 {
		o.RunAt = n.now.Add(time.Duration(m.IntN(20)) * time.Second)
	}
	if len(m.ids) > 0 && m.IntN(6) == 0 { // a key that is used again, for the same job or another
		o.ID = pickRecent(m, m.ids, 6)
		return o
	}
	o.ID = jobs.ID{byte(m.IntN(256)), byte(len(m.ids) >> 8), byte(len(m.ids)), 1}
	m.ids = append(m.ids, o.ID)
	return o
}

func (m *groupModel) ticket() string {
	if ticket := pickRecent(m, m.tickets, 5); ticket != nil {
		return *ticket
	}
	return ""
}

func (m *groupModel) call(n, peer *groupNode) write {
	ctx := m.t.Context()
	switch m.IntN(16) {
	case 0, 1:
		return n.submit(m.order(n), m.order(n), m.order(n))
	case 2, 3, 4, 5:
		m.tickets = append(m.tickets, new(string))
		return n.grant(pick(m, modelKinds...), func(*ReadyJob) bool { return m.IntN(4) == 0 }, m.tickets[len(m.tickets)-1])
	case 6, 7, 8:
		return n.report(jobs.TaskReport{Ticket: m.ticket(), Output: jobs.Delivered(jobs.EmptyContent)})
	case 9, 10:
		r := pick(m, jobs.TaskReport{Error: "no"}, jobs.TaskReport{Error: "never", Final: true},
			jobs.TaskReport{Back: true}, jobs.TaskReport{Back: true, RetryAfter: 5 * time.Second})
		r.Ticket = m.ticket()
		return n.report(r)
	case 11:
		ticket := m.ticket()
		return func(s *Store) string { return fmt.Sprint(s.Leases.RenewTask(ctx, ticket, 10*time.Second, -1)) }
	case 12, 13:
		change := pick(m, jobs.Job.Cancel, jobs.Job.Purge, jobs.Job.Retry, jobs.Job.Retry)
		var facts []Fact
		for range 3 {
			apply := func(j jobs.Job, at Clock) (jobs.Job, bool) { return change(j, at()) }
			facts = append(facts, Fact{ID: pickRecent(m, m.ids, 30), Apply: apply})
		}
		return func(s *Store) string { return fmt.Sprint(s.JobTable.Record(ctx, facts)) }
	}
	return n.feedFrom(peer, pick(m, 1, 3, 100))
}

func (m *groupModel) step() {
	i := m.IntN(2)
	n, peer := m.nodes[i], m.nodes[1-i]
	switch m.IntN(40) {
	case 0:
		jobstest.Check(n.t, n.Close())
		n.open()
	case 1, 2, 3:
		failWrites(n.Store, m.call(n, peer), m.IntN(2) == 0)
	case 4, 5, 6, 7:
		n.now = n.now.Add(time.Duration(m.IntN(12)) * time.Second)
		if m.IntN(4) > 0 {
			jobstest.Check(n.t, n.Leases.ExpireLeases(m.t.Context(), n.LeaseTime()))
		}
	case 8, 9, 10, 11, 12:
		m.submitAndCheck(n)
	case 13, 14, 15, 16, 17, 18, 19, 20:
		n.together(m.call(n, peer), m.call(n, peer), m.call(n, peer))
	default:
		m.call(n, peer)(n.Store)
	}
	n.check()
}

// submitAndCheck checks that new jobs go behind the open ones in the order of their batch, and that they
// end only the jobs that they may replace.
func (m *groupModel) submitAndCheck(n *groupNode) {
	orders := []jobs.TaskSpec{m.order(n), m.order(n), m.order(n)}
	n.submit(orders...)(n.Store)
	before := n.check()
	earlier := maps.Clone(before)
	for _, o := range orders {
		t, isStored := n.seen[o.ID]
		if _, isKnown := earlier[o.ID]; isKnown || !isStored {
			continue
		}
		for _, e := range earlier {
			isAhead := e.Phase != jobs.Over && e.owner == t.owner && e.Group.Key == t.Group.Key
			if isAhead && e.Group.IsOrdered() && t.Group.IsOrdered() && e.Group.Place >= t.Group.Place {
				m.t.Fatalf("node %s: job %s (%+v) is not behind job %s (%+v)", n.name, t.id, t.Group, e.id, e.Group)
			}
		}
		earlier[o.ID] = t
	}
	for id, t := range n.seen {
		wasOpen := before[id].Phase != jobs.Over
		if t.Phase == jobs.Over && wasOpen && (!t.Replaced || !n.hasReplacement(t)) {
			m.t.Fatalf("node %s: a submission ended job %s: %+v", n.name, id, t)
		}
	}
}

// drain runs the remaining jobs as a healthy pair does: each only if both nodes have it ready.
func (m *groupModel) drain() {
	ctx := m.t.Context()
	for idle := 0; idle < 4; idle++ {
		for i, n := range m.nodes {
			peer := m.nodes[1-i]
			n.feedFrom(peer, 10_000)(n.Store)
			n.now = n.now.Add(time.Minute)
			n.Leases.TakeOutage() // as a node does; a failed renewal postpones every expiry until then
			jobstest.Check(n.t, n.Leases.ExpireLeases(ctx, n.LeaseTime()))
			isRefused := func(j *ReadyJob) bool {
				return !jobstest.Must(peer.TaskTable.ReadyAttempts(ctx, []jobs.ID{j.ID}))[replica.Claim{ID: j.ID, Attempt: j.Task.Attempt + 1}]
			}
			for _, kind := range modelKinds {
				var ticket string
				n.grant(kind, isRefused, &ticket)(n.Store)
				if ticket != "" {
					n.report(jobs.TaskReport{Ticket: ticket, Output: jobs.Delivered(jobs.EmptyContent)})(n.Store)
					idle = 0
				}
			}
			n.check()
		}
	}
	for _, n := range m.nodes {
		if open := n.openTasks(func(seenTask) bool { return true }); len(open) > 0 {
			m.t.Fatalf("node %s: these jobs are stuck: %+v", n.name, open)
		}
	}
}

func newGroupPair(t *testing.T) (a, b *groupNode) {
	a, b = newGroupNode(t, "a", 0), newGroupNode(t, "b", -3*time.Second)
	jobstest.Check(t, a.Replica.SetPeer(t.Context(), "b", "", ""))
	jobstest.Check(t, b.Replica.SetPeer(t.Context(), "a", "", ""))
	jobstest.Check(t, a.Leases.TrustTicketKeys(t.Context(), b.Leases.TicketKeys()))
	jobstest.Check(t, b.Leases.TrustTicketKeys(t.Context(), a.Leases.TicketKeys()))
	return a, b
}

func TestGroups_model(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	for seed := range uint64(tier.Repeats(1, 500)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			m := &groupModel{Rand: rand.New(rand.NewPCG(seed, 9)), t: t}
			m.nodes[0], m.nodes[1] = newGroupPair(t)
			for range 250 {
				m.step()
			}
			m.drain()
		})
	}
}

func TestGroup_jobOvertakenInTheSameTransactionIsNotLeasedOrRevived(t *testing.T) {
	for _, how := range []string{"lease", "renewal"} {
		t.Run(how, func(t *testing.T) {
			a, b := newGroupPair(t)
			order := func(id byte) jobs.TaskSpec {
				return jobs.TaskSpec{ID: jobs.ID{id}, Action: jobs.Action{Kind: "mail"}, Group: jobs.Group{Key: "g"}}
			}
			b.submit(order(1))(b.Store) // its clock is slower
			a.submit(order(2))(a.Store)
			var ticket string
			start := a.grant("mail", func(*ReadyJob) bool { return false }, &ticket)
			if how == "renewal" {
				start(a.Store)
				a.now = a.now.Add(time.Minute)
				jobstest.Check(t, a.Leases.ExpireLeases(t.Context(), a.LeaseTime()))
				start = func(s *Store) string { return fmt.Sprint(s.Leases.RenewTask(t.Context(), ticket, time.Minute, -1)) }
			}
			a.together(a.feedFrom(b, 10), start)
			a.check()
			if phase := a.seen[jobs.ID{2}].Phase; phase != jobs.Held {
				t.Errorf("the overtaken job has phase %d", phase)
			}
		})
	}
}

func TestGroup_heldJobBecomesReadyWhenAMergeMakesItParallel(t *testing.T) {
	a, b := newGroupPair(t)
	order := func(id byte, mode jobs.GroupMode) jobs.TaskSpec {
		return jobs.TaskSpec{ID: jobs.ID{id}, Action: jobs.Action{Kind: "mail"}, Group: jobs.Group{Key: "g", Mode: mode}}
	}
	a.submit(order(1, jobs.Ordered), order(2, jobs.Ordered))(a.Store)
	b.submit(order(2, jobs.Parallel))(b.Store)
	a.feedFrom(b, 10)(a.Store)
	a.check()
	if phase := a.seen[jobs.ID{2}].Phase; phase != jobs.Ready {
		t.Errorf("the parallel job has phase %d", phase)
	}
}

func TestFind_followsAGroupThatAMergeHasChanged(t *testing.T) {
	a, b := newGroupPair(t)
	order := func(key string) jobs.TaskSpec {
		return jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Kind: "mail"}, Group: jobs.Group{Key: key}}
	}
	a.submit(order("g"))(a.Store)
	b.submit(order("h"))(b.Store)
	a.feedFrom(b, 10)(a.Store)
	for key, want := range map[string]int64{"g": 0, "h": 1} {
		if got, err := a.Store.Browser.Totals(t.Context(), jobs.Filter{Group: key}); err != nil || got.Queued != want {
			t.Errorf("group %s has %d jobs (%v), want %d", key, got.Queued, err, want)
		}
	}
}

func TestGroups_releaseStoresTheSameWhetherOrNotTheTaskIsLoaded(t *testing.T) {
	const numGroups = 3
	release := func(isLoaded bool) (map[jobs.ID]seenTask, []string) {
		n := newGroupNode(t, "a", 0)
		order := func(id, group byte, place int64) jobs.TaskSpec {
			return jobs.TaskSpec{
				ID: jobs.ID{id, group}, Owner: "ann", Name: "<\"é\u2028\\>", Action: jobs.Action{Kind: modelKinds[id%2]},
				Group: jobs.Group{Key: fmt.Sprint("g", group), Place: place},
			}
		}
		n.submit(order(1, 0, 2))(n.Store) // gets a turn and a ReadyAt before it is overtaken
		var calls []write
		for group := range byte(numGroups) {
			n.submit(order(1, group, 2), order(2, group, 1), order(3, group, 3))(n.Store)
			var ticket string
			n.grant("mail", func(*ReadyJob) bool { return false }, &ticket)(n.Store)
			calls = append(calls, n.report(jobs.TaskReport{Ticket: ticket, Output: jobs.Delivered(jobs.EmptyContent)}))
		}
		n.check()
		if isLoaded {
			ids := slices.Collect(maps.Keys(n.seen))
			calls = append(calls, func(s *Store) string {
				return fmt.Sprint(s.write(t.Context(), 1, func(w *writer) error { return w.tasks.prefetch(ids) }))
			})
		}
		n.now = n.now.Add(1500 * time.Microsecond)
		n.together(calls...)
		n.check()
		const readyTurns = `SELECT n || ' ' || turn FROM tasks WHERE phase = 0 ORDER BY n`
		return n.seen, jobstest.Must(sqlrows.Collect(t.Context(), n.shortQuery, readyTurns, sqlrows.Column[string]))
	}
	got, gotTurns := release(false)
	want, wantTurns := release(true)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("released in place:\n%+v\nreleased in memory:\n%+v", got, want)
	}
	if len(gotTurns) != numGroups || !slices.Equal(gotTurns, wantTurns) {
		t.Errorf("the turns are %q, want %q for %d groups", gotTurns, wantTurns, numGroups)
	}
}
