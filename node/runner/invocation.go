package runner

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
)

// largeJournalBytes is the journal size at which the user is notified that the journal is being read.
const largeJournalBytes = 128 << 20

// invocation holds this process's journal for a run, and the run's names.
type invocation struct {
	cfg     *Config
	policy  *Policy
	dir     Dir
	command *CommandLine
	version *commandVersion
	source  *jobSource
	results *journal.Results // nil unless the run tracks files and is recorded
	ledger  *ledger
	node    Node // nil in a local run

	name     string // the seed of the jobs' keys
	tag      string // the run's name in lists
	isClosed bool
}

// open reads the run's earlier invocations, applies --fresh and begins this invocation.
func (inv *invocation) open(ctx context.Context) error {
	if inv.policy.RunsAlone {
		return inv.openExclusive()
	}
	if err := inv.read(inv.findRun(ctx)); err != nil {
		return err
	}
	if inv.ledger.past.IsUnlisted && inv.node != nil && inv.cfg.Key == "" {
		if err := inv.listJobsAtNode(ctx); err != nil {
			return err
		}
	}
	if inv.cfg.Fresh && !inv.ledger.past.Began.IsZero() {
		return inv.startOver(ctx)
	}
	return inv.begin()
}

// openExclusive opens a run under Policy.RunsAlone, where concurrent invocations of a command have separate, numbered runs.
// It takes the lowest number that no other process is using.
func (inv *invocation) openExclusive() error {
	for instance := 0; ; instance++ {
		err := inv.read(inv.runID("", instance))
		if err == nil && inv.ledger.past.IsActive {
			continue
		}
		if err == nil {
			err = inv.beginExclusive()
		}
		if _, isBusy := errors.AsType[*journal.BusyError](err); !isBusy {
			return err
		}
	}
}

func (inv *invocation) beginExclusive() error {
	if err := inv.begin(); err != nil {
		return err
	}
	err := inv.ledger.lock("instance")
	if err != nil {
		_ = inv.ledger.journal.Close(journal.KeepNothing) // the segment is empty
	}
	return err
}

// read opens the journal of a run.
func (inv *invocation) read(run string) (err error) {
	inv.ledger.scope = run
	if inv.cfg.Key != "" && inv.node == nil {
		inv.ledger.scope = journal.KeyScope(tagHash(inv.runName("")))
	}
	if size := journal.Size(inv.cfg.State, inv.ledger.scope); size > largeJournalBytes && inv.policy.AnnouncesResume {
		inv.cfg.Observer.Notice(fmt.Sprintf("reading the saved progress of the run (%s)", humanize.IBytes(uint64(size))))
	}

	inv.ledger.journal, err = journal.Open(inv.cfg.State, inv.ledger.scope, run)
	inv.ledger.traces = sync.OnceValue(func() map[journal.Hash]journal.Trace { return journal.Earlier(inv.cfg.State, inv.ledger.scope, run) })
	inv.ledger.siblings = sync.OnceValue(func() map[string]*journal.Record {
		return journal.Siblings(inv.cfg.State, inv.ledger.scope, inv.cfg.Key)
	})
	if inv.policy.UsesHistory && err == nil {
		inv.ledger.history = journal.OpenHistory(inv.cfg.State, inv.ledger.scope, inv.runID("", 0))
	}

	inv.loadPast()
	return inv.ledger.check(err)
}

// loadPast takes the run's name and history from the journal.
func (inv *invocation) loadPast() {
	random := rand.Text()
	inv.ledger.past = journal.Past{}
	if j := inv.ledger.journal; j != nil {
		random, inv.ledger.past = j.Name, j.Past()
	}
	inv.name = inv.runName(random)
	inv.tag = inv.runTag(inv.name)
}

// findRun returns the identity under which the run is stored. A pair of nodes has several URLs, so a run of the same
// command that was stored under another URL counts as this run if the node has its jobs.
func (inv *invocation) findRun(ctx context.Context) string {
	id := inv.runID(inv.cfg.Node, 0)
	if inv.node == nil {
		return id
	}

	scopes, _ := journal.Scopes(inv.cfg.State) // Open reports an unreadable state directory
	if slices.Contains(scopes, id) {
		return id
	}

	family := inv.runID("", 0) // the identity of the run without its node
	for _, scope := range scopes {
		segments, _ := journal.ScopeSegments(inv.cfg.State, scope) // the run may have finished meanwhile
		if len(segments) == 0 || segments[0].ReadInvocation() != nil || segments[0].Invocation == nil {
			continue
		}

		first := segments[0].Invocation
		isSameCommand := first.Node != "" && first.Family == family
		isAlias := slices.ContainsFunc(inv.cfg.NodeAliases, func(node string) bool { return scope == inv.runID(node, 0) })
		if !isSameCommand && !isAlias {
			continue
		}

		if inv.node.HasRun(ctx, inv.runTag(inv.runName(first.Name))) {
			return scope
		}
	}
	return id
}

// describe returns the first entry of the invocation's segment.
func (inv *invocation) describe() journal.Invocation {
	d := journal.Invocation{
		Family: inv.runID("", 0), Tag: inv.tag, Node: inv.cfg.Node, Key: inv.cfg.Key, Dir: jobs.Arg(inv.dir.Path),
		Kind: inv.cfg.Kind, Label: display.ClipName(inv.cfg.Label), Worker: inv.cfg.Worker, Priority: inv.cfg.Priority, Retries: inv.policy.Retry.Retries,
		HasStdin: !inv.command.IsInputInArgs, Programs: inv.version.fingerprints, Version: inv.version.hash, UsesHistory: inv.policy.UsesHistory,
	}
	for _, word := range inv.cfg.Command {
		d.Command = append(d.Command, jobs.Arg(word))
	}
	return d
}

func (inv *invocation) begin() error {
	if inv.ledger.isOff.Load() {
		return nil
	}
	return inv.ledger.check(inv.ledger.journal.Begin(inv.describe()))
}

// listJobsAtNode copies a run's jobs from the node into the journal. It is for a run that began under 0.2.0, which had
// no journals. Without these records, an invocation over a subset of the inputs would erase the other jobs.
func (inv *invocation) listJobsAtNode(ctx context.Context) error {
	var records []journal.Record
	occurrences := map[string]int{}
	err := inv.node.EachJob(ctx, inv.tag, func(v jobs.View) {
		if v.Task == nil {
			return
		}

		name := v.Task.Name
		occurrences[name]++
		r := journal.Record{Job: jobHash(name, occurrences[name]), State: journal.Queued, Origin: journal.Imported, Revision: 1, Name: name, IsFile: Exists(name)}
		if v.Rank == jobs.Completed {
			r.State = journal.Done
		}
		records = append(records, r)
	})
	if err != nil {
		return fmt.Errorf("list the jobs of the unfinished run: %w", err)
	}

	if err := inv.begin(); err != nil {
		return err
	}
	if err := errors.Join(inv.ledger.append(records...), inv.ledger.journal.Close(journal.KeepNothing)); err != nil {
		return err
	}
	return inv.read(inv.ledger.scope)
}

// startOver applies --fresh. If the run also has jobs for inputs that this invocation lacks, it discards only the progress
// of this invocation's inputs. Otherwise it discards the whole run.
func (inv *invocation) startOver(ctx context.Context) error {
	runJournal := inv.ledger.journal
	own := map[journal.Hash]bool{}
	isPart := false // this invocation's inputs are only a part of the run's jobs
	if inv.cfg.Inputs.IsRepeatable() {
		for j, err := range inv.source.jobs(ctx, nil) {
			if err != nil {
				return err
			}
			own[j.Hash] = true
		}
		for o := range runJournal.Outlines() {
			if !o.IsActive && !own[o.Job] {
				isPart = true
			}
		}
	}

	if !isPart {
		isDiscarded, err := runJournal.Discard(max(inv.disposal(), journal.KeepRecords))
		switch {
		case err != nil:
			return err
		case isDiscarded:
			if inv.node != nil {
				inv.node.Discard(ctx, inv.tag)
			}
			inv.loadPast()
			return inv.begin()
		case !inv.cfg.Inputs.IsRepeatable():
			return errors.New("cannot start over while the same command is running in another process; wait for it, or use another --label")
		}
	}

	if err := inv.begin(); err != nil {
		return err
	}

	var set inputSet
	for job := range own {
		set.add(job)
	}
	if err := inv.ledger.lockInputs(set); err != nil {
		return err
	}
	return runJournal.Forget(slices.Collect(maps.Keys(own)))
}

func (inv *invocation) markCancelled() error {
	return inv.ledger.appendEvent(journal.Event{Type: journal.EventCancelled})
}

// disposal returns which of the run's records and outputs to keep once it can no longer be resumed.
func (inv *invocation) disposal() journal.Disposal {
	if inv.cfg.DropsHistory || inv.node != nil {
		return journal.KeepNothing
	}
	return journal.KeepSmallOutputs
}

// finish ends an invocation whose outputs are all delivered and durable, and reports whether the run is over. Without
// --key its jobs become journal.Forgotten, so that the next invocation runs them again.
func (inv *invocation) finish() (isOver bool, err error) {
	runJournal := inv.ledger.journal
	if runJournal == nil || runJournal.Writer == nil {
		return true, nil
	}
	inv.isClosed = true
	size, _ := runJournal.Writer.Size()
	isOver, err = runJournal.Finish(journal.FinishOptions{Disposal: inv.disposal(), ForgetsAll: inv.policy.ForgetsAllJobs})
	journal.Sweep(inv.cfg.State, time.Now(), size)
	return isOver, inv.ledger.check(err)
}

// close leaves an unfinished run for a later invocation.
func (inv *invocation) close() {
	defer inv.closeResults()
	if inv.ledger.journal == nil || inv.isClosed {
		return
	}
	_ = inv.ledger.journal.Close(inv.disposal()) // at worst a power cut makes a few jobs run again
	journal.Sweep(inv.cfg.State, time.Now(), 0)
}

// closeResults closes the journal of results. It is called after the run's own journal is closed.
func (inv *invocation) closeResults() {
	if inv.results == nil {
		return
	}
	inv.results.Close()
	if !inv.cfg.DropsHistory || inv.cfg.Key != "" {
		return
	}
	if err := inv.results.Erase(journal.RetiredFrom(inv.cfg.State, inv.ledger.scope)); err != nil {
		inv.cfg.Observer.Notice("warning: erase the records of results: " + err.Error())
	}
}
