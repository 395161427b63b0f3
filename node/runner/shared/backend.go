package shared

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/node/runner"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
	"workmanager/node/runner/template"
)

// backend gets the results of a run through a node, which stores the outputs. The journal has the facts
// that are available only on this machine, such as the state of each input after its job.
type backend struct {
	*controller
	node *Node

	mu sync.Mutex // guards cleanupIDs
	// cleanupIDs has the jobs whose outputs are deleted, or which are purged, when the invocation finishes.
	cleanupIDs []jobs.ID
}

// modeOf returns who executes the jobs of a run at a node.
func modeOf(c *runner.Config) Mode {
	switch {
	case c.Detach:
		return Detached
	case c.Elsewhere:
		return Elsewhere
	case c.Shared:
		return Anywhere
	}
	return Here
}

// NewBackend implements runner.Node.
func (n *Node) NewBackend(ctx context.Context, r runner.NodeRun) runner.Backend {
	cfg := r.Config
	c := &controller{NodeRun: r}
	c.run = n.NewRun(ctx, Config{
		Mode: modeOf(cfg), Tag: r.Tag, Kind: cfg.Kind, Label: cfg.Label, Worker: cfg.Worker,
		Priority: cfg.Priority, Retries: cfg.Retries, Cores: cfg.Cores, Memory: cfg.Memory, Timeout: cfg.Timeout,
		HasKey: cfg.Key != "", HasTargets: cfg.Out != "", IsInputInArgs: r.Command.IsInputInArgs, SizeLimit: cfg.NodeLimit,
		Load: r.Window, Abort: r.Abort,
	})
	if r.Past.IsLocalOnly && !cfg.Elsewhere {
		c.run.KeepFromWorkers()
	}
	c.monitor = c.run.NewMonitor(c)
	return &backend{controller: c, node: n}
}

func (b *backend) Prepare(ctx context.Context, with []string, env map[string]string) ([]runner.File, bool, error) {
	if b.Config.Shared {
		files, isPortable, err := b.run.Attach(ctx, b.needs(with, env))
		if err != nil || isPortable {
			return files, isPortable, err
		}
	}
	files, err := runner.HashFiles(with)
	b.run.SetFiles(files)
	return files, false, err
}

// needs returns what the workers need for every job.
func (b *backend) needs(with []string, env map[string]string) Needs {
	needs := Needs{With: with, Env: env}
	for i, word := range b.Config.Command {
		switch {
		case b.Command.Parsed.HasPlaceholder(i):
		case i > 0:
			needs.Words = append(needs.Words, word)
		case strings.Contains(word, "/"): // any other program is on the worker's PATH
			needs.Program = word
		}
	}
	return needs
}

func (b *backend) Execute(ctx context.Context, j *runner.Job) error {
	hasNewKey := j.Record.Generation > 0 && !j.Reason.ContinuesRecord()
	// Record the job before submitting it, so that after a crash the next invocation finds it at the node.
	if b.Config.Shared || hasNewKey {
		if err := b.Recorder.Write(j, journal.Queued); err != nil {
			return err
		}
	}
	return b.submit(ctx, j, jobs.ID{})
}

func (b *backend) Restore(ctx context.Context, j *runner.Job) error {
	return b.submit(ctx, j, j.Record.ID)
}

// Verify does not ask the node for the output.
func (b *backend) Verify(j *runner.Job) error {
	_, err := b.Recorder.CheckFiles(j)
	return err
}

// submit gets the result of a job from the node. doneID is the job's ID if it is recorded as done.
func (b *backend) submit(ctx context.Context, j *runner.Job, doneID jobs.ID) error {
	spec := Spec{
		Key: j.Record.Key, Name: j.Name, IsFile: j.Input.IsFile, Args: j.Args, Words: j.Words, OutputName: j.OutputName(),
		DoneID: doneID, IsFirst: j.IsFirst,
	}
	if b.Command.Parsed.HasEmptyWord(j.Input) {
		spec.ReleasedArgs, _ = b.Command.Parsed.ReleasedWords(j.Input) // it fails only where QuotedWords does
	}

	remote := NewJob(spec, b.NewShare(j))
	j.Remote.Store(remote)
	if err := b.drive(ctx, j, remote); err != nil {
		return err
	}

	if j.Origin == runner.FromEarlier {
		b.Planner.CheckAdoptedVersion(j.Record)
	}
	// An attempt on this machine needs no warning: it executes j.Args, which keeps the empty cells.
	if remote.form.dropsEmptyCells && j.Origin != runner.FromAttempt {
		b.Planner.WarnOfDroppedCell()
	}

	if j.Held != nil || j.Target != nil { // free the memory: up to maxUndelivered jobs wait for delivery
		j.Remote.Store((*Job)(nil))
	}

	isLarge := j.Record.Output.Location == journal.AtNode && j.Record.Output.Size > journal.MaxSmallOutput
	if isLarge || b.node.hasSecrets {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.cleanupIDs = append(b.cleanupIDs, j.ID)
	}

	return nil
}

// drive follows a job at the node until its output is in place or can be fetched.
func (b *backend) drive(ctx context.Context, j *runner.Job, remote *Job) error {
	defer func() {
		remote.Result.Close()
		remote.Result = nil
	}()

	for {
		step, err := b.run.Drive(ctx, remote)
		j.ID = cmp.Or(remote.ID(), j.ID)
		if remote.Status.Ended() {
			j.LastTry = remote.Status.Task.LastTry()
		}

		if err == nil {
			err = b.placeOutput(ctx, j, remote, step)
		}
		if err == nil {
			return nil
		}

		if err := b.run.BackOff(ctx, remote, err); err != nil {
			return b.convertError(j, err)
		}
	}
}

// convertError converts err, with which a job ended at the node, into the error for the engine.
func (b *backend) convertError(j *runner.Job, err error) error {
	if f, ok := errors.AsType[*WorkerFailure](err); ok {
		b.Printer.LogRemote(j, f.Stderr)
	}
	if _, ok := errors.AsType[*OutputTooLargeError](err); ok {
		b.Recorder.FailWithoutAttempt(j, err)
	}
	switch {
	case errors.Is(err, ErrCancelledEarlier) && b.Past.WasCancelled && b.Config.Key == "":
		return &rules.LostResult{Cause: rules.Rejected, Text: "the run was cancelled"} // the user is now resuming the cancelled run
	case errors.Is(err, errUnquoted):
		return &rules.LostResult{Cause: rules.Rejected, Text: err.Error()}
	case errors.Is(err, ErrCancelled):
		return runner.ErrJobCancelled
	case errors.Is(err, ErrPurged):
		return &rules.LostResult{Cause: rules.Removed, Text: err.Error()}
	}
	return err
}

// placeOutput puts the output of a job that has ended at the node in place.
func (b *backend) placeOutput(ctx context.Context, j *runner.Job, remote *Job, step Step) error {
	switch {
	case step == Submitted:
		return nil
	case step == CompletedHere && j.Target == nil:
		b.Backlog.Take(j, remote.Result)
		return nil
	case step == CompletedHere && j.Origin == runner.FromAttempt:
		return j.PlaceErr
	case j.Origin == runner.FromEarlier && j.Record.State == journal.Done:
		if isComplete, err := b.Recorder.CheckFiles(j); isComplete || err != nil {
			return err
		}
		if out := runner.InlineOutput(j.Record); out != nil && j.Target == nil {
			b.Backlog.Hold(j, out)
			return nil
		}
	}

	return b.collect(ctx, j, remote)
}

// Restorers returns how many calls of Restore may run at once. The number is large, since their requests are batched.
func (*backend) Restorers() int { return 256 }

func (b *backend) Explain(ctx context.Context, j *runner.Job) string {
	remote, _ := j.Remote.Load().(*Job)
	if remote == nil || remote.ID() == (jobs.ID{}) {
		return ""
	}
	return b.run.Explain(ctx, remote.ID())
}

func (b *backend) CleanUp(ctx context.Context, isOver bool) {
	var err error
	switch {
	case b.Config.Key != "":
	case b.node.hasSecrets && isOver:
		err = b.node.PurgeRun(ctx, b.Tag)
	case b.node.hasSecrets:
		err = b.node.PurgeJobs(ctx, b.cleanupIDs)
	default:
		_ = b.node.DropOutputs(ctx, b.cleanupIDs) // if this fails, the outputs expire later
		if isOver {
			_ = b.node.CancelOpenJobs(ctx, b.Tag) // a failure does not affect the results
		}
	}
	if err != nil {
		b.Tally.Update(func(sum *runner.Summary) { sum.Warnings = append(sum.Warnings, describeUnpurgedSecrets(b.Tag, err)) })
	}
}

func (b *backend) Close() { b.run.Close() }

func describeUnpurgedSecrets(tag string, err error) string {
	return fmt.Sprintf("the values of --env are still at the node (%v); erase them with: workmanager job cancel --purge --run %s", err, template.Quote(tag))
}
