package legacy

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/lib/durable"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/private"
	"workmanager/web/client"
)

const (
	runID   = "0123456789abcdef0123456789abcdef"
	runName = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
)

// writeRun writes the files of a release's run. A run without lines has no journal.
func writeRun(t *testing.T, state string, lines ...string) {
	t.Helper()
	path := filepath.Join(state, runID)
	jobstest.Check(t, os.WriteFile(path, fmt.Appendf(nil, "%s %-10d\n", runName, 4242), 0o600))
	if len(lines) > 0 {
		jobstest.Check(t, os.WriteFile(path+suffix, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	}
}

// storeJob completes a job in the database, as a release would. The job's name is its key.
func storeJob(t *testing.T, state, hash, key, output string) {
	t.Helper()
	jobstest.Check(t, os.MkdirAll(filepath.Join(state, "node"), 0o700)) // a database that this build has not created
	db, err := openDatabase(t.Context(), state, func(string) {})
	jobstest.Check(t, err)
	defer db.close()
	owned, err := db.client.SubmitOwnBatch(t.Context(), []client.Task{{Kind: "cat", Name: key, Key: key, Run: "cat~" + hash}}, "run-test", time.Minute)
	jobstest.Check(t, err)
	errs, err := db.client.ReportOwn(t.Context(), []client.OwnReport{{Lease: owned[0].Lease, Output: []byte(output)}})
	jobstest.Check(t, append(errs, err)...)
}

func importAndOpen(t *testing.T, state, key string) *journal.Journal {
	t.Helper()
	jobstest.Check(t, Import(t.Context(), state, key, func(string) {}))
	scope := runID
	if key != "" {
		scope = journal.KeyScope(keyHash(key))
	}
	j, err := journal.Open(state, scope, runID)
	jobstest.Check(t, err)
	return j
}

func readOutput(t *testing.T, r *journal.Record) string {
	t.Helper()
	if r == nil {
		t.Fatal("the job has no record")
	}
	blob, err := r.Source.OpenBlob(r.Output)
	jobstest.Check(t, err)
	defer blob.Close()
	output, err := io.ReadAll(blob)
	jobstest.Check(t, err)
	return string(output)
}

var twoVersions = []string{
	`{"by":"x","begin":{"time":"2026-01-01T00:00:00Z","command":["cat"],"tag":"cat~1","version":"v1","programs":{"cat":"1"}}}`,
	`{"by":"x","entry":{"job":"01","state":"done","name":"a","key":"a","version":"v1","size":1,"stored":true,"generation":3,"input":{"size":5}}}`,
	`{"by":"x","entry":{"job":"02","state":"done","name":"b","key":"b","version":"v1","size":100000,"stored":true}}`,
	`{"by":"x","entry":{"job":"03","state":"started","name":"c","key":"c","version":"v1"}}`,
	`{"by":"x","entry":{"job":"04","sta`,
	`{"by":"y","begin":{"time":"2026-01-02T00:00:00Z","command":["cat"],"tag":"cat~1","version":"v2"}}`,
	`{"by":"y","entry":{"job":"04","state":"failed","name":"d","key":"d","version":"v2"}}`,
	`{"by":"y","event":"cancelled"}`,
	`{"by":"z","begin":{"time":"2026-01-03T00:00:00Z","command":["cat"],"tag":"cat~1","version":"v2"}}`,
	`{"by":"z","entry":{"job":"05","state":"done","name":"e","key":"e","version":"v2","generation":1}}`,
	`{"by":"z","event":"finished"}`,
}

func TestImport_convertsAJournalWithItsOutputs(t *testing.T) {
	state := t.TempDir()
	outputs := map[journal.Hash]string{{1}: "A", {2}: strings.Repeat("B", 100_000), {3}: "the journal lacks this result"}
	for job, key := range map[journal.Hash]string{{1}: "a", {2}: "b", {3}: "c"} {
		storeJob(t, state, nameHash(runName), key, outputs[job])
	}
	writeRun(t, state, twoVersions...)
	j := importAndOpen(t, state, "")

	for job, want := range outputs {
		if r := j.Peek(job); readOutput(t, r) != want || r.State != journal.Done || r.Source.Invocation.Version != "v1" {
			t.Errorf("job %x is %+v", job, r)
		}
	}
	if r := j.Peek(journal.Hash{1}); r.ID != journal.JobID("a") || r.Generation != 3 || r.Input.Size != 5 {
		t.Errorf("got %+v", r)
	}
	if failed, forgotten := j.Peek(journal.Hash{4}), j.Peek(journal.Hash{5}); failed.State != journal.Failed || forgotten.State != journal.Forgotten || forgotten.Generation != 1 {
		t.Errorf("got %+v and %+v", failed, forgotten)
	}
	if past := j.Past(); j.Name != runName || !past.WasCancelled || past.Began.Day() != 1 || past.Programs["v1"]["cat"] != "1" {
		t.Errorf("the run %s has the past %+v", j.Name, past)
	}
	if left, _ := filepath.Glob(filepath.Join(state, runID+"*")); len(left) > 0 {
		t.Errorf("%v remain", left)
	}
}

func TestImport_isIdempotent(t *testing.T) {
	state := t.TempDir()
	writeRun(t, state, twoVersions...)
	saved := t.TempDir()
	for _, name := range []string{runID, runID + suffix} {
		jobstest.Check(t, os.Link(filepath.Join(state, name), filepath.Join(saved, name)))
	}
	var wg sync.WaitGroup
	errs := make([]error, 4)
	for i := range errs {
		wg.Go(func() { errs[i] = Import(t.Context(), state, "", func(string) {}) })
	}
	wg.Wait()
	jobstest.Check(t, errs...)

	// A crash has left the old files.
	jobstest.Check(t, os.Link(filepath.Join(saved, runID+suffix), filepath.Join(state, runID+suffix)))
	writeRun(t, state)
	importAndOpen(t, state, "")
	if segments, err := journal.Segments(state); len(segments) != 3 || private.HasDatabase(state) {
		t.Errorf("got %d segments and %v, or a database", len(segments), err)
	}
}

func TestImport_runOfTheFirstRelease(t *testing.T) {
	state := t.TempDir()
	writeRun(t, state)
	if j := importAndOpen(t, state, ""); !j.Past().IsUnlisted || j.Name != runName {
		t.Errorf("without jobs, the run %s has the past %+v", j.Name, j.Past())
	}

	state = t.TempDir()
	writeRun(t, state)
	storeJob(t, state, nameHash(runName), "a", "A")
	j := importAndOpen(t, state, "")
	if r := j.Result(journal.JobID("a")); readOutput(t, r) != "A" || r.Job != parseHash(legacyHash("a", "1")) || j.Past().IsUnlisted {
		t.Errorf("got %+v and %+v", r, j.Past())
	}
}

func TestImport_opensTheDatabaseOnlyForChangesAndNewKeys(t *testing.T) {
	state := t.TempDir()
	storeJob(t, state, keyHash("daily"), "a", "A")
	storeJob(t, state, keyHash("weekly"), "b", "B")
	lock := filepath.Join(state, "node", "lock")
	for i, step := range []struct {
		isChanged bool // a release has opened the database
		key       string
		opens     bool
	}{
		{false, "", true}, {false, "", false}, {false, "unknown", false}, {false, "daily", true}, {false, "weekly", true}, {false, "daily", false},
		{true, "", true}, {false, "", false}, {false, "daily", true},
	} {
		if step.isChanged {
			jobstest.Check(t, os.WriteFile(lock, []byte("1"), 0o600))
		}
		before := journal.Stat(lock)
		j := importAndOpen(t, state, step.key)
		if opens := journal.Stat(lock) != before; opens != step.opens {
			t.Errorf("step %d: opens is %v", i, opens)
		}
		if step.key == "daily" && readOutput(t, j.Result(journal.JobID("a"))) != "A" {
			t.Errorf("step %d: wrong output", i)
		}
	}
	if segments, err := journal.Segments(state); len(segments) != 2 {
		t.Errorf("got %d segments and %v", len(segments), err)
	}
}

func TestImport_leavesAnActiveRun(t *testing.T) {
	state := t.TempDir()
	writeRun(t, state, twoVersions...)
	f, err := os.Open(filepath.Join(state, runID))
	jobstest.Check(t, err, durable.TryLock(f, durable.Shared))
	defer f.Close()
	if j := importAndOpen(t, state, ""); !j.Past().Began.IsZero() {
		t.Error("the run was imported")
	}
	jobstest.Check(t, f.Close())
	if j := importAndOpen(t, state, ""); j.Past().Began.IsZero() {
		t.Error("the run was not imported after its end")
	}
}
