package store_test

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// The writer inserts the rows of a group before it checks the limits. That must not change what it stores.
func TestSubmit_batchEqualsItsJobsOneByOne(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	const ids = 60
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		limits := jobs.DefaultLimits()
		limits.OpenJobs, limits.ClientJobs = 1+random.Int64N(ids), 1+random.Int64N(ids/2)
		grouped, single := newLimitedTaskStore(t, limits), newLimitedTaskStore(t, limits)
		for range 5 {
			batch := make([]jobs.TaskSpec, 2+random.IntN(40))
			var want []string
			for i := range batch {
				batch[i] = jobs.TaskSpec{
					ID:     jobs.ID{1 + byte(random.IntN(ids))},
					Owner:  []string{"", "ann", "bob"}[random.IntN(3)],
					Action: jobs.Action{Kind: []string{"copy", "copy", "move", "not a kind"}[random.IntN(4)]},
				}
				want = append(want, single.outcomesOf(batch[i:i+1])...)
			}
			if got := grouped.outcomesOf(batch); !slices.Equal(got, want) {
				t.Fatalf("seed %d: the outcomes are\n%q, want\n%q", seed, got, want)
			}
		}
		for id := range byte(ids) {
			got, want := grouped.version(jobs.ID{id + 1}), single.version(jobs.ID{id + 1})
			if got != nil && want != nil {
				got.Job.CreatedAt = want.Job.CreatedAt // a dropped row has used up a microsecond
			}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: job %d is\n%+v, want\n%+v", seed, id+1, got, want)
			}
		}
		if got, want := grouped.Kinds(), single.Kinds(); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: the kinds are %+v, want %+v", seed, got, want)
		}
	}
}

// outcomesOf submits a batch and describes the outcome of each job.
func (k *taskStore) outcomesOf(batch []jobs.TaskSpec) (described []string) {
	out, err := k.TaskTable.Submit(k.t.Context(), batch)
	if err != nil {
		return []string{err.Error()}
	}
	for _, o := range out {
		if o.Err != nil {
			described = append(described, o.Err.Error())
			continue
		}
		described = append(described, fmt.Sprintf("%s at %d, existed = %v", o.Job.ID, o.LSeq, o.Existed))
	}
	return described
}
