package run

import (
	"context"

	"workmanager/node/run/input"
)

// This file starts the jobs of a run. A job that the journal records as finished only needs a check of its
// result, which takes place outside the window so that no new job waits for the check.

// maxCheckers bounds the finished jobs whose results a resumed run checks at once.
const maxCheckers = 256

// fedJob is either a started job, or a finished job that waits for its check. A resumed run may have
// millions of the latter, and a jobSpec is a sixth of the size of a job.
type fedJob struct {
	started  *job
	finished *jobSpec
}

// feed hands each job to a goroutine as the window allows, and sends all jobs to fed in the order of
// the inputs, until feeding is done. feed calls onNew for each job without an earlier result.
func (e *engine) feed(ctx, feeding context.Context, fed chan<- fedJob, onNew func()) error {
	a := advisor{plan: e.plan}
	ended := func(total int) {
		e.mu.Lock() // see hostPool.resize
		defer e.mu.Unlock()
		e.monitor.setTotal(total)
		e.Observer.Planned(e.slotCount(), total)
	}
	if e.total < 0 {
		e.Inputs = input.ReadAhead(e.Inputs, ended)
	}
	idle := make(chan *job)
	defer close(idle)
	n := 0
	for j, err := range e.jobs(feeding, e.targets) {
		if feeding.Err() != nil {
			return nil
		}
		if n++; err == nil && n == 1 && e.total < 0 {
			err = e.lockInputs(j.entry.Job)
		}
		if err != nil {
			return err
		}
		previous := e.journal.Peek(j.entry.Job)
		if previous == nil || !previous.IsDone() {
			onNew()
			if a.checkJob(j); n == 1 {
				e.monitor.setLaunch(e.plan, j)
			}
		}
		e.monitor.raiseTotal(n)
		hasRoom := e.inFlight.tryEnter()
		switch {
		case !hasRoom && e.seemsFinished(j, previous):
			e.startOrder.pass(j.N)
			fed <- fedJob{finished: new(j.jobSpec)}
			continue
		case !hasRoom && !e.inFlight.enter(feeding):
			return nil
		default:
			select {
			case idle <- j:
			default:
				go e.workLoop(ctx, j, idle) // runJobs waits for j.ended
			}
		}
		fed <- fedJob{started: j}
	}
	if e.total >= 0 && n != e.total { // the list has changed after counting
		ended(n)
	}
	return nil
}

// workLoop drives j, and then the jobs from next. Reusing a goroutine saves growing a stack.
func (e *engine) workLoop(ctx context.Context, j *job, next <-chan *job) {
	for ; j != nil; j = <-next {
		e.work(ctx, j)
		close(j.ended)
		e.inFlight.leave()
	}
}

// checkFinished passes the jobs from fed to order, and starts the checks of the finished jobs once
// mayCheck is closed.
func (e *engine) checkFinished(ctx context.Context, mayCheck <-chan struct{}, fed <-chan fedJob, order chan<- *job) {
	checks := make(chan *job, maxCheckers)
	defer close(checks)
	checkers := 0
	for f := range fed {
		if f.started != nil {
			order <- f.started
			continue
		}
		if <-mayCheck; ctx.Err() != nil {
			continue
		}
		if checkers < maxCheckers {
			checkers++
			go e.checkLoop(ctx, checks) // runJobs waits for j.ended
		}
		j := newJob(*f.finished)
		checks <- j
		order <- j
	}
}

func (e *engine) checkLoop(ctx context.Context, checks <-chan *job) {
	for j := range checks {
		if j.err = context.Cause(ctx); j.err == nil {
			e.work(ctx, j)
		}
		close(j.ended)
	}
}
