// Package process lets the autoscaler of package ec2 start local worker processes instead of instances.
package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/ec2"
)

const (
	// nameFormat makes a worker's name from the node's process ID, the slot and a serial number.
	nameFormat = ec2.ProcessPrefix + "%d-%d-%d"
	// listRetention is how long an exited process stays listed.
	listRetention = time.Hour
	// closeTimeout replaces a longer Config.StopTime in Close, which must not delay the exit of a node that has failed.
	closeTimeout = 2200 * time.Millisecond
)

// Config configures how workers are started.
type Config struct {
	// Command is the program and arguments. {name} becomes the instance's name, which the worker must
	// use as worker name. SIGTERM asks the worker to finish its jobs and exit, and SIGINT to stop them and exit.
	Command []string
	// Env returns the environment for the named process; nil means this process's.
	// Unlike arguments, the environment is hidden from other users.
	Env    func(name string) []string
	Output io.Writer
	// Save is called with the running processes at every change. Pass the last saved value as Saved,
	// so that New adopts the processes that survived a crash.
	Save  func([]byte) error
	Saved []byte
	// StopTime is how long a process may take to exit after SIGINT, before it is killed. The default is five seconds.
	StopTime time.Duration
	Now      func() time.Time
	Log      *slog.Logger
}

// Cloud is an ec2.Cloud whose instances are local processes. An idempotency token yields at most one
// process. Cloud is safe for concurrent use.
type Cloud struct {
	cfg Config

	mu         sync.Mutex // guards the fields below
	list       []*process
	tokens     map[string]*process
	closing    bool
	next       int // number of the latest process, for its name
	goroutines sync.WaitGroup
}

type process struct {
	ec2.Instance
	pid       int
	token     string
	isAdopted bool // the process was started before this node's restart
	stopped   bool // the process was asked to exit
	isDoomed  bool // the process was interrupted, and is killed unless it exits
	endedAt   time.Time
	done      chan struct{} // closed on exit
}

// New returns a Cloud and starts no process. Close stops all processes.
func New(cfg Config) (*Cloud, error) {
	if len(cfg.Command) == 0 {
		return nil, errors.New("a process fleet needs a worker command")
	}
	if cfg.StopTime <= 0 {
		cfg.StopTime = 5 * time.Second
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	p := &Cloud{cfg: cfg, tokens: map[string]*process{}}
	return p, p.restore()
}

// IsWorkerName reports whether a name has the form that a Cloud gives its workers.
func IsWorkerName(name string) bool {
	var pid, slot, serial int
	_, err := fmt.Sscanf(name, nameFormat, &pid, &slot, &serial)
	return err == nil && name == fmt.Sprintf(nameFormat, pid, slot, serial)
}

// Instances returns the processes that run or ended in the last hour. See ec2.Cloud.
func (c *Cloud) Instances(ctx context.Context) ([]ec2.Instance, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.cfg.Now()
	c.checkAdopted(now)
	c.list = slices.DeleteFunc(c.list, func(x *process) bool {
		return x.State == ec2.Terminated && now.Sub(x.endedAt) > listRetention
	})
	var out []ec2.Instance
	for _, x := range c.list {
		out = append(out, x.Instance)
	}
	return out, ctx.Err()
}

// Launch starts a process. See ec2.Cloud.
func (c *Cloud) Launch(_ context.Context, r ec2.Request) (ec2.Instance, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if x := c.tokens[r.Token]; x != nil {
		return x.Instance, nil
	}
	if c.closing {
		return ec2.Instance{}, &ec2.Refusal{Kind: ec2.Invalid, Code: "Closing", Text: "the node is shutting down"}
	}

	c.next++
	name := fmt.Sprintf(nameFormat, os.Getpid(), r.Slot.Slot, c.next)
	args := make([]string, len(c.cfg.Command))
	for i, a := range c.cfg.Command {
		args[i] = strings.ReplaceAll(a, "{name}", name)
	}

	cmd := exec.Command(args[0], args[1:]...)
	if c.cfg.Env != nil {
		cmd.Env = c.cfg.Env(name)
	}
	cmd.Stdout, cmd.Stderr = c.cfg.Output, c.cfg.Output
	setProcessGroup(cmd)
	if err := cmd.Start(); err != nil {
		return ec2.Instance{}, &ec2.Refusal{Kind: ec2.Invalid, Code: "NotStarted", Text: err.Error()}
	}

	x := &process{pid: cmd.Process.Pid, token: r.Token, done: make(chan struct{}), Instance: ec2.Instance{
		ID: name, State: ec2.Running, Offer: r.Offer, Slot: r.Slot.Slot, Gen: r.Gen, LaunchedAt: c.cfg.Now(), Address: "pid " + strconv.Itoa(cmd.Process.Pid),
	}}
	c.list, c.tokens[r.Token] = append(c.list, x), x
	c.save()

	c.goroutines.Go(func() {
		err := cmd.Wait()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.recordExit(x, err)
		c.save()
	})

	return x.Instance, nil
}

// Terminate interrupts processes without waiting, and sends SIGKILL after StopTime. See ec2.Cloud.
func (c *Cloud) Terminate(_ context.Context, ids []string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, id := range ids {
		i := slices.IndexFunc(c.list, func(x *process) bool { return x.ID == id })
		if i < 0 {
			errs = append(errs, fmt.Errorf("unknown process %s", id))
			continue
		}
		c.stop(c.list[i], c.cfg.StopTime)
	}
	return errors.Join(errs...)
}

// stop interrupts a process, and kills it if it has not exited after the timeout. c.mu must be held.
func (c *Cloud) stop(x *process, timeout time.Duration) {
	if x.isDoomed || x.State == ec2.Terminated {
		return
	}

	x.stopped, x.isDoomed = true, true
	if err := interrupt(x.pid); err != nil {
		c.cfg.Log.Warn("process cannot be signalled, killing it", "instance", x.ID, "err", err)
		kill(x.pid)
		return
	}

	exitsInTime := func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return c.waitForExit(ctx, x)
	}
	c.goroutines.Go(func() {
		if !exitsInTime() {
			c.cfg.Log.Warn("process did not exit in time, killing it", "instance", x.ID)
			kill(x.pid)
			exitsInTime()
		}
	})
}

// recordExit marks a process as terminated. c.mu must be held.
func (c *Cloud) recordExit(x *process, err error) {
	x.State, x.endedAt, x.Reason = ec2.Terminated, c.cfg.Now(), "exited on its own"
	switch {
	case x.stopped:
		x.Reason = "terminated by the node"
	case err != nil:
		x.Reason = err.Error()
	}
	close(x.done)
}

// Shutdown refuses further launches, and returns when all processes have exited. They may finish their jobs until the
// context "grace" is done, and are then stopped as by Terminate.
func (c *Cloud) Shutdown(grace context.Context) {
	if grace.Err() == nil {
		for _, x := range c.requestStops() {
			c.waitForExit(grace, x)
		}
	}
	c.stopAll(c.cfg.StopTime)
}

// requestStops refuses further launches, asks the running processes to finish their jobs, and returns them.
func (c *Cloud) requestStops() (running []*process) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closing = true
	for _, x := range c.list {
		if !x.stopped && x.State != ec2.Terminated {
			x.stopped = true
			requestStop(x.pid)
			running = append(running, x)
		}
	}

	if len(running) > 0 {
		c.cfg.Log.Info("stopping the fleet's workers; a second signal ends the wait for their jobs", "workers", len(running))
	}
	return running
}

// stopAll refuses further launches, stops all processes and waits for them to exit.
func (c *Cloud) stopAll(timeout time.Duration) {
	c.mu.Lock()
	c.closing = true
	for _, x := range c.list {
		c.stop(x, timeout)
	}
	c.mu.Unlock()

	c.goroutines.Wait()
}

// Close is like Shutdown without a grace, but kills the processes sooner.
func (c *Cloud) Close() error {
	c.stopAll(min(c.cfg.StopTime, closeTimeout))
	return nil
}
