package run

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
)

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
		machine: try.Worker, machines: "workers", reason: try.Error, stderr: stderr, sent: pathsOf(l.planner.attachments.files),
	})
}

func (l *localShare) Attempt(ctx context.Context, id jobs.ID, nodeCounts bool) (*exec.Result, error) {
	j := l.job
	j.id = id
	if j.record.State == journal.Done { // the node has never received the result, or has lost it
		if result := l.rebuildResult(); result != nil {
			l.slots.release(j)
			return result, nil
		}
		if _, err := l.command.checkInput(j.jobSpec); err != nil && j.IsFile {
			return nil, joberr.Final(fmt.Errorf("the stored output is lost, and the job cannot run again: %w", err))
		}
		l.planner.noteLoss(j, "the node no longer has the output")
		j.reason = rules.ResultLost
	}
	rule := l.slots.policy.Retry
	rule.IsCountedByNode = nodeCounts
	return l.slots.attempt(ctx, j, rule)
}

// rebuildResult returns the result of the job's record, or nil if the output is lost.
func (l *localShare) rebuildResult() *exec.Result {
	j := l.job
	hasTarget, err := l.recorder.checkFiles(j)
	if err != nil {
		return nil
	}
	if out := inlineOutput(j.record); out != nil {
		return &exec.Result{Output: out}
	}
	if !hasTarget || !j.target.Has(jobs.Content{Sum: j.record.Sum, Size: j.record.Output.Size}) {
		return nil
	}
	out, err := openTarget(j)
	if err != nil {
		return nil
	}
	result := &exec.Result{Output: out}
	if out.Size() > l.recorder.maxCopy {
		result.Delivered = &jobs.Content{Sum: j.record.Sum, Size: out.Size()}
	}
	return result
}
