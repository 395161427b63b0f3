package store

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestErrorKeys_groupQuotedValuesAndKeepLiteralFilters(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *Store {
		s, err := Open(ctx, dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
		check(err)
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
	defer func() { check(s.Close()) }()
	_, err := s.TaskTable.Submit(ctx, orders)
	check(err)
	_, err = s.JobTable.Enqueue(ctx, hashJobs)
	check(err)
	_, err = s.JobTable.Record(ctx, facts)
	check(err)

	verify := func(when string) {
		groups := func(f jobs.Filter) (byKey map[string]int64, sum int64) {
			all, _, err := s.Browser.Errors(ctx, f, 200)
			check(err)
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
			check(err)
			page, _, _, err := s.Browser.Find(ctx, jobs.ListQuery{Filter: &c.Filter, Limit: 200})
			check(err)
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
	check(err)
	check(s.Close())
	s = open()
	verify("jobs of an earlier release")
}

func TestErrorKeys_longErrorsKeepEarlierKeysAndOverflowIsSearched(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *Store {
		s, err := Open(ctx, dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
		check(err)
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
	defer func() { check(s.Close()) }()
	_, err := s.TaskTable.Submit(ctx, orders)
	check(err)
	_, err = s.JobTable.Record(ctx, facts)
	check(err)

	verify := func(when string) {
		count := func(f jobs.Filter) int64 {
			totals, err := s.Browser.Totals(ctx, f)
			check(err)
			page, _, _, err := s.Browser.Find(ctx, jobs.ListQuery{Filter: &f, Limit: 200})
			check(err)
			if int64(len(page)) != totals.Failed {
				t.Errorf("%s: error %q, keys %q: %d counted, but %d listed", when, f.Error, f.ErrorKeys, totals.Failed, len(page))
			}
			return totals.Failed
		}
		groups, _, err := s.Browser.Errors(ctx, jobs.Filter{}, 200)
		check(err)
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
	check(err)
	check(s.Close())
	s = open()
	verify("jobs of the previous release")
}
