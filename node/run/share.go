package run

import (
	"bytes"
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

const (
	// maxShared is how many jobs of a run are at the node, for whoever has a place first.
	maxShared = 1000
	// looks is how many of them are looked at in a second, to see what others have done.
	looks = 100
	// sending bounds the inputs on their way to the node.
	sending = 8
	// fullWait is how long the next ones wait when the node has no room.
	fullWait = 2 * time.Second
	// waitsAfter is for how many seconds nothing may happen until it is told why.
	waitsAfter = 2
	// answerWait is for how long a node may say nothing until that is told.
	answerWait = 3 * time.Second
	// arrivalWait is how long a node is given to get a job from its peer, which may be dead. Then
	// the job is sent from here.
	arrivalWait = 3 * time.Second
	// elsewhereFirst is how long a job that has failed here is left to others.
	elsewhereFirst = 3 * time.Second
)

// share brings a job to its end that others may do, too. Its output is here, or at the node.
func (r *run) share(j *job, t client.Task) error {
	j.begin()
	v, err := r.offer(t)
	if err != nil {
		return r.refused(err)
	}
	fresh := j.id != v.ID
	j.id, j.before = v.ID, fresh && v.Rank == jobs.Completed
	j.submitted.Store(&v.ID)
	if r.Detach {
		return nil
	}
	if v.Rank == jobs.Failed && !v.Missing && (fresh || j.retrying) { // in an earlier process
		v, err = r.Client.Retry(r.ctx, v.ID, jobs.AckDefault)
		if j.retrying = err != nil; j.retrying {
			return err
		}
	}
	var failed error       // our last try
	var here time.Time     // from when on it may be done here
	var arriving time.Time // since when its input or output is on its way to the node
	for !v.Ended() {
		if v.Arriving == "" || arriving.IsZero() {
			arriving = time.Now()
		} else if time.Since(arriving) > arrivalWait {
			return errMissing
		}
		places, first := r.runners, (<-chan struct{})(nil)
		if r.Elsewhere || v.Leased || v.Arriving != "" || time.Now().Before(here) {
			places, first = nil, j.first // all that follows waits for it
		}
		leased := v.Leased // elsewhere
		look := time.NewTimer(max(time.Duration(r.pace.open())*time.Second/looks, time.Second/4))
		select {
		case runner := <-places:
			var lease *client.Lease
			if v, lease, err = r.Client.LeaseOwn(r.ctx, j.id, r.Worker, r.ttl); lease == nil {
				r.runners <- runner
				here = time.Now().Add(time.Second)
				break
			}
			again, why := r.try(j, lease, runner)
			if why == nil || !again || setback(why) {
				return why
			}
			failed, here = why, time.Now().Add(elsewhereFirst)
			v, err = r.Client.Job(r.ctx, j.id, 0)
		case <-look.C:
			v, err = r.Client.Job(r.ctx, j.id, 0)
		case <-first:
			v, err = r.Client.Job(r.ctx, j.id, time.Second)
		case <-r.ctx.Done():
			err = context.Cause(r.ctx)
		}
		look.Stop()
		if err != nil {
			if r.ctx.Err() != nil && (leased || r.Elsewhere) {
				r.goesOn()
			}
			return err
		}
	}
	switch {
	case v.Rank == jobs.Completed:
		return r.has(j, &v)
	case v.Rank == jobs.Cancelled:
		return errCancelled
	case v.Missing:
		return errMissing
	case failed != nil:
		return failed
	}
	var said bytes.Buffer
	if err := r.Client.Stderr(r.ctx, j.id, &said); err != nil && r.ctx.Err() != nil {
		return context.Cause(r.ctx)
	}
	return &client.Failed{Reason: v.Err, Stderr: said.Bytes()}
}

// watch tells why nothing goes on, until done is closed.
func (r *run) watch(done <-chan struct{}) {
	told := ""
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var last *job
	for still := 0; ; still++ {
		select {
		case <-done:
			return
		case <-r.ctx.Done():
			return
		case <-tick.C:
		}
		why := ""
		if j := r.front.Load(); j == nil || j != last || r.busy.Load() > 0 {
			last, still = j, 0
		} else if still >= waitsAfter {
			why = r.why(j)
		}
		if why != told {
			told = why
			r.telling.Lock()
			r.Waits(why)
			r.telling.Unlock()
		}
	}
}

// why returns why a job waits, "" if it does not or that is not known.
func (r *run) why(j *job) string {
	id := j.submitted.Load()
	if id == nil {
		if why := j.setback.Load(); why != nil {
			return "No node takes the jobs yet: " + *why + "."
		}
		return ""
	}
	ctx, cancel := context.WithTimeout(r.ctx, answerWait)
	defer cancel()
	e, err := r.Client.Explain(ctx, *id)
	if ctx.Err() != nil && r.ctx.Err() == nil {
		return "No node answers. The run goes on when one does."
	}
	if err != nil || e.State != string(jobs.StateQueued) {
		return ""
	}
	return e.Text
}

// goesOn counts a job that others do after the end of this process.
func (r *run) goesOn() {
	r.telling.Lock()
	defer r.telling.Unlock()
	r.sum.Elsewhere++
}

// offer submits a job for others. While the node has no room it waits, as long as other jobs
// of this run are there to make some.
func (r *run) offer(t client.Task) (jobs.View, error) {
	select {
	case r.sends <- struct{}{}:
		defer func() { <-r.sends }()
	case <-r.ctx.Done():
		return jobs.View{}, context.Cause(r.ctx)
	}
	for again := 0; ; {
		v, err := r.Client.Submit(r.ctx, t)
		code := jobs.CodeOf(err)
		if code == jobs.CodeNotUploaded && again < 3 { // the node has started anew, or the run has lasted for an hour
			again++
			if err := r.sendAgain(&t); err != nil {
				return v, err
			}
			continue
		}
		if err == nil || code != jobs.CodeLimited && code != jobs.CodeDiskFull || r.pace.open() <= sending {
			return v, err
		}
		if !r.sleep(fullWait) {
			return v, err
		}
	}
}
