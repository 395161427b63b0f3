package ec2

// VersionState is the state of a version of a handler program on one instance.
type VersionState string

// The states of a version.
const (
	VersionStarting VersionState = "starting"
	VersionReady    VersionState = "ready"
	VersionFailed   VersionState = "failed"
)

// Version is a worker's report on a version of a handler program.
type Version struct {
	Kind   string // NAME@VERSION
	State  VersionState
	Error  string // why the last start has failed
	Stderr string // the end of that start's output
}

// handlerHost is one machine's state for handler programs.
type handlerHost struct {
	versions []Version // as last reported
}

// ReportHandlers records the versions on an instance. Workers repeat their reports, so one from an instance
// that is not listed yet is dropped.
func (s *Scheduler) ReportHandlers(instance string, versions []Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.machines[instance]; m != nil {
		m.handlers.versions = versions
	}
}
