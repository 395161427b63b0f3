package run

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/run/hosts/link"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
	"workmanager/node/run/shared"
)

// nodeBackend gets the results of a run through a node, which stores the outputs. The journal has the facts
// that only this machine knows, such as the state of each input after its job.
type nodeBackend struct {
	*nodeController
	node     *shared.Node
	tag      string
	version  *commandVersion
	doubts   *doubts
	gaps     gaps
	ledger   *ledger
	slots    *slots
	recorder *recorder
	planner  *planner
	printer  *printer

	mu sync.Mutex // guards disposable
	// disposable has the jobs whose outputs are deleted, or which are purged, when the invocation finishes.
	disposable []jobs.ID
}

func (s *setup) newNodeBackend(ctx context.Context, inv *invocation, e *engine) *nodeBackend {
	run := inv.node.NewRun(ctx, shared.Config{
		Mode: e.cfg.mode(), Tag: inv.tag, Kind: e.cfg.Kind, Label: e.cfg.Label, Worker: e.cfg.Worker,
		Priority: e.cfg.Priority, Retries: e.cfg.Retries, Cores: e.cfg.Cores, Memory: e.cfg.Memory, Timeout: e.cfg.Timeout,
		HasKey: e.cfg.Key != "", HasTargets: e.cfg.Out != "", IsInputInArgs: s.command.isInputInArgs, SizeLimit: e.cfg.NodeLimit,
		Load: e.window, Abort: e.abort, Queue: s.queue,
	})
	if e.ledger.past.IsLocalOnly && !e.cfg.Elsewhere {
		run.KeepFromWorkers()
	}
	c := &nodeController{cfg: s.cfg, dir: s.dir, command: s.command, abort: s.abort, run: run, gate: e.gate, tally: e.tally, logs: e.logs}
	c.monitor = run.NewMonitor(c)
	return &nodeBackend{nodeController: c, node: inv.node, tag: inv.tag, version: s.version, doubts: s.doubts, gaps: s.gaps, ledger: e.ledger,
		slots: e.slots, recorder: e.recorder, planner: e.planner, printer: e.printer}
}

func (b *nodeBackend) prepare(ctx context.Context, with []string, env map[string]string) ([]shared.File, error) {
	if b.cfg.Shared {
		files, isPortable, err := b.run.Attach(ctx, b.needs(with, env))
		if err != nil {
			return nil, err
		}
		if isPortable {
			b.noteUploads(files)
			return files, nil
		}
	}
	files, err := hashFiles(with)
	b.run.SetFiles(files)
	return files, err
}

// noteUploads reports what the workers have got, and what they lack.
func (b *nodeBackend) noteUploads(files []shared.File) {
	b.exemptUploads(files)
	b.gaps.warn(b.doubts, link.NotShared)
	if len(files) > 0 {
		b.cfg.Observer.Notice("uploaded for workers: " + display.List(pathsOf(files)))
	}
}

// exemptUploads omits the uploaded data files from the command's version, since a change makes the jobs run again.
func (b *nodeBackend) exemptUploads(files []shared.File) {
	for name := range b.version.fingerprints {
		_, isProgram := b.version.programs[name]
		if !isProgram && slices.ContainsFunc(files, func(f shared.File) bool { return f.Path == shared.PathOf(name) }) {
			b.version.fingerprints[name] = exempt
		}
	}
}

// needs returns what the workers need for every job.
func (b *nodeBackend) needs(with []string, env map[string]string) shared.Needs {
	needs := shared.Needs{With: with, Env: env}
	for i, word := range b.cfg.Command {
		switch {
		case b.command.parsed.HasPlaceholder(i):
		case i > 0:
			needs.Words = append(needs.Words, word)
		case strings.Contains(word, "/"): // any other program is on the worker's PATH
			needs.Program = word
		}
	}
	return needs
}

func (b *nodeBackend) execute(ctx context.Context, j *job) error {
	hasNewKey := j.record.Generation > 0 && !j.reason.ContinuesRecord()
	if b.cfg.Shared || hasNewKey { // the next invocation must find the job
		if err := b.recorder.write(j, journal.Queued); err != nil {
			return err
		}
	}
	return b.submit(ctx, j, jobs.ID{})
}

func (b *nodeBackend) restore(ctx context.Context, j *job) error {
	return b.submit(ctx, j, j.record.ID)
}

// submit gets the result of a job from the node. doneID is the job's ID if its record says that it is done.
func (b *nodeBackend) submit(ctx context.Context, j *job, doneID jobs.ID) error {
	spec := shared.Spec{
		Key: j.record.Key, Name: j.name, IsFile: j.IsFile, Args: j.args, Words: j.words, OutputName: j.outputName(),
		DoneID: doneID, IsFirst: j.isFirst,
	}
	remote := shared.NewJob(spec, &localShare{b, j})
	j.remote.Store(remote)
	if err := b.drive(ctx, j, remote); err != nil {
		return err
	}
	if j.origin == fromEarlier {
		b.planner.checkAdoptedVersion(j.record)
	}
	if j.held != nil || j.target != nil { // up to maxUndelivered jobs wait for delivery
		j.remote.Store(nil)
	}
	isLarge := j.record.Output.Location == journal.AtNode && j.record.Output.Size > journal.MaxSmallOutput
	if isLarge || b.cfg.hasSecrets() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.disposable = append(b.disposable, j.id)
	}
	return nil
}

// drive follows a job at the node until its output is in place or can be fetched.
func (b *nodeBackend) drive(ctx context.Context, j *job, remote *shared.Job) error {
	defer func() {
		remote.Result.Close()
		remote.Result = nil
	}()
	for {
		step, err := b.run.Drive(ctx, remote)
		j.id = cmp.Or(remote.ID(), j.id)
		if remote.Status.Ended() {
			j.attempts.remote = remote.Status.Task.LastTry()
		}
		if err == nil {
			err = b.conclude(ctx, j, remote, step)
		}
		if err == nil {
			return nil
		}
		if err := b.run.BackOff(ctx, remote, err); err != nil {
			return b.explainEnd(j, err)
		}
	}
}

// explainEnd returns the error of a job that the node has ended with err.
func (b *nodeBackend) explainEnd(j *job, err error) error {
	if f, ok := errors.AsType[*shared.WorkerFailure](err); ok {
		b.printer.logRemote(j, f.Stderr)
	}
	if _, ok := errors.AsType[*shared.OutputTooLargeError](err); ok {
		b.recorder.failWithoutAttempt(j, err)
	}
	switch {
	case errors.Is(err, shared.ErrCancelledEarlier) && b.ledger.past.WasCancelled && b.cfg.Key == "":
		return &rules.LostResult{Cause: rules.Rejected, Text: "the run was cancelled"} // and the user now resumes it
	case errors.Is(err, shared.ErrCancelled):
		return ErrJobCancelled
	case errors.Is(err, shared.ErrPurged):
		return &rules.LostResult{Cause: rules.Removed, Text: err.Error()}
	}
	return err
}

// conclude puts the output of a job that has ended at the node in place.
func (b *nodeBackend) conclude(ctx context.Context, j *job, remote *shared.Job, step shared.Step) error {
	switch {
	case step == shared.Submitted:
		return nil
	case step == shared.CompletedHere && j.target == nil:
		b.printer.backlog.take(j, remote.Result)
		return nil
	case step == shared.CompletedHere && j.origin == fromAttempt:
		return j.attempts.placeErr
	case j.origin == fromEarlier && j.record.State == journal.Done:
		if isComplete, err := b.recorder.checkFiles(j); isComplete || err != nil {
			return err
		}
		if out := inlineOutput(j.record); out != nil && j.target == nil {
			b.printer.backlog.hold(j, out)
			return nil
		}
	}
	return b.collect(ctx, j, remote)
}

// restorers is large, since the requests of concurrent jobs are batched.
func (*nodeBackend) restorers() int { return 256 }

func (b *nodeBackend) explain(ctx context.Context, j *job) string {
	remote := j.remote.Load()
	if remote == nil || remote.ID() == (jobs.ID{}) {
		return ""
	}
	return b.run.Explain(ctx, remote.ID())
}

func (b *nodeBackend) cleanUp(ctx context.Context, isOver bool) {
	var err error
	switch {
	case b.cfg.Key != "":
	case b.cfg.hasSecrets() && isOver:
		err = b.node.PurgeRun(ctx, b.tag)
	case b.cfg.hasSecrets():
		err = b.node.PurgeJobs(ctx, b.disposable)
	default:
		_ = b.node.DropOutputs(ctx, b.disposable) // otherwise the outputs expire
		if isOver {
			_ = b.node.CancelOpenJobs(ctx, b.tag) // the results are not affected
		}
	}
	if err != nil {
		b.tally.update(func(sum *Summary) { sum.Warnings = append(sum.Warnings, describeLeftSecrets(b.tag, err)) })
	}
}

func (b *nodeBackend) close() { b.run.Close() }

// DropJobs cancels the open jobs of a run that no invocation will finish, and deletes its stored outputs.
func DropJobs(ctx context.Context, c *shared.Client, tag string) error {
	node := shared.NewNode(c, func(string) {})
	if err := node.CancelOpenJobs(ctx, tag); err != nil {
		return err
	}
	return node.DropRunOutputs(ctx, tag)
}
