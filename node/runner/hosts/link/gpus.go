package link

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"workmanager/node/internal/exec/gpu"
)

// assignGPUs divides a host's GPUs among its slots, and drops the slots that get none. count is Spec.Count.
func (g *Group) assignGPUs(h *Host, count int) error {
	if g.cfg.GPUs == 0 {
		return nil
	}
	slots, total, err := gpu.Divide(h.conn.ctx, g.gpuRunner(h), g.cfg.GPUs)
	if err != nil {
		return &permanentError{fmt.Errorf("--gpus %d: %w", g.cfg.GPUs, err)}
	}
	if why := gpu.ExplainIdle(total, g.cfg.GPUs, h.Slots); why != "" && count == 0 {
		if h.job != nil && h.Slots < len(slots) {
			why += "; request more with Slurm's -c or --mem"
		}
		g.idleGPUNotice.Do(func() { g.pool.Notice(h.Name + " " + why) })
	}
	h.GPUs = slots
	h.Slots = min(h.Slots, len(slots))
	return nil
}

// gpuRunner returns a function that runs commands on h. If the user passes a list of devices (gpu.Variable) to the jobs,
// those commands get that variable too.
// In an allocation, Slurm's list is used instead: other devices belong to other users.
func (g *Group) gpuRunner(h *Host) gpu.Runner {
	i := slices.IndexFunc(g.plan.Env, func(v string) bool { return strings.HasPrefix(v, gpu.Variable+"=") })
	if i < 0 {
		return h.output
	}
	if h.job != nil {
		g.gpuListNotice.Do(func() {
			g.pool.Notice("--env " + gpu.Variable + " is ignored in allocations, where Slurm assigns the devices")
		})
		return h.output
	}
	return func(ctx context.Context, args ...string) (string, error) {
		return h.output(ctx, append([]string{"env", g.plan.Env[i]}, args...)...)
	}
}
