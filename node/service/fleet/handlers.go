package fleet

import (
	"context"
	"slices"
	"strings"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/registry"
	"workmanager/web/api"
)

// ReportHandlers passes the state of a worker's handler programs to the scheduler.
func (m *Manager) ReportHandlers(worker string, versions []api.HandlerVersion) {
	if m == nil {
		return
	}
	s := m.scheduler.Load()
	if s == nil {
		return
	}
	var report []ec2.Version
	for _, v := range versions {
		report = append(report, ec2.Version{
			ID: v.ID, Kind: v.Kind, State: ec2.VersionState(v.State), IsSettling: v.Settling, Error: v.Error, Stderr: v.Stderr,
		})
	}
	s.ReportHandlers(worker, report)
}

// AwaitRollout returns the state of a rollout. See server.Fleet.
func (m *Manager) AwaitRollout(ctx context.Context, registration jobs.ID, caller string) (*api.Rollout, error) {
	s := m.scheduler.Load()
	if s == nil {
		return nil, m.notStartedError()
	}
	if err := s.CheckRollouts(); err != nil || registration == (jobs.ID{}) {
		return nil, err
	}
	if err := m.checkRunnable(ctx, registration); err != nil {
		return nil, err
	}
	r := s.AwaitRollout(m.Now(), registration, caller)
	_, hint := Limit(string(r.Held))
	return &api.Rollout{State: string(r.State), Why: r.Why, Stderr: r.Stderr, Hint: hint}, nil
}

// checkRunnable returns an error unless the registration is a handler program that the workers are meant to run.
func (m *Manager) checkRunnable(ctx context.Context, registration jobs.ID) error {
	all, err := m.Tasks.Programs(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(p registry.Program) bool { return p.ID == registration })
	if i < 0 {
		return jobs.Errorf(jobs.CodeNotFound, "the registration %s has been removed, or has not reached this node", registration)
	}
	p := &all[i]
	if !p.HasHandlers() {
		return jobs.Errorf(jobs.CodeConflict, "%s is not a handler program, so it has no rollout", p.Kind())
	}
	if newest := all.Named(p.Name); newest.ID != p.ID {
		return jobs.Errorf(jobs.CodeConflict, "the fleet runs %s, which is newer than %s", newest.Kind(), p.Kind())
	}
	if problem := m.Tasks.HandlerProblem(p); problem != "" {
		return jobs.Errorf(jobs.CodeConflict, "%s does not run: %s", p.Kind(), problem)
	}
	return nil
}

func versionFailures(all []ec2.VersionFailure) (out []api.VersionFailure) {
	for _, f := range all {
		out = append(out, api.VersionFailure{
			Kind: f.Kind, Instance: f.Instance, FailedAt: f.FailedAt.UTC(), Error: f.Error, Stderr: f.Stderr,
			Blocked: f.IsBlocked(), NextTrialAt: api.Instant(f.TrialAt),
		})
	}
	return out
}

// describeVersions returns api.Instance.Handlers.
func describeVersions(all []ec2.Version) string {
	var parts []string
	for _, v := range all {
		parts = append(parts, v.Kind+" "+string(v.State))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}
