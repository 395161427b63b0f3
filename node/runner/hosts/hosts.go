// Package hosts runs the jobs of a run on other machines, which package link reaches.
//
// A Group adds each host to the run's pool, and stops using those that fail (hosts.go). For each attempt (job.go),
// a Frontend chooses the files to send (transfers.go), and a receiver stages those that come back (receiver.go).
// losses.go decides when the loss of a host counts against a job.
package hosts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/pool"
)

// This file decides what happens when a host joins or fails a job. A machine that is set aside gets no further jobs.

const (
	// hostTick is how often a run checks the state of its hosts.
	hostTick = 100 * time.Millisecond
	// maxMoves is the number of times that a job may move because a host is busy or cannot run it.
	maxMoves = 50
	// maxMachineFailures is the number of consecutive jobs that fail on a machine, but succeed on another, before the
	// machine is set aside.
	maxMachineFailures = 3
)

// Group connects a link.Group with the pool of a run. It implements runner.Hosts and link.Pool.
type Group struct {
	runner.HostRun
	links     *link.Group
	front     Frontend
	transfers *transfers
	resizing  sync.Mutex // serializes calls of resize

	mu              sync.Mutex     // guards the rest
	machineFailures map[string]int // per machine: jobs that failed there since its last success, and then succeeded elsewhere
	outages         outageFilter
	isFaultReported map[string]bool // the machines whose inability to run a job was reported
	// notices buffers messages for the user while the run has no slot. If the run aborts for lack of hosts, they are
	// dropped, because its error says the same.
	notices []string
}

// New returns the hosts of one run. front is nil for "workmanager run".
func New(cfg link.Config, front Frontend) *Group {
	return &Group{links: link.NewGroup(cfg), front: front, machineFailures: map[string]int{}, isFaultReported: map[string]bool{}}
}

func (h *Group) Exports(variable string) bool        { return h.links.Exports(variable) }
func (h *Group) WaitReason() string                  { return h.links.State().Reason }
func (h *Group) NewJob(j *runner.Job) runner.HostJob { return &job{Job: j, group: h} }

// SetSuspended stops or continues the programs on the hosts. h may be nil.
func (h *Group) SetSuspended(isSuspended bool) {
	if h != nil {
		h.links.SetSuspended(isSuspended)
	}
}

func (h *Group) Prepare(r runner.HostRun) error {
	h.HostRun = r
	if h.front == nil {
		h.front = &runFrontend{
			cfg: r.Config, dir: r.Dir, command: r.Command, programs: r.Programs, leftOut: r.LeftOut,
			namedFiles: r.NamedFiles, receipts: r.Receipts, warn: r.Warn,
		}
	}
	r.Pool.SetGrowing(true)
	r.WarnOfGaps(r.Config.Sharing)
	plan, err := h.front.Plan()
	if err == nil {
		h.transfers = newTransfers(r, plan)
	}
	return err
}

// Run keeps the hosts connected until ctx is done. It aborts the run if jobs are waiting and no host can be expected.
func (h *Group) Run(ctx context.Context) {
	disconnected := make(chan struct{})
	go func() {
		defer close(disconnected)
		h.links.Run(ctx, h.transfers.plan, h)
	}()
	for began := time.Now(); ctxtime.Sleep(ctx, hostTick) == nil; {
		state := h.links.State()
		before := h.Pool.Size()
		isStuck := h.Pool.ReleaseIdle(link.ErrReleased)
		h.Pool.SetGrowing(state.IsExpected) // also assigns free slots to waiting jobs
		if h.Pool.Size() != before {
			h.resize()
		}
		if isStuck && state.Err != nil {
			h.mu.Lock()
			h.notices = nil
			h.mu.Unlock()
			h.Abort(state.Err)
		} else if time.Since(began) > time.Second {
			h.flushNotices()
		}
	}
	h.flushNotices()
	<-disconnected
}

func (h *Group) Notice(text string) {
	h.mu.Lock()
	h.notices = append(h.notices, text)
	h.mu.Unlock()
	if h.Pool.Size() > 0 {
		h.flushNotices()
	}
}

func (h *Group) flushNotices() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, text := range h.notices {
		h.Config.Observer.Notice(text)
	}
	h.notices = nil
}

func (h *Group) Add(host *link.Host) {
	if h.Config.Sharing == pool.MaybeShared && !host.IsShared {
		h.WarnOfGaps(pool.NotShared)
	}
	h.Pool.Add(&pool.Machine{Name: host.Name, Host: host, IsShared: host.IsShared, IsAllocation: host.IsAllocation}, host.Slots)
	h.resize()
}

func (h *Group) Remove(host *link.Host) {
	h.Pool.Remove(host)
	h.resize()
}

func (h *Group) Waiting() int { return h.Pool.Waiting(h.Window.Ready()) }

// resize updates the number of slots in the run's Window and Tally.
func (h *Group) resize() {
	h.resizing.Lock()
	defer h.resizing.Unlock()
	machines := h.Pool.Describe()
	// The extra slot lets two jobs wait for a host, so that two Slurm allocations can be pending at once.
	h.Window.SetSlots(runner.CountSlots(machines) + 1)
	h.Tally.SetSlots(machines)
}

// countFailure records a failed attempt, so that the job prefers other machines, and returns the attempt's error.
// That is ErrMoved if the machine lacks a program or has a fault, and another machine may do better.
func (h *Group) countFailure(j *job, err error) error {
	name, host := j.Slot.Name, j.Slot.Host
	f, isFailure := errors.AsType[*exec.Failure](err)
	_, isFault := errors.AsType[*link.FaultError](err)
	if isFailure && host != nil && !j.Slot.IsShared && h.Policy.TracksFiles {
		h.Suggester.Suggest(j.JobSpec, runner.FailureElsewhere{
			Machine: name, Machines: "hosts", Reason: f.Reason, Stderr: jobs.DecodeLog(f.Stderr).Joined(), Sent: h.transfers.sentNames(),
		})
	}
	lacksProgram := isFailure && f.Cause == exec.Missing
	mayBeMachineFault := isFailure || isFault
	if mayBeMachineFault && !slices.Contains(j.Claim.FailedOn, name) {
		j.Claim.FailedOn = append(j.Claim.FailedOn, name)
		cannotRun := isFault || lacksProgram
		h.mu.Lock()
		if cannotRun || h.outages.countsAgainst(name, time.Now()) {
			j.failedMachines = append(j.failedMachines, name)
		}
		h.mu.Unlock()
		if cannotRun && h.tryOtherMachine(j, err) {
			return runner.ErrMoved
		}
	}
	if host != nil && !errors.Is(err, command.ErrTooLarge) {
		return fmt.Errorf("%w (on %s)", err, name)
	}
	return err
}

// tryOtherMachine reports whether a job that its machine cannot run has another machine to try. If so, it
// notifies the user, once per machine.
func (h *Group) tryOtherMachine(j *job, cause error) bool {
	if !h.Pool.HasAlternative(j.Claim.FailedOn) {
		return false
	}
	name := j.Slot.Name
	h.mu.Lock()
	isFirst := !h.isFaultReported[name]
	h.isFaultReported[name] = true
	h.mu.Unlock()
	if isFirst {
		h.Notice(fmt.Sprintf("%s cannot run %s: %v; trying another machine", name, j.Name, cause))
	}
	return true
}

// countSuccess records a successful attempt. It counts the job's earlier failures against the machines in
// j.failedMachines, and sets aside those that reach maxMachineFailures.
func (h *Group) countSuccess(j *job, name string, start time.Time) {
	var setAside []string
	h.mu.Lock()
	delete(h.machineFailures, name)
	h.outages.addSuccess(start)
	for _, other := range j.failedMachines {
		if other == name {
			continue
		}
		h.machineFailures[other]++
		if h.machineFailures[other] >= maxMachineFailures && h.Pool.SetAside(other, link.ErrSetAside) {
			setAside = append(setAside, other)
		}
	}
	h.mu.Unlock()
	h.Tally.Update(func(sum *runner.Summary) {
		if sum.Hosts == nil {
			sum.Hosts = map[string]int{}
		}
		sum.Hosts[name]++
	})
	for _, other := range setAside {
		h.Notice(fmt.Sprintf("%s is set aside: %s failed there and passed elsewhere", other, jobs.Plural(maxMachineFailures, "job")))
		h.resize()
	}
}
