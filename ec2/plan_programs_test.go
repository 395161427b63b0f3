package ec2_test

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
)

// batch simulates jobs of one kind on a scheduler's workers, in steps of one second.
type batch struct {
	*world
	s      *ec2.Scheduler
	shapes ec2.Shapes // the workers' resources; if empty, they ask for no programs

	needs         jobs.Needs
	takes         time.Duration
	queued, ended int64
	running       []registry.RunningJob
	interrupted   int
	busyAt        map[string]time.Time // of registered workers
	given         ec2.Instructions
}

func newBatch(t *testing.T, count int64, takes time.Duration, needs jobs.Needs) *batch {
	cfg := ec2test.Config()
	cfg.Shapes = ec2.Shapes{"c7a.large": {Cores: 2, Memory: 4 << 30, Arch: "amd64"}, "c7i.large": {Cores: 2, Memory: 8 << 30, Arch: "amd64"}}
	b := &batch{world: newWorld(t, 1, ec2test.Options{}), shapes: cfg.Shapes, queued: count, takes: takes, needs: needs, busyAt: map[string]time.Time{}}
	b.s = b.scheduler("a", cfg, ec2.Deps{Backlog: b})
	return b
}

func (b *batch) Demand(context.Context) (ec2.Demand, error) {
	k := registry.ProgramBacklog{Kind: "tool", Run: registry.DefaultExpect, Ended: b.ended, Running: slices.Clone(b.running)}
	if b.queued > 0 {
		k.Queued = []registry.QueuedJobs{{Needs: b.needs, Count: b.queued}}
	}
	if b.ended > 0 {
		k.Run, k.Measured = b.takes, true
	}
	d := ec2.Demand{Programs: []registry.ProgramBacklog{k}, Offers: map[string]jobs.Needs{}}
	for _, i := range b.cloud.Alive() {
		if !b.busyAt[i.ID].IsZero() {
			d.Workers = append(d.Workers, ec2.Worker{Instance: i.ID, Lanes: 16, Rate: 16e6, SeenAt: b.now})
			if has, asks := b.shapes[i.Type]; asks {
				d.Offers[i.ID] = has
			}
		}
	}
	return d, nil
}

func (b *batch) Instruct(_ context.Context, o ec2.Instructions) error { b.given = o; return nil }

func (b *batch) pass(d time.Duration) {
	for range d / time.Second {
		if b.now.Second()%10 == 0 {
			if err := b.s.Step(b.t.Context(), b.now); err != nil {
				b.t.Fatal(err)
			}
		}
		b.now = b.now.Add(time.Second)
		for len(b.running) > 0 && b.now.Sub(b.running[0].Since) >= b.takes {
			b.running, b.ended = b.running[1:], b.ended+1
		}
		for _, i := range b.cloud.Alive() {
			if b.now.Sub(i.LaunchedAt) >= time.Minute {
				b.work(i)
			}
		}
	}
}

func (b *batch) work(i ec2test.Instance) {
	has, own := b.shapes[i.Type], 0
	for _, r := range b.running {
		if r.Worker == i.ID {
			own++
		}
	}
	for ; b.queued > 0 && (own+1)*max(b.needs.Cores, 1) <= has.Cores && int64(own+1)*b.needs.Memory <= has.Memory; own++ {
		b.queued, b.running = b.queued-1, append(b.running, registry.RunningJob{Needs: b.needs, Worker: i.ID, Since: b.now})
	}
	if own > 0 || b.busyAt[i.ID].IsZero() {
		b.busyAt[i.ID] = b.now
	}
	if slices.Contains(b.given.Drain, i.ID) || b.now.Sub(b.busyAt[i.ID]) >= cmp.Or(b.given.Idle[i.ID], 90*time.Second) {
		b.interrupted += own
		b.cloud.Shutdown(i.ID)
	}
}

func TestPrograms_launches(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	for name, c := range map[string]struct {
		count    int64
		takes    time.Duration
		needs    jobs.Needs
		launches int
	}{
		"a few short jobs":           {20, time.Second, jobs.Needs{}, 1},
		"a job longer than a day":    {1, 25 * time.Hour, jobs.Needs{Cores: 2}, 1},
		"long jobs not yet measured": {10, time.Hour, jobs.Needs{}, 5},
		"one machine per job":        {10, time.Hour, jobs.Needs{Cores: 2}, 10},
		"only the second type fits":  {3, time.Hour, jobs.Needs{Memory: 6 << 30}, 3},
	} {
		b := newBatch(t, c.count, c.takes, c.needs)
		b.pass(c.takes + 20*time.Minute)
		if all, left := len(b.cloud.All()), len(b.cloud.Alive()); b.ended != c.count || all != c.launches || left+b.interrupted > 0 {
			t.Errorf("%s: %d jobs ended, %d interrupted; %d launches, want %d; %d instances left", name, b.ended, b.interrupted, all, c.launches, left)
		}
	}
}

func TestPrograms_unfitJobsStopLaunchesAndGiveTheReason(t *testing.T) {
	small := jobs.Needs{Cores: 2, Memory: 1 << 30}
	for why, c := range map[string]struct {
		needs    jobs.Needs
		offered  ec2.Shapes
		launches int
	}{
		"arm64 is needed":          {needs: jobs.Needs{Arch: "arm64"}},
		"3 cores are needed":       {needs: jobs.Needs{Cores: 3}},
		"the largest has 8,192":    {needs: jobs.Needs{Memory: 8<<30 + 1}},
		"only the submitter":       {needs: jobs.Needs{Arch: jobs.NoArch}},
		"the largest has 1,024":    {jobs.Needs{Memory: 2 << 30}, ec2.Shapes{"c7a.large": small, "c7i.large": small}, 2},
		"never asked for programs": {launches: 3},
	} {
		b := newBatch(t, 5, time.Second, c.needs)
		b.shapes = c.offered
		b.pass(time.Hour)
		got := b.s.Decisions(1)[0].Why
		if len(b.cloud.All()) != c.launches || len(b.cloud.Alive()) > 0 || !strings.Contains(got, why) || !strings.Contains(b.s.Unfit(b.now, nil, c.needs), why) {
			t.Errorf("%d launches, want %d; %q, want %q in it", len(b.cloud.All()), c.launches, got, why)
		}
		b.s.Pause(true)
		b.s.Pause(false)
		b.pass(time.Minute)
		if again := len(b.cloud.Alive()) > 0; again != (c.needs == jobs.Needs{}) {
			t.Errorf("%s: tried again after pause and resume: %v", why, again)
		}
	}
}

func TestPrograms_costForecastIsWithinAFifth(t *testing.T) {
	for _, takes := range []time.Duration{time.Second, 10 * time.Second, 5 * time.Minute} {
		b := newBatch(t, 500, takes, jobs.Needs{})
		b.pass(takes + 75*time.Second)
		f := b.s.Fleet(b.now)
		b.pass(3 * time.Hour)
		got, bill := f.Spent+f.Cost, 0.0
		for _, i := range b.cloud.All() {
			bill += ec2test.Config().Prices[i.Type] * i.EndedAt.Sub(i.LaunchedAt).Hours()
		}
		t.Logf("500 jobs of %v: $%.4f forecast, $%.4f billed", takes, got, bill)
		if f.Cost == 0 || math.Abs(bill/got-1) > 0.2 {
			t.Error("the forecast is off by more than a fifth")
		}
	}
}

func TestPrograms_addToTheWorkOfHashJobs(t *testing.T) {
	cfg := ec2test.Config()
	in := ec2.Input{Jobs: 32, Queued: 32, Capped: 32 * 300, Lanes: 16, Boot: time.Minute, Shapes: ec2.Shapes{"c7a.large": {Cores: 2}},
		Programs: []ec2.Program{{ProgramBacklog: registry.ProgramBacklog{Kind: "tool", Run: time.Hour, Queued: []registry.QueuedJobs{{Count: 6}}}}}}
	for k := range cfg.Max {
		in.Slots = append(in.Slots, ec2.Slot{Slot: k})
	}
	if d := ec2.Plan(epoch, cfg, &in); len(d.Actions) != 5 {
		t.Errorf("%s; want 2 launches for the chains and 3 for the programs", d.Why)
	}
}
