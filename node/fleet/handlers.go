package fleet

import (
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
