package ec2

import (
	"fmt"
	"strings"
	"time"

	"workmanager/jobs"
)

// This file explains a scaling decision to operators.

func (p *planner) explain() {
	var parts []string
	counts := map[Verb]int{}
	for _, a := range p.out.Actions {
		counts[a.Do]++
	}
	for _, v := range []Verb{Launch, Drain, Terminate} {
		if counts[v] > 0 {
			parts = append(parts, fmt.Sprintf("%s %d", v, counts[v]))
		}
	}
	actions := strings.Join(parts, ", ")
	if actions == "" {
		actions = "no change"
	}
	var why string
	switch {
	case len(p.out.Kinds) > 0:
		why = p.whyPrograms()
	case p.in.Jobs == 0 && p.in.Rate == 0:
		why = "nothing is queued or running"
	case p.out.Work > p.out.Capacity:
		why = p.whyLaunch()
	default:
		why = p.whyNoChange()
	}
	p.out.Why = actions + ": " + strings.Join(append([]string{why}, p.reasons...), "; ")
}

// whyNoChange explains why the current workers suffice.
func (p *planner) whyNoChange() string {
	boot, since := 0, time.Duration(0)
	for _, m := range p.active {
		if m.Worker == nil {
			boot, since = boot+1, max(since, p.now.Sub(m.LaunchedAt))
		}
	}
	why := p.describeNeed("the backlog")
	if boot > 0 {
		why += "; waiting for " + jobs.Plural(boot, "booting worker")
	}
	if boot > 0 && since > p.in.Boot {
		why += fmt.Sprintf("; one has not registered since its launch %s ago, and is terminated after %s", seconds(since), seconds(p.cfg.Scaled(registerLimit)))
	}
	return why
}

func seconds(d time.Duration) string { return d.Round(time.Second).String() }

func (p *planner) whyLaunch() string {
	if p.programs.extraLaunchReason != "" {
		return p.programs.extraLaunchReason
	}
	if p.programs.queued > 0 {
		return p.whyPrograms()
	}
	if p.out.Work <= p.out.Capacity {
		return fmt.Sprintf("--min-workers is %d", p.cfg.Min)
	}
	return p.describeNeed("the backlog")
}

// describeNeed states Decision.Want, with backlog as the subject.
func (p *planner) describeNeed(backlog string) string {
	if p.in.Rate > 0 {
		backlog += ", with the jobs that are expected,"
	}
	return backlog + " needs " + jobs.Plural(p.out.Want, "worker")
}
