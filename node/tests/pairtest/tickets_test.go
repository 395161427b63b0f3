package pairtest

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// This file tests that a lease is the right to one attempt of one action. Its jobs get a different input
// at each node, and the right output of a job is a copy of its input.

const attemptTimeout = 5 * time.Second

// heldTicket is a worker's record of a lease.
type heldTicket struct {
	id     jobs.ID
	ticket string
	input  []byte
	action jobs.Value

	attempt int
	// isForgotten means that a restore has taken the job back to an earlier attempt. The ticket then looks like one that
	// is not replicated yet, and is valid whenever the job is open.
	isForgotten bool

	// These have the stores that ended the lease. A store is known by its key, which a new disk changes.
	refusedBy, givenBackTo map[string]bool
}

func (n *virtualNode) storeKey() string { return string(n.store.Leases.TicketKeys()[0]) }

// submitCopy submits a job whose kind is its idempotency key.
func (n *virtualNode) submitCopy(key string, input []byte) error {
	defer synctest.Wait()
	upload, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(input))
	if err != nil {
		return err
	}
	defer upload.Release()
	order := jobs.TaskSpec{ID: jobs.KeyID("", "", key), Action: jobs.Action{Kind: key}, Input: upload, Retries: 1, Needs: jobs.Needs{Timeout: attemptTimeout}}
	_, err = single(n.tasks.Dispatcher.Submit(n.p.ctx, []jobs.TaskSpec{order}, jobs.AckDefault))
	n.p.logf("submit %s with input %s at %s: %v", key, input, n, err)
	return err
}

// leaseCopy leases the job of a key. It returns nil if the node gives no lease.
func (n *virtualNode) leaseCopy(key string, ttl time.Duration) *heldTicket {
	defer synctest.Wait()
	l, _ := n.tasks.Dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: key, Worker: "w", TTL: ttl, EnforceTimeout: true})
	if l == nil {
		return nil
	}
	input, err := readBlob(n.tasks.Blobs.Input(n.p.ctx, l.Job.ID))
	n.p.must(err)
	n.p.logf("lease %s with input %s at %s: attempt %d, ticket %s", key, input, n, l.Task.Attempt, l.Ticket[len(l.Ticket)-4:])
	return &heldTicket{id: l.Job.ID, ticket: l.Ticket, input: input, action: l.Job.V1, attempt: l.Task.Attempt, refusedBy: map[string]bool{}, givenBackTo: map[string]bool{}}
}

// ticketCall is a request with a ticket.
type ticketCall string

const (
	callRead    ticketCall = "read"
	callRenew   ticketCall = "renew"
	callStderr  ticketCall = "stderr"
	callRelease ticketCall = "release"
	callSnooze  ticketCall = "snooze"
	callFail    ticketCall = "fail"
	callOutput  ticketCall = "output"
)

var ticketCalls = []ticketCall{callRead, callRenew, callStderr, callRelease, callSnooze, callFail, callOutput}

// send makes a request with a ticket, and checks what an accepted request shows.
func (n *virtualNode) send(h *heldTicket, call ticketCall) error {
	defer synctest.Wait()
	p := n.p
	report := jobs.TaskReport{Ticket: h.ticket, Stderr: p.newBlob(8)}
	switch call {
	case callRead:
		l, err := n.tasks.Dispatcher.Leased(p.ctx, h.ticket)
		p.require(err != nil || l.Job.V1 == h.action, "%s shows another action to a lease", n)
		return err
	case callRenew:
		l, err := n.tasks.Dispatcher.Renew(p.ctx, h.ticket, leaseTTL, -1)
		p.require(err != nil || l.Job.V1 == h.action && !l.Task.TimeoutAt.IsZero(), "%s renewed a lease without its action or its timeout", n)
		return err
	case callRelease:
		report.Back = true
	case callSnooze:
		report.Back, report.RetryAfter = true, time.Second
	case callFail:
		report.Error = "exit status 1"
	case callOutput:
		output, err := n.tasks.Blobs.Receive(p.ctx, bytes.NewReader(h.input))
		if err != nil {
			return err
		}
		defer output.Release()
		report.Output = output
	}
	out, err := single(n.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{report}))
	p.require(err != nil || out.Job.V1 == h.action, "%s accepted a report for another action", n)
	if stderr, _ := readBlob(n.tasks.Blobs.Messages(p.ctx, h.id)); err != nil || out.Existed {
		p.require(!bytes.Equal(stderr, report.Stderr), "%s stored the stderr of a report that it did not use", n)
	}
	return err
}

// use is send, checked against what n has answered before.
func (n *virtualNode) use(h *heldTicket, call ticketCall) error {
	p, key := n.p, n.storeKey()
	row, _, err := n.store.Job(p.ctx, h.id)
	p.must(err)
	err = n.send(h, call)
	p.logf("%s with ticket %s at %s: %v", call, h.ticket[len(h.ticket)-4:], n, err)
	code := jobs.CodeOf(err)
	p.require(err == nil || code != jobs.CodeInternal, "internal error: %v", err)
	switch {
	case h.givenBackTo[key]:
		p.require(err != nil, "%s accepted a lease that was given back", n)
	case call == callOutput:
		isOwnJob := row.V1 == h.action && row.Rank != jobs.Cancelled
		p.require(err == nil || code != jobs.CodeLeaseEnded || !isOwnJob || len(h.givenBackTo) > 0, "%s refused a late output", n)
	case h.refusedBy[key] && !h.isForgotten:
		p.require(err != nil, "%s accepted a lease that it had called ended", n)
	}
	switch {
	case err != nil && code == jobs.CodeLeaseEnded:
		h.refusedBy[key] = true
	case err == nil && slices.Contains([]ticketCall{callRelease, callSnooze, callFail}, call):
		h.givenBackTo[key] = true
	}
	return err
}

// ticketWalk has the jobs and tickets of a randomWalk's ticket steps.
type ticketWalk struct {
	keys []string
	held []*heldTicket
}

// ticketStep submits, leases or retries a job, or uses a ticket at n.
func (w *randomWalk) ticketStep(n *virtualNode) {
	t := &w.ticketWalk
	if len(t.keys) == 0 || w.rng.IntN(12) == 0 {
		w.submitToBoth()
		return
	}
	key := pick(w.rng, t.keys[max(len(t.keys)-2, 0):]...)
	switch step := w.rng.IntN(16); {
	case step == 0:
		_, err := single(n.queue.Retry(w.ctx, []jobs.ID{jobs.KeyID("", "", key)}, jobs.AckDefault))
		w.logf("retry %s at %s: %v", key, n, err)
	case step < 5 || len(t.held) == 0:
		w.hold(n.leaseCopy(key, leaseTTL))
	default:
		call := pick(w.rng, ticketCalls...)
		if w.rng.IntN(2) == 0 { // most leases should last for a while
			call = pick(w.rng, callRead, callRenew)
		}
		_ = n.use(pick(w.rng, t.held[max(len(t.held)-4, 0):]...), call)
	}
}

// submitToBoth sends one key to both nodes, with different inputs, and mostly while they are apart.
func (w *randomWalk) submitToBoth() {
	key := fmt.Sprint("copy", len(w.ticketWalk.keys))
	w.ticketWalk.keys = append(w.ticketWalk.keys, key)
	if w.rng.IntN(4) > 0 {
		w.partition()
	}
	for _, n := range w.nodes() {
		if n.submitCopy(key, w.newBlob(4)) == nil && w.rng.IntN(4) > 0 {
			w.hold(n.leaseCopy(key, leaseTTL))
		}
	}
}

func (w *randomWalk) hold(h *heldTicket) {
	if h != nil {
		w.ticketWalk.held = append(w.ticketWalk.held, h)
	}
}

// forgetRefusals records that n has gone back to an earlier state of its disk.
func (t *ticketWalk) forgetRefusals(n *virtualNode) {
	for _, h := range t.held {
		tasks, err := n.store.TaskTable.Tasks(n.p.ctx, []jobs.ID{h.id})
		n.p.must(err)
		if task, found := tasks[h.id]; found && task.Attempt < h.attempt {
			h.isForgotten = true
		}
		delete(h.refusedBy, n.storeKey())
		if h.givenBackTo[n.storeKey()] {
			h.givenBackTo[n.storeKey()] = false
		}
	}
}

// finishTickets checks, once faults have stopped, that every worker gets a final answer, and that every
// job ends with the output of its own input.
func (w *randomWalk) finishTickets() {
	w.settle()
	for _, h := range w.ticketWalk.held {
		n := pick(w.rng, w.nodes()...)
		err := n.use(h, pick(w.rng, callRenew, callOutput))
		w.require(jobs.CodeOf(err) != jobs.CodeUnavailable, "a worker is told to try again for ever: %v", err)
	}
	for _, key := range w.ticketWalk.keys {
		w.finishCopy(key)
	}
}

// finishCopy runs the job of a key if it is open, and checks its output at both nodes.
func (p *virtualPair) finishCopy(key string) {
	id := jobs.KeyID("", "", key)
	for _, n := range p.nodes() {
		var row jobs.Job
		p.await(key+" ends", func() bool {
			if h := n.leaseCopy(key, leaseTTL); h != nil {
				p.must(n.use(h, callOutput))
			}
			row, _, _ = n.store.Job(p.ctx, id)
			return !isOpen(row)
		})
		if row.Rank != jobs.Completed || row.Expired {
			continue
		}
		action, err := jobs.Action{Kind: key, Input: row.Result.String()}.Encode()
		p.must(err)
		p.require(blobSum(action) == row.V1, "%s has the output of another input at %s", key, n)
	}
}

// Guarantee: leases.
func TestPrograms_ticketsSeeded(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := 1; seed <= pairSeeds(tier.Repeats(1, 30)); seed++ {
		if err := runVirtualPair(t, seed, func(p *virtualPair) {
			w := randomWalk{virtualPair: p}
			for range 120 {
				if n := pick(p.rng, p.nodes()...); p.rng.IntN(6) == 0 {
					w.fault(n)
				} else {
					w.ticketStep(n)
				}
			}
			w.finishTickets()
		}); err != nil {
			t.Error(err)
		}
	}
}

// Guarantee: leases.
func TestPrograms_tickets(t *testing.T) {
	t.Parallel()
	runScenarios(t, ticketScenarios)
}

// leaseConflict gives a key a different input at each node, and leases both. It returns the lease whose
// action the merge will keep, the other lease, and the node that granted the other.
func (p *virtualPair) leaseConflict(key string) (kept, dropped *heldTicket, loser *virtualNode) {
	p.partition()
	var held []*heldTicket
	for _, n := range p.nodes() {
		p.must(n.submitCopy(key, p.newBlob(4)))
		held = append(held, n.leaseCopy(key, time.Minute))
	}
	if bytes.Compare(held[0].action[:], held[1].action[:]) < 0 {
		return held[0], held[1], p.y
	}
	return held[1], held[0], p.x
}

// restartWithClock restarts n with a clock that differs from the true time by offset, and settles.
func (n *virtualNode) restartWithClock(offset time.Duration) {
	n.crash()
	n.setClock(offset)
	n.start()
	n.p.settle()
}

func (p *virtualPair) wantCode(err error, want jobs.Code) {
	p.require(err != nil && jobs.CodeOf(err) == want, "got %v, want %s", err, want)
}

var ticketScenarios = []scenario{
	{name: "the lease of a dropped input does nothing", run: func(p *virtualPair) {
		kept, dropped, loser := p.leaseConflict("pay")
		p.wantCode(loser.use(kept, callOutput), jobs.CodeUnavailable)
		p.wantCode(loser.peer.use(dropped, callOutput), jobs.CodeLeaseEnded)
		p.settle()
		for _, call := range ticketCalls {
			for _, n := range p.nodes() {
				p.wantCode(n.use(dropped, call), jobs.CodeLeaseEnded)
			}
		}
		p.must(loser.use(kept, callOutput))
		p.finishCopy("pay")
	}},

	{name: "an adopted lease keeps its timeout", run: func(p *virtualPair) {
		for i, skew := range []time.Duration{0, time.Hour, -time.Hour} {
			key := fmt.Sprint("slow", i)
			p.x.restartWithClock(skew)
			p.must(p.x.submitCopy(key, p.newBlob(4)))
			p.partition()
			h := p.x.leaseCopy(key, leaseTTL)
			p.sleep(attemptTimeout - time.Second)
			p.must(p.y.use(h, callRenew))
			p.sleep(attemptTimeout - time.Second) // a delayed message makes the measured skew lenient
			p.wantCode(p.y.use(h, callRenew), jobs.CodeLeaseEnded)
			p.must(p.y.use(h, callOutput))
		}
		p.x.restartWithClock(0)
	}},

	{name: "a lease that is given back does not void the peer's lease of the same attempt", run: func(p *virtualPair) {
		p.must(p.x.submitCopy("twice", p.newBlob(4)))
		p.partition()
		atX, atY := p.x.leaseCopy("twice", time.Minute), p.y.leaseCopy("twice", time.Minute)
		p.must(p.x.use(atX, callRelease))
		p.settle()
		p.wantCode(p.y.use(atX, callOutput), jobs.CodeLeaseEnded)
		p.must(p.x.use(atY, callOutput))
	}},

	{name: "the lease of a job that was lost with a disk ends", run: func(p *virtualPair) {
		p.partition()
		p.must(p.x.submitCopy("lost", p.newBlob(4)))
		h := p.x.leaseCopy("lost", leaseTTL)
		p.wantCode(p.y.use(h, callOutput), jobs.CodeUnavailable)
		p.x.replaceDisk()
		p.settle()
		p.wantCode(p.y.use(h, callOutput), jobs.CodeLeaseEnded)
	}},
}
