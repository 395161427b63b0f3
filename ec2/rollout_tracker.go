package ec2

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/registry"
)

const (
	// rolloutTTL is how long after the last request a rollout is tracked.
	rolloutTTL = 15 * time.Second
	// maxRollouts bounds the rollouts that are tracked at once.
	maxRollouts = 4 * registry.MaxHandlerPrograms
)

// rolloutTracker follows the rollouts of new handler versions that operators wait for. A caller polls either node. The
// follower forwards the request to the leader, which keeps or launches one machine for the version and sends the
// rollout's state back. Nothing is saved: a rollout is dropped soon after the last request.
type rolloutTracker struct {
	env
	versions *versionTracker     // only read
	byKey    map[string]*rollout // see rolloutKey
}

// RolloutState is the state of a rollout. All states but RolloutWaiting are final.
type RolloutState string

// The states of a rollout.
const (
	RolloutWaiting RolloutState = "waiting"
	RolloutDone    RolloutState = "done"   // the version is ready, and no worker takes jobs with an older one
	RolloutFailed  RolloutState = "failed" // the version has failed, and no worker has it ready
	RolloutHeld    RolloutState = "held"   // the fleet is empty, and a limit prevents a launch
)

// Rollout is the progress of a version of a handler program.
type Rollout struct {
	State  RolloutState `json:"state"`
	Why    string       `json:"why,omitempty"`    // the awaited event, or the reason for a final state
	Stderr string       `json:"stderr,omitempty"` // stderr of the failed start
	Held   Limit        `json:"held,omitempty"`
}

// rollout is one caller's wait for a version.
type rollout struct {
	Rollout
	registration       string
	beganAt            time.Time
	requestedAt        time.Time // time of the last request at either node
	requestedLocallyAt time.Time
}

// rolloutKey returns the key of a rollout. It includes the caller, so that a later caller does not get the final state
// of an earlier one.
func rolloutKey(registration, caller string) string { return registration + " " + caller }

// renew records a request, and returns its rollout, or nil if there are too many.
func (t *rolloutTracker) renew(now time.Time, key string) *rollout {
	r := t.byKey[key]
	if r == nil {
		if len(t.byKey) >= maxRollouts {
			return nil
		}
		r = &rollout{Rollout: waitingFor("the fleet's next decision"), beganAt: now}
		r.registration, _, _ = strings.Cut(key, " ")
		t.byKey[key] = r
		t.wakeSoon()
	}
	r.requestedAt = now
	return r
}

func waitingFor(format string, args ...any) Rollout {
	return Rollout{State: RolloutWaiting, Why: fmt.Sprintf(format, args...)}
}

func (t *rolloutTracker) dropOld(now time.Time) {
	maps.DeleteFunc(t.byKey, func(_ string, r *rollout) bool { return now.Sub(r.requestedAt) >= rolloutTTL })
}

// open returns the rollouts that this node must decide.
func (t *rolloutTracker) open(leads bool) (open []*rollout) {
	if !leads || !t.cfg.Runs.Handlers() {
		return nil
	}
	for _, r := range inOrder(t.byKey) {
		if r.State == RolloutWaiting && t.versions.newest[r.registration] != nil {
			open = append(open, r)
		}
	}
	return open
}

// awaitedVersions returns the versions of the open rollouts.
func (t *rolloutTracker) awaitedVersions(leads bool) (versions []*registry.Program) {
	for _, r := range t.open(leads) {
		versions = append(versions, t.versions.newest[r.registration])
	}
	return slices.Compact(versions)
}

// observe updates the open rollouts from the workers' reports.
func (t *rolloutTracker) observe(now time.Time, leads bool) {
	for _, r := range t.open(leads) {
		c := versionStatus{version: t.versions.newest[r.registration]}
		for _, m := range inOrder(t.inventory.machines) {
			c.addMachine(now, m)
		}
		for _, w := range t.inventory.unlistedWorkers(now) {
			c.addWorker(w.Instance, t.versions.unlisted[w.Instance])
		}
		// The machine on which the version failed may have ended, so also check the version's failure record. A failure
		// from before this rollout began counts only if the version is blocked, which prevents another attempt.
		f := t.versions.records[r.registration]
		isRecent := !f.FailedAt.Before(r.beganAt)
		isBlocked := f.IsBlocked() && !f.IsRecovering
		if isRecent || isBlocked {
			c.addFailure(f.Instance, f.Error, f.Stderr)
		}
		r.Rollout = c.rollout()
	}
}

// versionStatus collects the state of a version on the workers that may take jobs. Each string names one worker in
// that state, or is empty.
type versionStatus struct {
	version *registry.Program

	booting, starting, settling, ready string // for settling, see Version.IsSettling

	outdated string  // the event to wait for while some worker still uses an older version
	failure  Rollout // zero if the version has not failed
}

func (c *versionStatus) addMachine(now time.Time, m *machine) {
	switch {
	case m.isDead() || !now.Before(m.presumedAliveUntil):
	case m.isTerminating || !m.drainAt.IsZero() || m.handlers.isSilent:
	case !m.registered && !m.handlers.hasResponded:
		c.booting = m.ID
	default:
		c.addWorker(m.ID, m.handlers.versions)
	}
}

func (c *versionStatus) addWorker(id string, reports []Version) {
	report := findVersion(reports, c.version)
	switch {
	case report.State == VersionFailed:
		c.addFailure(id, report.Error, report.Stderr)
	case report.State == VersionReady && report.IsSettling:
		c.settling = id
	case report.State == VersionReady:
		c.ready = id
	default:
		c.starting = id
	}
	isOlder := func(v Version) bool { return v != report && v.isVersionOf(c.version) && v.State == VersionReady }
	i := slices.IndexFunc(reports, isOlder)
	switch {
	case report.State == "":
		c.outdated = fmt.Sprintf("%s to start %s", id, c.version.Kind())
	case i < 0:
	case report.State == VersionFailed:
		c.outdated = fmt.Sprintf("the end of %s, where %s has failed and %s takes the jobs: 'workmanager fleet drain %[1]s' ends it", id, report.Kind, reports[i].Kind)
	default:
		c.outdated = fmt.Sprintf("%s to replace %s on %s", report.Kind, reports[i].Kind, id)
	}
}

func (c *versionStatus) addFailure(id, reason, stderr string) {
	why := fmt.Sprintf("%s failed to start on %s: %s", c.version.Kind(), id, reason)
	c.failure = Rollout{State: RolloutFailed, Why: why, Stderr: stderr}
}

// rollout returns the state of the rollout.
func (c *versionStatus) rollout() Rollout {
	kind := c.version.Kind()
	switch {
	case c.ready != "" && c.outdated == "":
		return Rollout{State: RolloutDone, Why: fmt.Sprintf("%s is ready on %s, and no worker takes jobs with an older version", kind, c.ready)}
	case c.ready != "":
		return waitingFor("%s", c.outdated)
	case c.settling != "":
		return waitingFor("the first process of %s to keep running on %s", kind, c.settling)
	case c.starting != "":
		return waitingFor("%s to start on %s", kind, c.starting)
	case c.failure.State != "":
		return c.failure
	}
	return waitingFor("%s to boot", cmp.Or(c.booting, "a new worker"))
}

// endBlocked ends the open rollouts if a decision leaves the fleet without a worker because of a limit.
func (t *rolloutTracker) endBlocked(in *Input, d *Decision, leads, isThrottled bool) {
	isLaunch := func(a Action) bool { return a.Do == Launch }
	if len(in.Awaited) == 0 || d.Held == "" || d.Have > 0 || slices.ContainsFunc(d.Actions, isLaunch) {
		return
	}
	lacksRoom := d.Held == HeldMax || d.Held == HeldQuota || d.Held == HeldSlots
	// No machine is active, so any that remain are about to end. That will make room for a launch, so keep waiting.
	if lacksRoom && len(in.Machines) > 0 {
		return
	}
	if d.Held == HeldRefused && isThrottled {
		return
	}
	for _, r := range t.open(leads) {
		r.Rollout = Rollout{State: RolloutHeld, Why: d.whyHeld, Held: d.Held}
	}
}

// share adds to out the rollouts that are awaited here and, if this node leads, the states of all.
func (t *rolloutTracker) share(now time.Time, out *sharedState, leads bool) {
	out.Rollouts = map[string]Rollout{}
	for key, r := range inOrder(t.byKey) {
		if r.State == RolloutWaiting && now.Sub(r.requestedLocallyAt) < rolloutTTL {
			out.Awaited = append(out.Awaited, key)
		}
		if leads {
			out.Rollouts[key] = r.Rollout
		}
	}
}

// receive renews the rollouts that are awaited at the peer. A follower adopts the leader's states.
func (t *rolloutTracker) receive(now time.Time, in *sharedState, leads bool) {
	for _, key := range in.Awaited {
		t.renew(now, key)
	}
	for key, theirs := range in.Rollouts {
		r := t.byKey[key]
		if r != nil && r.State == RolloutWaiting && !leads {
			r.Rollout = theirs
		}
	}
}

// shortenRollouts truncates the rollouts' messages to half their length. It reports whether there was any text to cut.
func shortenRollouts(all map[string]Rollout) (wasAny bool) {
	for key, r := range all {
		wasAny = wasAny || r.Why != "" || r.Stderr != ""
		r.Why = r.Why[:len(r.Why)/2]
		r.Stderr = r.Stderr[(len(r.Stderr)+1)/2:]
		all[key] = r
	}
	return wasAny
}
