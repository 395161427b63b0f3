package store_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// slowFeed is a store whose clock advances only while Feed reads rows.
type slowFeed struct {
	*store.Store
	perRow, elapsed atomic.Int64 // time.Duration
}

func newSlowFeed(t *testing.T) *slowFeed {
	s := &slowFeed{}
	start := time.Now()
	s.Store = open(t, store.Options{
		Now:           func() time.Time { return start.Add(time.Duration(s.elapsed.Load())) },
		BeforeFeedRow: func() { s.elapsed.Add(s.perRow.Load()) },
	})
	pairWithB(t, s.Store)
	return s
}

// chunk returns the chunk after a cursor of node b, and how long it took.
func (s *slowFeed) chunk(t *testing.T, from jobs.Cursor) (jobs.Chunk, time.Duration) {
	t.Helper()
	before := s.elapsed.Load()
	c, err := s.Replica.Feed(t.Context(), jobs.FeedQuery{Cursor: from, Me: foreign().Boot, Rows: 1000, Bytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	return c, time.Duration(s.elapsed.Load() - before)
}

// walk reads the feed to its end, and returns the lseqs of the rows and the duration of the slowest chunk.
func (s *slowFeed) walk(t *testing.T, from jobs.Cursor) (lseqs []jobs.LSeq, slowest time.Duration) {
	t.Helper()
	for {
		c, took := s.chunk(t, from)
		slowest = max(slowest, took)
		for _, r := range c.Rows {
			lseqs = append(lseqs, r.LSeq)
			if r.Job.Kind != "" && r.Brief == nil {
				t.Errorf("row %d has no brief", r.LSeq)
			}
		}
		if !c.More {
			return lseqs, slowest
		}
		if c.Next == from || c.HasRCov {
			t.Fatalf("an early end moves the cursor from %+v to %+v, and covers the results: %v", from, c.Next, c.HasRCov)
		}
		from = c.Next
	}
}

func TestFeed_slowReadEndsEarlyAndSkipsNoRow(t *testing.T) {
	s := newSlowFeed(t)
	mustEnqueue(t, s.Store, storetest.HashJobs(t, 40, 9))
	mustReceive(t, s.Store, foreign(foreignRows(t, 300, 9)...)) // not sent back
	mustEnqueue(t, s.Store, storetest.HashJobs(t, 40, 9))
	programs := foreign(programVersions(t, 10)...)
	programs.Boot = jobs.ID{0xc} // rows of an earlier boot are sent back
	programs.From = s.Reading().Cursor
	mustReceive(t, s.Store, programs)
	for name, from := range map[string]jobs.Cursor{"backfill": {}, "new rows": {Boot: s.Boot()}} {
		s.perRow.Store(0)
		want, _ := s.walk(t, from)
		if len(want) != 90 {
			t.Fatalf("%s: the feed has %d rows, want 90", name, len(want))
		}
		for _, perRow := range []time.Duration{100 * time.Millisecond, time.Second, 3 * time.Second} {
			t.Run(fmt.Sprint(name, " ", perRow), func(t *testing.T) {
				s.perRow.Store(int64(perRow))
				got, slowest := s.walk(t, from)
				if !slices.Equal(got, want) {
					t.Errorf("got the rows %v, want %v", got, want)
				}
				if limit := max(2*time.Second, perRow); slowest != limit {
					t.Errorf("the slowest chunk took %v, want %v", slowest, limit)
				}
			})
		}
	}
}

func TestFeed_slowReadEndsEarlyAmongThePeersOwnRows(t *testing.T) {
	s := newSlowFeed(t)
	mustReceive(t, s.Store, foreign(foreignRows(t, 300, 9)...))
	s.perRow.Store(int64(time.Second))
	c, _ := s.chunk(t, jobs.Cursor{Boot: s.Boot()})
	if len(c.Rows) != 0 || !c.More || c.Next.At == 0 {
		t.Errorf("got %d rows up to %d, more: %v; want no rows, some progress, and more", len(c.Rows), c.Next.At, c.More)
	}
}

func TestFeed_slowNewRowsDoNotStarveTheBackfill(t *testing.T) {
	s := newSlowFeed(t)
	mustEnqueue(t, s.Store, storetest.HashJobs(t, 20, 9))
	s.perRow.Store(int64(time.Second))
	c, _ := s.chunk(t, jobs.Cursor{Boot: s.Boot(), At: 10, SeenHead: 10, BackTo: 10})
	if want := (jobs.Cursor{Boot: s.Boot(), At: 12, SeenHead: 20, BackAt: 1, BackTo: 10}); c.Next != want {
		t.Errorf("the cursor is %+v, want %+v", c.Next, want)
	}
}

func TestFeed_boundsTheBackfillButNotTheNewRows(t *testing.T) {
	s := newSlowFeed(t)
	var orders []jobs.TaskSpec
	for _, j := range storetest.HashJobs(t, 600, 9) {
		orders = append(orders, jobs.TaskSpec{ID: j.ID, Action: jobs.Action{Kind: "x"}})
	}
	if _, err := s.TaskTable.Submit(t.Context(), orders); err != nil {
		t.Fatal(err)
	}
	c, _ := s.chunk(t, jobs.Cursor{Boot: s.Boot(), At: 300, SeenHead: 300, BackTo: 300})
	if c.Next.At != 600 || c.Next.BackAt != 256 {
		t.Errorf("the cursor is %+v, want all new rows and 256 old ones", c.Next)
	}
}
