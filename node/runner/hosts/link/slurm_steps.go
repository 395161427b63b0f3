package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/lazyregexp"
)

// This file gets hosts from the allocation in which the login shell runs.

// maxNodes bounds the nodes of an allocation.
const maxNodes = 10_000

// allocatedNode describes the resources that an allocation has on one node.
type allocatedNode struct {
	index      int // position in the allocation, from 0
	cpus, gpus int // gpus is the number of GPUs that a step must request; 0 if it need not request any
}

// provideStepHosts starts one step on each node of the allocation.
func (g *Group) provideStepHosts(s *source, login *Host) error {
	if g.cfg.Slurm.Args != "" {
		g.pool.Notice("--slurm-args is ignored inside an allocation; add --slurm-new to request new allocations")
	}

	nodes := g.listNodes(login)
	var steps []*source
	for i := range nodes {
		steps = append(steps, &source{name: fmt.Sprintf("node %d of the allocation", i+1), state: connecting, reason: "starting a step"})
	}

	g.update(func() {
		g.sources = append(g.sources, steps...)
		s.state = ended // the steps provide the hosts
	})
	defer g.update(func() {
		g.sources = slices.DeleteFunc(g.sources, func(s *source) bool { return slices.Contains(steps, s) })
	})

	var connectLoops sync.WaitGroup
	for i, step := range steps {
		connectLoops.Go(func() {
			g.keepConnected(login.conn.ctx, step, func(onUp func()) error { return g.runStep(step, login, nodes[i], onUp) })
		})
	}
	connectLoops.Wait()

	if login.IsClosed() {
		return login.reason()
	}
	for _, step := range steps { // no lock: the goroutines that set the reasons have returned
		if step.reason != ErrReleased.Error() {
			return &permanentError{fmt.Errorf("no node of the allocation is left; %s: %s", step.name, step.reason)}
		}
	}
	return &permanentError{errors.New("the remaining time of the allocation is too short for a job")}
}

// runStep runs one step to its end, and returns the reason.
func (g *Group) runStep(s *source, login *Host, node allocatedNode, onUp func()) error {
	h, err := g.startStep(s, login, node)
	if err != nil {
		return err
	}
	defer g.track(h)()
	h.Name = nodeName(h.info.Hostname)
	h.info.CPUs = node.cpus
	if node.gpus > 0 {
		out, _ := h.output(h.conn.ctx, "printenv", "SLURM_GPUS_ON_NODE") // fails without GPUs
		if usable, _ := strconv.Atoi(strings.TrimSpace(out)); usable < node.gpus && !h.IsClosed() {
			g.pool.Notice(fmt.Sprintf("%s: Slurm gives the step only %d of the allocation's %d GPUs there, so the others are unused; allocate them with --gres=gpu:%[3]d", h.Name, usable, node.gpus))
		}
	}
	return g.addSlurmHost(h, login, onUp)
}

// startStep connects to a new step, and retries transient refusals.
func (g *Group) startStep(s *source, login *Host, node allocatedNode) (*Host, error) {
	ctx := login.conn.ctx
	var failed failedRequests
	for {
		srun := login.spawn(stepCommand(node)...)
		h, err := connect(ctx, srun, g.cfg.Version, func(bool) {})
		if err == nil || isPermanent(err) {
			return h, err
		}

		r := parseRefusal(srun.stderr())
		switch {
		case r == nil:
			return nil, err
		case node.gpus > 0 && strings.Contains(r.reason, "(gres)"):
			node.gpus = 0 // Slurm has refused the GPUs, so try again without requesting any, and get its default
			continue
		case r.kind != transientRefusal:
			return nil, r
		}

		if notice := failed.add(r, time.Now()); notice != "" {
			g.pool.Notice(s.name + ": " + notice)
		}
		if failed.final != nil {
			return nil, &permanentError{failed.final}
		}

		if err := ctxtime.Sleep(ctx, time.Until(failed.notBefore)); err != nil {
			return nil, err
		}
	}
}

// listNodes returns the nodes of the allocation.
func (g *Group) listNodes(login *Host) (nodes []allocatedNode) {
	gpus, err := countNodeGPUs(login)
	if err != nil && !login.IsClosed() {
		g.pool.Notice(fmt.Sprintf("cannot list the GPUs of the allocation, so some may be unused: %v", err))
	}
	for i, cpus := range parseNodeCPUs(login.info.AllocatedCPUs) {
		node := allocatedNode{index: i, cpus: cpus}
		if i < len(gpus) {
			node.gpus = gpus[i]
		}
		nodes = append(nodes, node)
	}
	return nodes
}

// detailsScript prints the details of the allocation if its GPUs were requested with an option other than --gres. Otherwise
// it prints nothing: a step inherits --gres, and so need not request GPUs.
const detailsScript = `test -z "$SLURM_GPUS$SLURM_GPUS_PER_TASK$SLURM_GPUS_PER_SOCKET$SLURM_NTASKS_PER_GPU" || scontrol --details show job "$SLURM_JOB_ID"`

var (
	nodeDetails = lazyregexp.New(`(?m)^\s+Nodes=(\S+) CPU_IDs=.* GRES=(.*)$`)
	gpuCount    = lazyregexp.New(`(?:^|,)gpu(?::[^:(,]+)?:(\d+)`)
)

// countNodeGPUs returns the GPUs that a step must request on each node of the allocation, or nil.
func countNodeGPUs(login *Host) (gpus []int, _ error) {
	ctx, cancel := context.WithTimeout(login.conn.ctx, time.Minute)
	defer cancel()

	details, err := login.output(ctx, "/bin/sh", "-c", detailsScript)
	if err != nil {
		return nil, err
	}

	for _, m := range nodeDetails.Compiled().FindAllStringSubmatch(details, maxNodes) {
		names, err := login.output(ctx, "scontrol", "show", "hostnames", m[1])
		if err != nil {
			return nil, err
		}
		for range strings.FieldsSeq(names) {
			gpus = append(gpus, parseGPUs(m[2]))
		}
	}

	if details != "" && gpus == nil {
		return nil, errors.New("scontrol shows no GRES for the nodes")
	}
	return gpus, nil
}

// parseGPUs returns the number of GPUs in a list such as "gpu:a100:2(IDX:0-1),nvme:1".
func parseGPUs(gres string) (total int) {
	for _, m := range gpuCount.Compiled().FindAllStringSubmatch(gres, -1) {
		n, _ := strconv.Atoi(m[1]) // the pattern matches only digits
		total += n
	}
	return total
}

// parseNodeCPUs returns the CPUs of each node from SLURM_JOB_CPUS_PER_NODE, as in "72(x2),36".
func parseNodeCPUs(text string) (cpus []int) {
	for field := range strings.SplitSeq(text, ",") {
		n, nodes := 0, 1
		_, _ = fmt.Sscanf(field, "%d(x%d)", &n, &nodes) // the second number is optional
		for range min(nodes, maxNodes-len(cpus)) {
			cpus = append(cpus, min(max(n, 1), maxCPUs))
		}
	}
	return cpus
}
