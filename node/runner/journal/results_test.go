package journal

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
)

func generateAttempt(r *rand.Rand) *Attempt {
	text := func() string {
		b := make([]byte, r.IntN(6))
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return string(b)
	}
	files := func() (files []File) {
		for range r.IntN(3) {
			files = append(files, File{Name: text(), Role: Role(r.IntN(5)), Stamp: Stamp{Size: r.Int64(), Mtime: -r.Int64(), Sum: text()}})
		}
		return files
	}
	some := func() byte { return byte(r.Uint32()) }
	return &Attempt{
		State: State(some()), Began: time.Unix(0, r.Int64()), Time: time.Unix(0, r.Int64()),
		Job: Hash{9: some()}, ID: jobs.ID{some()}, Line: Hash{some()}, Words: Hash{5: some()},
		IsFile: r.IntN(2) == 0, HasGrown: r.IntN(2) == 0, IsShared: r.IntN(2) == 0,
		Ctime: r.Int64(), Patterns: []string{text(), text()}, Inputs: files(), Files: files(),
	}
}

func TestAttempt_encoding(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		want := generateAttempt(r)
		payload := appendAttemptFrame(nil, want)[frameHeaderSize:]
		if got, err := decodeAttempt(payload); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v and %v, want %+v", got, err, want)
		}
		if _, err := decodeAttempt(payload[:1+r.IntN(len(payload)-1)]); err == nil {
			t.Fatalf("a part of %+v was decoded", want)
		}
	}
}

// resultWriter is an invocation that records attempts.
type resultWriter struct {
	*Results
	writer *Writer
	author *Author
}

func beginResults(t *testing.T, state, dir string) resultWriter {
	t.Helper()
	w, err := Create(state, "scope", Invocation{Run: "scope"})
	if err != nil {
		t.Fatal(err)
	}
	return resultWriter{OpenResults(state, dir), w, &Author{Scope: w.Scope, Segment: w.Name}}
}

// write records an attempt that has left a file with a size.
func (w resultWriter) write(t *testing.T, state State, name string, size int64, at time.Time) {
	t.Helper()
	a := &Attempt{Author: w.author, State: state, Began: at, Time: at, Patterns: []string{name}}
	if state != Started {
		a.Files = []File{{Name: name, Stamp: Stamp{Size: size}}}
	}
	if err := w.Append(w.writer, a, false); err != nil {
		t.Fatal(err)
	}
}

func (w resultWriter) end() {
	w.writer.Close()
	w.Close()
}

// findState returns the state of the writer of a file with a size, or 0.
func findState(state, dir, name string, size int64) State {
	if a := OpenResults(state, dir).FindWriter(name, Stamp{Size: size, Ctime: 1}); a != nil {
		return a.State
	}
	return 0
}

// Invocations overlap and merge each other's logs, and the latest attempt at each file is always found.
func TestResults_seeded(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	state, dir := t.TempDir(), t.TempDir()
	r := rand.New(rand.NewPCG(3, 4))
	writers := []resultWriter{beginResults(t, state, dir), beginResults(t, state, dir), beginResults(t, state, dir)}
	type outcome struct {
		state State
		size  int64
	}
	latest := map[string]outcome{}
	began := time.Now()
	for step := range int64(200) {
		i := r.IntN(len(writers))
		name, o := fmt.Sprint(r.IntN(8)), outcome{[]State{Started, Failed, Done}[r.IntN(3)], step}
		writers[i].write(t, o.state, name, o.size, began.Add(time.Duration(step)))
		latest[name] = o
		if r.IntN(4) == 0 {
			writers[i].end()
			writers[i] = beginResults(t, state, dir)
		}
		for name, o := range latest {
			if got := findState(state, dir, name, o.size); got != o.state {
				t.Fatalf("step %d: %s has the state %d, want %d", step, name, got, o.state)
			}
		}
		if n := len(listLogs(writers[0].index.dir)); n > maxLogs+len(writers) {
			t.Fatalf("step %d: %d logs", step, n)
		}
	}
	for _, w := range writers {
		w.end()
	}
}

func TestResults_followTheirDirectory(t *testing.T) {
	state, parent := t.TempDir(), t.TempDir()
	dir, renamed := filepath.Join(parent, "a"), filepath.Join(parent, "b")
	jobstest.Check(t, os.Mkdir(dir, 0o700))
	w := beginResults(t, state, dir)
	w.write(t, Started, "r", 0, time.Now())
	w.end()
	jobstest.Check(t, os.Rename(dir, renamed))
	if findState(state, renamed, "r", 1) != Started {
		t.Error("a rename has lost the record")
	}
	born := disk.BirthTime(renamed)
	if born == 0 || !disk.IsLocal(renamed) {
		return
	}
	for dir = renamed; disk.BirthTime(dir) == born; { // many file systems reuse the inode
		jobstest.Check(t, os.Remove(dir))
		jobstest.Check(t, os.Mkdir(dir, 0o700))
	}
	if findState(state, dir, "r", 1) != 0 {
		t.Error("a new directory has the record of a removed one")
	}
}

// An erased success must not uncover the attempt that was cut off before it.
func TestResults_erase(t *testing.T) {
	state, dir := t.TempDir(), t.TempDir()
	killed, finished := beginResults(t, state, dir), beginResults(t, state, dir)
	killed.write(t, Started, "a", 0, time.Now())
	killed.write(t, Started, "b", 0, time.Now())
	killed.end()
	finished.write(t, Done, "a", 1, time.Now())
	finished.end()
	if err := Retire([]*Segment{finished.writer.Segment}, KeepRecords); err != nil {
		t.Fatal(err)
	}
	if err := EraseAttempts(state, RetiredFrom(state, "")); err != nil {
		t.Fatal(err)
	}
	if a, b := findState(state, dir, "a", 1), findState(state, dir, "b", 1); a != 0 || b != Started {
		t.Errorf("got the states %d and %d, want only that of the unfinished run", a, b)
	}
}

func TestResults_expire(t *testing.T) {
	const day = 24 * time.Hour
	state, dir := t.TempDir(), t.TempDir()
	now := time.Now()
	w := beginResults(t, state, dir)
	w.write(t, Done, "old", 1, now.Add(-20*day))
	w.write(t, Done, "new", 1, now)
	w.end()
	if err := mergeLogs(state, w.index.dir, now, nil); err != nil {
		t.Fatal(err)
	}
	sweepResults(state, now.Add(15*day), historyBudget)
	if old, recent := findState(state, dir, "old", 1), findState(state, dir, "new", 1); old != 0 || recent != Done {
		t.Errorf("got the states %d and %d, want only the recent one", old, recent)
	}
	sweepResults(state, now, 10)
	if dirs := resultDirs(state); len(dirs) > 0 {
		t.Errorf("%q exceed the budget", dirs)
	}
}

// Whichever attempts are renewed, each look-up finds the same attempt as before, and the retained ones outlive the rest.
func TestResults_renewKeepsTheOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	names := []string{"a", "b", "c", "d", "e", "f"}
	for range 10 {
		state, dir := t.TempDir(), t.TempDir()
		w := beginResults(t, state, dir)
		for i := range 12 {
			at := time.Now().Add(time.Duration(i-24) * day)
			a := &Attempt{Author: w.author, State: []State{Done, Failed}[r.IntN(2)], Began: at, Time: at, Patterns: []string{names[r.IntN(6)]}}
			a.Files = []File{{Name: names[r.IntN(6)]}, {Name: names[r.IntN(6)]}}
			jobstest.Check(t, w.Append(w.writer, a, false))
		}
		w.end()
		lookUp := func(results *Results) (all []*Attempt) {
			for _, name := range names {
				all = append(all, results.LastOfJob(Hash{}, []string{name}), results.LastOfFile(name))
			}
			return all
		}
		results := OpenResults(state, dir)
		before := lookUp(results)
		retained := r.IntN(len(before))
		results.Retain(before[retained])
		jobstest.Check(t, results.Renew())
		for i, a := range lookUp(OpenResults(state, dir)) {
			if a == nil && before[i] == nil {
				continue
			}
			if i == retained && time.Since(a.Time) > RenewalAge {
				t.Errorf("%+v was not renewed", a)
			}
			copied := *a
			copied.Time = before[i].Time
			if !reflect.DeepEqual(&copied, before[i]) {
				t.Fatalf("got %+v, want %+v", a, before[i])
			}
		}
	}
}

func TestResults_renewYieldsToOtherInvocations(t *testing.T) {
	state, dir := t.TempDir(), t.TempDir()
	names := []string{"kept", "rewritten", "started", "erased"}
	old := beginResults(t, state, dir)
	for _, name := range append(names, "unused") {
		old.write(t, Done, name, 1, time.Now().Add(-20*day))
	}
	old.end()
	results := OpenResults(state, dir)
	for _, name := range names {
		results.Retain(results.LastOfFile(name))
	}
	other := beginResults(t, state, dir)
	other.write(t, Done, "rewritten", 2, time.Now())
	other.write(t, Started, "started", 0, time.Now())
	other.end()
	jobstest.Check(t, other.Erase(func(a *Attempt) bool { return a.Patterns[0] == "erased" }))
	jobstest.Check(t, results.Renew())
	sweepResults(state, time.Now().Add(20*day), historyBudget)
	got := []State{
		findState(state, dir, "kept", 1), findState(state, dir, "rewritten", 2), findState(state, dir, "started", 2),
		findState(state, dir, "erased", 1), findState(state, dir, "unused", 1),
	}
	if want := []State{Done, Done, Started, 0, 0}; !reflect.DeepEqual(got, want) {
		t.Errorf("got the states %v, want %v", got, want)
	}
}
