package programjobs_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// orderModel is the lease order for a list of kinds.
type orderModel struct {
	queued []jobs.TaskSpec // oldest first
	served [3][]string     // by priority: kinds, the most recently served last
	paused map[string]bool
}

func (m *orderModel) lease(kinds []string, n int) (ids []jobs.ID) {
	for range n {
		ready := slices.DeleteFunc(slices.Clone(m.queued), func(o jobs.TaskSpec) bool {
			return m.paused[o.Action.Kind] || !slices.Contains(kinds, o.Action.Kind)
		})
		if len(ready) == 0 {
			break
		}
		turn := func(o jobs.TaskSpec) int { return slices.Index(m.served[o.Priority], o.Action.Kind) }
		next := slices.MinFunc(ready, func(a, b jobs.TaskSpec) int {
			return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(turn(a), turn(b)))
		})
		others := slices.DeleteFunc(m.served[next.Priority], func(kind string) bool { return kind == next.Action.Kind })
		m.served[next.Priority] = append(others, next.Action.Kind)
		m.queued = slices.DeleteFunc(m.queued, func(o jobs.TaskSpec) bool { return o.ID == next.ID })
		ids = append(ids, next.ID)
	}
	return ids
}

func TestLeaseMany_listFollowsTheModel(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	submitted := []string{"a", "a", "a", "b", "c", "unlisted"}
	for seed := range uint64(4) {
		f := start(t)
		rng := rand.New(rand.NewPCG(seed, 0))
		m := orderModel{paused: map[string]bool{}}
		list := []string{"a", "b", "c", "empty"}
		for step := range 250 {
			kind := submitted[rng.IntN(len(submitted))]
			switch op := rng.IntN(20); {
			case op == 0:
				m.paused[kind] = !m.paused[kind]
				pause := jobs.Pause{ID: jobs.ID{2, byte(step)}, Kind: kind}
				_, err := f.SetPause(t.Context(), pause, m.paused[kind])
				jobstest.Check(t, err)
			case op < 14:
				o := jobs.TaskSpec{ID: jobs.ID{1, byte(step)}, Action: jobs.Action{Kind: kind}, Priority: rng.IntN(len(m.served))}
				o.Needs.Cores = 1 + rng.IntN(2)
				_, err := f.Submit(t.Context(), []jobs.TaskSpec{o}, jobs.AckDefault)
				jobstest.Check(t, err)
				m.queued = append(m.queued, o)
			default:
				rng.Shuffle(len(list), func(i, k int) { list[i], list[k] = list[k], list[i] })
				n := 1 + rng.IntN(1+int(seed)) // always 1 for the first seed
				leases, err := f.LeaseMany(t.Context(), jobs.LeaseQuery{Kinds: list, Worker: fmt.Sprint("w", step), TTL: time.Hour, Max: n})
				jobstest.Check(t, err)
				var got []jobs.ID
				for _, l := range leases {
					got = append(got, l.Job.ID)
				}
				if want := m.lease(list, n); !slices.Equal(got, want) {
					t.Fatalf("seed %d, step %d: leased %v, want %v", seed, step, got, want)
				}
			}
		}
	}
}

func TestLeaseMany_waitingListWakesForEachKind(t *testing.T) {
	f := start(t)
	p := f.polls()
	list := jobs.LeaseQuery{Kinds: []string{"a@1", "b", "c"}, Worker: "w"}
	for i, kind := range list.Kinds {
		p.start(list)
		if got := f.Names(kind, "", "", false); !slices.Equal(got, []string{"w"}) {
			t.Errorf("the workers of %s are %v", kind, got)
		}
		job := f.submit(byte(i+1), "alice", kind)
		if got := p.next().Job; got.ID != job.ID {
			t.Errorf("leased a %s job, want %s", got.Kind, kind)
		}
	}
	if n := f.Queues(); n != 0 {
		t.Errorf("%d queues are left", n)
	}
}
