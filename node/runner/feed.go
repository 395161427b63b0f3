package runner

import (
	"context"

	"workmanager/node/runner/input"
)

// feed starts each job when Window admits it, and sends every job to the order channel. A job with a valid record needs
// only a check of its result. That check bypasses Window, so that it does not delay new jobs.
func (e *engine) feed(ctx context.Context, order chan<- *Job) error {
	feeding, endFeeding := context.WithCancel(ctx)
	defer endFeeding()
	defer context.AfterFunc(e.gate.halted, endFeeding)()
	if e.total < 0 {
		e.cfg.Inputs = input.ReadAhead(e.cfg.Inputs, e.tally.setTotal)
	}
	starter := &goroutinePool{work: func(j *Job) { e.work(ctx, j) }, idle: make(chan *Job)}
	defer close(starter.idle)
	restorer := &restorers{work: func(j *Job) { e.restoreOrReplan(ctx, j) }, limit: e.backend.Restorers()}
	defer restorer.close()

	count := 0
	for spec, err := range e.source.jobs(feeding, e.targets) {
		if feeding.Err() != nil {
			return nil
		}
		if err == nil && count == 0 && e.total < 0 {
			err = e.ledger.lockInputs(inputSet{spec.Hash, 1})
		}
		if err != nil {
			return err
		}
		count++
		e.tally.raiseTotal(count, spec)
		j := newJob(spec)
		isReused, isDone := e.planner.reuseQuickly(j)
		if !isDone {
			e.front.checkJob(spec)
		}
		switch {
		case isReused:
			e.slots.startOrder.pass(j.Input.N)
			e.reused <- struct{}{}
			j.isCountedAsReused = true
			restorer.add(j)
		case e.window.enter(feeding):
			starter.start(j)
		default:
			return nil
		}
		order <- j
	}
	if e.total >= 0 && count != e.total { // the list has changed after it was counted
		e.tally.setTotal(count)
	}
	return nil
}

// goroutinePool runs each job in its own goroutine. It reuses idle goroutines to avoid growing new stacks.
type goroutinePool struct {
	work func(*Job)
	idle chan *Job // idle goroutines receive their next job here
}

func (w *goroutinePool) start(j *Job) {
	select {
	case w.idle <- j:
	default:
		go func() { // deliverAll waits for j.ended
			for ; j != nil; j = <-w.idle {
				w.work(j)
			}
		}()
	}
}

// restorers works on a queue of jobs with a bounded number of goroutines.
type restorers struct {
	work         func(*Job)
	limit, count int // the most goroutines, and the number started
	queue        chan *Job
}

func (r *restorers) add(j *Job) {
	if r.queue == nil {
		r.queue = make(chan *Job, maxReused)
	}
	if r.count < r.limit {
		r.count++
		go func() { // deliverAll waits for j.ended
			for j := range r.queue {
				r.work(j)
			}
		}()
	}
	r.queue <- j
}

func (r *restorers) close() {
	if r.queue != nil {
		close(r.queue)
	}
}
