package store_test

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// Names, labels, groups and errors are also the keys of indexes, whose pages keep copies of the keys that they have moved.
func TestPurge_leavesNoTextInAnyPage(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	s := storetest.Open(t, dir, store.Options{})
	random := rand.New(rand.NewPCG(1, 2))

	var purges []store.Fact
	for range 30 {
		var batch []jobs.TaskSpec
		var failures []store.Fact
		for i := range 100 {
			id := jobs.KeyID("", "", fmt.Sprint(random.Uint64()))
			owner := "kept"
			if i%3 == 0 {
				owner = "erased"
				purges = append(purges, store.Fact{ID: id, Apply: storetest.Purge})
			}

			text := func(field string) string {
				return fmt.Sprintf("%x-%s-%s-%0*d", id[:4], owner, field, random.IntN(100), 0)
			}
			batch = append(batch, jobs.TaskSpec{
				ID: id, Action: jobs.Action{Kind: "k"}, Name: text("name"), Tags: jobs.Tags{Label: text("label")},
				Group: jobs.Group{Key: text("group"), Mode: jobs.Parallel},
			})
			if reason := text("error"); i%2 == 0 {
				failures = append(failures, store.Fact{ID: id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail(reason, at()) }})
			}
		}
		jobstest.Must(s.TaskTable.Submit(t.Context(), batch))
		mustRecord(t, s, failures)
	}
	mustRecord(t, s, purges)

	for _, name := range jobstest.Must(filepath.Glob(filepath.Join(dir, "workmanager.db*"))) {
		if found := regexp.MustCompile(`-erased-\w+`).FindAll(jobstest.Must(os.ReadFile(name)), -1); len(found) > 0 {
			t.Errorf("%s has %d purged texts, such as %s", filepath.Base(name), len(found), found[0])
		}
	}
	db := jobstest.Must(sql.Open("sqlite", filepath.Join(dir, "workmanager.db")))
	defer mustClose(t, db)
	var verdict string
	if err := db.QueryRow("PRAGMA quick_check").Scan(&verdict); err != nil || verdict != "ok" {
		t.Errorf("the check of the database: got %q, %v; want ok", verdict, err)
	}
}
