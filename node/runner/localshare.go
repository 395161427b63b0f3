package runner

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/rules"
)

// LocalShare runs the local attempts of a job that is queued at a node.
type LocalShare struct {
	job      *Job
	slots    *slots
	recorder *Recorder
	planner  *Planner
}

// Reserve requests a slot. The channel is closed when the next Attempt can start at once.
func (l *LocalShare) Reserve() <-chan struct{} {
	l.job.request = l.slots.pool.Request(pool.Claim{Order: l.job.Input.N})
	return l.job.request.Ready
}

// Unreserve withdraws the request or frees the slot. isContended means that a worker leased the job first.
func (l *LocalShare) Unreserve(isContended bool) {
	if isContended {
		l.slots.pool.PreferLatest()
	}
	l.slots.release(l.job)
}

// PassTurn lets later jobs start before this one.
func (l *LocalShare) PassTurn() { l.slots.startOrder.pass(l.job.Input.N) }

// SetWaitReason records why the job waits. "" clears the reason.
func (l *LocalShare) SetWaitReason(reason string) { l.job.setWaitReason(reason) }

// AwaitRetry waits until the attempt after a failure is due.
func (l *LocalShare) AwaitRetry(ctx context.Context, failure error) {
	l.slots.awaitRetry(ctx, l.job, failure)
}

// InspectFailure checks whether a worker's attempt failed for lack of a file from this machine, and if so suggests --with.
func (l *LocalShare) InspectFailure(try jobs.Try, stderr []byte) {
	l.slots.suggester.Suggest(l.job.JobSpec, FailureElsewhere{
		Machine: try.Worker, Machines: "workers", Reason: try.Error, Stderr: stderr, Sent: pathsOf(l.planner.attachments.files),
	})
}

// Attempt executes the program once. A failure that must not be retried is marked with joberr.Final. If
// nodeCounts is set, workers may attempt the job too, so the node decides when its retries are used up.
func (l *LocalShare) Attempt(ctx context.Context, id jobs.ID, nodeCounts bool) (*exec.Result, error) {
	j := l.job
	j.ID = id
	if j.Record.State == journal.Done { // the node has never received the result, or has lost it
		if result := l.rebuildResult(); result != nil {
			l.slots.release(j)
			return result, nil
		}
		if _, err := l.planner.command.checkInput(j.JobSpec); err != nil && j.Input.IsFile {
			return nil, joberr.Final(fmt.Errorf("the stored output is lost, and the job cannot run again: %w", err))
		}
		l.planner.noteLoss(j, "the node no longer has the output")
		j.Reason = rules.ResultLost
	}
	rule := l.slots.policy.Retry
	rule.IsCountedByNode = nodeCounts
	return l.slots.attempt(ctx, j, rule)
}

// rebuildResult returns the result of the job's record, or nil if the output is lost.
func (l *LocalShare) rebuildResult() *exec.Result {
	j := l.job
	hasTarget, err := l.recorder.CheckFiles(j)
	if err != nil {
		return nil
	}
	if out := InlineOutput(j.Record); out != nil {
		return &exec.Result{Output: out}
	}
	if !hasTarget || !j.Target.Has(jobs.Content{Sum: j.Record.Sum, Size: j.Record.Output.Size}) {
		return nil
	}
	out, err := openTarget(j)
	if err != nil {
		return nil
	}
	result := &exec.Result{Output: out}
	if out.Size() > l.recorder.maxCopy {
		result.Delivered = &jobs.Content{Sum: j.Record.Sum, Size: out.Size()}
	}
	return result
}
