package ec2

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// trialDelays are the waits before each trial. A version is blocked after failing on failLimit instances, and a trial is
// a single launch that tests it again.
var trialDelays = []time.Duration{15 * time.Minute, time.Hour, 4 * time.Hour}

// versionTracker follows the newest versions of handler programs, so that the fleet does not launch instance after instance
// for one that does not start. The leader counts the failures, saves them and shares them with its peer.
type versionTracker struct {
	env
	newest   map[string]*registry.Program // newest version of each handler program, by ID; nil before the first step
	records  versionRecords               // only for the versions in newest
	unlisted map[string][]Version         // reported by workers whose machines this node does not see
}

// nodeStatus is what the versionTracker needs to know of leadership and pauses.
type nodeStatus struct {
	leads, isPeerUnreachable bool
	toggles                  uint64 // launchPause.toggles
}

// VersionState is the state of a version of a handler program on one instance.
type VersionState string

// The states of a version.
const (
	VersionStarting VersionState = "starting"
	VersionReady    VersionState = "ready"
	VersionFailed   VersionState = "failed"
	VersionDraining VersionState = "draining" // the version takes no new jobs, and finishes its running ones
)

// Version is a worker's report on a version of a handler program.
type Version struct {
	// ID identifies the registration, which is one version of a program as added to the nodes.
	// The number in Kind is not enough, because a new version may reuse the number of a removed one.
	ID string
	// Kind has the form NAME@VERSION.
	Kind  string
	State VersionState
	// IsSettling means that the version is ready, but its processes may still exit right after their handshake.
	IsSettling bool
	// Error is why the last start failed.
	Error string
	// Stderr is the tail of the failed start's output.
	Stderr string
}

// isVersionOf reports whether v is any version of p's program.
func (v Version) isVersionOf(p *registry.Program) bool { return strings.HasPrefix(v.Kind, p.Name+"@") }

// VersionFailure describes a series of failures: the instances on which a version has failed to start, one after another.
type VersionFailure struct {
	// ID identifies the registration.
	ID string `json:"-"`
	// Kind has the form NAME@VERSION.
	Kind string `json:"kind"`
	// Instances has the first failLimit instances of the series.
	Instances []string `json:"instances,omitempty"`
	// Trials counts the failed trials.
	Trials int `json:"trials,omitempty"`
	// TrialAt is the time of a blocked version's next trial. It is zero after the last trial.
	TrialAt time.Time `json:"trial_at,omitzero"`

	// The remaining fields describe the last failure.
	Instance string    `json:"instance,omitempty"`
	FailedAt time.Time `json:"failed_at,omitzero"`
	Error    string    `json:"error,omitempty"`
	Stderr   string    `json:"stderr,omitempty"`
}

// IsBlocked reports whether instances are launched for the version only as trials.
func (f *VersionFailure) IsBlocked() bool { return len(f.Instances) >= failLimit }

// versionRecord is the state of a version that is saved and shared.
type versionRecord struct {
	VersionFailure
	// Revision orders the records of a version. The higher revision wins.
	Revision uint64 `json:"revision"`
	// Toggles is launchPause.toggles at the last failure. An operator's later pause or resume ends the series of failures.
	Toggles uint64 `json:"pauses,omitempty"`
	// IsRecovering means that the version is ready on an instance launched after the last failure. The series is
	// suspended and not yet ended, because a process may complete its handshake and then keep exiting.
	IsRecovering bool `json:"recovering,omitempty"`
}

// versionRecords is keyed by the ID of the registration, since a removed version's number may be reused.
type versionRecords map[string]versionRecord

// failures returns the ongoing series of failures, sorted by version. It omits versions that are recovering.
func (all versionRecords) failures() []VersionFailure {
	var out []VersionFailure
	for id, r := range all {
		if len(r.Instances) > 0 && !r.IsRecovering {
			r.ID = id
			out = append(out, r.VersionFailure)
		}
	}
	slices.SortFunc(out, func(a, b VersionFailure) int { return cmp.Compare(a.Kind, b.Kind) })
	return out
}

// dropText shrinks each record by removing its stderr or, if it has none, its error. It reports whether it removed
// anything.
func (all versionRecords) dropText() (wasAny bool) {
	for id, r := range all {
		wasAny = wasAny || r.Stderr != "" || r.Error != ""
		if r.Stderr == "" {
			r.Error = ""
		}
		r.Stderr = ""
		all[id] = r
	}
	return wasAny
}

// machineHandlers is one machine's state for handler programs.
type machineHandlers struct {
	versions     []Version // the worker's last report
	hasResponded bool      // the worker has reported, or has run a handler's job
	waitingSince time.Time // when the worker was first seen registered while jobs or a rollout waited for a handler
	isSilent     bool      // the worker did not respond in time

	history map[jobs.ID]*versionHistory // keyed by registration
}

// versionHistory is the history of a version on one machine.
type versionHistory struct {
	readyAt   time.Time // when the version was first seen ready
	hasFailed bool      // the failure was counted
}

func (h *machineHandlers) historyOf(p *registry.Program) *versionHistory {
	if h.history == nil {
		h.history = map[jobs.ID]*versionHistory{}
	}
	if h.history[p.ID] == nil {
		h.history[p.ID] = new(versionHistory)
	}
	return h.history[p.ID]
}

// findVersion returns the report on p, or the zero Version.
func findVersion(reports []Version, p *registry.Program) Version {
	id := p.ID.String()
	if i := slices.IndexFunc(reports, func(v Version) bool { return v.ID == id }); i >= 0 {
		return reports[i]
	}
	return Version{}
}

// trackNewest records the newest versions, and drops the state of all others. It grants each new version an allowance.
func (t *versionTracker) trackNewest(newest registry.Programs, a *allowance) {
	before := t.newest
	t.newest = map[string]*registry.Program{}
	for _, p := range newest {
		id := p.ID.String()
		t.newest[id] = &p
		if before[id] == nil {
			a.isUnused[id] = true
		}
	}

	maps.DeleteFunc(t.records, func(id string, _ versionRecord) bool { return t.newest[id] == nil })
	maps.DeleteFunc(a.isUnused, func(id string, _ bool) bool { return t.newest[id] == nil })
	maps.DeleteFunc(t.unlisted, func(id string, _ []Version) bool { return !t.inventory.hasWorker(id) })
}

// merge adopts the newer records of the peer, or of a saved state. It omits removed versions, whose records the nodes
// would otherwise pass back and forth for ever.
func (t *versionTracker) merge(other versionRecords) {
	if !t.cfg.Runs.Handlers() {
		return
	}
	for id, r := range other {
		old, isKnown := t.records[id]
		isRemoved := t.newest != nil && t.newest[id] == nil
		hasRoom := isKnown || len(t.records) < 2*registry.MaxHandlerPrograms
		if !isRemoved && hasRoom && r.Revision > old.Revision {
			t.records[id] = r
		}
	}
}

// observe updates the records of the newest versions. awaited has the versions of the open rollouts.
func (t *versionTracker) observe(now time.Time, d Demand, awaited []*registry.Program, node nodeStatus) {
	isWaiting := map[jobs.ID]bool{} // the versions that jobs or a rollout wait for
	for _, p := range awaited {
		isWaiting[p.ID] = true
	}
	for _, k := range d.Programs {
		if k.Handler == nil {
			continue
		}
		if len(k.Queued) > 0 {
			isWaiting[k.Handler.ID] = true
		}
		for _, j := range k.Running {
			if m := t.inventory.machines[j.Worker]; m != nil {
				m.handlers.hasResponded = true
			}
		}
	}

	for _, m := range t.inventory.machines {
		t.observeSilence(now, m, len(isWaiting) > 0, node)
	}

	records := versionRecords{}
	for _, p := range d.Handlers {
		if r := t.observeVersion(now, &p, isWaiting[p.ID], node); r.Revision > 0 {
			records[p.ID.String()] = r
		}
	}
	t.records = records
}

// observeSilence records whether a worker has failed to respond in time. While the peer is unreachable, no worker
// counts as silent, because it may be reporting to the peer.
func (t *versionTracker) observeSilence(now time.Time, m *machine, hasQueue bool, node nodeStatus) {
	h := &m.handlers
	switch {
	case h.hasResponded || node.isPeerUnreachable:
		h.isSilent = false
	case !m.registered || !hasQueue:
	case h.waitingSince.IsZero():
		if !m.isDead() {
			h.waitingSince = now
		}
	case m.isDead() || now.Sub(h.waitingSince) >= firstRequestTimeout:
		h.isSilent = true
	}
}

// observeVersion returns the record of a version after the machines' latest reports. isWaiting means that its
// jobs are queued, or that its rollout is awaited.
func (t *versionTracker) observeVersion(now time.Time, p *registry.Program, isWaiting bool, node nodeStatus) versionRecord {
	r := t.records[p.ID.String()]
	if len(r.Instances) > 0 && r.Toggles < node.toggles {
		r = versionRecord{Revision: r.Revision + 1}
	}

	for id, m := range inOrder(t.inventory.machines) {
		history, report := m.handlers.historyOf(p), findVersion(m.handlers.versions, p)
		if report.State == VersionReady && history.readyAt.IsZero() {
			history.readyAt = now
		}

		why := m.whyFailed(report, isWaiting && history.readyAt.IsZero())
		if why == "" || history.hasFailed {
			continue
		}

		// A follower does not mark the failure of a live machine as counted, because it may yet become the leader.
		history.hasFailed = node.leads || m.isDead()
		if node.leads && !slices.Contains(r.Instances, id) {
			r.Kind = p.Kind()
			r.Error, r.Stderr = why, report.Stderr
			t.countFailure(now, &r, m, node.toggles)
		}
	}

	if !node.leads || len(r.Instances) == 0 {
		return r
	}

	isRecovering, isProven := t.checkRecovery(now, p, r.FailedAt)
	if isProven {
		return versionRecord{Revision: r.Revision + 1}
	}
	if isRecovering != r.IsRecovering {
		r.IsRecovering = isRecovering
		r.Revision++
	}
	return r
}

// whyFailed returns why a version has failed on the machine, or "". isAwaited means that jobs or a rollout
// wait for the version, which has never been ready here.
func (m *machine) whyFailed(report Version, isAwaited bool) string {
	wasOrdered := m.isTerminating || !m.drainAt.IsZero()
	switch {
	case report.State == VersionFailed:
		return cmp.Or(report.Error, "the worker gave no reason")
	case !isAwaited || wasOrdered:
		return ""
	case m.handlers.isSilent && m.isLaunchedHere:
		// Only a machine that this process launched counts, because the build of any other is unknown.
		return "the worker never reported on its handlers"
	case report.State == VersionStarting && m.isDead() && !m.wasInterrupted():
		return cmp.Or(report.Error, "the instance ended before the version was ready")
	}
	return ""
}

// countFailure adds a machine to a series of failures. Once the version is blocked, only a failed trial delays the next
// trial. Failures on other instances do not, because those were launched before the trial was due, or for other work.
func (t *versionTracker) countFailure(now time.Time, r *versionRecord, m *machine, toggles uint64) {
	t.log.Warn("handler program failed to start", "version", r.Kind, "instance", m.ID, "err", r.Error)
	r.Instance, r.FailedAt = m.ID, now
	r.Toggles = toggles
	r.Revision++

	switch {
	case !r.IsBlocked():
		r.Instances = append(slices.Clone(r.Instances), m.ID)
		if !r.IsBlocked() {
			return
		}
	case r.TrialAt.IsZero() || m.launchedAt.Before(r.TrialAt):
		return
	default:
		r.Trials++
	}

	r.TrialAt = time.Time{}
	if r.Trials >= 0 && r.Trials < len(trialDelays) {
		r.TrialAt = now.Add(t.cfg.Scaled(trialDelays[r.Trials]))
	}
}

// checkRecovery reports whether the version is ready on a machine launched after its last failure, and whether it
// has stayed ready for registerLimit or until the machine was no longer needed.
func (t *versionTracker) checkRecovery(now time.Time, p *registry.Program, failedAt time.Time) (isRecovering, isProven bool) {
	for _, m := range t.inventory.machines {
		if m.launchedAt.Before(failedAt) || findVersion(m.handlers.versions, p).State != VersionReady {
			continue
		}
		if m.isDead() || now.Sub(m.handlers.historyOf(p).readyAt) >= t.cfg.Scaled(registerLimit) {
			return true, true
		}
		isRecovering = true
	}
	return isRecovering, false
}
