package runner

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/pool"
)

// This file constructs the components of a run and connects them.

func (s *setup) newInvocation() *invocation {
	inv := &invocation{cfg: s.cfg, policy: s.policy, dir: s.dir, command: s.command, version: s.version, source: s.source, results: s.allResults}
	inv.ledger = &ledger{
		needsRecord: s.policy.NeedsRecord, locksInputs: s.cfg.Key == "" && !s.policy.RunsAlone,
		observer: s.cfg.Observer, abort: s.abort,
	}
	if s.cfg.Node != "" {
		inv.node = s.cfg.Client
	}
	return inv
}

// newEngine returns the engine of an invocation whose journal is open.
func (s *setup) newEngine(ctx context.Context, inv *invocation) *engine {
	cfg, ledger := s.cfg, inv.ledger
	count, lookahead, limit := fitOpenFiles(cfg.Jobs)
	if count < cfg.Jobs && !cfg.Elsewhere && !s.policy.FitsJobs {
		cfg.Observer.Notice(fmt.Sprintf("the limit on open files (ulimit -n) is %d, so --jobs is lowered from %d to %d", limit, cfg.Jobs, count))
	}

	stamper := &stamper{dir: s.dir, front: s.front, stateDir: cfg.State, hasKey: cfg.Key != "", tracksFiles: s.policy.TracksFiles}
	changes := &changeFinder{version: s.version, ledger: ledger, family: inv.runID("", 0)}
	e := &engine{
		cfg: cfg, abort: s.abort, front: s.front, source: s.source, version: s.version, changes: changes, ledger: ledger, missingRemotely: s.missingRemotely,
		tracker: s.newResultTracker(ctx, ledger, stamper),
		gate:    newGate(cfg),
		window:  newWindow(count, lookahead, cfg.windowSize()),
		logs:    newLogWatcher(),
		targets: s.source.newTargets(),
		reused:  make(chan struct{}, maxReused),
	}
	if e.targets != nil && runtime.GOOS == "darwin" {
		e.targets.WarnOfCase = s.resultWarnings.warn
	}

	changes.baseline = e.tracker.baseline
	e.doubts = newDoubtCounter(e.tracker)
	e.inputScanner = &inputScanner{
		cfg: cfg, announcesResume: s.policy.AnnouncesResume, command: s.command, source: s.source,
		stamper: stamper, changes: changes, ledger: ledger, resultWarnings: s.resultWarnings,
	}

	e.tally = &Tally{
		observer: cfg.Observer, resultWarnings: s.resultWarnings, changes: changes,
		outdated: map[string]bool{}, summary: Summary{Run: inv.tag, Worker: cfg.Worker},
	}
	e.printer = &Printer{
		cfg: cfg, policy: s.policy, command: s.command, sink: s.sink, resultWarnings: s.resultWarnings, abort: s.abort,
		tally: e.tally, gate: e.gate, backlog: Backlog{maxFiles: min(maxHeldFiles, lookahead)},
	}

	e.recorder = &Recorder{
		cfg: cfg, policy: s.policy, dir: s.dir, command: s.command, stamper: stamper, ledger: ledger, tracker: e.tracker, resultWarnings: s.resultWarnings,
		doubts: e.doubts, maxCopy: cfg.maxCopy(), digester: newDigester(e.window.SlotsHaveWork),
		returned: fileglob.Finder{IsCached: true}, receipts: Receipts{ledger: ledger, isCurrent: e.tracker.current.has},
	}

	e.slots = s.newSlots(e, count)
	e.planner = &Planner{
		cfg: cfg, policy: s.policy, runName: inv.name, command: s.command, front: s.front, source: s.source,
		stamper: stamper, changes: changes, ledger: ledger, resultWarnings: s.resultWarnings, baseline: e.tracker.baseline,
		update:     updateChecker{tracker: e.tracker, finder: changes, owners: newOwnerFinder(ctx, s.source, s.resultWarnings)},
		startOrder: &e.slots.startOrder, window: e.window, gate: e.gate, hashers: make(chan struct{}, maxHashers),
	}

	if inv.node != nil {
		e.backend = inv.node.NewBackend(ctx, NodeRun{
			Config: cfg, Tag: inv.tag, Dir: s.dir, Command: s.command, Past: ledger.past,
			NewShare: func(j *Job) *LocalShare { return &LocalShare{j, e.slots, e.recorder, e.planner} },
			Planner:  e.planner, Recorder: e.recorder, Printer: e.printer, Backlog: &e.printer.backlog,
			Window: e.window, Gate: e.gate, Tally: e.tally, Logs: e.logs, Abort: s.abort,
		})
	} else {
		e.backend = s.newLocalBackend(e)
	}

	e.guard = &resumeGuard{
		cfg: cfg, policy: s.policy, began: time.Now(), source: s.source, changes: changes, ledger: ledger,
		tracker: e.tracker, planner: e.planner, backend: e.backend, resultWarnings: s.resultWarnings,
	}

	e.gate.controller, e.logs.controller = e.backend, e.backend
	return e
}

func (s *setup) newResultTracker(ctx context.Context, l *ledger, stamper *stamper) *resultTracker {
	declared := journal.Identity(append([]string{s.cfg.Out}, s.cfg.Return...)...)
	author := &journal.Author{Scope: l.scope, Command: s.command.hash, Declared: declared, Programs: s.version.fingerprints}
	if l.journal != nil && l.journal.Writer != nil {
		author.Segment = l.journal.Writer.Name
	}
	return &resultTracker{
		cfg: s.cfg, dir: s.dir, command: s.command, version: s.version, front: s.front, source: s.source,
		stamper: stamper, ledger: l, resultWarnings: s.resultWarnings, results: s.results, ownOutputs: map[string]bool{},
		listedJobs: s.source.listJobs(ctx), author: author, running: map[*Job]*journal.Attempt{},
		current: &currentJobs{mayCollide: len(s.cfg.Return) > 0}, claimed: map[string]*journal.Attempt{},
		baseline: &baseline{cfg: s.cfg, dir: s.dir, command: s.command, version: s.version, front: s.front, ledger: l, results: s.allResults, author: author},
	}
}

// newSlots returns the slots of a run, of which count are on this machine.
func (s *setup) newSlots(e *engine, count int) *slots {
	all := &slots{
		cfg: s.cfg, policy: s.policy, command: s.command, front: s.front, abort: s.abort, local: s.localSlot,
		gate: e.gate, window: e.window, recorder: e.recorder, printer: e.printer, logs: e.logs,
		suggester: Suggester{observer: s.cfg.Observer},
		fence:     fence{isOn: s.policy.TracksFiles, observer: s.cfg.Observer, ledger: e.ledger},
	}
	if s.cfg.Jobs > 0 {
		all.fence.executor = s.cfg.Executor
	}

	if count > 0 && !s.cfg.Elsewhere {
		all.pool.Add(&pool.Machine{Name: pool.LocalName}, count)
	}

	if s.cfg.Hosts != nil {
		e.hostRun = HostRun{
			Config: s.cfg, Policy: s.policy, Dir: s.dir, Command: s.command,
			Programs: s.version.listPrograms(), Protected: s.protected, LeftOut: e.tracker.ownOutputs,
			NamedFiles: s.front.namedFiles, Receipts: &e.recorder.receipts,
			Pool: &all.pool, Window: e.window, Tally: e.tally, Suggester: &all.suggester,
			Warn: s.resultWarnings.warn, WarnOfGaps: s.missingRemotely.warn, Abort: s.abort,
		}
		e.window.SetSlots(count + 1)
	}
	return all
}

func (s *setup) newLocalBackend(e *engine) *localBackend {
	controller := &fileController{
		kind: s.cfg.Kind, abort: s.abort, ledger: e.ledger, gate: e.gate, tally: e.tally, logs: e.logs,
		pause: journal.WatchPause(s.cfg.State), control: journal.WatchControl(s.cfg.State, e.ledger.scope),
	}
	return &localBackend{
		fileController: controller, stateDir: s.cfg.State, retry: s.policy.Retry,
		slots: e.slots, recorder: e.recorder, planner: e.planner, backlog: &e.printer.backlog,
	}
}
