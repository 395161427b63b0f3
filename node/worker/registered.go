package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"workmanager/ec2"
	"workmanager/jobs/command"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node/internal/exec"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// drainTime is how long programs may continue after a drain command. The EC2 scheduler terminates the instance after
	// two minutes.
	drainTime = 90 * time.Second
	// processesPerCore bounds the processes and threads of a program.
	processesPerCore = 256
)

// Registered runs registered programs (stored at the node by an operator) on a worker that also computes
// hash jobs ("chains"). Programs run only in a sandbox. If the worker belongs to the fleet, it also runs the
// handler programs.
type Registered struct {
	Config     hashworker.Config
	Client     *client.Client
	IsInstance bool // this is an EC2 instance
}

// Run leases program jobs while runHashJobs runs. runHashJobs returns when the context "leasing" ends, on a node's
// command to drain (take no more jobs), or when idle. In the last two cases, running programs get drainTime to finish.
// The end of ctx stops the programs. After a signal or a Spot notice, "leasing" ends at once and ctx later, so programs
// can finish.
func (r Registered) Run(ctx, leasing context.Context, runHashJobs func(hashworker.Config) error) error {
	log := r.Config.Log
	busy := new(activity)
	w := &programWorker{log: log, client: r.Client, name: r.Config.Name, kinds: []Kind{{}}, isRegistered: true, activity: busy}
	takesPrograms, err := r.checkSandbox(leasing, w)
	if err != nil {
		return err
	}

	running, release := context.WithCancel(ctx)
	defer release()
	programLeasing, stopLeasing := context.WithCancel(leasing)
	defer stopLeasing()

	r.Config.LastBusy = busy.lastBusy
	var working sync.WaitGroup
	working.Go(func() { newFleetHandlers(r.Config, r.Client, busy).run(running, programLeasing) })
	if takesPrograms {
		working.Go(func() {
			if err := w.runSlots(running, programLeasing, r.Config.Cores); err != nil {
				log.Error("this worker takes no programs, only chains", "err", err)
			}
		})
	}

	err = runHashJobs(r.Config)
	stopLeasing()
	switch cause := context.Cause(leasing); {
	case err != nil, ctx.Err() != nil, cause != nil && !errors.Is(cause, context.Canceled): // an error, or no grace
		release()
	case cause == nil: // drained or idle
		log.Info("draining: running programs may finish", "within", drainTime)
		defer time.AfterFunc(drainTime, release).Stop()
	case busy.runningJobs() > 0:
		log.Info(waitingMessage, "jobs", busy.runningJobs())
	}
	working.Wait()
	return err
}

// checkSandbox reports whether w should lease program jobs. Without a sandbox, a worker that a person has started
// returns an error. A fleet's worker continues, since its node would launch it again.
func (r Registered) checkSandbox(ctx context.Context, w *programWorker) (takesPrograms bool, _ error) {
	log := r.Config.Log
	err := command.CheckSandbox(ctx)
	if ctx.Err() != nil {
		return false, nil
	}
	if err == nil {
		log.Info("registered programs run in a sandbox, without a network")
		return true, nil
	}

	hint := command.SandboxHint(UnconfinedCause())
	refusal := fmt.Errorf("worker %s cannot run registered programs: %w; %s", w.name, err, hint)
	switch {
	case strings.HasPrefix(w.name, ec2.ProcessPrefix):
		// Every process of this fleet lacks the sandbox, so a job that none leased would wait forever.
		log.Error("this worker fails the jobs of registered programs", "err", err, "hint", hint)
		w.sandboxErr = refusal
		return true, nil
	case r.IsInstance:
		log.Error("this instance takes no programs, only chains: they would have its network", "err", err, "hint", hint)
		return false, nil
	}
	return false, refusal
}

// sandboxLimits returns the cores and memory of a job's sandbox. Seven eighths of the machine's memory are for jobs,
// and the rest for the system and the worker. A job that states no memory need gets a share in proportion to its cores.
func sandboxLimits(n, resources client.Needs) client.Needs {
	n.Cores = max(n.Cores, 1)
	share := resources.Memory / 8 * 7 / int64(max(resources.Cores, hashworker.CPUs()))
	n.Memory = cmp.Or(n.Memory, cmp.Or(share, 1<<30)*int64(n.Cores))
	return n
}

// sandboxCommand returns the command of a registered program's job, whose files are in dir.
func (w *programWorker) sandboxCommand(job *client.Leased, dir string) (command.Command, error) {
	c := command.Command{
		Path: filepath.Join(command.SandboxDir, job.Program), Args: append([]string{job.Program}, job.Args...),
		Env:     []string{"HOME=/tmp", "LANG=C.UTF-8", "PATH=" + command.SandboxPath, "TMPDIR=/tmp"},
		Sandbox: &command.Sandbox{Cores: job.Needs.Cores, Memory: job.Needs.Memory, Processes: processesPerCore * job.Needs.Cores},
	}

	if len(job.Libraries) > 0 {
		libraries, err := exec.LinkLibraries(dir, job.Libraries)
		if err != nil {
			return c, err
		}
		c.Env = exec.PrependLibraryPath(c.Env, filepath.Join(command.SandboxDir, libraries))
	}

	if hasAttachedProgram(job) {
		return c, nil
	}
	for _, dir := range filepath.SplitList(command.SandboxPath) {
		if found, err := osexec.LookPath(filepath.Join(dir, job.Program)); err == nil {
			c.Path = found
			return c, nil
		}
	}
	return c, fmt.Errorf("worker %s has no program %s in %s: install it there, or register its file", w.name, job.Program, command.SandboxPath)
}

// UnconfinedCause returns why this machine has no sandbox: the name of a sysctl, or api.CauseOther.
func UnconfinedCause() string { return cmp.Or(command.BlockingSysctl(), api.CauseOther) }
