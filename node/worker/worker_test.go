package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/node/internal/exec"
	"workmanager/node/service/fleet"
	"workmanager/node/service/keys"
	"workmanager/node/tests/nodetest"
	"workmanager/web/client"
)

// startNode runs a node that requires tokens, and returns a client of it.
func startNode(t *testing.T) *client.Client {
	t.Helper()
	c, _ := startNodeWith(t, node.Parts{}, fleet.Config{})
	return c
}

// startNodeWithStoppedClock starts a node that expires no lease, however late the worker reports a timeout.
func startNodeWithStoppedClock(t *testing.T) *client.Client {
	t.Helper()
	c, _ := startNodeWith(t, node.Parts{Now: sync.OnceValue(time.Now)}, fleet.Config{})
	return c
}

func startNodeWith(t *testing.T, parts node.Parts, fleet fleet.Config) (*client.Client, keys.Made) {
	t.Helper()
	keyDir := filepath.Join(t.TempDir(), "keys")
	made, err := keys.Init(keyDir, []keys.Host{{Node: "a", Hosts: []string{"127.0.0.1"}}}, 90*24*time.Hour, time.Now(), func(keys.Made) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	n := nodetest.Start(t, parts, func(cfg *node.Config) { cfg.Keys.Dir, cfg.Fleet = made.Folders["a"], fleet })
	c := &client.Client{URLs: []string{fmt.Sprint("https://", n.Addr())}, Token: made.Tokens["client"], CAFile: filepath.Join(keyDir, "ca.crt")}
	t.Cleanup(c.Close)
	return c, made
}

// testWorker has the log of a worker.
type testWorker struct {
	log  jobstest.Buffer
	stop func()
}

func startWorker(t *testing.T, run func(context.Context, hashworker.Config) error) *testWorker {
	w := new(testWorker)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx, hashworker.Config{Name: "w", Cores: 2, Log: slog.New(slog.NewTextHandler(&w.log, nil))}); err != nil {
			t.Error(err)
		}
	})
	w.stop = func() { cancel(); running.Wait() }
	t.Cleanup(w.stop)
	return w
}

// runTask runs a job, and returns its output, its stored stderr and the reason of its failure.
func runTask(t *testing.T, c *client.Client, task client.Task) (output, stderr, reason string) {
	t.Helper()
	var out, log bytes.Buffer
	v, err := c.Run(t.Context(), inRun(task), &out)
	if err != nil && jobs.CodeOf(err) != jobs.CodeFailed {
		t.Fatal(err)
	}
	if err := c.Stderr(t.Context(), v.ID, &log); err != nil && jobs.CodeOf(err) != jobs.CodeNotFound {
		t.Fatal(err)
	}
	if v.Rank != jobs.Completed {
		reason = v.Err
	}
	hasRun := reason == "" || strings.HasPrefix(reason, "exit ") || strings.HasPrefix(reason, exec.TimeoutReason)
	if try := v.Task.LastTry(); try.Host != exec.Hostname() || try.Slot < 1 || try.Slot > 2 || hasRun && try.MaxRSSBytes == 0 {
		t.Errorf("the usage of %+v is incomplete", try)
	}
	return out.String(), log.String(), reason
}

func attach(t *testing.T, c *client.Client, path, text string) client.TaskFile {
	t.Helper()
	content, err := c.Upload(t.Context(), client.Bytes([]byte(text)))
	if err != nil {
		t.Fatal(err)
	}
	return client.TaskFile{Path: path, Sum: content.Sum, Executable: path == "tool"}
}

// inRun gives a job a run, without which a worker for any kind does not get it.
func inRun(task client.Task) client.Task {
	task.Run = "test"
	return task
}

func shell(script string) client.Task {
	return client.Task{Kind: "sh", Args: []string{"-c", script}, Retries: -1}
}

func TestWork_fixedCommandTakesOnlyTheInput(t *testing.T) {
	c := startNode(t)
	startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		return Work(ctx, cfg, c, []Kind{{"other", "false"}, {"upper", `tr a-z A-Z; printf %s "$*"; touch scratch`}}, Options{})
	})
	if out, stderr, reason := runTask(t, c, client.Task{Kind: "upper", Input: client.Bytes([]byte("abc"))}); out != "ABC" || stderr+reason != "" {
		t.Errorf("got %q, %q, %q", out, stderr, reason)
	}
	w := new(programWorker)
	for _, job := range []client.Leased{{Args: []string{"; id"}}, {Program: "id"}, {Files: make([]client.TaskFile, 1)}, {Env: map[string]string{"LD_PRELOAD": "x"}}} {
		if err := w.checkAllowed(Kind{"upper", "cat"}, &job); !errors.Is(err, client.ErrFinal) || exec.CauseOf(err.Error()) != exec.Permanent {
			t.Errorf("%+v: got %v, want a final refusal", job, err)
		}
	}
}

func TestWork_clientCommands(t *testing.T) {
	t.Setenv("SECRET", "of the worker")
	c := startNodeWithStoppedClock(t)
	startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		return Work(ctx, cfg, c, []Kind{{}}, Options{})
	})
	for _, test := range []struct {
		name                   string
		task                   client.Task
		output, stderr, reason string
		lost                   []string
	}{
		{name: "attached script", output: "data 1\n",
			task: client.Task{Kind: "tool", Env: map[string]string{"N": "1"}, Files: []client.TaskFile{attach(t, c, "tool", `echo $(cat d/in) $N $SECRET`), attach(t, c, "d/in", "data")}}},
		{name: "files left behind", stderr: "log\n", lost: []string{"in", "out/new"},
			task: client.Task{Kind: "sh", Args: []string{"-c", "printf X 1<>in; mkdir out __pycache__; touch out/new __pycache__/x; echo log >&2"}, Files: []client.TaskFile{attach(t, c, "in", "x")}}},
		{name: "failure", task: shell("echo FAIL; touch x; echo why >&2; exit 3"), stderr: "FAIL\nwhy\n", reason: "exit 3: why"},
		{name: "timeout", task: client.Task{Kind: "sleep", Args: []string{"600"}, Retries: -1, Needs: client.Needs{Timeout: 10 * time.Millisecond}}, reason: "ended after its limit of 10ms"},
		{name: "missing program", task: client.Task{Kind: "no-such", Retries: -1}, reason: "there is no program no-such on the PATH of worker w"},
	} {
		output, stored, reason := runTask(t, c, test.task)
		stderr, lost := exec.CutLostFiles([]byte(stored))
		if output != test.output || string(stderr) != test.stderr || !slices.Equal(lost, test.lost) || !strings.HasPrefix(reason, test.reason) || (reason == "") != (test.reason == "") {
			t.Errorf("%s: got output %q, stderr %q, lost files %q and reason %q", test.name, output, stderr, lost, reason)
		}
	}
}

// awaitSleep is a script that waits until the last background command has become sleep, and prints its process ID.
const awaitSleep = `until read name </proc/$!/comm && [ $name = sleep ]; do :; done; echo $!; `

// workWithoutChildWait returns a worker that kills the children of a program as soon as it has exited.
func workWithoutChildWait(t *testing.T, c *client.Client) func(context.Context, hashworker.Config) error {
	if runtime.GOOS != "linux" {
		t.Skip("unsupported: needs a subreaper")
	}
	return func(ctx context.Context, cfg hashworker.Config) error {
		w := &programWorker{log: cfg.Log, client: c, name: cfg.Name, kinds: []Kind{{}}, childWait: time.Millisecond, activity: new(activity)}
		return w.runSlots(ctx, ctx, 1)
	}
}

func TestWorker_failsAJobWhoseOutputItCuts(t *testing.T) {
	c := startNode(t)
	startWorker(t, workWithoutChildWait(t, c))
	attempts := filepath.Join(t.TempDir(), "attempts")
	task := shell("echo one >>" + attempts + "; echo half; sleep 600 & " + awaitSleep)
	task.Retries = 1

	out, _, reason := runTask(t, c, task)
	if out != "" || !strings.HasPrefix(reason, "the output may be incomplete: killed sleep (pid ") {
		t.Errorf("got the output %q and the error %q", out, reason)
	}
	if got, err := os.ReadFile(attempts); string(got) != "one\n" {
		t.Errorf("the attempts are %q, %v; want one", got, err)
	}
}

func TestWorker_killsChildrenAfterEveryJobAndWarns(t *testing.T) {
	c := startNode(t)
	w := startWorker(t, workWithoutChildWait(t, c))
	out, stderr, reason := runTask(t, c, shell("setsid sleep 600 >/dev/null & "+awaitSleep+"setsid sleep 600 >/dev/null 2>&1 & "+awaitSleep))
	pids := strings.Fields(out)
	if len(pids) != 2 || reason != "" {
		t.Fatalf("got %q, %q", out, reason)
	}
	for _, text := range pids {
		if pid, _ := strconv.Atoi(text); syscall.Kill(pid, 0) == nil {
			t.Errorf("process %d survived its job", pid)
		}
	}
	w.stop()
	if want := "killed sleep (pid " + pids[0] + "), which"; !strings.Contains(stderr, want) || !strings.Contains(w.log.String(), want) {
		t.Errorf("no %q in stderr %q or in the log:\n%s", want, stderr, &w.log)
	}
}

func TestWorker_namesAKilledChildThatHeldNoStream(t *testing.T) {
	c := startNode(t)
	startWorker(t, workWithoutChildWait(t, c))

	// The redirection precedes the fork, so that the child never has the streams.
	out, stderr, reason := runTask(t, c, shell("echo started; exec >/dev/null 2>&1; sleep 600 &"))
	if out != "started\n" || reason != "" || !strings.Contains(stderr, "which still ran after the program had exited") {
		t.Errorf("got the output %q, the stderr %q and the error %q, want a success that names the child", out, stderr, reason)
	}
}

func TestWork_stoppedWorkerReleasesItsJob(t *testing.T) {
	c := startNode(t)
	work := func(ctx context.Context, cfg hashworker.Config) error {
		return Work(ctx, cfg, c, []Kind{{}}, Options{})
	}
	first, mark := startWorker(t, work), filepath.Join(t.TempDir(), "started")
	task := shell(`test -e ` + mark + ` && exec echo whole; trap "exit 0" TERM; echo half; sleep 600 & touch ` + mark + `; wait`)
	task.Key = "once"
	if _, err := c.Submit(t.Context(), inRun(task)); err != nil {
		t.Fatal(err)
	}
	for _, err := os.Stat(mark); err != nil; _, err = os.Stat(mark) {
		time.Sleep(time.Millisecond)
	}
	first.stop()
	startWorker(t, work)
	if out, _, reason := runTask(t, c, task); out != "whole\n" { // the job has no retries
		t.Errorf("got %q, %q", out, reason)
	}
}

func TestActivity_timeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a activity
		idle, cutoff := hashworker.Config{IdleTimeout: time.Minute}, hashworker.Config{CutoffTimeout: time.Minute}
		a.recordRequest(nil)
		a.addRunning(1)
		time.Sleep(time.Hour)
		a.recordRequest(client.ErrUnreachable)
		if err := errors.Join(a.checkTimeouts(idle), a.checkTimeouts(cutoff)); err != nil || !a.lastBusy().Equal(time.Now()) {
			t.Errorf("while a job runs: %v", err)
		}
		if a.addRunning(-1); a.checkTimeouts(idle) != nil || !errors.Is(a.checkTimeouts(cutoff), client.ErrUnreachable) {
			t.Error("after the job, only the cutoff timeout should have passed")
		}
		if time.Sleep(time.Hour); a.checkTimeouts(idle) != errIdle {
			t.Error("the idle timeout has not passed")
		}
	})
}
