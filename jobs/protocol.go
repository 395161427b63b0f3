package jobs

import "time"

// The versions of the protocol between nodes that added a feature to jobs. An earlier release would ignore or
// reject the feature, so a node stores a job that uses it only once the peer has announced that version.
const (
	ProtoPrograms  = 2 // program jobs
	ProtoSchedules = 3 // delays, max_backoff and limits; see NeedsSchedules
	ProtoGroups    = 4 // groups and rows of CronKind
	ProtoOrder     = 5 // a refusal to start a job of a group lists the earlier jobs; no job needs this version
	ProtoHeaders   = 6 // headers; no job needs this version, because a job is stored without them for an older peer
	ProtoInputs    = 7 // rows carry medium inputs; no job needs this version, because an older peer fetches them
)

// NeededProtocol returns the version that both nodes must support to store a program job.
func NeededProtocol(kind string, runAt time.Time, maxBackoff time.Duration, g Group) int {
	switch {
	case g.Key != "" || kind == CronKind:
		return ProtoGroups
	case NeedsSchedules(kind, runAt, maxBackoff):
		return ProtoSchedules
	}
	return ProtoPrograms
}

// ProtocolFeatures names what a version added, for messages.
func ProtocolFeatures(version int) string {
	switch version {
	case ProtoPrograms:
		return "program jobs"
	case ProtoSchedules:
		return "delayed jobs, max_backoff and limits"
	}
	return "groups and cron schedules"
}
