package store

import (
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/store/dbtest"
)

// openUnsynced opens a store that the caller must close.
func openUnsynced(t *testing.T, dir, dsn string) *Store {
	t.Helper()
	dbtest.Init(t, dir)
	s, err := Open(t.Context(), dir, Options{Node: "a", DSN: "&_pragma=synchronous(OFF)" + dsn})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestTallies_queriesUseTheNarrowerIndex(t *testing.T) {
	t.Parallel()
	s := openUnsynced(t, t.TempDir(), "")
	defer s.Close()
	matching := func(f jobs.Filter, state jobs.State) string {
		sel := &selection{Filter: f, state: state}
		return regexp.MustCompile(`:a\d+`).ReplaceAllString("SELECT * FROM "+sel.matchingTallies(), "?")
	}
	const (
		byRank  = "tallies_rank (rank=?)"
		byKind  = "tallies_rank (rank=? AND kind=?"
		byOwner = "sqlite_autoindex_tallies_1 (owner=?"
	)
	for name, c := range map[string]struct{ sql, want string }{
		"open by owner":      {openByOwnerSQL, byRank},
		"open by kind":       {openByKindSQL, byRank},
		"fleet's backlog":    {countsByOwnerSQL, byKind},
		"kind":               {matching(jobs.Filter{Kind: "k"}, ""), byKind},
		"owner's kind":       {matching(jobs.Filter{Kind: "k", Owner: "o"}, ""), byKind},
		"lost tasks":         {matching(jobs.Filter{Error: jobs.LossHint}, jobs.StateFailed), byRank},
		"owner's lost tasks": {matching(jobs.Filter{Error: jobs.LossHint, Owner: "o"}, jobs.StateFailed), byRank},
		"owner":              {matching(jobs.Filter{Owner: "o"}, jobs.StateCompleted), byOwner},
		"run":                {matching(jobs.Filter{Owner: "o", Run: "r", Kind: "k"}, jobs.StateFailed), byOwner},
		"one tally":          {tallySQL, byOwner},
		"errors of a run":    {errorsSQL, byOwner},
		"segment":            {"SELECT n FROM tasks AS t WHERE " + inSegment, byOwner},
		"all":                {matching(jobs.Filter{}, ""), "SCAN tallies"},
	} {
		if got := plan(t, s, c.sql); !strings.Contains(got, c.want) {
			t.Errorf("%s: plan %q, want %q in it", name, got, c.want)
		}
	}
}

func TestTallies_fullDiskPostponesTheIndex(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := openUnsynced(t, dir, "")
	if _, err := s.w.db.conn.ExecContext(t.Context(), "DROP INDEX tallies_rank; VACUUM"); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	for _, limit := range []string{"&_pragma=max_page_count(1)", ""} {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openUnsynced(t, dir, limit)
		if got := plan(t, s, openByOwnerSQL); strings.Contains(got, "tallies_rank") != (limit == "") {
			t.Errorf("limit %q: plan %q", limit, got)
		}
	}
}

func TestTallies_searchForAbandonedJobsFindsAllAndSkipsOtherFailures(t *testing.T) {
	t.Parallel()
	checkSearchForAbandoned(t, jobs.LossHint, "3 workers were lost while running this job; "+jobs.LossHint, "killing")
	checkSearchForAbandoned(t, jobs.CrashPrefix, jobs.CrashPrefix+": exit 1: MemoryError", "handler")
}

// checkSearchForAbandoned searches for a mark, which the error "loss" has, and of which "word" is a part.
func checkSearchForAbandoned(t *testing.T, mark, loss, word string) {
	ctx := t.Context()
	s := openUnsynced(t, t.TempDir(), "")
	defer s.Close()
	var orders []jobs.TaskSpec
	var facts []Fact
	fail := func(label, name, why string) {
		id := jobs.ID{1, byte(len(orders))}
		orders = append(orders, jobs.TaskSpec{ID: id, Name: name, Tags: jobs.Tags{Label: label}, Action: jobs.Action{Kind: "k"}})
		facts = append(facts, Fact{ID: id, Apply: func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail(why, at()) }})
	}
	for i := range maxErrors + 1 {
		fail("crowded", "", "rule "+letters(i)+": no 'order' 12345")
	}
	const losses = 4
	fail("", "", loss)
	fail("", word, loss)      // the name masks the mark
	fail("crowded", "", loss) // counted under otherErrors
	fail("crowded", word, loss)
	if _, err := s.TaskTable.Submit(ctx, orders); err != nil {
		t.Fatal(err)
	}
	if _, err := s.JobTable.Record(ctx, facts); err != nil {
		t.Fatal(err)
	}

	f := jobs.Filter{Error: mark}
	page, _, _, err := s.Browser.Find(ctx, jobs.ListQuery{Filter: &f, State: jobs.StateFailed, Limit: 200})
	if err != nil || len(page) != losses {
		t.Errorf("listed %d jobs, %v; want %d", len(page), err, losses)
	}
	groups, _, err := s.Browser.Errors(ctx, f)
	if err != nil || len(groups) != 2 || groups[0].Jobs+groups[1].Jobs != losses {
		t.Errorf("found the groups %+v, %v; want two with %d jobs", groups, err, losses)
	}
	sel := &selection{Filter: f, state: jobs.StateFailed}
	query := "SELECT sum(jobs) FROM tallies WHERE " + sel.tallies()
	var examined int
	if err := s.read.QueryRowContext(ctx, query, sel.args...).Scan(&examined); err != nil || examined != losses {
		t.Errorf("examined %d jobs, %v; want %d", examined, err, losses)
	}
}
