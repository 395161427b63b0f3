package fleet

import (
	"context"

	"workmanager/ec2"
	"workmanager/jobs"
)

// Tasks provides the program jobs that the fleet (the workers launched on demand) may run: the jobs of
// programs registered with "program add".
type Tasks interface {
	Backlog(ctx context.Context) ([]jobs.ProgramBacklog, error)
	// Enrolled returns the resources of the workers asking for such jobs, by worker name.
	Enrolled() map[string]jobs.Needs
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
	d.Offers = b.tasks.Enrolled()
	d.Programs, err = b.tasks.Backlog(ctx)
	return d, err
}

// Unfit returns why no instance is launched for a program job, or "" if the fleet can run the job
// or is not configured.
func (m *Manager) Unfit(n jobs.Needs) string {
	if m == nil || m.scheduler.Load() == nil {
		return ""
	}
	return m.scheduler.Load().Unfit(n)
}
