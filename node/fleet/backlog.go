package fleet

import (
	"context"

	"workmanager/ec2"
	"workmanager/jobs"
)

// Tasks has the jobs of registered programs.
type Tasks interface {
	Backlog(ctx context.Context) ([]jobs.ProgramBacklog, error)
	// Enrolled returns what the workers have that ask for them, by name.
	Enrolled() map[string]jobs.Needs
}

// backlog is the chains and the programs.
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

// Unfit says why nothing is launched for a job of a registered program, "" if something is or
// there is no fleet.
func (m *Manager) Unfit(n jobs.Needs) string {
	if m == nil || m.scheduler.Load() == nil {
		return ""
	}
	return m.scheduler.Load().Unfit(n)
}
