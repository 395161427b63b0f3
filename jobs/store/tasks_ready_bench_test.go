package store_test

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// BenchmarkLeaseTask leases from a long queue in which the most urgent jobs do not fit the worker.
func BenchmarkLeaseTask(b *testing.B) {
	for _, n := range []int{1000, 100_000} {
		for kind, q := range map[string]jobs.LeaseQuery{"kind": {Kind: "copy"}, "any": {Owner: "anna"}} {
			b.Run(fmt.Sprintf("%s/%d", kind, n), func(b *testing.B) {
				s := mustOpen(b, b.TempDir(), store.Options{Node: "a", DSN: "&_pragma=synchronous(off)"})
				defer s.Close()
				batch := make([]jobs.TaskSpec, 1000)
				for at := 0; at < n; at += len(batch) {
					for i := range batch {
						batch[i] = jobs.TaskSpec{Owner: "anna", Action: jobs.Action{Kind: "copy"}}
						if i%2 == 0 {
							batch[i].Priority, batch[i].Needs.Cores = 1, 8+i%10
						}
						binary.BigEndian.PutUint32(batch[i].ID[:], uint32(at+i+1))
					}
					if _, err := s.TaskTable.Submit(b.Context(), batch); err != nil {
						b.Fatal(err)
					}
				}
				q.TTL, q.Has = time.Hour, jobs.Needs{Cores: 4}
				for b.Loop() {
					l, err := s.Leases.LeaseTask(b.Context(), q, func(jobs.ID, *jobs.Task) bool { return false })
					if err != nil || l == nil {
						b.Fatal(l, err)
					}
					if _, err := s.Leases.Report(b.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Back: true}}); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
