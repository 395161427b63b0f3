//go:build linux

package stops

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// patience bounds each wait, on a busy machine.
const patience = 2 * time.Minute

// A cell is one sort of worker that meets one event, with a node of its own.
type cell struct {
	sort
	t          *testing.T
	executions *recorder
	dir        string // the application's directory
	env        []string
	kind       string
	tokens     map[string]string // by role
	addr       string
	node       *harness.Node
	worker     *harness.Process  // the process that an operator stops
	ids        map[string]string // by the job's name
}

func newCell(t *testing.T, s sort) *cell {
	c := &cell{sort: s, t: t, env: s.environment(t), dir: t.TempDir(), kind: cmp.Or(s.framework.kind, "job"), ids: map[string]string{}}
	c.executions = newRecorder(t)
	for _, source := range []string{"testdata", jobstest.Path("web/clients")} {
		jobstest.Check(t, os.CopyFS(c.dir, os.DirFS(source)))
	}

	c.tokens = harness.InitKeys(t, filepath.Join(c.dir, "keys")).Tokens
	c.tokens["client"] = c.run(`"$BINARY" token create --keys keys --role client --name app`)
	c.addr = jobstest.ReserveAddr(t)
	c.env = append(c.env, "WORKMANAGER_NODE=https://"+c.addr, "WORKMANAGER_CA="+filepath.Join(c.dir, "keys/ca.crt"),
		"WORKMANAGER_TOKEN="+c.tokens["client"])

	c.startNode()
	if c.isFleet {
		c.deploy()
	}
	return c
}

// launch starts a shell command in the application's directory. The test kills its descendants too.
func (c *cell) launch(name, line string, args ...string) *harness.Process {
	p := harness.LaunchBy(c.t, func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.Env, cmd.WaitDelay = c.dir, append(cmd.Env, c.env...), time.Second
		return harness.StartHere(cmd)
	}, name, append([]string{"sh", "-c", line, "sh"}, args...)...)
	c.t.Cleanup(func() { signalTree(p, syscall.SIGKILL) })
	return p
}

// run returns the output of a shell command that must succeed.
func (c *cell) run(line string, args ...string) string {
	c.t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(c.t.Context(), "sh", append([]string{"-c", line, "sh"}, args...)...)
	cmd.Dir, cmd.Env, cmd.Stderr = c.dir, append(harness.Environment(), c.env...), &stderr

	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", line, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// signalTree signals a process and then its descendants, as systemd does by default.
func signalTree(p *harness.Process, signal syscall.Signal) {
	if !p.Running() {
		return
	}

	pids := []int{p.Cmd.Process.Pid}
	for i := 0; i < len(pids); i++ {
		for _, list := range jobstest.Must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pids[i]))) {
			children, _ := os.ReadFile(list) // the thread may have ended
			for child := range strings.FieldsSeq(string(children)) {
				pids = append(pids, jobstest.Must(strconv.Atoi(child)))
			}
		}
	}
	for _, pid := range pids {
		_ = jobstest.Kill(pid, signal) // it may have ended
	}
}

func (c *cell) startNode() {
	line := `unset WORKMANAGER_NODE WORKMANAGER_CA WORKMANAGER_TOKEN
		exec "$BINARY" node --keys keys/a --listen "$1" --gossip '' --data-dir data --log-format text --workers 0`
	if c.isFleet {
		line += " --fleet process --fleet-runs handlers --max-workers 1"
	}

	c.node = &harness.Node{Process: c.launch("node", line, c.addr), Addr: c.addr, HTTP: harness.TLSClient(c.t, filepath.Join(c.dir, "keys"))}
	c.await("the node serves", func() string { return c.node.Answers(c.tokens["client"], "GET", "/v1/status", http.StatusOK) })
}

// operate runs a command of workmanager as the operator.
func (c *cell) operate(args string) string {
	c.t.Helper()
	return c.run(`WORKMANAGER_TOKEN=$1 exec "$BINARY" `+args, c.tokens["operator"])
}

// deploy registers a new version of the fleet's program.
func (c *cell) deploy() {
	c.t.Helper()
	harness.WriteText(c.t, filepath.Join(c.dir, "version"), time.Now().String())
	c.operate("program add app --serves job --as app --with version " + c.sort.worker)
}

// startWorker starts a worker with a grace. A fleet's grace is always the default.
func (c *cell) startWorker(grace time.Duration) {
	if !c.isFleet {
		c.worker = c.launch("worker", "GRACE=$1; exec "+c.sort.worker, fmt.Sprint(grace.Seconds(), "s"))
		return
	}

	if !c.node.Running() {
		c.startNode()
	}
	c.worker = c.node.Process
}

var stopping = regexp.MustCompile(`stopping|waiting for running|Warm shutdown`)

// stopWorker sends the first signal, and waits until the worker has acted on it.
func (c *cell) stopWorker() {
	c.t.Helper()
	c.worker.Signal(syscall.SIGTERM)
	c.awaitStopping()
}

func (c *cell) awaitStopping() {
	c.t.Helper()
	c.awaitTrue("the worker is stopping", func() bool { return stopping.MatchString(c.worker.Log.String() + c.worker.Out.String()) })
}

// replaceWorker waits until the stopped worker has exited with 0, and starts another.
func (c *cell) replaceWorker() {
	c.t.Helper()
	c.worker.MustSucceed()
	c.startWorker(longGrace)
}

// submit submits jobs, which may be retried.
func (c *cell) submit(names ...string) {
	c.t.Helper()
	var inputs []string
	for _, name := range names {
		inputs = append(inputs, name+" "+c.executions.path)
	}

	if c.framework.submit != "" {
		c.run("exec "+c.framework.submit+` "$@"`, inputs...)
	} else {
		for _, input := range inputs {
			c.request("POST", "/v1/kinds/job/jobs?retries=2", input)
		}
	}

	var list api.JobList
	harness.Decode(c.t, c.request("GET", "/v1/jobs?kind="+c.kind, ""), &list)
	slices.SortFunc(list.Jobs, func(a, b api.Job) int { return a.CreatedAt.Compare(b.CreatedAt) })
	for i, j := range list.Jobs[len(list.Jobs)-len(names):] {
		c.ids[names[i]] = j.ID
	}
}

// begin submits jobs, starts a worker, and waits until they all run.
func (c *cell) begin(grace time.Duration, names ...string) {
	c.t.Helper()
	c.submit(names...)
	c.startWorker(grace)
	for _, name := range names {
		c.awaitStart(name, 1)
	}
}

func (c *cell) request(method, path, body string) harness.Reply {
	c.t.Helper()
	r, err := c.node.AskTLS(method, path, body, c.tokens["client"])
	if err != nil || r.Status/100 != 2 {
		c.t.Fatalf("%s %s: %v, %v", method, path, r, err)
	}
	return r
}

func (c *cell) job(name string) (j api.Job) {
	c.t.Helper()
	harness.Decode(c.t, c.request("GET", "/v1/jobs/"+c.ids[name], ""), &j)
	return j
}

func (c *cell) output(name string) string {
	c.t.Helper()
	return string(c.request("GET", "/v1/jobs/"+c.ids[name]+"/output", "").Body)
}

func (c *cell) await(what string, problem func() string) {
	c.t.Helper()
	harness.PollEvery(c.t, 50*time.Millisecond, patience, what, problem)
}

func (c *cell) awaitTrue(what string, isTrue func() bool) {
	c.t.Helper()
	c.await(what, func() string { return strings.TrimPrefix(strconv.FormatBool(isTrue()), "true") })
}

// awaitStart waits for the nth execution of a job.
func (c *cell) awaitStart(name string, n int) *execution {
	c.t.Helper()
	c.awaitTrue(fmt.Sprintf("job %s has started %d times", name, n), func() bool { return len(c.executions.of(name)) >= n })
	return c.executions.of(name)[n-1]
}

// first returns the first execution of a job.
func (c *cell) first(name string) *execution {
	c.t.Helper()
	return c.awaitStart(name, 1)
}

// awaitTold waits until the first execution of a job is told to stop. In a quiet framework it waits for the kill.
func (c *cell) awaitTold(name string) {
	c.t.Helper()
	if c.framework.isQuiet {
		c.awaitKilled(name)
		return
	}
	c.awaitTrue("job "+name+" is told to stop", c.first(name).isTold.Load)
}

func (c *cell) awaitKilled(name string) {
	c.t.Helper()
	c.awaitTrue("job "+name+" is killed", func() bool { return !c.first(name).isRunning() })
}

// An outcome is how a job has ended.
type outcome struct {
	state    string
	starts   int
	failures int // failed attempts, each of which uses a retry
	result   string
}

// completed returns the outcome of a job that has used no retry.
func completed(starts int) outcome {
	return outcome{state: "completed", starts: starts, result: whole}
}

// expect waits until a job has ended, and checks its outcome.
func (c *cell) expect(name string, want outcome) {
	c.t.Helper()
	var j api.Job
	c.await("job "+name+" has ended", func() string {
		j = c.job(name)
		if starts := len(c.executions.of(name)); j.FinishedAt == nil && starts <= want.starts {
			return fmt.Sprintf("%d starts: %+v", starts, j)
		}
		return ""
	})

	got := outcome{state: j.State, starts: len(c.executions.of(name))}
	for _, try := range j.Tries {
		if try.Error != "" {
			got.failures++
		}
	}
	switch {
	case j.State != "completed":
	case c.framework.result != nil:
		got.result = c.framework.result(c, name)
	default:
		got.result = c.output(name)
	}

	if got != want {
		c.t.Errorf("job %s: got %+v, want %+v; its attempts: %+v", name, got, want, j.Tries)
	}
}

// expectOnce lets the first execution of each job finish, and checks that it was undisturbed and the only one.
func (c *cell) expectOnce(names ...string) {
	c.t.Helper()
	for _, name := range names {
		e := c.first(name)
		e.end(whole)
		c.expect(name, completed(1))
		if e.isTold.Load() {
			c.t.Errorf("job %s was told to stop", name)
		}
	}
}

// expectRepeat checks that a job which a stop has interrupted runs again, whole and without using a retry.
// One that must start at most once fails instead.
func (c *cell) expectRepeat(name string) {
	c.t.Helper()
	if c.isAtMostOnce {
		c.expect(name, outcome{state: "failed", starts: 1, failures: 2})
		return
	}

	c.await("job "+name+" starts again", func() string {
		if j := c.job(name); j.FinishedAt == nil && len(c.executions.of(name)) < 2 {
			return fmt.Sprintf("%+v", j)
		}
		return ""
	})
	for _, e := range c.executions.of(name)[1:] {
		e.end(whole)
	}
	c.expect(name, completed(2))
}
