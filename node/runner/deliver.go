package runner

import (
	"context"
	"errors"

	"workmanager/node/runner/rules"
)

// deliverAll delivers the jobs in order, each when it has ended.
func (e *engine) deliverAll(ctx context.Context, order <-chan *Job) {
	defer e.printer.flush()
	for {
		if len(order) == 0 {
			e.printer.flush()
		}
		j, ok := <-order
		if !ok {
			return
		}
		select {
		case <-j.ended:
		default:
			e.printer.flush()
			e.first.Store(j)
			close(j.IsFirst)
			<-j.ended
			e.first.Store(nil)
		}
		e.deliver(ctx, j)
		if j.isCountedAsReused {
			<-e.reused
		}
	}
}

// deliver prints the stored output of a job, after the outputs of all earlier jobs.
func (e *engine) deliver(ctx context.Context, j *Job) {
	defer e.printer.backlog.drop(j)
	if e.cfg.Detach {
		e.report(ctx, j, nil)
		return
	}
	if ctx.Err() != nil || j.err != nil || j.Target != nil {
		return // the next invocation prints the output of a finished job
	}
	counted := j.contribution() // what the job has added to the totals so far
	j.err = e.print(ctx, j)
	if ctx.Err() != nil {
		return
	}
	if j.err != nil || j.contribution() != counted { // the stored output was lost, and the job ran again
		e.report(ctx, j, &counted)
	}
}

// print writes a job's output, but nothing unless the whole output is available.
func (e *engine) print(ctx context.Context, j *Job) error {
	for j.stage != printed {
		if j.Held != nil {
			return e.printer.printStored(j, j.Held)
		}
		stored, err := e.backend.OpenOutput(ctx, j)
		if err == nil {
			defer stored.Close()
			return e.printer.printStored(j, stored)
		}
		if loss, isLost := errors.AsType[*rules.LostResult](err); isLost {
			e.printer.flush()
			err = e.resolve(ctx, j, loss)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
