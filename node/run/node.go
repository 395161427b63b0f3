package run

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/run/internal/shared"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// nodeBackend gets the results of a run through a node, which stores the outputs. The journal has the facts
// that only this machine knows, such as the state of each input after its job.
type nodeBackend struct {
	*nodeController
	slots    *slots
	recorder *recorder
	planner  *planner
	printer  *printer

	mu sync.Mutex // guards disposable
	// disposable has the jobs whose outputs are deleted, or which are purged, when the invocation finishes.
	disposable []jobs.ID
}

func newNodeBackend(ctx context.Context, e *engine) *nodeBackend {
	run := e.node.NewRun(ctx, shared.Config{
		Mode: e.mode(), Tag: e.tag, Kind: e.Kind, Label: e.Label, Worker: e.Worker,
		Priority: e.Priority, Retries: e.Retries, Cores: e.Cores, Memory: e.Memory, Timeout: e.Timeout,
		HasKey: e.Key != "", HasTargets: e.Out != "", IsInputInArgs: e.isInputInArgs, SizeLimit: e.NodeLimit,
		Load: e.window, Abort: e.abort, Queue: e.queue,
	})
	if e.past.IsLocalOnly && !e.Elsewhere {
		run.KeepFromWorkers()
	}
	return &nodeBackend{nodeController: newNodeController(e, run), slots: e.slots, recorder: e.recorder, planner: e.planner, printer: e.printer}
}

func (b *nodeBackend) prepare(ctx context.Context, with []string) (attachments, error) {
	var env map[string]string
	if b.Shared {
		var err error
		if env, err = lookUpEnv(b.Env); err != nil {
			return attachments{}, err
		}
		files, isPortable, err := b.run.Attach(ctx, b.needs(with, env))
		if err != nil {
			return attachments{}, err
		}
		if a := b.newAttachments(files, with, env); isPortable {
			if len(files) > 0 {
				b.Observer.Notice("uploaded for workers: " + ListText(a.paths()))
			}
			return a, nil
		}
	}
	files, err := hashFiles(with)
	b.run.SetFiles(files)
	return b.newAttachments(files, with, env), err
}

// needs returns what the workers need for every job.
func (b *nodeBackend) needs(with []string, env map[string]string) shared.Needs {
	needs := shared.Needs{With: with, Env: env}
	for i, word := range b.Command {
		switch {
		case b.command.HasPlaceholder(i):
		case i > 0:
			needs.Words = append(needs.Words, word)
		case strings.Contains(word, "/"): // any other program is on the worker's PATH
			needs.Program = word
		}
	}
	return needs
}

func (b *nodeBackend) execute(ctx context.Context, j *job) error {
	hasNewKey := j.record.Generation > 0 && !j.reason.continuesRecord()
	if b.Shared || hasNewKey { // the next invocation must find the job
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
	if j.held != nil || j.target != nil { // up to maxUndelivered jobs wait for delivery
		j.remote.Store(nil)
	}
	isLarge := j.record.Output.Location == journal.AtNode && j.record.Output.Size > journal.MaxSmallOutput
	if isLarge || b.hasSecrets() {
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
	case errors.Is(err, shared.ErrCancelledEarlier) && b.past.WasCancelled && b.Key == "":
		return &lostResult{rejected, "the run was cancelled"} // and the user now resumes it
	case errors.Is(err, shared.ErrCancelled):
		return ErrJobCancelled
	case errors.Is(err, shared.ErrPurged):
		return &lostResult{removed, err.Error()}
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

// collect fetches an output that an earlier invocation or a worker has produced.
func (b *nodeBackend) collect(ctx context.Context, j *job, remote *shared.Job) error {
	if err := b.run.Describe(ctx, remote); err != nil {
		return err
	}
	content := remote.Status.Task.Output
	j.bytes = content.Size
	isRecorded := j.record.State == journal.Done
	if !isRecorded {
		j.record.Target = journal.Stat(j.outputName())
		if err := b.review(ctx, j, remote); err != nil {
			return err
		}
	}
	if err := b.fetch(ctx, j, remote, content); err != nil || isRecorded {
		return err
	}
	j.record.Output, j.record.Sum = journal.Blob{Size: content.Size}, content.Sum
	if !remote.Status.Task.Expired {
		j.record.Output.Location = journal.AtNode
	}
	return b.recorder.write(j, journal.Done)
}

var errNoOutput = &lostResult{removed, "the stored output has expired or is damaged"}

// fetch writes the output to the job's target. A small output for stdout is downloaded early, to overlap the downloads.
func (b *nodeBackend) fetch(ctx context.Context, j *job, remote *shared.Job, content jobs.Content) error {
	hasTarget := j.target != nil
	isLimited := !hasTarget || !b.LiftOutLimit
	switch {
	case hasTarget && j.record.WroteTarget, hasTarget && j.target.Has(content):
		return nil
	case remote.IsOutputLost():
		return errNoOutput
	case isLimited && content.Size > b.MaxOutput: // a worker accepts any size up to the node's limit
		return b.tooLarge()
	case hasTarget:
		return b.run.Download(ctx, func() error {
			if err := j.target.Fill(func(w io.Writer) error { return b.copyOutput(ctx, j, remote, w) }); err != nil {
				return err
			}
			return j.target.Commit(false)
		})
	case content.Size > command.MemoryBytes || !b.printer.backlog.hasRoom():
		return nil
	case content.Size == 0 || remote.Status.Output != nil:
		b.printer.backlog.hold(j, command.BytesOutput(remote.Status.Output))
		return nil
	}
	return b.run.Download(ctx, func() error {
		buf := bytes.NewBuffer(make([]byte, 0, content.Size))
		err := b.copyOutput(ctx, j, remote, buf)
		if err == nil {
			b.printer.backlog.hold(j, command.BytesOutput(buf.Bytes()))
		}
		return err
	})
}

func (b *nodeBackend) copyOutput(ctx context.Context, j *job, remote *shared.Job, w io.Writer) error {
	if j.bytes == 0 {
		return nil
	}
	return b.run.Fetch(ctx, remote, w)
}

// review checks a result that the node has and the journal lacks.
func (b *nodeBackend) review(ctx context.Context, j *job, remote *shared.Job) (err error) {
	record, status := j.record, &remote.Status
	j.origin = fromWorker
	if remote.WasCompleted {
		j.origin = fromEarlier
	}
	// The job is from an earlier release or another machine, or a power cut has lost its record.
	isStranger := remote.WasCompleted && !j.reason.continuesRecord()
	if isStranger {
		if record.Input, err = b.planner.stamp(ctx, j, record.Input); err != nil {
			return err
		}
		record.IsFile = j.IsFile || record.Input.Exists()
		if b.Key == "" && record.Input.Ctime > status.DoneAt.UnixNano() {
			return &lostResult{rejected, "the input has changed"}
		}
	}
	record.WroteTarget = j.target != nil && j.bytes == 0 && hasOwnTarget(j, status.CreatedAt) // a worker may share this file system
	if !b.Shared && !remote.MayHaveRunOnWorker() {
		return nil
	}
	stored, err := b.run.Stderr(ctx, remote)
	if err != nil {
		return err
	}
	stderr, lost := agent.CutLostFiles(stored)
	if len(lost) > 0 {
		return b.reviewLostFiles(j, stderr, lost)
	}
	if !isStranger {
		b.printer.logRemote(j, stderr)
	}
	return nil
}

// reviewLostFiles handles a job that has left files on a worker. Without stdout, the files were its result.
func (b *nodeBackend) reviewLostFiles(j *job, stderr []byte, lost []string) error {
	if !b.Elsewhere && j.bytes == 0 {
		if b.run.KeepFromWorkers() {
			b.Observer.Notice(fmt.Sprintf("%s: the program wrote files on a worker (%s), and only stdout comes back; the remaining jobs run on this machine",
				j.name, strings.Join(lost, ", ")))
			if err := b.ledger.appendEvent(journal.Event{Type: journal.EventLocalOnly}); err != nil {
				return err
			}
		}
		if b.Key == "" {
			return &lostResult{rejected, "the files are on a worker"}
		}
	}
	b.printer.logRemote(j, stderr)
	j.record.LostFiles = lost
	if j.target != nil && slices.Contains(lost, filepath.Clean(j.target.Name)) {
		return fmt.Errorf("the program wrote %s on a worker, where the file was deleted; let the program write to stdout, or run it on this machine", j.target.Name)
	}
	return nil
}

func (b *nodeBackend) openOutput(ctx context.Context, j *job) (io.ReadCloser, error) {
	for remote := j.remote.Load(); j.held == nil; {
		spool := &output.Spool{Dir: b.TempDir}
		err := b.copyOutput(ctx, j, remote, spool)
		if err == nil {
			return readCloser{spool.Reader(), spool}, nil
		}
		_ = spool.Close() // the file has no name
		if err := b.run.BackOff(ctx, remote, err); err != nil {
			return nil, err
		}
		if err := b.drive(ctx, j, remote); err != nil {
			return nil, err
		}
	}
	return io.NopCloser(j.held), nil
}

type readCloser struct {
	io.Reader
	io.Closer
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
	case b.Key != "":
	case b.hasSecrets() && isOver:
		err = b.node.PurgeRun(ctx, b.tag)
	case b.hasSecrets():
		err = b.node.PurgeJobs(ctx, b.disposable)
	default:
		_ = b.node.DropOutputs(ctx, b.disposable) // otherwise the outputs expire
		if isOver {
			_ = b.node.CancelOpenJobs(ctx, b.tag) // the results are not affected
		}
	}
	if err != nil {
		b.tally.update(func(sum *Summary) { sum.Warnings = append(sum.Warnings, b.describeLeftSecrets(err)) })
	}
}

func (b *nodeBackend) close() { b.run.Close() }

// localShare implements shared.Local for one job.
type localShare struct {
	*nodeBackend
	job *job
}

func (l *localShare) Reserve() <-chan struct{} {
	l.job.request = l.slots.pool.request(claim{order: l.job.N})
	return l.job.request.ready
}

func (l *localShare) Unreserve(isContended bool) {
	if isContended {
		l.slots.pool.preferLatest()
	}
	l.slots.release(l.job)
}

func (l *localShare) PassTurn()                   { l.slots.turns.pass(l.job.N) }
func (l *localShare) SetWaitReason(reason string) { l.job.setWaitReason(reason) }

func (l *localShare) AwaitRetry(ctx context.Context, failure error) {
	l.slots.awaitRetry(ctx, l.job, failure)
}

func (l *localShare) InspectFailure(try jobs.Try, stderr []byte) {
	l.slots.suggester.suggest(l.job.jobSpec, failureElsewhere{
		machine: try.Worker, machines: "workers", reason: try.Error, stderr: stderr, sent: l.planner.attachments.paths(),
	})
}

func (l *localShare) Attempt(ctx context.Context, id jobs.ID, nodeCounts bool) (*agent.Result, error) {
	j := l.job
	j.id = id
	if j.record.State == journal.Done { // the node has never received the result, or has lost it
		if result := l.rebuildResult(); result != nil {
			l.slots.release(j)
			return result, nil
		}
		if _, err := l.checkInput(j.jobSpec); err != nil && j.IsFile {
			return nil, agent.Final(fmt.Errorf("the stored output is lost, and the job cannot run again: %w", err))
		}
		l.planner.noteLoss(j, "the node no longer has the output")
		j.reason = resultLost
	}
	rule := l.policy.Retry
	rule.isCountedByNode = nodeCounts
	return l.slots.attempt(ctx, j, rule)
}

// rebuildResult returns the result of the job's record, or nil if the output is lost.
func (l *localShare) rebuildResult() *agent.Result {
	j := l.job
	hasTarget, err := l.recorder.checkFiles(j)
	if err != nil {
		return nil
	}
	if out := inlineOutput(j.record); out != nil {
		return &agent.Result{Output: out}
	}
	if !hasTarget || !j.target.Has(jobs.Content{Sum: j.record.Sum, Size: j.record.Output.Size}) {
		return nil
	}
	out, err := openTarget(j)
	if err != nil {
		return nil
	}
	result := &agent.Result{Output: out}
	if out.Size() > l.recorder.maxCopy {
		result.Delivered = &jobs.Content{Sum: j.record.Sum, Size: out.Size()}
	}
	return result
}

// DropJobs cancels the open jobs of a run that no invocation will finish, and deletes its stored outputs.
func DropJobs(ctx context.Context, c *shared.Client, tag string) error {
	node := shared.NewNode(c, func(string) {})
	if err := node.CancelOpenJobs(ctx, tag); err != nil {
		return err
	}
	return node.DropRunOutputs(ctx, tag)
}
