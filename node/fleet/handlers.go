package fleet

import (
	"slices"
	"strings"

	"workmanager/ec2"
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
		report = append(report, ec2.Version{Kind: v.Kind, State: ec2.VersionState(v.State), Error: v.Error, Stderr: v.Stderr})
	}
	s.ReportHandlers(worker, report)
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
