package store

import (
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

func TestLeaseReady_seesChangesSinceTheSearch(t *testing.T) {
	needs := jobs.Needs{Timeout: time.Hour}
	for _, c := range []struct {
		name      string
		change    func(*quotaStore, jobs.TaskSpec)
		isLeased  bool
		wantNeeds jobs.Needs
	}{
		{name: "unchanged", isLeased: true, change: func(*quotaStore, jobs.TaskSpec) {}},
		{name: "resubmitted with other needs", isLeased: true, wantNeeds: needs, change: func(s *quotaStore, o jobs.TaskSpec) {
			o.Needs = needs
			s.want("", o)
		}},
		{name: "leased", change: func(s *quotaStore, o jobs.TaskSpec) {
			_, err := s.Leases.LeaseJob(s.t.Context(), o.ID, "other", time.Hour)
			jobstest.Check(t, err)
		}},
		{name: "cancelled", change: func(s *quotaStore, o jobs.TaskSpec) {
			cancel := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Cancel(at()) }
			_, err := s.JobTable.Record(s.t.Context(), []Fact{{ID: o.ID, Apply: cancel}})
			jobstest.Check(t, err)
		}},
		{name: "deleted, and its row number reused", change: func(s *quotaStore, o jobs.TaskSpec) {
			s.expire(o)
			s.want("", s.order("", "k", ""))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newQuotaStore(t)
			o := s.order("", "k", "")
			s.want("", o)
			j, err := s.TaskTable.NewSearch(1).Take(t.Context(), &jobs.LeaseQuery{Kind: "k"}, nil, func(*ReadyJob) bool { return false })
			jobstest.Check(t, err)
			c.change(s, o)

			grant := Grant{Job: j, Worker: "w", TTL: time.Hour}
			leases, err := s.Leases.LeaseReady(t.Context(), []Grant{grant, grant})
			jobstest.Check(t, err)
			if isLeased := leases[0] != nil; isLeased != c.isLeased {
				t.Fatalf("leased: %v, want %v", isLeased, c.isLeased)
			}
			if c.isLeased && leases[0].Task.Needs != c.wantNeeds {
				t.Errorf("the lease needs %+v, want %+v", leases[0].Task.Needs, c.wantNeeds)
			}
			if leases[1] != nil {
				t.Error("one transaction leased the job twice")
			}
		})
	}
}

func TestPrefetch_readsTheSameAsSingleQueries(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	m := &groupModel{Rand: rand.New(rand.NewPCG(1, 9)), t: t}
	m.nodes[0], m.nodes[1] = newGroupPair(t)
	for range 150 { // leaves jobs of both nodes in all states
		m.step()
	}
	n := m.nodes[0]
	jobstest.Check(t, n.Close()) // empties the caches
	n.open()
	jobstest.Check(t, n.write(t.Context(), 1, func(w *writer) error {
		if err := w.tasks.prefetch(m.ids); err != nil {
			return err
		}
		if len(w.tasks.order) != len(n.seen) || len(w.rows.cache) == 0 {
			t.Errorf("prefetched %d of %d tasks, and %d rows", len(w.tasks.order), len(n.seen), len(w.rows.cache))
		}
		for _, got := range w.tasks.order {
			want := jobstest.Must(scanCachedTask(w.db.row(taskSQL, got.n)))
			want.before = want.position() // as taskWriter.add sets it
			if !reflect.DeepEqual(got, want) {
				t.Errorf("prefetched the task\n%+v, want\n%+v", got, want)
			}
		}
		for id, got := range w.rows.cache {
			if want := jobstest.Must(scanRow(w.db.row(getSQL, id[:]))); !reflect.DeepEqual(got, want) {
				t.Errorf("prefetched the row\n%+v, want\n%+v", got, want)
			}
		}
		return nil
	}))
}
