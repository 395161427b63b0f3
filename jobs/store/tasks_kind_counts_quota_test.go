package store

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/sqlrows"
)

// quotaStore is a store to which clients submit program jobs.
type quotaStore struct {
	*Store
	t         testing.TB
	dir       string
	submitted int
}

func newQuotaStore(t testing.TB) *quotaStore {
	s := &quotaStore{t: t, dir: dbtest.Dir(t)}
	s.reopen()
	t.Cleanup(func() { jobstest.Check(s.t, s.Close()) })
	return s
}

func (s *quotaStore) reopen() {
	if s.Store != nil {
		jobstest.Check(s.t, s.Close())
	}
	var err error
	s.Store, err = Open(s.t.Context(), s.dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	jobstest.Check(s.t, err)
}

func (s *quotaStore) order(owner, kind, run string) jobs.TaskSpec {
	s.submitted++
	return jobs.TaskSpec{ID: jobs.KeyID("", "", fmt.Sprint(s.submitted)), Owner: owner, Action: jobs.Action{Kind: kind}, Tags: jobs.Tags{Run: run}}
}

func (s *quotaStore) want(code jobs.Code, o jobs.TaskSpec) {
	s.t.Helper()
	if _, err := s.TaskTable.Submit(s.t.Context(), []jobs.TaskSpec{o}); jobs.CodeOf(err) != code {
		s.t.Errorf("a job of %s with kind %q and run %q: got %v, want the code %q", o.Owner, o.Action.Kind, o.Tags.Run, err, code)
	}
}

// expire cancels jobs, and deletes them as the retention does.
func (s *quotaStore) expire(orders ...jobs.TaskSpec) {
	var facts []Fact
	for _, o := range orders {
		facts = append(facts, Fact{ID: o.ID, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Cancel(at()) }})
	}
	_, err := s.JobTable.Record(s.t.Context(), facts)
	jobstest.Check(s.t, err)
	jobstest.Check(s.t, s.write(s.t.Context(), 1, func(w *writer) error {
		rows, err := sqlrows.Collect(s.t.Context(), w.db.query, "SELECT n FROM jobs", sqlrows.Column[int64])
		if err == nil {
			_, err = w.jobs.expire(time.Now().Add(time.Hour), rows)
		}
		return err
	}))
}

func TestKinds_shareSurvivesARestartAndIsFreedWithTheLastJob(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	s := newQuotaStore(t)
	share := maxKinds.Share("ann")
	var batch []jobs.TaskSpec
	for i := range share {
		batch = append(batch, s.order("ann", fmt.Sprint("k", i), ""))
	}
	_, err := s.TaskTable.Submit(t.Context(), batch)
	jobstest.Check(t, err)
	s.reopen()
	s.want(jobs.CodeLimited, s.order("ann", "new", ""))
	s.want("", batch[0])
	s.want("", s.order("ann", "k0", ""))

	s.expire(batch[:3]...) // k0 has another job
	var stored int
	jobstest.Check(t, s.read.QueryRowContext(t.Context(), "SELECT count(*) FROM kinds").Scan(&stored))
	if want := share - 2; stored != want || len(s.w.kinds.byKind) != want || len(s.Kinds()) != want {
		t.Errorf("%d kinds are stored, %d cached and %d listed, want %d", stored, len(s.w.kinds.byKind), len(s.Kinds()), want)
	}
	s.want("", s.order("ann", "new", ""))
}

func TestOldestTaskOf_manyKindsGiveTheOldestReadyJob(t *testing.T) {
	s := newQuotaStore(t)
	leased := s.order("ann", "a", "") // the oldest job of a kind whose ready job is the newest
	leased.Worker, leased.TTL = "w", time.Hour
	s.want("", leased)
	kinds := []string{"a"}
	for i := 32; i > 0; i-- {
		kinds = append(kinds, fmt.Sprint("k", i))
		s.want("", s.order("ann", fmt.Sprint("k", i), ""))
	}
	s.want("", s.order("ann", "a", ""))
	want, err := s.TaskTable.OldestTask(t.Context(), kinds[1])
	jobstest.Check(t, err)
	slices.Sort(kinds)
	if got, err := s.TaskTable.OldestTaskOf(t.Context(), kinds); err != nil || !got.Equal(want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

func TestTallies_clientAtTheLimitCannotBeginARun(t *testing.T) {
	s := newQuotaStore(t)
	s.want("", s.order("ann", "k", "first"))
	s.reopen()
	s.w.tallies.byOwner["ann"] += maxTallies - 2
	last := s.order("ann", "k", "last")
	s.want("", last)
	s.want(jobs.CodeLimited, s.order("ann", "k", "new"))
	s.want("", s.order("ann", "k", "first"))
	s.want("", s.order("bob", "k", "new"))
	s.expire(last)
	s.want("", s.order("ann", "k", "new"))
}

// BenchmarkSubmit_manyKinds shows that a commit costs the same however many kinds there are.
func BenchmarkSubmit_manyKinds(b *testing.B) {
	for _, kinds := range []int{1, 2500} {
		b.Run(fmt.Sprint(kinds), func(b *testing.B) {
			s := newQuotaStore(b)
			for i := range kinds {
				s.want("", s.order("ann", fmt.Sprint("k", i), ""))
			}
			for b.Loop() {
				s.want("", s.order("bob", "k0", ""))
			}
		})
	}
}

func TestReadyNeedsOf_listsEachClassOncePerKindAndOwner(t *testing.T) {
	s := newQuotaStore(t)
	submit := func(owner, kind string, priority int, needs jobs.Needs) {
		o := s.order(owner, kind, "")
		o.Priority, o.Needs = priority, needs
		s.want("", o)
	}
	small, urgent, large := jobs.Needs{Timeout: time.Hour}, jobs.Needs{Timeout: time.Minute}, jobs.Needs{Cores: 4}
	submit("ann", "a", 0, small)
	submit("ann", "a", 0, large)
	submit("bob", "a", 5, urgent)
	submit("bob", "a", 5, small)
	submit("bob", "b", 9, large)
	submit("ann", "not-asked", 0, small)
	for owner, want := range map[string]map[string][]jobs.Needs{
		"":     {"a": {urgent, large}, "b": {large}},
		"ann":  {"a": {small, large}},
		"bob":  {"a": {urgent}, "b": {large}},
		"cara": {},
	} {
		got, err := s.TaskTable.ReadyNeedsOf(t.Context(), []string{"a", "b", "no-jobs"}, owner)
		if err != nil || !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("owner %q: got %v (%v), want %v", owner, got, err, want)
		}
	}
}

func TestOldestTask_findsTheOldestJobInAnyClassAndPriority(t *testing.T) {
	s := newQuotaStore(t)
	submit := func(priority int, needs jobs.Needs) time.Time {
		o := s.order("ann", "a", "")
		o.Priority, o.Needs = priority, needs
		out, err := s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{o})
		jobstest.Check(t, err)
		return out[0].Job.CreatedAt
	}
	submit(0, jobs.Needs{Arch: jobs.NoArch})
	want := submit(2, jobs.Needs{Cores: 4})
	submit(0, jobs.Needs{Cores: 4})
	submit(9, jobs.Needs{Cores: 4})
	submit(0, jobs.Needs{})
	if got, err := s.TaskTable.OldestTask(t.Context(), "a"); err != nil || !got.Equal(want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

func TestKinds_openJobsAreCountedWithoutWritingTheTable(t *testing.T) {
	s := newQuotaStore(t)
	first := s.order("ann", "k", "")
	s.want("", first)
	jobstest.Check(t, s.w.db.exec("CREATE TEMP TRIGGER unchanged BEFORE UPDATE ON kinds BEGIN SELECT raise(FAIL, 'kinds was written'); END"))
	s.want("", s.order("bob", "k", "run"))
	s.want("", s.order("ann", "k", ""))
	s.want("", s.order("", jobs.PauseKind, ""))
	s.reopen()
	wantOpen := func(when string, want int64) {
		t.Helper()
		if got, all := s.Kind("k").Queued, s.w.kinds.open(); got != want || all != want+1 {
			t.Errorf("%s: %d jobs of the kind and %d rows are open, want %d and %d", when, got, all, want, want+1)
		}
	}
	wantOpen("after a restart", 3)
	jobstest.Check(t, s.w.db.exec("DELETE FROM jobs WHERE id = ?", first.ID[:]))
	for range 2 {
		jobstest.Check(t, s.Replica.Recount(t.Context()))
		wantOpen("after a recount", 2)
	}
	s.reopen()
	wantOpen("after a recount and a restart", 2)
}

func TestExpire_deletesTheConflictsOfAJob(t *testing.T) {
	s := newQuotaStore(t)
	expired, kept := s.order("", "k", ""), s.order("", "k", "")
	for _, o := range []jobs.TaskSpec{expired, kept} {
		s.want("", o)
		jobstest.Check(t, s.w.db.exec("INSERT INTO conflicts VALUES (?, zeroblob(64), 1, 1, '{}')", o.ID[:]))
	}
	s.expire(expired)

	var left []byte
	jobstest.Check(t, s.w.db.scan(&left, "SELECT group_concat(hex(id)) FROM conflicts"))
	if want := fmt.Sprintf("%X", kept.ID[:]); string(left) != want {
		t.Errorf("got conflicts of the jobs %s, want %s", left, want)
	}
}
