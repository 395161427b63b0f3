package ec2sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// This file makes a simulation the ec2.Cloud and the ec2.Backlog of a real scheduler.

// Scheduled returns the rule of an ec2.Scheduler with the limits and the timing of cfg.
func Scheduled(cfg ec2.Config) Rule {
	return Rule{
		Name: fmt.Sprintf("Plan, drain %.0f s", cfg.Drain.Seconds()), First: 0.5, Event: true, Drain: cfg.Drain.Seconds(), packs: true,
		Tick:   cmp.Or(cfg.Interval, cfg.Scaled(10*time.Second)).Seconds(),
		Idle:   cmp.Or(cfg.LongIdle, cfg.Scaled(90*time.Second)).Seconds(),
		decide: func(w *simulation) { w.step(cfg) },
	}
}

func (w *simulation) step(cfg ec2.Config) {
	if w.scheduler == nil {
		cfg.Runs = registry.RunsBoth
		cfg.Types, cfg.Subnets = []string{"sim"}, []ec2.Subnet{{ID: "sim"}}
		cfg.Shapes = ec2.Shapes{"sim": {Cores: w.load.Cores}}
		w.scheduler = ec2.New(cfg, ec2.Deps{Cloud: w, Backlog: w})
	}
	if err := w.scheduler.Step(context.Background(), toTime(w.now)); err != nil {
		panic(err) // the methods below never fail
	}
}

// Instances lists the live instances, and those that have ended since the last call.
func (w *simulation) Instances(context.Context) ([]ec2.Instance, error) {
	list := slices.Grow(w.justEnded, len(w.alive))
	w.justEnded = nil
	for _, m := range w.alive {
		list = append(list, m.Instance)
	}
	return list, nil
}

func (w *simulation) Launch(_ context.Context, r ec2.Request) (ec2.Instance, error) {
	return w.launchInto(r.Slot), nil
}

func (w *simulation) Terminate(_ context.Context, ids []string) error {
	for _, m := range slices.Clone(w.alive) {
		if slices.Contains(ids, m.ID) {
			w.terminate(m)
		}
	}
	return nil
}

func (w *simulation) Instruct(_ context.Context, o ec2.Instructions) error {
	for _, m := range w.alive {
		m.idleTimeout = w.rule.Idle
		if timeout, ok := o.Idle[m.ID]; ok {
			m.idleTimeout = timeout.Seconds()
		}

		if m.isDraining || !slices.Contains(o.Drain, m.ID) {
			continue
		}

		m.isDraining = true
		var grace float64
		if len(m.running) > 0 && !w.load.isHash() {
			grace = drainGrace
		}
		w.after(grace, func() { w.terminate(m) })
	}

	return nil
}

func (w *simulation) Demand(context.Context) (ec2.Demand, error) {
	d := ec2.Demand{Offers: map[string]jobs.Needs{}}
	if w.load.isHash() {
		w.openSizes = w.queuedSizes
		d.Open, d.Arrived = &w.openSizes, w.arrived
		d.Queued = int64(w.queue.Len())
	} else {
		d.Programs = w.programBacklog()
	}
	if w.load.Handlers {
		d.Handlers = registry.Programs{handler}
	}

	lanes := cmp.Or(w.load.lanes, Lanes)
	for _, m := range w.alive {
		if !m.isBooted {
			continue
		}

		x := ec2.Worker{Instance: m.ID, Lanes: lanes, Rate: float64(lanes) * scale, SeenAt: toTime(w.now)}
		x.Leased, x.LeasedAt = !m.leasedAt.IsZero(), m.leasedAt
		if w.load.isHash() {
			x.Leases = len(m.running)
			for _, c := range m.running {
				left := max(c.began+c.remaining-w.now, 0) * scale
				x.Remaining += left
				d.Open.Add(uint64(left))
			}
		}

		d.Workers = append(d.Workers, x)
		d.Offers[m.ID] = jobs.Needs{Cores: w.load.Cores}
	}

	return d, nil
}
