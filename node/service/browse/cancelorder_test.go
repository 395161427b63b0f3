package browse

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/node/service/hashjobs"
	"workmanager/web/api"
)

// groupModel is a filterModel whose groups span several commits, with a worker that leases between the commits of an
// action.
type groupModel struct {
	*filterModel
	beforeCommit func()    // called after an action has chosen the jobs of a commit
	afterCommit  func()    // called after each commit of a cancel or purge
	leased       []jobs.ID // by the worker, during actions
}

func newGroupModel(t *testing.T, seed uint64) *groupModel {
	m := &groupModel{filterModel: newFilterModel(t, rand.New(rand.NewPCG(79, seed)))}
	m.beforeCommit, m.afterCommit = func() {}, m.leaseReady
	s := m.Commit.Store
	m.Queue = jobstest.Must(hashjobs.New(hashjobs.Config{
		Store: s.Parts,
		Node:  "a", Commit: m.Commit, Now: m.Commit.Now, Log: slog.New(slog.DiscardHandler),
		BeforeCancel: func(context.Context, []jobs.ID, bool, store.Guard) (func(), error) {
			m.beforeCommit()
			return m.afterCommit, nil
		},
	}, hashjobs.InstallHooks(&store.Options{})))
	return m
}

func (m *groupModel) lease() []jobs.TaskLease {
	return jobstest.Must(m.tasks.Dispatcher.LeaseMany(m.t.Context(), jobs.LeaseQuery{Kind: "mail", Worker: "w", TTL: time.Hour, Max: 10}))
}

// leaseReady leases ready jobs and never reports, so only an action can release a held job.
func (m *groupModel) leaseReady() {
	for _, l := range m.lease() {
		m.leased = append(m.leased, l.Job.ID)
	}
}

// add submits n jobs like o. Their IDs are random, like those of idempotency keys.
func (m *groupModel) add(n int, o jobs.TaskSpec) {
	orders := slices.Repeat([]jobs.TaskSpec{o}, n)
	for i := range orders {
		binary.BigEndian.PutUint64(orders[i].ID[:], m.rng.Uint64())
	}
	for _, out := range jobstest.Must(m.tasks.Dispatcher.Submit(m.t.Context(), orders, jobs.AckDefault)) {
		jobstest.Must(0, out.Err)
	}
}

// member returns a job of an ordered group.
func member(key, label string) jobs.TaskSpec {
	return jobs.TaskSpec{
		Owner: "alice", Name: "in-1", Retries: 1, Action: jobs.Action{Kind: "mail"},
		Tags: jobs.Tags{Run: "logs~1", Label: label}, Group: jobs.Group{Key: key},
	}
}

// holdBehindNewerJob adds n jobs whose delay ends while a later job of their group is running.
func (m *groupModel) holdBehindNewerJob(o jobs.TaskSpec, n int) {
	delayed := o
	delayed.RunAt = m.now.Add(time.Second)
	m.add(n, delayed)
	m.add(1, o)
	m.lease()
	m.now = m.now.Add(2 * time.Second)
	for jobstest.Must(m.Totals(m.alice, jobs.Filter{Waiting: jobs.WaitScheduled})).Queued > 0 {
		jobstest.Must(0, m.tasks.Step(m.t.Context()))
	}
}

// groupShapes fill a group with n held jobs, and with the jobs that hold them.
var groupShapes = []struct {
	name string
	fill func(m *groupModel, o jobs.TaskSpec, n int)
}{
	{"behind a ready job", func(m *groupModel, o jobs.TaskSpec, n int) { m.add(1+n, o) }},
	{"behind a leased job", func(m *groupModel, o jobs.TaskSpec, n int) {
		m.add(1+n, o)
		m.lease()
	}},
	{"behind a snoozed job", func(m *groupModel, o jobs.TaskSpec, n int) {
		m.add(1+n, o)
		for _, l := range m.lease() {
			jobstest.Must(m.tasks.Dispatcher.Report(m.t.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Back: true, RetryAfter: time.Hour}}))
		}
	}},
	{"behind a newer leased job", (*groupModel).holdBehindNewerJob},
	{"behind newer parallel jobs", func(m *groupModel, o jobs.TaskSpec, n int) {
		m.add(n, o)
		o.Group.Mode = jobs.Parallel
		m.add(3, o)
	}},
	{"behind a job from a peer with a fast clock", func(m *groupModel, o jobs.TaskSpec, n int) {
		m.add(n, o)
		o.Group.Place = 1 // first in the group, but with the latest creation time
		m.add(1, o)
	}},
}

func (m *groupModel) load() {
	m.all = nil
	for page := (jobs.List{More: true}); page.More; {
		page = jobstest.Must(m.Queue.Jobs(m.t.Context(), jobs.ListQuery{Limit: 1000, After: page.Cursor}))
		m.all = append(m.all, page.Jobs...)
	}
}

// check applies an action to the jobs that match f, or to their IDs in random order. It must change exactly those jobs,
// and the worker must get none of them that was held.
func (m *groupModel) check(do string, f api.JobFilter, byID bool) {
	m.load()
	targets := m.wouldChange(do, f)
	want := sortedIDs(targets)
	req := api.ActionRequest{Do: do, Filter: &f, Expect: new(int64(len(m.all)))} // a purge of all jobs needs a bound
	if byID {
		// With the oldest job first, a missing sort always shows.
		req = api.ActionRequest{Do: do}
		for _, v := range targets {
			req.IDs = append(req.IDs, v.ID.String())
		}
		rest := req.IDs[min(1, len(want)):]
		m.rng.Shuffle(len(rest), reflect.Swapper(rest))
	}
	if byID && len(want) == 0 {
		return
	}
	what := fmt.Sprintf("%s %s, by ID %t", do, queryOf(f), byID)
	a, _ := m.post(req)
	if a.Changed != int64(len(want)) || a.Error != "" {
		m.t.Errorf("%s: %+v, want %d changed", what, a, len(want))
	}
	released := slices.DeleteFunc(targets, func(v jobs.View) bool {
		return !hasState(&v, "held") || !slices.Contains(m.leased, v.ID)
	})
	if len(released) > 0 {
		m.t.Errorf("%s: the worker got %d of the held targets", what, len(released))
	}
	before := m.all
	m.load()
	var changed []jobs.View
	for i, v := range m.all {
		if v.Rank != before[i].Rank || v.Purged != before[i].Purged {
			changed = append(changed, v)
		}
	}
	if !slices.Equal(sortedIDs(changed), want) {
		m.t.Errorf("%s: the %d changed jobs are not the %d targets", what, len(changed), len(want))
	}
}

func TestAct_cancelOfLargeGroupStartsNoHeldJob(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	m := newGroupModel(t, 0)
	m.add(1+tier.Repeats(2*actionPageSize, 5000), member("acct-7", ""))
	m.lease()
	m.check(api.DoCancel, api.JobFilter{Group: "acct-7"}, false)
}

func TestAct_releasesNoTargetOfAnyGroupShape(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for i, shape := range groupShapes {
		for k, byID := range []bool{false, true} {
			if byID && i%2 == 1 && !tier.IsSoak() {
				continue
			}
			t.Run(fmt.Sprintf("%s, by ID %t", shape.name, byID), func(t *testing.T) {
				t.Parallel()
				m := newGroupModel(t, uint64(i))
				shape.fill(m, member("acct-7", ""), actionPageSize+10)
				m.check([]string{api.DoCancel, api.DoPurge}[(i/2+k)%2], api.JobFilter{Group: "acct-7"}, byID)
			})
		}
	}
}

// TestAct_matchesModelWhileWorkerLeases selects parts of several groups with random filters.
func TestAct_matchesModelWhileWorkerLeases(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(tier.Repeats(1, 12)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			m := newGroupModel(t, seed)
			rng := m.rng
			for _, key := range []string{"acct-7", "acct-8"} {
				pick(rng, groupShapes...).fill(m, member(key, pick(rng, "day", "night")), actionPageSize+rng.IntN(100))
				m.add(20, member(key, pick(rng, "day", "night")))
			}
			for range 3 {
				m.load()
				params := subsetOf([]string{"kind", "run", "label", "group", "owner", "name", "q"}, rng.Uint()&rng.Uint())
				// The state queued is left out, because the worker takes jobs out of it.
				state := pick(rng, "", "", "", "", "held", "leased")
				f := filterLike(rng, new(pick(rng, m.all...)), state, params)
				m.check(pick(rng, api.DoCancel, api.DoPurge), f, state == "leased" || rng.IntN(3) == 0)
			}
		})
	}
}

func TestAct_cancelOfQueuedJobsReleasesNoTarget(t *testing.T) {
	t.Parallel()
	m := newGroupModel(t, 0)
	m.add(1, member("acct-7", ""))
	ticket := m.lease()[0].Ticket
	jobstest.Must(m.tasks.Dispatcher.Report(t.Context(), []jobs.TaskReport{{Ticket: ticket, Error: "no space"}}))
	m.add(actionPageSize+10, member("acct-7", ""))
	m.check(api.DoCancel, api.JobFilter{State: "queued"}, false)
}

// A page of held jobs examines a bounded number of rows, so the newest pages are empty here.
func TestAct_findsHeldTargetsBeyondScanBound(t *testing.T) {
	tier.Long(t)
	m := newGroupModel(t, 0)
	m.holdBehindNewerJob(member("acct-7", "day"), 11_000)
	other := member("", "day")
	other.Action.Kind = "charge"
	m.add(11_000, other)
	m.check(api.DoCancel, api.JobFilter{Label: "day"}, false)
}

func TestAct_jobThatMatchesLaterDisplacesNoTarget(t *testing.T) {
	t.Parallel()
	m := newGroupModel(t, 0)
	const targets = actionPageSize + 10
	m.add(targets, member("acct-7", ""))
	m.add(1, member("", ""))
	leases := m.lease()
	m.afterCommit = sync.OnceFunc(func() {
		for _, l := range leases {
			jobstest.Must(m.tasks.Dispatcher.Report(t.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Back: true}}))
		}
	})
	a, _ := m.post(api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{State: "queued"}})
	m.wantTotals(jobs.Totals{Cancelled: targets + 1})
	if a.Jobs != targets+1 || a.Changed != a.Jobs || a.Skipped != 0 {
		t.Errorf("%+v, want all of %d jobs changed", a, targets+1)
	}
}

func TestHeartbeat_cancelledRunReleasesNoneOfItsJobs(t *testing.T) {
	t.Parallel()
	m := newGroupModel(t, 0)
	beat := jobs.Invocation{InvocationKey: jobs.InvocationKey{Owner: "alice", Run: "logs~1", ID: "i"}, Kind: "mail", Total: 1000}
	jobstest.Must(m.Heartbeat(m.alice, beat))
	jobstest.Must(m.act(m.alice, api.ActionRequest{Do: api.DoCancel}, jobs.Filter{Run: "logs"}))
	m.add(actionPageSize+10, member("acct-7", ""))
	m.lease()
	beat.Ended = true
	jobstest.Must(m.Heartbeat(m.alice, beat))
	m.wantTotals(jobs.Totals{Cancelled: actionPageSize + 10})
	if len(m.leased) > 0 {
		t.Errorf("the worker got %d held jobs", len(m.leased))
	}
}
