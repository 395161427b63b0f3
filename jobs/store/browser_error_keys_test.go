package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestErrorKeys_groupQuotedValuesAndKeepLiteralFilters(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	open := func() *Store {
		s, err := Open(ctx, dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
		jobstest.Check(t, err)
		return s
	}
	const many = maxErrors + 20
	long := strings.Repeat("x", 180) + ` "` + strings.Repeat("v", 30) + `"`
	errs := []string{"disk full", long}
	for i := range many {
		errs = append(errs, fmt.Sprintf("KeyError: 'k%d' in {}", i))
	}
	errs = append(errs, "can't connect")
	var orders []jobs.Order
	var facts []Fact
	fail := func(id jobs.ID, why string) {
		facts = append(facts, Fact{ID: id, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail(why, at()) }})
	}
	for i, why := range errs {
		o := jobs.Order{ID: jobs.ID{1, byte(i)}, Name: fmt.Sprint("file-", i), Tags: jobs.Tags{Run: "r"}, Action: jobs.Action{Kind: "k"}}
		orders = append(orders, o)
		fail(o.ID, strings.ReplaceAll(why, "{}", o.Name))
	}
	var hashJobs []jobs.Job
	for i := range 2 {
		hashJobs = append(hashJobs, jobs.Job{ID: jobs.ID{2, byte(i)}, V1: jobs.Value{1}, Iterations: 9})
		fail(hashJobs[i].ID, fmt.Sprintf(`no kernel "v%d"`, i))
	}
	s := open()
	defer func() { jobstest.Check(t, s.Close()) }()
	_, err := s.TaskTable.Submit(ctx, orders)
	jobstest.Check(t, err)
	_, err = s.JobTable.Enqueue(ctx, hashJobs)
	jobstest.Check(t, err)
	_, err = s.JobTable.Record(ctx, facts)
	jobstest.Check(t, err)

	verify := func(when string) {
		groups := func(f jobs.Filter) (byKey map[string]int64, sum int64) {
			all, _, err := s.Browser.Errors(ctx, f, 200)
			jobstest.Check(t, err)
			byKey = map[string]int64{}
			for _, g := range all {
				byKey[g.ErrorKey] += g.Jobs
				sum += g.Jobs
				if g.FirstAt.Unix() <= 0 || g.LastAt.Before(g.FirstAt) {
					t.Errorf("%s: group %q lasts from %v to %v", when, g.ErrorKey, g.FirstAt, g.LastAt)
				}
			}
			return byKey, sum
		}
		want := map[string]int64{"KeyError: '…' in {}": many, "disk full": 1, "can't connect": 1, jobs.ErrorKey(long, ""): 1, "no kernel '…'": 2}
		if got, _ := groups(jobs.Filter{}); !maps.Equal(got, want) {
			t.Errorf("%s: groups = %v, want %v", when, got, want)
		}
		for _, c := range []struct {
			jobs.Filter
			want int64
		}{
			{jobs.Filter{ErrorKeys: []string{"KeyError: '…' in {}"}}, many},
			{jobs.Filter{Run: "r", ErrorKeys: []string{"KeyError: 'k7' in {}", "disk full"}}, 2},
			{jobs.Filter{ErrorKeys: []string{long[:200], `no kernel "v1"`}}, 2},
			{jobs.Filter{ErrorKeys: []string{"no kernel '…'"}}, 2},
			{jobs.Filter{Run: "r", Error: "keyerror: '…'"}, many},
			{jobs.Filter{Error: "'K11", ErrorKeys: []string{"KeyError: '…' in {}"}}, 11},
			{jobs.Filter{Run: "r", Error: "absent"}, 0},
		} {
			totals, err := s.Browser.Totals(ctx, c.Filter)
			jobstest.Check(t, err)
			page, _, _, err := s.Browser.Find(ctx, jobs.ListQuery{Filter: &c.Filter, Limit: 200})
			jobstest.Check(t, err)
			if _, grouped := groups(c.Filter); totals.Failed != c.want || int64(len(page)) != c.want || grouped != c.want {
				t.Errorf("%s: error %q, keys %q: %d counted, %d listed, %d grouped; want %d", when, c.Error, c.ErrorKeys, totals.Failed, len(page), grouped, c.want)
			}
		}
	}
	verify("new jobs")
	if groups, _, err := s.JobTable.Failures(ctx, 1000); err != nil || groups[0].Jobs != 2 || !strings.HasPrefix(groups[0].Error, `no kernel "v`) {
		t.Errorf("the groups of the status begin with %+v, %v; want both hash jobs", groups[:min(len(groups), 1)], err)
	}

	// Earlier releases stored a tally for each of the first maxErrors literal keys.
	const literalKey = "literal_error_key(" + errorAndName + ")"
	_, err = s.w.db.conn.ExecContext(ctx, fmt.Sprint(`DELETE FROM tallies;
INSERT INTO tallies SELECT n, '', 'r', '', 'k', 1, iif(n <= `, maxErrors, `, `, literalKey, `, 'other errors'), 1, 0, 1, 1, 1 FROM tasks AS t WHERE n <= `, maxErrors+1, `;
UPDATE tasks SET tally = min(n, `, maxErrors+1, `)`))
	jobstest.Check(t, err)
	jobstest.Check(t, s.Close())
	s = open()
	verify("jobs of an earlier release")
}

func TestErrorKeys_longErrorsKeepEarlierKeysAndOverflowIsSearched(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	open := func() *Store {
		s, err := Open(ctx, dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
		jobstest.Check(t, err)
		return s
	}
	const many = maxErrors + 20
	earlierKey := strings.Repeat("x", 198) // the next character would end after 200 bytes
	errorOf := func(i int) string { return fmt.Sprintf("%s→ rule %03d failed for row %d", earlierKey, i, 50000+i) }
	var orders []jobs.Order
	var facts []Fact
	for i := range many + 1 {
		o := jobs.Order{ID: jobs.ID{1, byte(i)}, Action: jobs.Action{Kind: "k"}}
		why := errorOf(i)
		if i == many {
			why = earlierKey + "yy has another key"
		}
		orders = append(orders, o)
		facts = append(facts, Fact{ID: o.ID, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail(why, at()) }})
	}
	s := open()
	defer func() { jobstest.Check(t, s.Close()) }()
	_, err := s.TaskTable.Submit(ctx, orders)
	jobstest.Check(t, err)
	_, err = s.JobTable.Record(ctx, facts)
	jobstest.Check(t, err)

	verify := func(when string) {
		count := func(f jobs.Filter) int64 {
			totals, err := s.Browser.Totals(ctx, f)
			jobstest.Check(t, err)
			page, _, _, err := s.Browser.Find(ctx, jobs.ListQuery{Filter: &f, Limit: 200})
			jobstest.Check(t, err)
			if int64(len(page)) != totals.Failed {
				t.Errorf("%s: error %q, keys %q: %d counted, but %d listed", when, f.Error, f.ErrorKeys, totals.Failed, len(page))
			}
			return totals.Failed
		}
		groups, _, err := s.Browser.Errors(ctx, jobs.Filter{}, 200)
		jobstest.Check(t, err)
		if len(groups) != maxErrors+1 || groups[0].ErrorKey != otherErrors {
			t.Fatalf("%s: %d groups, want %d and %q", when, len(groups), maxErrors, otherErrors)
		}
		for _, g := range groups[:3] {
			if got := count(jobs.Filter{ErrorKeys: []string{g.ErrorKey}}); got != g.Jobs {
				t.Errorf("%s: the key %q selects %d jobs, want %d", when, g.ErrorKey, got, g.Jobs)
			}
		}
		if got := count(jobs.Filter{ErrorKeys: []string{earlierKey}}); got != many {
			t.Errorf("%s: the earlier key selects %d jobs, want %d", when, got, many)
		}
		for text, want := range map[string]int64{
			"row 50003": 1, "ROW 50119": 1, "rule 119 failed for row #": 1, "row #": many, "row 60000": 0, "errors": 0,
		} {
			if got := count(jobs.Filter{Error: text}); got != want {
				t.Errorf("%s: the error %q selects %d jobs, want %d", when, text, got, want)
			}
		}
	}
	verify("new jobs")

	// The previous release stored a tally for the first 200 bytes of each key.
	_, err = s.w.db.conn.ExecContext(ctx, fmt.Sprintf(`DELETE FROM tallies;
INSERT INTO tallies VALUES (1, '', '', '', 'k', 1, '%[1]s', %[2]d, 0, 1, 1, 1), (2, '', '', '', 'k', 1, '%[1]syy', 1, 0, 1, 1, 1);
UPDATE tasks SET tally = iif(n <= %[2]d, 1, 2)`, earlierKey, many))
	jobstest.Check(t, err)
	jobstest.Check(t, s.Close())
	s = open()
	verify("jobs of the previous release")
}

// failedJobs is a store whose jobs a test fails with errors of its choice.
type failedJobs struct {
	*Store
	t     *testing.T
	dir   string
	count int
}

func newFailedJobs(t *testing.T) *failedJobs {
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
	var orders []jobs.Order
	var facts []Fact
	for _, why := range errs {
		f.count++
		o := jobs.Order{ID: jobs.ID{1, byte(f.count >> 8), byte(f.count)}, Name: "file", Tags: jobs.Tags{Run: run}, Action: jobs.Action{Kind: "k"}}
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
	all, _, err := f.Browser.Errors(f.t.Context(), filter, 200)
	jobstest.Check(f.t, err)
	byKey := map[string]int64{}
	for _, g := range all {
		byKey[g.ErrorKey] += g.Jobs
	}
	return byKey
}

// randomID returns a UUID or 16 hexadecimal digits, in either case. Many have no long number.
func randomID(rng *rand.Rand) string {
	id := fmt.Sprintf("%016x", rng.Uint64())
	if rng.IntN(2) == 0 {
		id = fmt.Sprintf("%08x-%s-%s-%s-%012x", rng.Uint32(), id[:4], id[4:8], id[8:12], rng.Uint64()>>16)
	}
	if rng.IntN(2) == 0 {
		return strings.ToUpper(id)
	}
	return id
}

func TestRegroupFailures_mergesErrorsThatDifferInAnID(t *testing.T) {
	t.Parallel()
	const many = maxErrors + 50
	rng := rand.New(rand.NewPCG(1, 2))
	f := newFailedJobs(t)
	var errs []string
	for range many {
		errs = append(errs, "no asset "+randomID(rng))
	}
	f.add("many", errs...)
	// One stale tally regroups its whole run, so each of these IDs has a run of its own.
	ids := []string{"abcdefabcdefabcd", "12345678901234ab", "ab12345678901234", "12345678-1234-1234-1234-123456789012", "abcdefab-abcd-abcd-abcd-abcdefabcdef"}
	for range 30 {
		ids = append(ids, randomID(rng))
	}
	for i, id := range ids {
		f.add(fmt.Sprint("single-", i), "no asset "+id)
	}

	// For these errors, the key of the previous release equals the literal key.
	const oldKey = "literal_error_key(" + errorAndName + ")"
	f.reopenAfter(fmt.Sprintf(`CREATE TEMP TABLE old AS
  SELECT n, run, iif(n > %[1]d AND n <= %[2]d, %[1]d + 1, n) AS id, iif(n > %[1]d AND n <= %[2]d, 'other errors', %[3]s) AS error
  FROM (SELECT n, name, (SELECT run FROM tallies WHERE id = tally) AS run FROM tasks) AS t;
DELETE FROM tallies;
INSERT INTO tallies SELECT id, '', run, '', 'k', 1, error, count(*), 0, 1, 1, 1 FROM old GROUP BY id;
UPDATE tasks SET tally = (SELECT id FROM old WHERE n = tasks.n)`, maxErrors, many, oldKey))

	want := map[string]int64{"no asset #": int64(many + len(ids))}
	if got := f.groups(jobs.Filter{}); !maps.Equal(got, want) {
		t.Errorf("groups = %v, want %v", got, want)
	}
	if got, want := f.w.tallies.byOwner[""], int64(1+len(ids)); got != want {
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
		causes = append(causes, fmt.Sprint("cause ", i))
	}
	f.add("overflow", causes...)
	f.add("overflow", errs...)

	for _, filter := range []jobs.Filter{{Run: "failed"}, {Run: "overflow"}, {Run: "retrying", Waiting: jobs.WaitRetrying}} {
		for text, want := range map[string]int64{
			"boom 'a' #": 1, "BOOM 'A' #": 1, `1 "x" in {}`: 1, "boom '…' #": 2, "boom 'a' 12345": 1, "boom 'a' 99999": 0, "boom 'c' #": 0,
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
