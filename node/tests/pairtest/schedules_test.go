package pairtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
)

// Guarantee: cron.
func TestPrograms_schedules(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, s := range scheduleScenarios {
		t.Run(s.name, func(t *testing.T) { runScenarios(t, []scenario{s}) })
	}
}

// The virtual time starts at midnight.
var scheduleScenarios = []scenario{
	{name: "a node with a long catch-up submits no slot of a removed schedule", run: func(p *virtualPair) {
		p.x.setHourly("old")
		p.y.crash()
		p.x.submitLargeRows(160)
		p.must(p.x.removeHourly())
		p.x.setClock(time.Hour)
		p.y.setClock(time.Hour)
		p.x.blockResponses(feedRoute)
		p.y.start()
		for range 30 {
			p.sleep(400 * time.Millisecond)
			p.x.releaseFeedWrite()
			p.require(p.y.store.Kind(hourlyKind).Queued == 0, "%s submitted a slot during its catch-up", p.y)
		}
		_, err := p.y.tasks.Cron.Get(p.ctx, "", "unknown")
		p.require(isStaleError(err), "a schedule that %s lacks gave %v", p.y, err)
		p.requireHourly("")
		p.requireSlotLabels("")
	}},

	{name: "a full node refuses changes, and answers no 404", run: func(p *virtualPair) {
		p.x.setHourly("old")
		p.y.setShort(true)
		p.x.setHourly("new")
		p.x.putSchedule("other", hourlySpec("other"))
		p.sleep(noticeTime)

		err := p.y.removeHourly()
		p.require(jobs.CodeOf(err) == jobs.CodeDiskFull, "a removal returned %v", err)
		_, _, err = p.y.tasks.Cron.Set(p.ctx, "", "hourly", hourlySpec("old"))
		p.require(jobs.CodeOf(err) == jobs.CodeDiskFull, "a change returned %v", err)
		_, err = p.y.tasks.Cron.Get(p.ctx, "", "other")
		p.require(isStaleError(err), "a schedule that only the peer has gave %v", err)
		_, err = p.y.tasks.Cron.Remove(p.ctx, "", "unknown")
		p.require(isStaleError(err), "the removal of an unknown schedule returned %v", err)
		p.requireHourly("new")
	}},

	{name: "changes during a catch-up win over versions from a clock that was ahead", run: func(p *virtualPair) {
		p.x.setHourly("old")
		p.x.addReportVersion("1")
		p.y.crash()
		p.await("the peer has noticed the crash", func() bool { return !p.x.pair.Connected() }) // or it would suspect a twin
		p.x.addReportVersion("2")
		p.x.setClock(50 * time.Second)
		p.x.setHourly("new")
		p.x.putSchedule("other", hourlySpec("other"))
		p.x.setClock(0)
		p.x.submitLargeRows(40)
		p.x.blockResponses(feedRoute)
		p.y.start()
		p.sleep(100 * time.Millisecond)
		p.x.releaseFeedWrite()
		p.require(p.y.pair.Connected(), "%s cannot ask its peer", p.y)

		p.y.setHourly("old")
		p.y.putSchedule("report", cron.Spec{Cron: "@daily", Zone: "UTC", Kind: "report@2"})
		_, err := p.y.tasks.Cron.Remove(p.ctx, "", "other")
		p.must(err)
		p.require(p.y.pair.Behind() != nil, "%s caught up too early for this test", p.y)
		p.requireHourly("old")
		_, err = p.x.tasks.Cron.Get(p.ctx, "", "other")
		p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "the removed schedule gave %v", err)
	}},

	{name: "in a partition the later change wins, also at the slower clock", run: func(p *virtualPair) {
		p.x.setClock(30 * time.Second)
		p.x.setHourly("old")
		p.sleep(time.Second) // a heartbeat reports the clock
		p.partition()
		p.x.setHourly("new")
		p.sleep(3 * time.Second)
		p.y.setHourly("old")
		p.requireHourly("old")
	}},

	{name: "a node whose peer is down removes a schedule that it has never seen", run: func(p *virtualPair) {
		p.x.putSchedule("other", hourlySpec("other")) // the nodes learn that both have schedules
		p.y.crash()
		p.x.setHourly("old")
		p.x.crash()
		p.y.start()
		p.sleep(3 * time.Second)
		p.must(p.y.removeHourly())
		p.x.start()
		p.requireHourly("")
		err := p.y.removeHourly()
		p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "a second removal returned %v", err)
	}},

	{name: "an unchanged schedule is not written, also beside a release without the query", run: func(p *virtualPair) {
		p.y.pair.HandleQuery("schedule", nil)
		p.x.setHourly("old")
		for _, n := range p.nodes() {
			version := n.store.Registry.RegistryVersion()
			n.setHourly("old")
			p.require(n.store.Registry.RegistryVersion() == version, "%s wrote an unchanged schedule", n)
			_, err := n.tasks.Cron.Remove(p.ctx, "", "unknown")
			p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "the removal of an unknown schedule at %s returned %v", n, err)
		}
	}},

	{name: "a change just after a slot leaves it to the old version, also if the peer's clock has not reached it", run: func(p *virtualPair) {
		p.x.setHourly("old")
		p.sleep(time.Second)
		p.x.setClock(time.Hour)
		p.y.setClock(time.Hour - 10*time.Second)
		p.x.setHourly("new")
		p.x.crash()
		p.sleep(12 * time.Second)
		p.x.start()
		p.requireHourly("new")
		p.requireSlotLabels("old")
	}},

	{name: "a schedule from a clock that was ahead runs once that clock is right", run: func(p *virtualPair) {
		const year = 365 * 24 * time.Hour
		p.x.setClock(year)
		p.sleep(time.Second)
		p.x.setHourly("old")
		p.sleep(2 * time.Second)
		p.requireSlotLabels("")
		p.x.setClock(0)
		p.sleep(2 * time.Second)
		p.x.setClock(time.Hour)
		p.y.setClock(time.Hour)
		p.requireHourly("old")
		p.requireSlotLabels("old")
	}},
}

const hourlyKind = "hourly"

func hourlySpec(label string) cron.Spec {
	return cron.Spec{Cron: "@hourly", Zone: "UTC", CatchUp: cron.DefaultCatchUp, Kind: hourlyKind, Label: label}
}

func (n *virtualNode) setHourly(label string) { n.putSchedule("hourly", hourlySpec(label)) }

func (n *virtualNode) putSchedule(name string, spec cron.Spec) {
	n.p.logf("set schedule %s at %s, with the label %q", name, n, spec.Label)
	_, _, err := n.tasks.Cron.Set(n.p.ctx, "", name, spec)
	n.p.must(err)
}

func (n *virtualNode) addReportVersion(version string) {
	program := registry.Program{ID: jobs.KeyID("", "report", version), Name: "report", Version: version, Command: []string{"true"}}
	_, _, err := n.tasks.Registrar.AddProgram(n.p.ctx, program, nil)
	n.p.must(err)
}

func (n *virtualNode) removeHourly() error {
	n.p.logf("remove the schedule at %s", n)
	_, err := n.tasks.Cron.Remove(n.p.ctx, "", "hourly")
	return err
}

// requireHourly ends all faults, and checks the schedule's label at both nodes. "" stands for no schedule.
func (p *virtualPair) requireHourly(label string) {
	p.settle()
	p.sleep(2 * time.Second)
	for _, n := range p.nodes() {
		s, err := n.tasks.Cron.Get(p.ctx, "", "hourly")
		if jobs.CodeOf(err) != jobs.CodeNotFound {
			p.must(err)
		}
		p.require(s.Label == label, "the schedule at %s has the label %q, want %q", n, s.Label, label)
	}
}

// requireSlotLabels runs the schedule's jobs, and checks their labels.
func (p *virtualPair) requireSlotLabels(want string) {
	var labels []string
	for {
		l, err := p.x.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: hourlyKind, TTL: time.Hour})
		p.must(err)
		if l == nil {
			break
		}
		labels = append(labels, l.Task.Tags.Label)
		p.must(p.x.endLease(*l))
	}
	got := strings.Join(labels, " ")
	p.require(got == want, "the slots have the labels %q, want %q", got, want)
}

// submitLargeRows adds about 4 KB to the feed for each job.
func (n *virtualNode) submitLargeRows(count int) {
	action := jobs.Action{Kind: "backlog", Args: []jobs.Arg{jobs.Arg(strings.Repeat("x", 4000))}}
	batch := make([]jobs.TaskSpec, count)
	for i := range batch {
		batch[i] = jobs.TaskSpec{ID: jobs.KeyID("", "backlog", fmt.Sprint(i)), Action: action}
	}
	_, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckDefault)
	n.p.must(err)
}

// releaseFeedWrite lets one write, of at most 16 KiB, pass blockResponses(feedRoute).
func (n *virtualNode) releaseFeedWrite() {
	n.mu.Lock()
	blocked := n.responses[feedRoute]
	n.mu.Unlock()
	select {
	case blocked <- struct{}{}:
	default:
	}
	n.p.sleep(0)
}
