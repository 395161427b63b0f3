package run

import (
	"context"
	"fmt"

	"workmanager/node/run/fileglob"
	"workmanager/node/run/journal"
	"workmanager/node/run/shared"
)

// This file gives each part of a run the others that it needs.

func (s *setup) newInvocation() *invocation {
	inv := &invocation{cfg: s.cfg, policy: s.policy, dir: s.dir, command: s.command, version: s.version, source: s.source, results: s.results}
	inv.ledger = &ledger{
		needsRecord: s.policy.NeedsRecord, locksInputs: s.cfg.Key == "" && !s.policy.RunsAlone,
		observer: s.cfg.Observer, abort: s.abort,
	}
	if s.cfg.Node != "" {
		inv.node = shared.NewNode(s.cfg.Client, s.cfg.Observer.Notice)
		s.cfg.Worker = shared.WorkerName(s.cfg.Worker, s.cfg.mode(), s.cfg.Key != "")
	}
	return inv
}

// newEngine returns the engine of an invocation whose journal is open.
func (s *setup) newEngine(ctx context.Context, inv *invocation) *engine {
	cfg, ledger := s.cfg, inv.ledger
	count, ahead, limit := fitOpenFiles(cfg.Jobs)
	if count < cfg.Jobs && !cfg.Elsewhere && !s.policy.FitsJobs {
		cfg.Observer.Notice(fmt.Sprintf("the limit on open files (ulimit -n) is %d, so --jobs is lowered from %d to %d", limit, cfg.Jobs, count))
	}
	stamper := &stamper{dir: s.dir, front: s.front, stateDir: cfg.State, hasKey: cfg.Key != "", tracksFiles: s.policy.TracksFiles}
	changes := &changeFinder{version: s.version, ledger: ledger, family: inv.runID("", 0)}
	e := &engine{
		cfg: cfg, abort: s.abort, front: s.front, source: s.source, version: s.version, changes: changes, ledger: ledger,
		book:    s.newResultBook(ctx, ledger, stamper),
		gate:    newGate(cfg),
		window:  newWindow(count, ahead, cfg.windowSize()),
		logs:    newLogWatcher(),
		targets: s.source.newTargets(),
		reused:  make(chan struct{}, maxReused),
	}
	e.surveyor = &surveyor{
		cfg: cfg, announcesResume: s.policy.AnnouncesResume, command: s.command, source: s.source,
		stamper: stamper, changes: changes, ledger: ledger, doubts: s.doubts,
	}
	e.tally = &tally{
		observer: cfg.Observer, doubts: s.doubts, changes: changes,
		outdated: map[string]bool{}, summary: Summary{Run: inv.tag, Worker: cfg.Worker},
	}
	e.printer = &printer{
		cfg: cfg, policy: s.policy, command: s.command, sink: s.sink, doubts: s.doubts, abort: s.abort,
		tally: e.tally, gate: e.gate, backlog: backlog{maxFiles: min(maxHeldFiles, ahead)},
	}
	e.recorder = &recorder{
		cfg: cfg, policy: s.policy, dir: s.dir, command: s.command, stamper: stamper, ledger: ledger, book: e.book, doubts: s.doubts,
		maxCopy: cfg.maxCopy(), digester: newDigester(e.window.SlotsHaveWork),
		returned: fileglob.Finder{IsCached: true}, receipts: receipts{ledger: ledger},
	}
	e.slots = s.newSlots(e, count)
	e.planner = &planner{
		cfg: cfg, policy: s.policy, runName: inv.name, command: s.command, front: s.front, source: s.source,
		stamper: stamper, changes: changes, ledger: ledger, doubts: s.doubts, update: updateChecker{book: e.book, finder: changes},
		turns: &e.slots.turns, window: e.window, gate: e.gate, hashers: make(chan struct{}, maxHashers),
	}
	if inv.node != nil {
		e.backend = s.newNodeBackend(ctx, inv, e)
	} else {
		e.backend = s.newLocalBackend(e)
	}
	e.gate.controller, e.logs.controller = e.backend, e.backend
	return e
}

func (s *setup) newResultBook(ctx context.Context, l *ledger, stamper *stamper) *resultBook {
	declared := journal.Identity(append([]string{s.cfg.Out}, s.cfg.Return...)...)
	author := &journal.Author{Scope: l.scope, Command: s.command.hash, Declared: declared, Programs: s.version.fingerprints}
	if l.journal != nil && l.journal.Writer != nil {
		author.Segment = l.journal.Writer.Name
	}
	return &resultBook{
		cfg: s.cfg, dir: s.dir, command: s.command, version: s.version, front: s.front, source: s.source,
		stamper: stamper, ledger: l, doubts: s.doubts, results: s.results, leftOut: s.leftOut,
		listedJobs: s.source.listJobs(ctx), author: author, running: map[*job]*journal.Attempt{},
	}
}

// newSlots returns the slots of a run, of which count are on this machine.
func (s *setup) newSlots(e *engine, count int) *slots {
	all := &slots{
		cfg: s.cfg, policy: s.policy, command: s.command, front: s.front, abort: s.abort,
		gate: e.gate, window: e.window, recorder: e.recorder, printer: e.printer, logs: e.logs,
		suggester: suggester{observer: s.cfg.Observer},
		fence:     fence{isOn: s.policy.TracksFiles, observer: s.cfg.Observer, ledger: e.ledger},
	}
	if s.cfg.Jobs > 0 {
		all.fence.executor = s.cfg.Executor
	}
	if count > 0 && !s.cfg.Elsewhere {
		all.pool.add(&machine{Slot: s.localSlot, name: localName}, count)
	}
	if s.cfg.Hosts != nil {
		all.pool.isGrowing = true
		all.hosts = &hostPool{
			cfg: s.cfg, policy: s.policy, dir: s.dir, doubts: s.doubts, gaps: s.gaps, abort: s.abort,
			pool: &all.pool, window: e.window, tally: e.tally, suggester: &all.suggester,
			blame: map[string]int{}, lacking: map[string]bool{},
		}
		all.hosts.prepare = func() (err error) {
			s.gaps.warn(s.doubts, s.cfg.Sharing)
			all.hosts.transfers, err = newTransfers(s)
			return err
		}
		e.window.setSlots(count + 1)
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
