package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"workmanager/jobs/hash/hashworker"
	"workmanager/node/worker/handler"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// handlerPollInterval is how often a worker of the fleet asks for its handler programs.
	handlerPollInterval = 2 * time.Second
	// maxReportedVersions is the maximum number of versions in an api.HandlerReport.
	maxReportedVersions = 64
)

// fleetHandlers runs the handler programs that the nodes assign to this worker. Only the goroutine of its
// run method uses the fields "programs" and "started". The other fields are not reassigned.
type fleetHandlers struct {
	cfg      hashworker.Config
	nodes    *client.HandlerNodes
	activity *activity
	interval time.Duration
	grace    time.Duration // for the jobs of a removed version
	timing   handler.Timing

	programs map[string]*handlerProgram // by name
	started  []*handlerVersion          // the current versions, and stopped ones that may still run jobs
	changed  chan struct{}              // is signaled when a version changes its state
	versions sync.WaitGroup
	slots    versionSlots
}

// handlerProgram is the state of a handler program on this worker.
type handlerProgram struct {
	newest  *handlerVersion // the version that the nodes have assigned
	serving *handlerVersion // the version that most recently became ready; may be nil or equal to newest

	credential, tokenID string
	renewAt             time.Time
}

func newFleetHandlers(cfg hashworker.Config, cl *client.Client, a *activity) *fleetHandlers {
	return &fleetHandlers{
		cfg: cfg, nodes: cl.HandlerNodes(), activity: a, interval: handlerPollInterval, grace: drainTime,
		programs: map[string]*handlerProgram{}, changed: make(chan struct{}, 1),
	}
}

// run applies the nodes' assignments until the context "leasing" is done. It then waits for the running jobs, which
// are stopped only when ctx is done.
func (f *fleetHandlers) run(ctx, leasing context.Context) {
	defer f.versions.Wait()
	start := func(assignment api.HandlerProgram) *handlerVersion {
		v := newHandlerVersion(f, assignment)
		f.started = append(f.started, v)
		f.slots.add(v)

		running, release := context.WithCancel(ctx)
		v.releaseLater = sync.OnceFunc(func() { time.AfterFunc(f.grace, release) })
		f.versions.Go(func() {
			defer release()
			defer f.slots.remove(v)
			v.run(running, leasing)
		})
		return v
	}

	for needsCredentials := true; leasing.Err() == nil; {
		for _, p := range f.programs {
			p.promote()
		}

		report := api.HandlerReport{Versions: f.reports(), NeedsCredentials: needsCredentials}
		assignments, err := f.nodes.Poll(leasing, report)
		if err == nil {
			needsCredentials = f.apply(assignments, start)
			f.drainRemoved()
		} else if !errors.Is(err, client.ErrNoHandlers) && leasing.Err() == nil {
			f.cfg.Log.Warn("cannot ask for handler programs; retrying", "err", err)
		}

		if needsCredentials && !report.NeedsCredentials {
			continue
		}
		select {
		case <-f.changed:
		case <-time.After(f.interval):
		case <-leasing.Done():
		}
	}
}

// reports returns the states of the versions, each program's newest first. A stopped version is draining until
// its last job has ended, and is then forgotten.
func (f *fleetHandlers) reports() (reports []api.HandlerVersion) {
	isCurrent := map[*handlerVersion]bool{}
	for _, p := range f.programs {
		for _, v := range []*handlerVersion{p.newest, p.serving} {
			if v != nil && !isCurrent[v] {
				isCurrent[v] = true
				reports = append(reports, v.report())
			}
		}
	}

	f.started = slices.DeleteFunc(f.started, func(v *handlerVersion) bool { return !isCurrent[v] && v.pool.Running() == 0 })
	for _, v := range f.started {
		if !isCurrent[v] && len(reports) < maxReportedVersions {
			reports = append(reports, api.HandlerVersion{ID: v.ID, Kind: v.Kind, State: api.HandlerDraining})
		}
	}
	return reports
}

// notify wakes run, so that it acts on the versions' states and reports them at once.
func (f *fleetHandlers) notify() {
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// apply starts and stops versions according to the assignments of all nodes, and reports whether a program lacks a
// fresh credential. While the nodes disagree, the later registration wins.
func (f *fleetHandlers) apply(assignments []api.HandlerProgram, start func(api.HandlerProgram) *handlerVersion) (needsCredentials bool) {
	byName := map[string][]api.HandlerProgram{}
	for _, assignment := range assignments {
		byName[assignment.Name] = append(byName[assignment.Name], assignment)
	}

	for name, p := range f.programs {
		if byName[name] == nil {
			p.newest.stop()
			p.serving.stop()
			delete(f.programs, name)
		}
	}

	for name, assignments := range byName {
		assignment := slices.MaxFunc(assignments, compareAssignments)
		p := cmp.Or(f.programs[name], &handlerProgram{})

		// The credential is still valid if a node reports, for the same client, the token for which it was issued.
		hasLiveToken := slices.ContainsFunc(assignments, func(o api.HandlerProgram) bool { return o.As == assignment.As && o.TokenID == p.tokenID })
		if !hasLiveToken || time.Now().After(p.renewAt) {
			if assignment.Credential == "" {
				needsCredentials = true
				continue
			}
			p.credential, p.tokenID = assignment.Credential, assignment.TokenID
			p.renewAt = time.Now().Add(max(time.Until(assignment.CredentialEnds)/2, f.interval))
		}

		assignment.Credential = p.credential
		f.programs[name] = p
		p.setNewest(assignment, start)
		p.newest.configure(p.credential)
		p.serving.configure(p.credential)
	}

	return needsCredentials
}

// drainRemoved stops the versions that were removed, and releases the jobs that they have not finished within f.grace.
func (f *fleetHandlers) drainRemoved() {
	for _, v := range f.started {
		if !f.nodes.IsRemoved(v.ID) {
			continue
		}

		f.slots.remove(v) // a rollback must serve at once, even if the version's jobs hang
		v.stop()
		v.releaseLater()
		if p := f.programs[v.Name]; p != nil && p.serving == v {
			p.serving = nil
		}
	}
}

// compareAssignments sorts oldest first.
func compareAssignments(a, b api.HandlerProgram) int {
	return cmp.Or(a.AddedAt.Compare(b.AddedAt), cmp.Compare(a.ID, b.ID))
}

// setNewest makes the assigned version the newest. An older version keeps serving until the new one is ready.
func (p *handlerProgram) setNewest(assignment api.HandlerProgram, start func(api.HandlerProgram) *handlerVersion) {
	if p.newest.matches(assignment) {
		return
	}

	p.promote()
	if p.newest != p.serving {
		p.newest.stop()
	}
	if p.serving.matches(assignment) { // rollback: a newer version was removed before it ever ran jobs
		p.newest = p.serving
		return
	}

	p.newest = start(assignment)
	if p.serving == nil {
		return
	}

	// The serving version is no longer registered if the nodes assign an older one, or another with the same number.
	wasRemoved := p.serving.AddedAt.After(assignment.AddedAt) || p.serving.Kind == assignment.Kind
	if wasRemoved || p.serving.As != assignment.As {
		p.serving.stop()
		p.serving = nil
	}
}

// promote makes the newest version the serving one if it is ready, and stops the version that it replaces.
func (p *handlerProgram) promote() {
	if p.newest != nil && p.newest != p.serving && p.newest.report().State == api.HandlerReady {
		p.serving.stop()
		p.serving = p.newest
	}
}
