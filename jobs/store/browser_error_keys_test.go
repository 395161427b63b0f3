package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// failedJobs is a store whose jobs a test fails with errors of its choice.
type failedJobs struct {
	*Store
	t     testing.TB
	dir   string
	count int
}

func newFailedJobs(t testing.TB) *failedJobs {
	f := &failedJobs{t: t, dir: t.TempDir()}
	f.open()
	t.Cleanup(func() { jobstest.Check(t, f.Close()) })
	return f
}

func (f *failedJobs) open() {
	s, err := Open(f.t.Context(), f.dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	jobstest.Check(f.t, err)
	f.Store = s
}

// reopenAfter runs an SQL statement, and restarts the store.
func (f *failedJobs) reopenAfter(query string) {
	_, err := f.w.db.conn.ExecContext(f.t.Context(), query)
	jobstest.Check(f.t, err)
	jobstest.Check(f.t, f.Close())
	f.open()
}

// add submits a job named "file" to a run for each of errs, and fails it unless that error is empty.
func (f *failedJobs) add(run string, errs ...string) {
	var orders []jobs.TaskSpec
	var facts []Fact
	for _, why := range errs {
		f.count++
		o := jobs.TaskSpec{ID: jobs.ID{1, byte(f.count >> 16), byte(f.count >> 8), byte(f.count)}, Name: "file", Tags: jobs.Tags{Run: run}, Action: jobs.Action{Kind: "k"}}
		orders = append(orders, o)
		facts = append(facts, Fact{ID: o.ID, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) {
			if why == "" {
				return j, false
			}
			return j.Fail(why, at())
		}})
	}
	_, err := f.TaskTable.Submit(f.t.Context(), orders)
	jobstest.Check(f.t, err)
	_, err = f.JobTable.Record(f.t.Context(), facts)
	jobstest.Check(f.t, err)
}

// groups returns the number of matching jobs by their error key.
func (f *failedJobs) groups(filter jobs.Filter) map[string]int64 {
	all, _, err := f.Browser.Errors(f.t.Context(), filter)
	jobstest.Check(f.t, err)
	byKey := map[string]int64{}
	for _, g := range all {
		byKey[g.ErrorKey] += g.Jobs
	}
	return byKey
}

// checkCauses checks the causes of the jobs that match filter, and that the key of each selects exactly its jobs.
func (f *failedJobs) checkCauses(filter jobs.Filter, want map[string]int64) {
	f.t.Helper()
	ctx := f.t.Context()
	if got := f.groups(filter); !maps.Equal(got, want) {
		f.t.Fatalf("causes = %v, want %v", got, want)
	}

	for key, n := range want {
		if strings.HasPrefix(key, "noise ") && key != "noise "+letters(0) && key != "noise "+letters(maxErrors) {
			continue
		}
		filter.ErrorKeys = []string{key}
		totals := jobstest.Must(f.Browser.Totals(ctx, filter))
		page, _, _, err := f.Browser.Find(ctx, jobs.ListQuery{Filter: &filter, Limit: 1000})
		jobstest.Check(f.t, err)
		if grouped := f.groups(filter)[key]; totals.Failed != n || int64(len(page)) != n || grouped != n {
			f.t.Errorf("key %q: %d counted, %d listed, %d grouped; want %d", key, totals.Failed, len(page), grouped, n)
		}
	}
}

// letters spells a number without digits, which a key would mask.
func letters(n int) string {
	return strings.Map(func(digit rune) rune { return digit - '0' + 'g' }, fmt.Sprint(n))
}

// errorsOf returns n errors, in which # stands for a number and * for a word that differs in each.
func errorsOf(n int, template string) (errs []string) {
	for i := range n {
		errs = append(errs, strings.NewReplacer("#", fmt.Sprint(i), "*", letters(i)).Replace(template))
	}
	return errs
}

// addCauses fails jobs with five causes, after noise jobs with an error each. It returns the jobs by cause.
func (f *failedJobs) addCauses(noise int) map[string]int64 {
	want := map[string]int64{
		"KeyError: 'tax_rate'": 18, "KeyError: 'STRIPE_KEY'": 12, "no phone number for user #": 180, "no user '…' in {}": 120, otherErrors: 1,
	}
	for _, err := range errorsOf(noise, "noise *") {
		want[err] = 1
	}

	errs := slices.Concat(
		errorsOf(18, "KeyError: 'tax_rate'"), errorsOf(12, "KeyError: 'STRIPE_KEY'"),
		errorsOf(180, "no phone number for user #"), errorsOf(120, "no user '*' in file"), []string{otherErrors},
	)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(errs), func(i, j int) { errs[i], errs[j] = errs[j], errs[i] })
	f.add("r", append(errorsOf(noise, "noise *"), errs...)...)
	return want
}

func TestErrors_namesCausesWhetherOrNotTheyHaveATally(t *testing.T) {
	t.Parallel()
	for _, noise := range []int{0, maxErrors - 2, maxErrors + 10} {
		f := newFailedJobs(t)
		want := f.addCauses(noise)
		f.checkCauses(jobs.Filter{}, want)
		f.checkCauses(jobs.Filter{Since: time.Unix(1, 0)}, want)
		f.checkCauses(jobs.Filter{Error: "USER 17"}, map[string]int64{"no phone number for user #": 11})
		f.checkCauses(jobs.Filter{Error: "no user '…' in"}, map[string]int64{"no user '…' in {}": 120})

		counts, _, err := f.Browser.Errors(t.Context(), jobs.Filter{})
		jobstest.Check(t, err)
		jobstest.Check(t, f.Browser.SampleErrors(t.Context(), jobs.Filter{}, []*KindError{&counts[1]}, 50))
		if c := counts[1]; len(counts) != len(want) || len(c.Latest) != 50 || !jobs.HasErrorKey(c.Example, "file", c.ErrorKey) {
			t.Errorf("%d causes, the second with %d samples such as %q; want %d, and 50 of %q", len(counts), len(c.Latest), c.Example, len(want), c.ErrorKey)
		}

		groups, _, err := f.JobTable.Failures(t.Context(), 1000)
		if err != nil || len(groups) != len(want) || groups[1].Jobs != 120 || groups[2].Error != "KeyError: 'tax_rate'" {
			t.Errorf("the status has the groups %+v, %v; want those of %v", groups, err, want)
		}
	}
}

func TestErrors_groupsHashJobsByTheSameRule(t *testing.T) {
	t.Parallel()
	f := newFailedJobs(t)
	for i, why := range slices.Concat(errorsOf(6, `no kernel "*"`), errorsOf(2, "# workers lost"), errorsOf(1, `bad "lane"`)) {
		j := jobs.Job{ID: jobs.ID{2, byte(i)}, V1: jobs.Value{1}, Iterations: 9}
		jobstest.Must(f.JobTable.Enqueue(t.Context(), []jobs.Job{j}))
		fail := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail(why, at()) }
		jobstest.Must(f.JobTable.Record(t.Context(), []Fact{{ID: j.ID, Apply: fail}}))
	}
	f.checkCauses(jobs.Filter{}, map[string]int64{"no kernel '…'": 6, "# workers lost": 2, `bad "lane"`: 1})
}

func TestErrors_examinesOnlyTheNewestJobsWithoutATally(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	f := newFailedJobs(t)
	f.add("r", errorsOf(maxErrors, "noise *")...)
	f.add("r", "old cause")
	f.add("r", errorsOf(maxMatches, "new cause #")...)

	counts, atLeast, err := f.Browser.Errors(t.Context(), jobs.Filter{})
	if err != nil || !atLeast || len(counts) != maxErrors+1 || counts[0].Jobs != maxMatches {
		t.Errorf("%d causes, atLeast %v, error %v; want a lower bound without the old cause", len(counts), atLeast, err)
	}
	f.checkCauses(jobs.Filter{Error: "old"}, map[string]int64{"old cause": 1})
}

// BenchmarkErrors measures the overview's request at a node with 100,000 distinct errors.
func BenchmarkErrors(b *testing.B) {
	for _, runs := range []int{1, 1000} {
		b.Run(fmt.Sprint("runs=", runs), func(b *testing.B) {
			f := newFailedJobs(b)
			errs := errorsOf(100_000, "ValueError: no user '*' in the directory, after # attempts")
			for i, part := range slices.Collect(slices.Chunk(errs, min(len(errs)/runs, 5000))) {
				f.add(fmt.Sprint("run", i%runs), part...)
			}

			for b.Loop() {
				f.groups(jobs.Filter{})
			}
		})
	}
}

func TestRegroupFailures_replacesTheKeysOfAnotherRelease(t *testing.T) {
	t.Parallel()
	f := newFailedJobs(t)
	want := f.addCauses(0)

	// 0.17.0 masked every quoted value, and kept short numbers.
	f.reopenAfter(fmt.Sprintf(`CREATE TEMP TABLE old AS
  SELECT n, iif(place > %[1]d, %[1]d + 1, place) AS id, iif(place > %[1]d, 'other errors', error) AS error
  FROM (SELECT n, mask_quoted(err) AS error, dense_rank() OVER (ORDER BY mask_quoted(err)) AS place FROM jobs);
DELETE FROM tallies;
INSERT INTO tallies SELECT id, '', 'r', '', 'k', 1, error, count(*), 0, 1, 1, 1 FROM old GROUP BY id;
UPDATE tasks SET tally = (SELECT id FROM old WHERE n = tasks.n)`, maxErrors))

	f.checkCauses(jobs.Filter{}, want)
	if got, want := f.w.tallies.byOwner[""], int64(jobstest.Must(f.w.db.int(t.Context(), "SELECT count(*) FROM tallies"))); got != want {
		t.Errorf("the quota counts %d tallies, want %d", got, want)
	}
	stale, err := f.w.db.int(t.Context(), "SELECT count(*) FROM ("+staleTalliesSQL+")")
	if err != nil || stale != 0 {
		t.Errorf("the next start would regroup %d runs (%v), want none", stale, err)
	}
}

func TestErrorFilter_matchesLiteralAndMaskedText(t *testing.T) {
	t.Parallel()
	f := newFailedJobs(t)
	f.add("retrying", "", "")
	f.reopenAfter(`UPDATE tasks SET phase = 2, attempt = 1, due = 1 << 60,
  info = json_set(info, '$.tries', json_array(json_object('error', format('boom %Q 12345, %d "x" in file', iif(n = 1, 'a', 'b'), n))))`)
	errs := []string{`boom 'a' 12345, 1 "x" in file`, `boom 'b' 12345, 2 "x" in file`}
	f.add("failed", errs...)
	var causes []string
	for i := range maxErrors {
		causes = append(causes, "cause "+letters(i))
	}
	f.add("overflow", causes...)
	f.add("overflow", errs...)

	for _, filter := range []jobs.Filter{{Run: "failed"}, {Run: "overflow"}, {Run: "retrying", Waiting: jobs.WaitRetrying}} {
		for text, want := range map[string]int64{
			"boom 'a' #": 1, "BOOM 'A' #": 1, `# "x" in {}`: 2, `1 "x" in file`: 1, "boom '…' #": 2, "boom 'a' 12345": 1, "boom 'a' 99999": 0, "boom 'c' #": 0,
		} {
			filter.Error = text
			totals, err := f.Browser.Totals(t.Context(), filter)
			jobstest.Check(t, err)
			counted := totals.Failed + totals.Queued
			page, _, _, err := f.Browser.Find(t.Context(), jobs.ListQuery{Filter: &filter, Limit: 200})
			jobstest.Check(t, err)
			var grouped int64
			for _, count := range f.groups(filter) {
				grouped += count
			}
			if counted != want || int64(len(page)) != want || grouped != want {
				t.Errorf("run %s, error %q: %d counted, %d listed, %d grouped; want %d", filter.Run, text, counted, len(page), grouped, want)
			}
		}
	}
}
