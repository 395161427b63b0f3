package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/lazyregexp"
)

// This file gets hosts from Slurm, with links over srun.

const (
	maxPending = 2 // requests waiting in Slurm's queue
	// demandInterval is how often the need for allocations is checked.
	demandInterval = 25 * time.Millisecond
	// withdrawDelay is how long the pending requests are kept after the last job has stopped waiting for a slot.
	withdrawDelay = 2 * time.Second
	// expectedGrantTime is how long a pending request counts as likely to be granted soon.
	expectedGrantTime = 10 * time.Second
	// The reason for a pending request is fetched after reasonDelay, and then every reasonInterval.
	reasonDelay, reasonInterval = time.Second, 30 * time.Second
)

// provideSlurmHosts provides hosts through the link to a login node. It returns why it has stopped.
func (g *Group) provideSlurmHosts(ctx context.Context, s *source, login *Host, onUp func()) error {
	if login.info.AllocatedCPUs != "" && !g.cfg.Slurm.IsNew {
		onUp()
		return g.provideStepHosts(s, login)
	}
	a := &allocator{Group: g, source: s, login: login}
	if err := a.checkOptions(ctx); err != nil {
		return err
	}
	onUp()
	return a.run()
}

// allocator requests allocations while jobs wait.
type allocator struct {
	*Group
	source *source
	login  *Host
	// unconfirmedRefusal, unless nil, is a refusal by "srun --test-only" that a real request has to confirm.
	unconfirmedRefusal *refusal

	// Group.mu guards the rest.
	requests   []*request
	excluded   []string // Slurm nodes that the run no longer uses (ErrSetAside)
	failed     failedRequests
	wasGranted bool   // Slurm has granted a request, so the options are valid
	reported   string // the last reason that was reported
}

// request is an srun that is pending or has its allocation.
type request struct {
	began     time.Time
	isPending bool
	reason    string // what the request is waiting for, for the user
	withdraw  context.CancelFunc
}

// checkOptions returns an error if Slurm would refuse every request.
func (a *allocator) checkOptions(ctx context.Context) error {
	a.update(func() { a.source.reason = "checking the request with srun --test-only" })
	srun := a.login.spawn(a.cfg.Slurm.srun("--test-only")...)
	_, err := srun.output(ctx)
	if a.login.IsClosed() {
		return a.login.reason()
	}
	if err == nil {
		return nil
	}

	r := parseRefusal(srun.stderr())
	switch {
	case r == nil:
		return &permanentError{&refusal{kind: finalRefusal, reason: cmp.Or(joinMessages(srun.stderr()), err.Error())}}
	case r.kind == finalRefusal:
		return &permanentError{r}
	case r.kind == transientRefusal:
		a.countFailure(r)
	default: // no node matches, but only a real request shows whether such nodes are drained or do not exist
		a.unconfirmedRefusal = r
	}
	return nil
}

func (a *allocator) run() (err error) {
	ctx, cancel := context.WithCancel(a.login.conn.ctx)
	var sruns sync.WaitGroup
	defer sruns.Wait()
	defer cancel()

	for lastDemand := time.Now(); err == nil; {
		waiting := a.pool.Waiting()
		if waiting > 0 {
			lastDemand = time.Now()
		}

		a.update(func() {
			pending := slices.DeleteFunc(slices.Clone(a.requests), func(r *request) bool { return !r.isPending })
			isGivingUp := a.failed.final != nil && len(pending) == len(a.requests)
			switch {
			case isGivingUp && len(pending) == 0:
				err = &permanentError{a.failed.final}
			case time.Since(lastDemand) > withdrawDelay:
				a.failed.since = time.Time{}
				for _, r := range pending {
					r.withdraw()
				}
			case isGivingUp: // no new requests, unless a pending one is granted
			case len(pending) < min(waiting, maxPending) && len(a.requests) < a.cfg.Slurm.Allocations && time.Now().After(a.failed.notBefore):
				r := &request{began: time.Now(), isPending: true, reason: "waiting for an allocation"}
				var requestCtx context.Context
				requestCtx, r.withdraw = context.WithCancel(ctx)
				a.requests, pending = append(a.requests, r), append(pending, r)
				args := a.cfg.Slurm.srun()
				if len(a.excluded) > 0 {
					args = a.cfg.Slurm.srun("--exclude=" + strings.Join(a.excluded, ","))
				}
				sruns.Go(func() { a.finish(requestCtx, r, a.allocate(requestCtx, r, args)) })
			}

			a.describe(pending)
		})

		if ctxtime.Sleep(ctx, demandInterval) != nil {
			return a.login.reason()
		}
	}
	return err
}

// describe sets the state of the source from the pending requests. Group.mu is held.
func (a *allocator) describe(pending []*request) {
	s := a.source
	s.state, s.reason = connected, ""
	switch {
	case len(pending) > 0:
		s.reason = pending[0].reason
		if time.Since(pending[0].began) < expectedGrantTime {
			s.state = awaitingGrant
		}
	case a.failed.last != nil:
		s.reason = a.failed.last.Error()
	}
}

// allocate runs one srun to its end. It returns an error unless the allocation was used.
func (a *allocator) allocate(ctx context.Context, r *request, args []string) error {
	srun := a.login.spawn(args...)

	queued, endQueued := context.WithCancel(ctx)
	var explainer sync.WaitGroup
	defer explainer.Wait()
	defer endQueued()
	explainer.Go(func() { a.explainPending(queued, r, srun) })

	h, err := connect(ctx, srun, a.cfg.Version, func(bool) {
		endQueued()
		a.update(func() { r.reason = "starting in the allocation" })
	})
	if err != nil {
		return a.explainFailure(srun, err)
	}
	defer h.closeAndWait(errClosed) //nolint:errcheck // returns its argument
	defer a.track(h)()

	h.Name, h.IsAllocation = nodeName(h.info.Hostname), true
	if _, err := a.cfg.Slots(0, h.info.CPUs, h.info.Memory); err != nil {
		return &permanentError{fmt.Errorf("%s: %w; -c and --mem in --slurm-args set the size of an allocation", h.Name, err)}
	}

	wasUsed := false
	err = a.addSlurmHost(h, a.login, func() {
		wasUsed = true
		a.update(func() {
			r.isPending = false
			a.wasGranted = true
			a.failed = failedRequests{}
		})
	})
	switch {
	case !wasUsed && IsExternal(err):
		return &refusal{kind: transientRefusal, reason: err.Error()}
	case !wasUsed:
		return fmt.Errorf("%s: %w", h.Name, err)
	case errors.Is(err, ErrSetAside):
		a.update(func() {
			if slices.Contains(a.excluded, h.Name) { // the user's --exclude overrode ours, so Slurm granted an excluded node
				a.failed.notBefore = time.Now().Add(maxBackoff)
			}
			a.excluded = append(a.excluded, h.Name)
		})
	case ctx.Err() == nil && !errors.Is(err, ErrReleased):
		a.pool.Notice(fmt.Sprintf("%s: the allocation ended: %v; its jobs run again", h.Name, err))
	}
	return nil
}

// explainFailure returns why srun did not reach a shell. err is the error of connect.
func (a *allocator) explainFailure(srun transport, err error) error {
	r := parseRefusal(srun.stderr())
	if r == nil || isPermanent(err) {
		return err
	}
	a.update(func() {
		if r.kind == noSuchNode && a.wasGranted {
			r.kind = transientRefusal
		}
		if queuedJob.Match(srun.stderr()) { // time in the queue does not count toward retryWindow
			a.failed.since = time.Time{}
		}
	})
	return r
}

// nodeName makes the name that a node reports safe for messages and for srun's options.
func nodeName(name string) string {
	return regexp.MustCompile(`[^\w.-]`).ReplaceAllString(name[:min(len(name), 64)], "_")
}

// finish removes a request whose srun has exited. err is the result of allocate.
func (a *allocator) finish(ctx context.Context, r *request, err error) {
	if err != nil && ctx.Err() == nil {
		a.countFailure(err)
	}
	r.withdraw()
	a.update(func() {
		a.requests = slices.DeleteFunc(a.requests, func(other *request) bool { return other == r })
		// Forget the earlier refusals. The allocation that has just ended may have caused them, by using up a submit limit.
		if err == nil {
			a.failed = failedRequests{notBefore: a.failed.notBefore}
		}
	})
}

// countFailure records and reports a failed request. A final failure is reported only if it does not end the run.
func (a *allocator) countFailure(err error) {
	notice := ""
	a.update(func() {
		notice = a.failed.add(err, time.Now())
		hasAllocation := slices.ContainsFunc(a.requests, func(r *request) bool { return !r.isPending })
		if a.failed.final != nil && !hasAllocation {
			notice = ""
		}
	})
	if notice != "" {
		a.pool.Notice(a.source.name + ": " + notice)
	}
}

var (
	queuedJob = lazyregexp.New(`job (\d+) queued`)
	// unsatisfiableText matches the reasons for which a request stays pending until the cluster is reconfigured.
	unsatisfiableText = lazyregexp.New(`^(Partition(Config|NodeLimit|TimeLimit)|BadConstraints|MaxMemPerLimit)`)
)

// explainPending reports why Slurm does not grant a request, until ctx is done. It withdraws an impossible request.
func (a *allocator) explainPending(ctx context.Context, r *request, srun transport) {
	for delay := reasonDelay; ctxtime.Sleep(ctx, delay) == nil; delay = min(2*delay, reasonInterval) {
		id, reason := "", lastMessage(srun.stderr())
		if m := queuedJob.FindSubmatch(srun.stderr()); m != nil {
			out, _ := a.login.output(ctx, "squeue", "--noheader", "--states=PENDING", "--jobs="+string(m[1]), "--format=%r") // after an error, srun's message is used
			out = strings.TrimSpace(out)
			if out != "" && out != "None" {
				id, reason = string(m[1]), clipReason(out)
			} else if delay < 4*reasonDelay {
				continue // the scheduler has not looked at the request yet
			}
		}
		if reason == "" || ctx.Err() != nil {
			continue
		}

		if a.unconfirmedRefusal != nil && unsatisfiableText.MatchString(reason) {
			a.countFailure(a.unconfirmedRefusal)
			r.withdraw()
			return
		}

		text, isNew := reason, false
		if id != "" {
			text = fmt.Sprintf("job %s is pending: %s", id, reason)
		}
		a.update(func() {
			r.reason = text
			isNew = reason != a.reported && r == a.firstPending()
			if isNew {
				a.reported = reason
			}
		})
		if isNew {
			a.pool.Notice(a.source.name + ": " + text)
		}
	}
}

// firstPending returns the oldest pending request, or nil. Group.mu is held.
func (a *allocator) firstPending() *request {
	if i := slices.IndexFunc(a.requests, func(r *request) bool { return r.isPending }); i >= 0 {
		return a.requests[i]
	}
	return nil
}
