package fleet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/awscloud"
	"workmanager/ec2/process"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/durable"
	"workmanager/web/client/workloop"
)

const (
	// processesFile lists the worker processes, so that a node that restarts after a crash can adopt them.
	processesFile = "processes.json"
	// processLog receives the workers' warnings and their handlers' output. When it exceeds maxProcessLog, its tail is
	// moved to oldProcessLog.
	processLog    = "workers.log"
	oldProcessLog = "workers.log.1"
	maxProcessLog = 16 << 20
	// processStopTimeout is how long a worker gets, once its grace has ended, to kill its jobs and release them.
	processStopTimeout = command.DefaultGrace + time.Second
	// A worker exits after processIdle without a job, or after processCutoff without a response from a node.
	processIdle, processCutoff = "90s", "30s"
)

// processCloud launches workers on demand as processes of this machine (--fleet process), instead of on
// EC2.
type processCloud struct {
	cfg   Config
	deps  *Deps
	out   *os.File // the workers' log, processLog
	cloud *process.Cloud
}

// newProcessCloud adopts the workers that survived a restart of the node, and starts none.
func newProcessCloud(cfg Config, deps *Deps) (*processCloud, error) {
	c := &processCloud{cfg: cfg, deps: deps}
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("--fleet process: find this program: %w", err)
	}

	name := filepath.Join(deps.DataDir, processLog)
	// The workers log to a file. The node's stderr may be a pipe, and a write to it would kill them once it is closed.
	if c.out, err = os.OpenFile(name, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600); err != nil {
		return nil, fmt.Errorf("--fleet process: open the log of the workers: %w", err)
	}

	file := filepath.Join(deps.DataDir, processesFile)
	saved, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("--fleet process: %w", err), c.out.Close())
	}

	config := process.Config{
		Command: c.workerCommand(program), Env: c.workerEnv, Output: c.out, StopTime: processStopTimeout, Now: deps.Now, Log: deps.Log,
		Save: func(b []byte) error { return durable.WriteFile(file, b) }, Saved: saved,
	}
	c.cloud, err = process.New(config)
	if err != nil {
		deps.Log.Warn("cannot adopt the workers from before the restart; they exit on their own", "file", file, "err", err)
		config.Saved = nil
		c.cloud, err = process.New(config)
	}
	if err != nil {
		return nil, errors.Join(err, c.out.Close())
	}

	return c, nil
}

func (c *processCloud) Begin(context.Context) (ec2.Config, ec2.Deps, error) {
	cfg, err := c.cfg.Plan(c.deps.Cluster)
	if c.runsPrograms() {
		cfg.Shapes = ec2.Shapes{Process: {Cores: 1, Arch: runtime.GOARCH}}
	}
	return cfg, ec2.Deps{Cloud: c.cloud}, err
}

// shutdown stops the workers. Their jobs get a grace, which ends early if hurry is done.
func (c *processCloud) shutdown(hurry context.Context) {
	var timeout time.Duration // hash jobs need none, since they resume from their checkpoints
	if c.runsPrograms() {
		timeout = workloop.DefaultShutdownTimeout
	}

	grace, cancel := context.WithTimeout(hurry, timeout)
	defer cancel()
	c.cloud.Shutdown(grace)
}

func (c *processCloud) End() error { return errors.Join(c.cloud.Close(), c.out.Close()) }

// rotateLog empties the workers' log if it is too large, and keeps its end in oldProcessLog. The file is
// not renamed, because the workers have it open. Lines that are written meanwhile may be lost.
func (c *processCloud) rotateLog() {
	info, err := c.out.Stat()
	if err != nil || info.Size() <= maxProcessLog {
		return
	}
	end := make([]byte, maxProcessLog)
	_, err = c.out.ReadAt(end, info.Size()-maxProcessLog)
	err = errors.Join(err, c.out.Truncate(0))
	if err == nil {
		err = os.WriteFile(filepath.Join(c.deps.DataDir, oldProcessLog), end, 0o600)
	}
	if err != nil {
		c.deps.Log.Warn("cannot rotate the log of the workers", "file", c.out.Name(), "err", err)
	}
}

func (c *processCloud) workerCommand(program string) []string {
	level := "warn"
	if c.cfg.Runs.Handlers() {
		level = "info" // a worker logs its handlers' output at this level
	}
	argv := []string{program, "worker", "--name", "{name}", "--node", c.deps.URL, "--cores", "1",
		"--idle-timeout", processIdle, "--cutoff-timeout", processCutoff, "--log-format", "text", "--log-level", level}
	if c.deps.Keys != nil {
		argv = append(argv, "--ca", c.deps.CAFile)
	}
	if c.runsPrograms() {
		argv = append(argv, "--registered")
	}
	return argv
}

// runsPrograms reports whether workers run the programs of "program add": only if the node requires
// tokens, since otherwise any caller could add a program. deps.Keys has the node's certificate and token
// keys.
func (c *processCloud) runsPrograms() bool { return c.deps.Keys != nil && c.deps.Keys.Tokens() }

// workerEnv returns a worker's environment: this process's without the node's settings, plus a
// token if needed. The token is not an argument, because all local users can read arguments.
func (c *processCloud) workerEnv(name string) []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "WORKMANAGER_") {
			env = append(env, v)
		}
	}
	env = append(env, awscloud.NoMetadata) // on EC2, the instance metadata would describe the node, not this worker
	env = append(env, bypassProxy(c.deps.URL, http.ProxyFromEnvironment)...)
	if c.deps.Keys != nil && c.deps.Keys.Tokens() {
		if token, ok := c.deps.Keys.Pass(name); ok {
			env = append(env, "WORKMANAGER_TOKEN="+token)
		}
	}
	return env
}

// bypassProxy returns the variables with which a worker reaches node directly, or none if it does so anyway.
// Handlers inherit them, and programs differ in the letter case that they prefer, so each list keeps its own hosts.
func bypassProxy(node string, proxyFor func(*http.Request) (*url.URL, error)) (env []string) {
	u, err := url.Parse(node)
	if err != nil {
		return nil
	}
	if proxy, _ := proxyFor(&http.Request{URL: u}); proxy == nil {
		return nil
	}

	entry := u.Host
	if strings.HasPrefix(entry, "[") { // Python's httpx fails on a list with brackets
		entry = u.Hostname()
	}

	for _, name := range []string{"NO_PROXY", "no_proxy"} {
		if hosts := os.Getenv(name); hosts != "" && hosts != "*" { // for curl and Python, * works only alone
			env = append(env, name+"="+hosts+","+entry)
		}
	}
	if len(env) == 0 {
		return []string{"no_proxy=" + entry}
	}
	return env
}
