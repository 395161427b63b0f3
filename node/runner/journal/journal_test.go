package journal

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

const testRun = "0123456789abcdef0123456789abcdef"

func hashOf(name string) Hash {
	sum := sha256.Sum256([]byte(name))
	return Hash(sum[:])
}

// begin starts an invocation of a run. With a key, the run is in the key's scope.
func begin(t *testing.T, state, run string, inv Invocation) *Journal {
	t.Helper()
	scope := run
	if inv.Key != "" {
		scope = KeyScope(inv.Key)
	}
	j, err := Open(state, scope, run)
	jobstest.Check(t, err)
	inv.Command = []jobs.Arg{"program"}
	jobstest.Check(t, j.Begin(inv))
	t.Cleanup(j.Writer.Close)
	return j
}

// beginOnHost starts an invocation that others see as one of another host, whose locks are local.
func beginOnHost(t *testing.T, state, run, host, key string) *Journal {
	t.Helper()
	j := begin(t, state, run, Invocation{IsImported: true, Time: time.Now(), Host: host, PID: 7, Key: key})
	jobstest.Check(t, syscall.Flock(int(j.Writer.live.Fd()), syscall.LOCK_UN))
	j.view.isLocal, j.view.listedStamp = false, Stamp{}
	return j
}

func claimOf(name string) Record {
	return Record{Job: hashOf(name), ID: JobID(name), State: Claimed, Revision: 1}
}

// complete records a job as done.
func complete(t *testing.T, j *Journal, name, output string) Record {
	t.Helper()
	blob, err := j.Writer.Store(strings.NewReader(output))
	r := Record{Job: hashOf(name), ID: JobID(name), State: Done, Revision: 1, Name: name, Output: blob}
	jobstest.Check(t, err, j.Writer.Append(r))
	return r
}

func finish(t *testing.T, j *Journal) {
	t.Helper()
	_, err := j.Finish(FinishOptions{})
	jobstest.Check(t, err)
}

func isBusy(err error) bool {
	_, ok := errors.AsType[*BusyError](err)
	return ok
}

// runOnce executes a job unless it has a result. It returns false if the caller must try again.
func runOnce(j *Journal, name string, execute func()) (bool, error) {
	r := claimOf(name)
	if j.Take(r.Job) != nil || j.Result(r.ID) != nil {
		return true, nil
	}
	err := j.Claim(r)
	if isBusy(err) || errors.Is(err, ErrOutdated) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	execute()
	r.State = Done
	return true, j.Writer.Append(r)
}

func TestClaim_concurrentInvocationsRunEachJobOnce(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		hasHosts bool
		key      string // the invocations are then of different runs
	}{
		"one host": {}, "hosts": {hasHosts: true}, "key": {key: "k"}, "key on hosts": {true, "k"},
	} {
		t.Run(name, func(t *testing.T) {
			state := t.TempDir()
			var executions [40]atomic.Int32
			var wg sync.WaitGroup
			for i := range 6 {
				run := testRun
				if tc.key != "" {
					run = fmt.Sprint("run", i)
				}
				var j *Journal
				if tc.hasHosts {
					j = beginOnHost(t, state, run, fmt.Sprint("host", i), tc.key)
				} else {
					j = begin(t, state, run, Invocation{Key: tc.key})
				}
				wg.Go(func() {
					defer j.Writer.Close()
					for n := 0; n < len(executions); {
						isDone, err := runOnce(j, fmt.Sprint(n), func() { executions[n].Add(1) })
						if err = errors.Join(err, j.Writer.Heartbeat()); err != nil {
							t.Error(err)
							return
						}
						if isDone {
							n++
						}
					}
				})
			}
			wg.Wait()
			for n := range executions {
				if got := executions[n].Load(); got != 1 {
					t.Errorf("job %d ran %d times", n, got)
				}
			}
		})
	}
}

func TestClaim_evictsAStaleHost(t *testing.T) {
	state := t.TempDir()
	frozen := beginOnHost(t, state, testRun, "frozen", "")
	jobstest.Check(t, frozen.Claim(claimOf("a")))
	other := begin(t, state, testRun, Invocation{})
	if err := other.Claim(claimOf("a")); !isBusy(err) || !strings.Contains(err.Error(), "process 7 on frozen") {
		t.Fatalf("while the host is alive: %v", err)
	}

	lastHeartbeat := time.Now().Add(-2 * staleAfter)
	jobstest.Check(t, os.Chtimes(frozen.Writer.path(liveName), lastHeartbeat, lastHeartbeat))
	_, err := List(state)
	if jobstest.Check(t, err); !Stat(frozen.Writer.path(liveName)).Exists() {
		t.Fatal("a list has evicted the host")
	}
	jobstest.Check(t, other.Claim(claimOf("a")))
	frozen.Writer.lastHeartbeat.Store(lastHeartbeat.UnixNano())
	if err := frozen.Writer.Append(Record{Job: hashOf("a"), State: Done, Revision: 1}); !errors.Is(err, ErrEvicted) {
		t.Errorf("the evicted host's record: %v", err)
	}
	if err := frozen.Writer.Heartbeat(); !errors.Is(err, ErrEvicted) {
		t.Errorf("the evicted host's heartbeat: %v", err)
	}
}

func TestLock_lastsUntilTheInvocationEnds(t *testing.T) {
	state := t.TempDir()
	first := begin(t, state, testRun, Invocation{})
	jobstest.Check(t, first.Lock("inputs"))
	jobstest.Check(t, first.Writer.Append(Record{Job: hashOf("a"), State: Done, Origin: Imported, Revision: 1})) // has no ID, like a lock
	second := begin(t, state, testRun, Invocation{})
	jobstest.Check(t, second.Lock("other inputs"))
	if err := second.Lock("inputs"); !isBusy(err) {
		t.Fatalf("got %v", err)
	}
	first.Writer.Close()
	jobstest.Check(t, second.Lock("inputs"))
}

func TestCheckFormat_refusesANewerFormat(t *testing.T) {
	state := t.TempDir()
	j := begin(t, state, testRun, Invocation{})
	finish(t, j)
	jobstest.Check(t, CheckFormat(state), os.WriteFile(filepath.Join(state, formatName), fmt.Appendln(nil, Format+1), 0o600))
	_, openErr := Open(state, testRun, testRun)
	_, listErr := List(state)
	_, historyErr := ListHistory(state)
	_, segmentsErr := Segments(state)
	for i, err := range []error{openErr, listErr, historyErr, segmentsErr} {
		if _, ok := errors.AsType[*FormatError](err); !ok {
			t.Errorf("call %d: %v", i, err)
		}
	}
	Sweep(state, time.Now().Add(2*recordRetention), 0)
	if history, _ := ScopeSegments(state, ""); len(history) != 1 {
		t.Error("Sweep has deleted the history of a newer format")
	}
}

// containsText reports whether any file below dir contains text.
func containsText(t *testing.T, dir, text string) (isFound bool) {
	t.Helper()
	jobstest.Check(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		isFound = isFound || bytes.Contains(data, []byte(text))
		return err
	}))
	return isFound
}

func TestPurge_leavesNoByteOfTheJob(t *testing.T) {
	state := t.TempDir()
	j := begin(t, state, testRun, Invocation{Key: "k"})
	w := j.Writer
	for _, name := range []string{"SECRET", "public"} {
		r := claimOf(name)
		r.Name, r.Args, r.OutputName = name, []string{name}, name
		jobstest.Check(t, j.Claim(r))
		log, err := w.StoreBytes([]byte(name))
		jobstest.Check(t, err)
		r.State, r.Log, r.Attempt.Error, r.Inline, r.LostFiles = Retrying, log, name, []byte(name), []string{name}
		jobstest.Check(t, w.Append(r), w.WriteLiveLog(r.ID, LiveLog{Stdout: LiveStream{Note: name}}))
		complete(t, j, name, name)
		complete(t, j, name, strings.Repeat(name, MaxSmallOutput))
	}
	remaining, err := w.Purge(func(id jobs.ID) bool { return id == JobID("SECRET") })
	if jobstest.Check(t, err); remaining != 4 || containsText(t, state, "SECRET") {
		t.Errorf("%d records remain, or a file has the purged job's data", remaining)
	}
	complete(t, j, "later", "later")

	next := begin(t, state, testRun, Invocation{Key: "k"})
	for name, want := range map[string]State{"SECRET": Purged, "public": Done, "later": Done} {
		r := next.Result(JobID(name))
		if r == nil || r.State != want {
			t.Fatalf("job %s is %+v", name, r)
		}
		if output, err := readBlob(r.Source, r.Output); want == Done && !bytes.HasPrefix(output, []byte(name)) {
			t.Errorf("job %s has lost its output: %v", name, err)
		}
	}
}
