package fleet

import (
	"context"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// Tasks provides the program jobs that the fleet may run: the jobs of programs registered with "program add".
type Tasks interface {
	Backlog(ctx context.Context) ([]registry.ProgramBacklog, error)
	Programs(ctx context.Context) (registry.Programs, error)
	// HandlerProblem returns why no worker may run a handler program, or "".
	HandlerProblem(p *registry.Program) string
	// Enrolled returns the resources of the workers that request jobs of registered programs, by worker name.
	Enrolled() map[string]jobs.Needs
	// SetAsideErrors maps the workers that are set aside to their last errors, which are "" if unknown.
	SetAsideErrors(ctx context.Context) map[string]string
	// Forget stops counting a worker as present, until its next request.
	Forget(worker string)
}

// backlog combines the demand of hash jobs and program jobs.
type backlog struct {
	ec2.Backlog
	tasks Tasks
}

func (b backlog) Demand(ctx context.Context) (ec2.Demand, error) {
	d, err := b.Backlog.Demand(ctx)
	if err != nil || b.tasks == nil {
		return d, err
	}
	programs, err := b.tasks.Programs(ctx)
	if err != nil {
		return d, err
	}
	d.Handlers, d.Offers = programs.Handlers(), b.tasks.Enrolled()
	d.Programs, err = b.tasks.Backlog(ctx)
	return d, err
}

// Unfit returns why no instance is launched for a program job, or "" if the fleet can run the job
// or is not configured. See ec2.Scheduler.Unfit.
func (m *Manager) Unfit(handler *registry.Program, n jobs.Needs) string {
	if m == nil || m.scheduler.Load() == nil {
		return ""
	}
	if handler != nil {
		if why := m.Tasks.HandlerProblem(handler); why != "" {
			return why
		}
	}
	return m.scheduler.Load().Unfit(m.Now(), handler, n)
}

// Stall returns why the fleet launches nothing for due jobs. See ec2.Scheduler.Stall.
func (m *Manager) Stall() ec2.Stall {
	if m == nil || m.scheduler.Load() == nil {
		return ec2.Stall{}
	}
	return m.scheduler.Load().Stall(m.Now())
}

// ReportSpotNotice reports to the scheduler that a worker's instance is about to end.
func (m *Manager) ReportSpotNotice(worker string) {
	if m != nil && m.scheduler.Load() != nil {
		m.scheduler.Load().ReportSpotNotice(worker)
	}
}
