package sim

import (
	"encoding/binary"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/service/pull"
)

func TestCheckKey_repeatMayOmitOnlyDeletedResults(t *testing.T) {
	input := jobInput{jobs.Value{1}, 3}
	doneAt := base.Add(time.Second)
	for _, c := range []struct {
		name          string
		isRecreated   bool
		floor         time.Time
		stored        jobInput
		wantViolation bool
	}{
		{"kept", false, base, input, true},
		{"expired but not dropped", false, doneAt.Add(time.Second), input, true},
		{"dropped and submitted again", true, doneAt.Add(time.Second), input, false},
		{"completed after it was submitted again", true, base, input, true},
		{"replaced by another input", false, base, jobInput{jobs.Value{2}, 3}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			j := &job{isRecreated: c.isRecreated}
			binary.BigEndian.PutUint32(j.id[12:], 1<<20)
			row := shadowRow{exists: true, job: jobs.Job{V1: c.stored.v1, Iterations: c.stored.iterations}}
			n := &node{floor: c.floor, shadow: []shadowRow{row}}
			w := &world{nodes: [2]*node{n, n}, jobs: []*job{j}}

			usedAt := micros(doneAt.Add(time.Minute))
			k := &pullKey{at: [2]int64{usedAt, usedAt}}
			result := jobs.Result{ID: j.id, Value: input.value(), DoneAt: doneAt}
			w.checkKey(n, k, &pull.Answer{Results: []jobs.Result{result}, Durability: jobs.Durability{Both: true}})

			defer func() {
				got := recover()
				if _, isViolation := got.(*Violation); isViolation != c.wantViolation || got != nil && !isViolation {
					t.Errorf("an empty repeat: got %v, want a violation: %v", got, c.wantViolation)
				}
			}()
			w.checkKey(n, k, &pull.Answer{})
		})
	}
}
