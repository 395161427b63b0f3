package worker

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	osexec "os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/worker/handler"
	"workmanager/web/client"
)

var (
	// patientTiming never kills a process that is about to exit, which would hide its exit status.
	patientTiming = handler.Timing{Grace: time.Minute, StartLimit: time.Minute, Pause: time.Millisecond}
	// quickTiming is for tests that wait for a kill.
	quickTiming = handler.Timing{Grace: 200 * time.Millisecond, StartLimit: time.Minute, Pause: time.Millisecond}
)

func startHandlers(t *testing.T, c *client.Client, slots int, h Handlers) *testWorker {
	if h.Command == nil {
		h.Command = []string{os.Args[0], fakeArgument}
	}
	if h.timing.Grace == 0 {
		h.timing = patientTiming
	}
	return startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		cfg.Cores = slots
		return workWithHandlers(ctx, cfg, c, h, Options{oomKills: func() int64 { return 0 }}) // whatever happens on this machine
	})
}

// fakeJob returns a job for fakeHandler that has a single attempt.
func fakeJob(args ...string) client.Task { return client.Task{Kind: "a", Args: args, Retries: -1} }

func submit(t *testing.T, c *client.Client, task client.Task) jobs.ID {
	t.Helper()
	return submitAll(t, c, 1, func(int) client.Task { return task })[0]
}

// handled is a job that has ended.
type handled struct {
	jobs.View
	output, stderr string
}

func awaitHandled(t *testing.T, c *client.Client, id jobs.ID) handled {
	t.Helper()
	v := awaitJob(t, c, id, hasEnded)
	var output, stderr bytes.Buffer
	_ = c.Output(t.Context(), id, &output) // either may be absent
	_ = c.Stderr(t.Context(), id, &stderr)
	return handled{v, output.String(), stderr.String()}
}

func handle(t *testing.T, c *client.Client, task client.Task) handled {
	t.Helper()
	return awaitHandled(t, c, submit(t, c, task))
}

// pidOf returns the process ID that a job has as its output.
func pidOf(t *testing.T, c *client.Client, action string) int {
	t.Helper()
	got := handle(t, c, fakeJob(action))
	pid, err := strconv.Atoi(got.output)
	if err != nil || got.Task.Attempt != 1 {
		t.Fatalf("%s: got %q, %q in attempt %d", action, got.output, got.Err, got.Task.Attempt)
	}
	return pid
}

func awaitExit(t *testing.T, pid int) {
	t.Helper()
	jobstest.Eventually(t, "the end of a process", func() bool { return syscall.Kill(pid, 0) == syscall.ESRCH })
}

// suspend stops a process. Its threads may still run, and read a job, when kill returns.
func suspend(t *testing.T, pid int) {
	t.Helper()
	_ = jobstest.Kill(pid, syscall.SIGSTOP) // a failure shows in the state
	jobstest.Eventually(t, "a stopped process", func() bool {
		if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)); err == nil {
			return bytes.Contains(status, []byte("State:\tT"))
		}
		state, err := osexec.Command("ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
		if err != nil {
			t.Fatalf("ps: %v", err)
		}
		return bytes.Contains(state, []byte("T"))
	})
}

// gate holds the jobs of fakeHandler's action "await".
type gate string

func newGate(t *testing.T) gate { return gate(filepath.Join(t.TempDir(), "gate")) }

func (g gate) job() client.Task { return fakeJob("await", string(g)) }

// runs returns the process ID of each start of a job.
func (g gate) runs() []string {
	text, _ := os.ReadFile(string(g) + ".runs") // absent at first
	return strings.Fields(string(text))
}

func (g gate) awaitRuns(t *testing.T, n int) {
	t.Helper()
	jobstest.Eventually(t, fmt.Sprint(n, " starts"), func() bool { return len(g.runs()) >= n })
}

func (g gate) open(t *testing.T) {
	if err := os.WriteFile(string(g), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestHandlers_passDataAndKeepOnlyTheJobsOutput(t *testing.T) {
	t.Setenv("DATABASE_URL", "db")
	c := startNode(t)
	w := startHandlers(t, c, 1, Handlers{})
	for _, size := range []int{0, 10, 5000, 3 << 20} {
		input := strings.Repeat("x", size)
		got := handle(t, c, client.Task{Kind: "b", Name: "n", Args: []string{"echo", "image/png"}, Input: client.Bytes([]byte(input)), Needs: client.Needs{Cores: 64}})
		if got.output != input || got.stderr != "out b n 1\nerr" || got.Task.OutputType != "image/png" {
			t.Errorf("%d bytes: got %d of type %q, stderr %q, error %q", size, len(got.output), got.Task.OutputType, got.stderr, got.Err)
		}
	}
	for name, want := range map[string]string{"DATABASE_URL": "db", "WORKMANAGER_TOKEN": c.Token, "WORKMANAGER_NODE": c.URLs[0], "WORKMANAGER_CA": c.CAFile, "WORKMANAGER_HANDLER_FD": "3"} {
		if got := handle(t, c, fakeJob("env", name)); got.output != want {
			t.Errorf("%s is %q, want %q", name, got.output, want)
		}
	}
	if got := handle(t, c, client.Task{Kind: "a", Env: map[string]string{"A": "b"}}); !strings.Contains(got.Err, "has variables") {
		t.Errorf("a job with variables: %q", got.Err)
	}
	w.stop()
	if log := w.log.String(); strings.Count(log, "line=starting") != 1 || strings.Count(log, "line=err") != 4 {
		t.Errorf("the worker's log:\n%s", log)
	}
}

func TestHandlers_recordFailuresAsTheClientsDo(t *testing.T) {
	t.Parallel()
	c := startNode(t)
	startHandlers(t, c, 1, Handlers{})
	for _, tt := range []struct {
		frame, reason, stderr string
		attempts              int
	}{
		{`{"type":"fail","seq":SEQ,"error":"no","final":true,"bytes":5}` + "\ntrace", "no", "trace", 1},
		{`{"type":"fail","seq":SEQ,"error":"exit 1: file too large","retry_after":0}` + "\n", "exit 1: file too large", "", 2},
		{`{"type":"new","bytes":1}` + "\nx" + `{"type":"done","seq":SEQ,"media_type":"a\nb"}` + "\n", "invalid media type", "", 1},
	} {
		task := fakeJob("raw", tt.frame)
		task.Retries = 1
		if got := handle(t, c, task); !strings.HasPrefix(got.Err, tt.reason) || got.stderr != tt.stderr || got.Task.Attempt != tt.attempts {
			t.Errorf("%s: got %q, stderr %q in attempt %d", tt.frame, got.Err, got.stderr, got.Task.Attempt)
		}
	}
	id := submit(t, c, fakeJob("raw", `{"type":"snooze","seq":SEQ,"delay":0.01}`+"\n"))
	if v := awaitJob(t, c, id, func(v jobs.View) bool { return v.Ended() || v.Task.Attempt > 2 }); v.Ended() {
		t.Errorf("a snooze has used a retry: %q", v.Err)
	}
}

func TestHandlers_crashOrMalformedFrameFailsOnlyItsJob(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startNode(t)
	startHandlers(t, c, 2, Handlers{})
	g := newGate(t)
	healthy := submit(t, c, g.job())
	g.awaitRuns(t, 1)
	if got := handle(t, c, fakeJob("crash")); !strings.HasPrefix(got.Err, "the handler process crashed: killed") || got.stderr != "last words\n" {
		t.Errorf("got %q, stderr %q", got.Err, got.stderr)
	}
	for frame, want := range map[string]string{
		`oops`:                                   `malformed frame "oops"`,
		`{"type":"done","seq":99}`:               "seq 99, which is not a running job",
		`{"type":"hello"}`:                       "unexpected hello",
		`{"type":"progress","seq":SEQ,"done":2}`: "progress 2 is not from 0 to 1",
		`{"type":"done","seq":SEQ,"bytes":5000000000}`: "an output of 5000000000 bytes",
		`{"type":"done","seq":SEQ,"bytes":9}`:          "crashed: exit 0",
	} {
		task := fakeJob("raw", frame+"\n")
		task.Input = client.Bytes([]byte("exit"))
		if got := handle(t, c, task); !strings.Contains(got.Err, want) {
			t.Errorf("%s: got %q", frame, got.Err)
		}
	}
	g.open(t)
	if got := awaitHandled(t, c, healthy); got.Rank != jobs.Completed || len(g.runs()) != 1 {
		t.Errorf("the healthy job ran %d times: %q", len(g.runs()), got.Err)
	}
}

func TestHandlers_timeoutEndsTheHandlerAndItsChildren(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	startHandlers(t, c, 1, Handlers{timing: quickTiming})
	for _, action := range []string{"hang", "deaf"} {
		pid, child := pidOf(t, c, "pid"), pidOf(t, c, "daemon")
		task := fakeJob(action)
		task.Needs.Timeout = 50 * time.Millisecond
		task.Input = client.Bytes(make([]byte, 2<<20)) // more than a socket holds
		if got := handle(t, c, task); got.Err != "timed out after 0.05 s" {
			t.Errorf("%s: got %q", action, got.Err)
		}
		awaitExit(t, pid)
		awaitExit(t, child)
	}
}

func TestHandlers_processThatObeysACancelIsKept(t *testing.T) {
	c := startNodeWithStoppedClock(t)
	startHandlers(t, c, 1, Handlers{})
	pid := pidOf(t, c, "pid")
	task := fakeJob("obey")
	task.Needs.Timeout = time.Millisecond
	if got := handle(t, c, task); !strings.HasPrefix(got.Err, "timed out") || pidOf(t, c, "pid") != pid {
		t.Errorf("got %q, or another process", got.Err)
	}
}

func TestHandlers_jobThatNeverBeginsIsReleased(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	startHandlers(t, c, 1, Handlers{Command: []string{os.Args[0], fakeArgument, reportsBeginArgument}, timing: quickTiming})
	g := newGate(t)
	task := g.job()
	task.Needs.Timeout = time.Millisecond
	id := submit(t, c, task)
	jobstest.Eventually(t, "a second process", func() bool { return len(g.runs()) >= 2 })
	g.open(t)
	if got := awaitHandled(t, c, id); got.Rank != jobs.Completed {
		t.Errorf("got %q", got.Err)
	}
}

func TestHandlers_deathBeforeReadingAJobCostsNoAttempt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startNode(t)
	startHandlers(t, c, 1, Handlers{})
	for i := range 2 * 5 { // more than the failures that end a pool
		pid := pidOf(t, c, "pid")
		suspend(t, pid)
		id := submit(t, c, fakeJob("pid"))
		if i%2 == 0 {
			awaitJob(t, c, id, func(v jobs.View) bool { return v.Task.Attempt > 0 })
		}
		_ = jobstest.Kill(pid, syscall.SIGKILL)
		if got := awaitHandled(t, c, id); got.Rank != jobs.Completed || got.Task.Attempt != 1 {
			t.Fatalf("got %q in attempt %d", got.Err, got.Task.Attempt)
		}
	}
}

func TestHandlers_jobsThatSharedACrashRunAgainAlone(t *testing.T) {
	t.Parallel()
	c := startNode(t)
	startHandlers(t, c, 3, Handlers{PerProcess: 3})
	g := newGate(t)
	ids := submitAll(t, c, 2, func(int) client.Task { return g.job() })
	g.awaitRuns(t, 2)
	if runs := g.runs(); runs[0] != runs[1] {
		t.Errorf("the jobs run in the processes %v", runs)
	}
	crash := submit(t, c, fakeJob("crash"))
	g.awaitRuns(t, 3)
	g.open(t)
	if got := awaitHandled(t, c, crash); !strings.Contains(got.Err, "crashed") || got.stderr != "last words\n" {
		t.Errorf("got %q, stderr %q", got.Err, got.stderr)
	}
	for _, id := range ids {
		if got := awaitHandled(t, c, id); got.Rank != jobs.Completed || got.Task.Attempt != 1 {
			t.Errorf("got %q in attempt %d", got.Err, got.Task.Attempt)
		}
	}
	if got := handle(t, c, fakeJob("crash")); !strings.HasSuffix(got.Err, "last words") || got.stderr != "last words\n" {
		t.Errorf("the only job of a process: got %q, stderr %q", got.Err, got.stderr)
	}
}

func TestHandlers_hungJobDelaysNoNewJobAndRepeatsNoOther(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	startHandlers(t, c, 3, Handlers{PerProcess: 3, timing: quickTiming})
	g := newGate(t)
	neighbour := submit(t, c, g.job())
	g.awaitRuns(t, 1)

	task := fakeJob("hang")
	task.Needs.Timeout = time.Millisecond
	hung := submit(t, c, task)
	jobstest.Eventually(t, "a job in a new process", func() bool { return fmt.Sprint(pidOf(t, c, "pid")) != g.runs()[0] })

	g.open(t)
	if got := awaitHandled(t, c, neighbour); got.Rank != jobs.Completed || len(g.runs()) != 1 {
		t.Errorf("the other job ran %d times: %q", len(g.runs()), got.Err)
	}
	if got := awaitHandled(t, c, hung); !strings.HasPrefix(got.Err, "timed out") {
		t.Errorf("the hung job: %q", got.Err)
	}
}

func TestHandlers_maxRSSReplacesAProcessBehindAWrapper(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("unsupported: needs /proc")
	}
	c := startNode(t)
	startHandlers(t, c, 1, Handlers{MaxRSS: 180 << 20, Command: []string{"sh", "-c", `"$@"; exit`, "sh", os.Args[0], fakeArgument}})
	if first, leaking, next := pidOf(t, c, "pid"), pidOf(t, c, "leak"), pidOf(t, c, "pid"); first != leaking || next == leaking {
		t.Errorf("the jobs ran in the processes %d, %d and %d", first, leaking, next)
	}
}

func TestHandlers_renewalsCarryProgressLogAndCancellation(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startNode(t)
	startHandlers(t, c, 2, Handlers{timing: quickTiming})
	watched, cancelled := newGate(t), newGate(t)
	id, cancelledID := submit(t, c, watched.job()), submit(t, c, cancelled.job())
	cancelled.awaitRuns(t, 1)
	if _, err := c.Cancel(t.Context(), cancelledID, false, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	var log, cursor string
	follow := func() (hasEnded bool) {
		logs, err := c.Logs(t.Context(), id, cursor)
		if err != nil {
			t.Fatal(err)
		}
		log += string(logs.Stderr.Data)
		cursor = logs.Cursor
		return logs.Ended
	}
	jobstest.Eventually(t, "the live log", func() bool { return follow() || log == "waiting\n" })
	awaitJob(t, c, id, func(v jobs.View) bool { return v.Task.Done == 0.25 })
	pid, _ := strconv.Atoi(cancelled.runs()[0])
	awaitExit(t, pid)
	watched.open(t)
	jobstest.Eventually(t, "the end of the log", follow)
	if log != "waiting\ndone\n" {
		t.Errorf("the log is %q", log)
	}
}

func TestHandlers_shutdownReleasesRunningJobs(t *testing.T) {
	t.Parallel()
	c := startNode(t)
	w := startHandlers(t, c, 1, Handlers{timing: quickTiming})
	g := newGate(t)
	id := submit(t, c, g.job())
	g.awaitRuns(t, 1)
	w.stop()
	g.open(t)
	startHandlers(t, c, 1, Handlers{})
	if got := awaitHandled(t, c, id); got.Rank != jobs.Completed || len(g.runs()) != 2 {
		t.Errorf("the job ran %d times: %q", len(g.runs()), got.Err)
	}
}

func TestHandlers_failedStartNamesItsCause(t *testing.T) {
	t.Parallel()
	c := startNode(t)
	const hello = `{"type":"hello","protocol":1,"kinds":["a"]}`
	say := func(line string) string { return "echo '" + line + "' >&3; " }
	for script, want := range map[string]string{
		"echo no module >&2; exit 3":                   "before its hello: exit 3; its last output: no module",
		"true":                                         "exited without a hello: the script must call work() of a current client",
		"exec sleep 600":                               "not said hello within 1ms: the script must call work()",
		say("hi") + "cat <&3":                          `malformed frame "hi"`,
		say(`{"type":"done"}`):                         "done before hello",
		say(hello) + "exit 4":                          "before its first job: exit 4",
		say(strings.Replace(hello, "1", "2", 1)):       "it has protocol 2",
		say(strings.Replace(hello, `"a"`, "", 1)):      "it names no kinds",
		say(strings.Replace(hello, `"a"`, `"a,b"`, 1)): `"a,b" contains ','`,
	} {
		h := Handlers{Command: []string{"sh", "-c", script}, timing: patientTiming}
		if strings.Contains(script, "sleep") {
			h.timing.StartLimit = time.Millisecond
		}
		cfg := hashworker.Config{Name: "w", Cores: 2, Log: slog.New(slog.DiscardHandler)}
		if strings.Contains(script, "exit 4") {
			submit(t, c, fakeJob("pid")) // ends the wait for a job
		}
		if err := workWithHandlers(t.Context(), cfg, c, h, Options{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v", script, err)
		}
	}
}
