package hashjobs

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// Guarantee: readers.
func TestFeeds_longScanIsAdmittedAndNeverRepeated(t *testing.T) {
	jobstest.SkipIfRace(t)
	synctest.Test(t, func(t *testing.T) {
		q := newVerifiedQueue(t, 0)
		complete := func(n int) {
			batch := make([]jobs.Job, n)
			for i := range batch {
				batch[i] = jobstest.Fresh(t, 1, 0)
			}
			jobstest.Must(q.Enqueue(t.Context(), batch, jobs.AckDefault))
		}
		holdSlots := func() (release func()) {
			ctx, cancel := context.WithCancel(t.Context())
			for range 2 {
				context.AfterFunc(ctx, jobstest.Must(q.store.Browser.Admit(ctx, jobs.CostScan)))
			}
			return cancel
		}
		complete(5000)

		for name, read := range map[string]func(jobs.ResultsQuery) (cursor string, more bool){
			"results": func(query jobs.ResultsQuery) (string, bool) {
				page := jobstest.Must(q.Results(t.Context(), query))
				return page.Cursor, page.More
			},
			"ended": func(query jobs.ResultsQuery) (string, bool) {
				page := jobstest.Must(q.Ended(t.Context(), query))
				return page.Cursor, page.More
			},
		} {
			want := func(what, after string, wait time.Duration, wantMore bool, wantTime time.Duration) string {
				start := time.Now()
				cursor, more := read(jobs.ResultsQuery{Kind: "rare", After: after, Limit: 10, Wait: wait})
				if took := time.Since(start); more != wantMore || took != wantTime {
					t.Errorf("%s, %s: more = %v after %v, want %v after %v", name, what, more, took, wantMore, wantTime)
				}
				return cursor
			}
			release := holdSlots()
			cursor := want("far from the head", "", 15*time.Second, true, 2*time.Second)
			want("near the head", cursor, 0, false, 0)
			release()

			// A second scan would find the slots taken, and end the poll.
			time.AfterFunc(time.Second, func() {
				time.AfterFunc(5*time.Second, holdSlots())
				complete(1)
			})
			want("while other jobs end", "", 15*time.Second, false, 15*time.Second)
		}
	})
}
