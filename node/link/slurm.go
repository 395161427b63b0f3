package link

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/ctxtime"
	"workmanager/jobs/lazyregexp"
)

// This file gets hosts from Slurm, with links over srun.

const (
	maxPending = 2 // requests waiting in Slurm's queue
	// demandInterval is how often the need for allocations is checked.
	demandInterval = 25 * time.Millisecond
	// withdrawDelay is how long no job must have waited before pending requests are withdrawn.
	withdrawDelay = 2 * time.Second
	// quickGrant is how long a pending request counts as likely to be granted soon.
	quickGrant = 10 * time.Second
	// The reason for a pending request is fetched after reasonDelay, and then every reasonInterval.
	reasonDelay, reasonInterval = time.Second, 30 * time.Second
	// maxRefusals is the number of consecutive failed requests that ends the run if it has no allocation.
	maxRefusals = 3
)

// useSlurm provides hosts through the link to a login node. It returns why that has ended.
func (g *Group) useSlurm(ctx context.Context, s *source, login *Host, onUp func()) error {
	if login.info.AllocatedCPUs != "" {
		onUp()
		return g.useSteps(s, login)
	}
	g.update(func() { s.reason = "checking the request with srun --test-only" })
	if _, err := login.output(ctx, g.cfg.Slurm.srun("--test-only")...); login.IsClosed() {
		return login.reason()
	} else if err != nil {
		return &permanentError{fmt.Errorf("Slurm refuses the allocation: %w", err)} //nolint:staticcheck // a name
	}
	onUp()
	a := &allocator{Group: g, source: s, login: login}
	return a.run()
}

// allocator requests allocations while jobs wait.
type allocator struct {
	*Group
	source *source
	login  *Host

	// Group.mu guards the rest.
	requests  []*request
	excluded  []string // Slurm nodes that the run no longer uses (ErrSetAside)
	refusals  int      // consecutive requests that failed
	refusal   error    // of the latest
	notBefore time.Time
	reported  string // the last reason that was reported
}

// request is an srun that is pending or has its allocation.
type request struct {
	began     time.Time
	isPending bool
	reason    string
	withdraw  context.CancelFunc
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
			isRefused := a.refusals >= maxRefusals || isPermanent(a.refusal)
			switch {
			case len(a.requests) == 0 && isRefused:
				err = &permanentError{a.refusal}
			case time.Since(lastDemand) > withdrawDelay:
				for _, r := range pending {
					r.withdraw()
				}
			case len(pending) < min(waiting, maxPending) && len(a.requests) < a.cfg.Slurm.Allocations && time.Now().After(a.notBefore):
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
		if time.Since(pending[0].began) < quickGrant {
			s.state = awaitingGrant
		}
	case a.refusal != nil:
		s.reason = a.refusal.Error()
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
		return err
	}
	defer h.closeAndWait(errClosed) //nolint:errcheck // returns its argument
	defer a.track(h)()
	h.Name, h.IsAllocation = nodeName(h.info.Hostname), true
	if _, err := a.cfg.Slots(0, h.info.CPUs, h.info.Memory); err != nil {
		return &permanentError{fmt.Errorf("%s: %w; -c and --mem in --slurm-args set the size of an allocation", h.Name, err)}
	}
	wasUsed := false
	err = a.use(h, 0, func() {
		wasUsed = true
		a.update(func() { r.isPending, a.refusals, a.refusal = false, 0, nil })
	})
	switch {
	case !wasUsed:
		return fmt.Errorf("%s: %w", h.Name, err)
	case errors.Is(err, ErrSetAside):
		a.update(func() {
			if slices.Contains(a.excluded, h.Name) { // the user's --exclude has replaced ours
				a.notBefore = time.Now().Add(maxBackoff)
			}
			a.excluded = append(a.excluded, h.Name)
		})
	case ctx.Err() == nil && !errors.Is(err, ErrReleased):
		a.pool.Notice(fmt.Sprintf("%s: the allocation ended: %v; its jobs run again", h.Name, err))
	}
	return nil
}

// nodeName makes the name that a node reports safe for messages and for srun's options.
func nodeName(name string) string {
	return regexp.MustCompile(`[^\w.-]`).ReplaceAllString(name[:min(len(name), 64)], "_")
}

// finish forgets a request whose srun has exited, with the error of allocate.
func (a *allocator) finish(ctx context.Context, r *request, err error) {
	isRefused, isNew := err != nil && ctx.Err() == nil, false
	r.withdraw()
	a.update(func() {
		a.requests = slices.DeleteFunc(a.requests, func(other *request) bool { return other == r })
		if isRefused {
			isNew = a.refusal == nil || a.refusal.Error() != err.Error()
			a.refusals, a.refusal = a.refusals+1, err
			a.notBefore = time.Now().Add(min(time.Second<<min(a.refusals-1, 10), maxBackoff))
		}
	})
	if isNew && !isPermanent(err) {
		a.pool.Notice(fmt.Sprintf("%s: no allocation: %v", a.source.name, err))
	}
}

var queuedJob = lazyregexp.New(`job (\d+) queued`)

// explainPending reports why Slurm does not grant a request, until ctx is done.
func (a *allocator) explainPending(ctx context.Context, r *request, srun transport) {
	for delay := reasonDelay; ctxtime.Sleep(ctx, delay) == nil; delay = min(2*delay, reasonInterval) {
		id, reason := "", lastMessage(srun.stderr())
		if m := queuedJob.FindSubmatch(srun.stderr()); m != nil {
			out, _ := a.login.output(ctx, "squeue", "--noheader", "--states=PENDING", "--jobs="+string(m[1]), "--format=%r") // srun's message remains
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

// useSteps starts one step on each node of the allocation in which the login shell runs.
func (g *Group) useSteps(s *source, login *Host) error {
	cpus := parseNodeCPUs(login.info.AllocatedCPUs)
	if g.cfg.Slurm.Args != "" {
		g.pool.Notice("--slurm-args is ignored inside an allocation")
	}
	var steps []*source
	for i := range cpus {
		steps = append(steps, &source{name: fmt.Sprintf("node %d of the allocation", i+1), state: connecting, reason: "starting a step"})
	}
	g.update(func() {
		g.sources = append(g.sources, steps...)
		s.state = ended // the steps provide the hosts
	})
	defer g.update(func() {
		g.sources = slices.DeleteFunc(g.sources, func(s *source) bool { return slices.Contains(steps, s) })
	})
	ctx := login.conn.ctx
	var keepers sync.WaitGroup
	for i, step := range steps {
		keepers.Go(func() {
			g.keep(ctx, step, func(onUp func()) error {
				// --overlap shares the CPUs with the step in which the run itself may be.
				srun := login.spawn(srunCommand("--overlap", "--ntasks-per-node=1", "--relative="+strconv.Itoa(i), "--cpus-per-task="+strconv.Itoa(cpus[i]))...)
				h, err := connect(ctx, srun, g.cfg.Version, func(bool) {})
				if err != nil {
					return err
				}
				defer g.track(h)()
				h.Name, h.info.CPUs = nodeName(h.info.Hostname), cpus[i]
				return g.use(h, 0, onUp)
			})
		})
	}
	keepers.Wait()
	if login.IsClosed() {
		return login.reason()
	}
	return &permanentError{errors.New("no node of the allocation is left, or its remaining time is too short for a job")}
}

// parseNodeCPUs returns the CPUs of each node from SLURM_JOB_CPUS_PER_NODE, as in "72(x2),36".
func parseNodeCPUs(text string) (cpus []int) {
	const maxNodes = 10_000
	for field := range strings.SplitSeq(text, ",") {
		n, nodes := 0, 1
		_, _ = fmt.Sscanf(field, "%d(x%d)", &n, &nodes) // the second number is optional
		for range min(nodes, maxNodes-len(cpus)) {
			cpus = append(cpus, min(max(n, 1), maxCPUs))
		}
	}
	return cpus
}
