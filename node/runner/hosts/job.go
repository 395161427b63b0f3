package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/hosts/link"
)

// job implements runner.HostJob.
type job struct {
	*runner.Job
	group *Group

	failedMachines []string // machines in Claim.FailedOn against which the failure counts if the job later succeeds
	moves          int      // attempts that ended in ErrMoved, and so used no retry
	losses         int      // losses of a host during an attempt that count against the job
	wasCleared     bool     // the job once ran long enough to show that it does not crash its hosts; see Begin

	// These fields describe the current attempt.
	launch    Launch
	probation *time.Timer // clears the suspicion when it fires; nil unless the job is suspected of killing its hosts
}

// Begin starts a probation timer if the job is suspected of killing its hosts. If the job now runs clearly longer
// than it did before those hosts were lost, another job caused the losses, and the suspicion is cleared.
func (j *job) Begin() {
	if g := j.Slot; j.Claim.IsSuspect {
		j.probation = time.AfterFunc(2*min(j.Claim.MinTime, maxProbation)+time.Second, func() { j.group.Pool.ClearSuspect(g) })
	}
}

// End applies the outcome of an attempt to the job and its machine.
func (j *job) End(ctx context.Context, x *runner.Execution, elapsed time.Duration) error {
	hasPassedProbation := j.probation != nil && !j.probation.Stop()
	j.probation, j.launch = nil, Launch{}

	h, g := j.group, j.Slot
	if x.Err == nil {
		h.Pool.Observe(g, g.RunTime(x.Duration), elapsed-x.Duration, !h.Config.ControlsStarts())
		h.countSuccess(j, g.Name, time.Now().Add(-elapsed))
		return nil
	}

	lost, isLost := errors.AsType[*link.LostError](x.Err)
	switch {
	case ctx.Err() != nil || errors.Is(x.Err, context.Canceled):
		return x.Err
	case isLost:
		return h.countLoss(j, lost, loss{classifyLoss(lost, g), g.RunTime(elapsed), hasPassedProbation})
	case errors.Is(x.Err, link.ErrBusy):
		h.Pool.StopPipelining(g)
	default:
		if err := h.countFailure(j, x.Err); err != runner.ErrMoved {
			return err
		}
	}

	j.moves++
	if j.moves > maxMoves {
		return joberr.Final(fmt.Errorf("no host ran the job in %d attempts; the last was %s: %w", maxMoves, g.Name, x.Err))
	}
	return runner.ErrMoved
}

func (j *job) Launch(l *runner.Launch) error {
	j.launch = Launch{Launch: l}
	return j.group.front.Launch(j.JobSpec, j.Slot.Slot, &j.launch)
}

func (j *job) Execute(ctx context.Context, a runner.Attempt) (*exec.Result, error) {
	h, host := j.group, j.Slot.Host.(*link.Host)
	req := link.Request{
		Job: j.launch.Remote, Files: j.launch.Files, CopyStdout: a.Stdout, CopyStderr: a.Stderr, IsStreamed: a.IsStreamed,
		Spill: a.Spill, MaxOutput: a.MaxOutput, TempDir: h.Config.TempDir, Log: a.Log,
	}
	req.Slot = j.Slot.Index
	req.Path = a.Path
	req.Args = a.Args
	req.Env = a.Env
	req.Timeout = h.Config.Timeout
	req.WaitChildren = h.Config.WaitChildren
	req.KeepChildren = h.Policy.KeepsChildren
	req.KeepFailedOutput = h.Policy.PrintsFailedOutput
	req.ReturnsSetup = h.Policy.FailsOnLoss
	req.Grace = h.Policy.Grace

	switch {
	case a.StdinBlock != nil:
		req.Stdin = func(w io.Writer) error {
			_, err := a.StdinBlock.WriteTo(w)
			return err
		}
	case a.StdinFile != "" && host.IsShared:
		req.StdinFile = a.StdinFile
	case a.StdinFile != "":
		req.Stdin = link.FileReader(a.StdinFile)
	case a.StdinText != "":
		req.Stdin = func(w io.Writer) error {
			_, err := io.WriteString(w, a.StdinText)
			return err
		}
	}

	r := &receiver{
		cfg: h.Config, tracksFiles: h.Policy.TracksFiles, dir: h.Dir, warn: h.Warn, transfers: h.transfers,
		launch: &j.launch, target: a.Target, isSaved: map[string]bool{},
	}
	if j.Arrivals != nil {
		r.job, r.receipts = j.Job, h.Receipts
		r.stage.Owner = j.Arrivals.Owner
	}
	req.Receiver = r

	result, err := executeWatchingStdin(ctx, host, req, a)
	if finishErr := r.finish(result, err); finishErr != err {
		result.Close()
		return result, finishErr
	}
	return result, err
}

// executeWatchingStdin runs the request of an attempt on a host, and applies runner.Attempt.WatchStdin.
func executeWatchingStdin(ctx context.Context, host *link.Host, req link.Request, a runner.Attempt) (*exec.Result, error) {
	if info, err := os.Stat(a.StdinFile); err != nil || !info.Mode().IsRegular() { // a pipe must be opened only once
		return host.Execute(ctx, req)
	}

	stdin, err := os.Open(a.StdinFile)
	if err != nil {
		return nil, fmt.Errorf("read the input: %w", err)
	}
	defer stdin.Close()

	checkStdin, err := a.WatchStdin(stdin)
	if err != nil {
		return nil, err
	}

	result, err := host.Execute(ctx, req)
	if err == nil {
		if err = checkStdin(); err != nil {
			result.Close()
		}
	}
	return result, err
}
