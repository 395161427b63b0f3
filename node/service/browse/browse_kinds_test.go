package browse

import (
	"context"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestKinds_namedKindWithoutJobsHasItsWorkers(t *testing.T) {
	f := newFixture(t)
	jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "mail", Owner: "alice", Worker: "w", TTL: time.Minute}))

	for _, caller := range []context.Context{f.alice, t.Context()} {
		kinds := jobstest.Must(f.Kinds(caller, jobs.Filter{Kind: "mail"}, 10)).Kinds
		if len(kinds) != 1 || kinds[0].Kind != "mail" || !slices.Equal(kinds[0].Workers, []string{"w"}) {
			t.Errorf("kinds = %+v, want mail with the worker w", kinds)
		}
	}
	if kinds := jobstest.Must(f.Kinds(f.bob, jobs.Filter{Kind: "mail"}, 10)).Kinds; len(kinds) != 1 || !isUnused(&kinds[0]) {
		t.Errorf("another client: kinds = %+v, want an empty entry", kinds)
	}
	for _, c := range []struct {
		name   string
		caller context.Context
		filter jobs.Filter
	}{
		{"an unknown kind with an owner", f.alice, jobs.Filter{Kind: "other", Owner: "alice"}},
		{"an invalid kind", f.alice, jobs.Filter{Kind: "mail,sms"}},
		{"a run without jobs", f.alice, jobs.Filter{Kind: "mail", Run: "logs"}},
		{"another client that names the owner", f.bob, jobs.Filter{Kind: "mail", Owner: "alice"}},
	} {
		if kinds := jobstest.Must(f.Kinds(c.caller, c.filter, 10)).Kinds; len(kinds) > 0 {
			t.Errorf("%s: kinds = %+v, want none", c.name, kinds)
		}
	}
}
