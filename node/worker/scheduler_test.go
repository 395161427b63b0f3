package worker

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/web/client"
)

// testScheduler drives a scheduler as a worker does.
type testScheduler struct {
	*scheduler
	t     *testing.T
	slots int // created so far
}

func newTestScheduler(t *testing.T, has client.Needs) *testScheduler {
	s := &testScheduler{t: t}
	s.scheduler = newScheduler(has, func() int { return 1 }, func() *slot { s.slots++; return new(slot) })
	return s
}

func (s *testScheduler) due() request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextRequest()
}

// lease answers the request that is due with the given jobs, or fills it with plain jobs.
func (s *testScheduler) lease(needs ...client.Needs) []*reservation {
	s.t.Helper()
	if s.due().jobs == 0 {
		s.t.Fatal("no request is due")
	}
	r, _ := s.beginRequest(s.t.Context())
	if needs == nil {
		needs = make([]client.Needs, r.jobs)
	}
	var leased []*client.Taken
	for _, n := range needs {
		leased = append(leased, &client.Taken{Leased: client.Leased{Needs: n}})
	}
	return s.endRequest(r, leased)
}

func (s *testScheduler) finish(d time.Duration, tickets ...*reservation) {
	s.t.Helper()
	for _, t := range tickets {
		if t.slot == nil {
			s.t.Fatal("the job has no slot")
		}
		s.free(t, d, true)
		s.markReported(t)
	}
}

// warmUp runs short jobs until the scheduler leases as far ahead as it will.
func (s *testScheduler) warmUp(d time.Duration) {
	for range 20 {
		s.finish(d, s.lease()...)
	}
}

func TestScheduler_jobsWaitForResourcesInOrder(t *testing.T) {
	s := newTestScheduler(t, client.Needs{Cores: 4, Memory: 100})
	all := s.lease(client.Needs{Memory: 60}, client.Needs{Cores: 2}, client.Needs{Cores: 2}, client.Needs{})
	if all[1].slot == nil || all[2].slot != nil || all[3].slot != nil || s.due().jobs > 0 {
		t.Error("with one core left, a job of two runs or is overtaken, or more jobs are requested")
	}
	if s.finish(time.Hour, all[0]); all[2].slot == nil || s.due().jobs > 0 {
		t.Error("with two cores left, the job of two does not run, or more jobs are requested")
	}
	s.finish(time.Hour, all[1:]...)
	large := s.lease(client.Needs{Memory: 60}, client.Needs{Memory: 60})
	if large[1].slot != nil || s.due().jobs > 0 {
		t.Error("two jobs have more memory than there is, or more jobs are requested")
	}
	s.finish(time.Hour, large...)
	if s.finish(time.Hour, s.lease(client.Needs{Cores: 4})...); s.due().jobs != 1 || s.slots != 2 {
		t.Errorf("after a job that needs all cores, %d are requested; %d slots were created for 2 concurrent jobs", s.due().jobs, s.slots)
	}
}

func TestScheduler_leasesAheadOnlyForABacklogOfShortJobs(t *testing.T) {
	for name, test := range map[string]struct {
		then func(*testScheduler)
		want request
	}{
		"short jobs":  {func(*testScheduler) {}, request{jobs: 2 + 100, isPrefetch: true}},
		"longer jobs": {func(s *testScheduler) { s.warmUp(prefetchTime * 9 / 10) }, request{jobs: 2 + 2, isPrefetch: true}},
		"long jobs":   {func(s *testScheduler) { s.finish(2*prefetchTime, s.lease()...) }, request{jobs: 2}},
		"no backlog":  {func(s *testScheduler) { s.finish(time.Millisecond, s.lease(client.Needs{})...) }, request{jobs: 2}},
		"a pause": {func(s *testScheduler) {
			time.Sleep(2 * streakTimeout)
			s.finish(time.Millisecond, s.lease(client.Needs{})...)
			s.hasBacklog = true
		}, request{jobs: 2}},
		"no response to reports": {func(s *testScheduler) {
			for s.due().jobs > 0 {
				for _, t := range s.lease() {
					s.free(t, time.Millisecond, true)
				}
			}
			if s.held > 2+3*maxPrefetch {
				s.t.Errorf("%d jobs are held", s.held)
			}
		}, request{}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestScheduler(t, client.Needs{Cores: 2})
			s.warmUp(time.Millisecond)
			if test.then(s); s.due() != test.want {
				t.Errorf("%s: got %+v, want %+v", name, s.due(), test.want)
			}
		})
	}
}

func TestScheduler_jobLeasedAheadDoesNotWaitOrStartInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newTestScheduler(t, client.Needs{Cores: 1}), t.Context()
		s.warmUp(time.Millisecond)
		all, start := s.lease(), time.Now() // the first job keeps the slot
		all[4].wasLost = true
		if _, err := s.acquire(ctx, ctx, all[4]); err != errNoSlot || time.Since(start) > 0 {
			t.Errorf("a job that was lost before: %v after %s", err, time.Since(start))
		}
		if _, err := s.acquire(ctx, ctx, all[3]); err != errNoSlot || time.Since(start) != prefetchWaitFactor*prefetchTime {
			t.Errorf("behind a long job: %v after %s", err, time.Since(start))
		}
		cancelled, cancel := context.WithCancelCause(ctx)
		cancel(ErrLeaseLost)
		s.finish(time.Hour, all[0])
		if _, err := s.acquire(cancelled, ctx, all[1]); !errors.Is(err, ErrLeaseLost) || all[2].slot == nil {
			t.Errorf("a cancelled job whose turn has come: %v", err)
		}
	})
}

func TestScheduler_noJobOvertakesAReleasedOne(t *testing.T) {
	for _, wasLost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, ctx := newTestScheduler(t, client.Needs{Cores: 1}), t.Context()
			s.targets = func() int { return 2 }
			s.warmUp(time.Millisecond)
			all := s.lease()
			long := len(all) - 3
			s.finish(time.Millisecond, all[:long]...)
			inFlight, _ := s.beginRequest(ctx)
			if s.due().jobs > 0 {
				t.Error("one slot has two requests in flight")
			}
			overdue, waiting := all[long+1], all[long+2]
			overdue.wasLost = wasLost
			if _, err := s.acquire(ctx, ctx, overdue); err != errNoSlot {
				t.Fatalf("behind a long job: %v", err)
			}
			s.markReported(overdue)
			s.finish(time.Second, all[long])
			late := s.endRequest(inFlight, []*client.Taken{{}})[0]
			s.streak, s.hasBacklog = maxPrefetch, true // as after short jobs that preceded the released ones
			for _, job := range []*reservation{waiting, late} {
				if _, err := s.acquire(ctx, ctx, job); err != errNoSlot {
					t.Fatalf("behind a released job: %v", err)
				}
				if s.due().jobs > 0 {
					t.Error("jobs are requested before the node has all releases")
				}
				s.markReported(job)
			}
			s.finish(time.Millisecond, s.lease()...)
		})
	}
}

func TestScheduler_closesIdleSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestScheduler(t, client.Needs{Cores: 2})
		all := s.lease()
		for _, job := range all {
			job.slot.dir.Use(t.TempDir())
			s.finish(time.Hour, job)
			time.Sleep(slotIdleTime / 2)
		}
		dirs := []string{all[0].slot.dir.Path(), all[1].slot.dir.Path()}
		if s.closeIdle(slotIdleTime); !isDeleted(dirs[0]) || isDeleted(dirs[1]) || len(s.idle) != 1 {
			t.Errorf("deleted: %v and %v; %d slots are idle", isDeleted(dirs[0]), isDeleted(dirs[1]), len(s.idle))
		}
	})
}

func TestScheduler_evictsPrefetchedJobsAndThoseInFlight(t *testing.T) {
	s := newTestScheduler(t, client.Needs{Cores: 1})
	s.warmUp(time.Millisecond)
	queued := s.lease(client.Needs{}, client.Needs{})
	s.hasBacklog = true
	inFlight, _ := s.beginRequest(t.Context())

	s.evictPrefetched()
	s.free(queued[0], time.Millisecond, false)
	late := s.endRequest(inFlight, []*client.Taken{{}})
	if !queued[1].isEvicted || !late[0].isEvicted {
		t.Errorf("evicted: the waiting job %t, the late one %t", queued[1].isEvicted, late[0].isEvicted)
	}
}
