package programjobs_test

import (
	"context"
	"database/sql"
	"path/filepath"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/replica"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// leaseAround calls submit while a worker waits, and returns the worker's lease, or nil. It needs virtual time.
func (f *fixture) leaseAround(ctx context.Context, q jobs.LeaseQuery, submit func()) (l *jobs.TaskLease) {
	q.Wait = time.Second
	var worker sync.WaitGroup
	var err error
	worker.Go(func() { l, err = f.Lease(ctx, q) })
	synctest.Wait()
	submit()
	worker.Wait()
	jobstest.Check(f.t, err)
	return l
}

func TestHandOff_waitingWorkerGetsWhatALaterRequestWould(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	limit := func(l jobs.KindLimit) func(*fixture) {
		return func(f *fixture) {
			_, err := f.SetLimit(f.t.Context(), l)
			jobstest.Check(t, err)
			jobstest.Check(t, f.store.TaskTable.SortFair(f.t.Context()))
			f.submit(2, "", "k")
			f.ask("other", time.Hour)
		}
	}
	const none, handOff, round = 0, 1, 2 // the commits up to the lease
	for name, c := range map[string]struct {
		order  jobs.TaskSpec
		query  jobs.LeaseQuery
		client string
		before func(*fixture)
		want   int64
	}{
		"plain":                {want: handOff},
		"options":              {order: jobs.TaskSpec{Name: "n", Priority: 3, Retries: 2, Tags: jobs.Tags{Label: "l"}, Action: jobs.Action{Program: "p"}}, want: handOff},
		"an enforced timeout":  {order: jobs.TaskSpec{Needs: jobs.Needs{Timeout: time.Minute}}, query: jobs.LeaseQuery{EnforceTimeout: true}, want: handOff},
		"a list of kinds":      {query: jobs.LeaseQuery{Kinds: []string{"j", "k"}}, want: handOff},
		"other kinds":          {query: jobs.LeaseQuery{Kinds: []string{"i", "j"}}},
		"the client's own job": {order: jobs.TaskSpec{Owner: "ann"}, client: "ann", want: handOff},
		"any client's job":     {order: jobs.TaskSpec{Owner: "ann"}, want: handOff},
		"another client's job": {order: jobs.TaskSpec{Owner: "ann"}, client: "bob"},
		"an operator's job":    {client: "bob"},
		"too few cores":        {order: jobs.TaskSpec{Needs: jobs.Needs{Cores: 2}}, query: jobs.LeaseQuery{Has: jobs.Needs{Cores: 1}}},
		"too little memory":    {order: jobs.TaskSpec{Needs: jobs.Needs{Memory: 1 << 30}}, query: jobs.LeaseQuery{Has: jobs.Needs{Memory: 1<<30 - 1}}},
		"local only":           {order: jobs.TaskSpec{Needs: jobs.Needs{Arch: jobs.NoArch}}},
		"the submitter's":      {order: jobs.TaskSpec{Worker: "run", TTL: time.Hour}},
		"a group":              {order: jobs.TaskSpec{Group: jobs.Group{Key: "g"}}, want: round},
		"below a limit":        {before: limit(jobs.KindLimit{Kind: "k", Concurrency: 2}), want: round},
		"at a limit":           {before: limit(jobs.KindLimit{Kind: "k", Concurrency: 1})},
		"a fair kind":          {before: limit(jobs.KindLimit{Kind: "k", Fair: true}), want: round},
		"quarantined":          {before: func(f *fixture) { jobstest.Check(t, f.OrderQuarantine(f.t.Context(), "add", "w", "ops", "")) }},
		"set aside":            {before: func(f *fixture) { f.setAside("w", "other") }},
		"claimed by the peer":  {before: func(f *fixture) { f.Claim([]replica.Claim{{ID: jobs.ID{1}, Attempt: 1}}) }},
		"paused": {before: func(f *fixture) {
			_, err := f.SetPause(f.t.Context(), jobs.Pause{ID: jobs.ID{9}, Kind: "k"}, true)
			jobstest.Check(t, err)
		}},
		"a repeated key": {before: func(f *fixture) {
			f.submit(1, "", "k")
			f.mustEnd(f.ask("other", time.Hour), "")
			f.advance(6 * time.Second) // the claim expires
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c.order.ID = jobs.ID{1}
			c.query.Kind, c.query.Worker, c.query.TTL = "k", "w", time.Hour
			var leases [2]*jobs.TaskLease
			var stored [2]*jobs.Task
			for i, isWaiting := range []bool{true, false} {
				synctest.Test(t, func(t *testing.T) {
					f := start(t)
					if c.before != nil {
						c.before(f)
					}
					ctx := rights.WithView(rights.WithOwner(t.Context(), c.client), c.client)
					before := f.store.Commits().Count
					submit := sync.OnceFunc(func() { f.order(c.order) })
					if !isWaiting {
						submit()
					}
					leases[i], stored[i] = f.leaseAround(ctx, c.query, submit), f.view(c.order.ID).Task
					f.want("leased", leases[i] != nil, c.want != none)
					if leases[i] == nil {
						return
					}
					if isWaiting {
						f.want("commits", f.store.Commits().Count-before, c.want)
					}
					f.mustEnd(leases[i], "")
					leases[i].Ticket = "" // each store has its own key
				})
			}
			if !reflect.DeepEqual(leases[0], leases[1]) || !reflect.DeepEqual(stored[0], stored[1]) {
				t.Errorf("a waiting worker got\n%+v\n%+v\nand a later one\n%+v\n%+v", leases[0], stored[0], leases[1], stored[1])
			}
		})
	}
}

func TestHandOff_workerKeepsWaitingIfTheCommitFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t)
		db, err := sql.Open("sqlite", filepath.Join(f.dir, "workmanager.db"))
		jobstest.Check(t, err)
		defer db.Close()
		_, err = db.ExecContext(t.Context(), "CREATE TRIGGER refuse BEFORE INSERT ON tasks WHEN new.name = 'bad' BEGIN SELECT raise(ABORT, 'refused'); END")
		jobstest.Check(t, err)
		l := f.leaseAround(t.Context(), jobs.LeaseQuery{Kind: "k"}, func() {
			_, err := f.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{1}, Name: "bad", Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault)
			f.want("the commit failed", err != nil, true)
			f.order(jobs.TaskSpec{ID: jobs.ID{1}, Name: "good"})
		})
		if l == nil || l.Task.Name != "good" {
			t.Errorf("the worker got %+v, want the second submission", l)
		}
	})
}

func TestHandOff_overtakesNoJobThatIsBeingCommitted(t *testing.T) {
	for name, kinds := range map[string][]string{"in the previous commit": {"k"}, "in the same commit": {"other", "k"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := start(t)
				f.close()
				resume := make(chan struct{})
				f.use(programjobstest.Open(t, f.dir, store.Options{Now: f.clock, OnStamp: func([]jobs.Changed) { <-resume }}, programjobs.Config{}))
				var calls sync.WaitGroup
				defer calls.Wait()
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				calls.Go(func() { _ = f.store.Run(ctx) })
				l := f.leaseAround(ctx, jobs.LeaseQuery{Kind: "k"}, func() {
					for i, kind := range kinds { // the store's Submit hands nothing off
						order := jobs.TaskSpec{ID: jobs.ID{9, byte(i)}, Name: "earlier", Action: jobs.Action{Kind: kind}}
						calls.Go(func() { _, _ = f.store.TaskTable.Submit(ctx, []jobs.TaskSpec{order}) })
						synctest.Wait()
					}
					calls.Go(func() { f.order(jobs.TaskSpec{ID: jobs.ID{1}, Name: "later"}) })
					synctest.Wait()
					close(resume)
				})
				f.want("the first job", l.Task.Name, "earlier")
				synctest.Wait()
				f.want("the later job is ready", f.ask("w", time.Hour) != nil, true)
			})
		})
	}
}
