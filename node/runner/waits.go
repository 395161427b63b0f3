package runner

import (
	"context"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// waitNoticeDelay is how long a run may make no progress before it reports why.
const waitNoticeDelay = time.Second

// explainWaits reports to the observer why the run makes no progress, until ctx is done.
func (e *engine) explainWaits(ctx context.Context) {
	var reported string
	var last *Job
	var since, lastExplained time.Time
	for ctxtime.Sleep(ctx, controlInterval) == nil {
		reason := ""
		j := e.first.Load()
		switch blockReason := e.gate.blockReason.Load(); {
		case blockReason != nil: // reported even while other programs run
			reason = *blockReason
		case j == nil || j != last || e.gate.isBusy():
			last, since = j, time.Now()
		case time.Since(since) < waitNoticeDelay || time.Since(lastExplained) < waitNoticeDelay:
			continue
		default:
			reason, lastExplained = e.explainWait(ctx, j), time.Now()
		}
		if reason != reported && ctx.Err() == nil {
			reported = reason
			e.cfg.Observer.Waiting(reason)
		}
	}
}

// explainWait returns why a job waits, or "" if the reason is unknown.
func (e *engine) explainWait(ctx context.Context, j *Job) string {
	if reason := j.waitReason.Load(); reason != nil {
		return *reason
	}
	if e.gate.isPaused() && e.cfg.Node == "" {
		return "The queue is paused; 'workmanager queue resume --node @own' continues the run."
	}
	if e.gate.isPaused() {
		return "The queue is paused; 'workmanager queue resume' continues the run."
	}
	if e.cfg.Hosts != nil {
		if reason := e.cfg.Hosts.WaitReason(); reason != "" {
			return "Waiting for a slot (" + reason + ")."
		}
	}
	return e.backend.Explain(ctx, j)
}
