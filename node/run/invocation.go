package run

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/node/run/journal"
	"workmanager/node/run/shared"
	"workmanager/node/run/template"
)

// largeJournalBytes is the size of a journal whose reading is announced.
const largeJournalBytes = 128 << 20

// invocation is this process's place in a run: its journal and its names.
type invocation struct {
	*setup
	ledger *ledger
	book   *resultBook
	node   *shared.Node // nil in a local run
	past   journal.Past
	// traces reads what earlier attempts have left, also in finished runs. Few runs need that.
	traces func() map[journal.Hash]journal.Trace
	// siblings reads the records of the other runs with the same --key at a node.
	siblings func() map[string]*journal.Record
	// history is nil without Policy.UsesHistory.
	history *journal.History

	scope    string
	name     string // the seed of the jobs' keys
	tag      string // the run's name in lists
	isClosed bool
}

func newInvocation(s *setup) *invocation {
	inv := &invocation{setup: s, ledger: &ledger{setup: s}}
	if s.Node != "" {
		inv.node = shared.NewNode(s.Client, s.Observer.Notice)
		s.Worker = shared.WorkerName(s.Worker, s.mode(), s.Key != "")
	}
	return inv
}

// mode returns who executes the jobs of a run at a node.
func (s *setup) mode() shared.Mode {
	switch {
	case s.Detach:
		return shared.Detached
	case s.Elsewhere:
		return shared.Elsewhere
	case s.Shared:
		return shared.Anywhere
	}
	return shared.Here
}

// open reads the run's earlier invocations, applies --fresh and begins this invocation.
func (inv *invocation) open(ctx context.Context) error {
	if inv.policy.RunsAlone {
		return inv.openAlone()
	}
	if err := inv.read(inv.findRun(ctx)); err != nil {
		return err
	}
	if inv.past.IsUnlisted && inv.node != nil && inv.Key == "" {
		if err := inv.listJobsAtNode(ctx); err != nil {
			return err
		}
	}
	if inv.Fresh && !inv.past.Began.IsZero() {
		return inv.startOver(ctx)
	}
	return inv.begin()
}

// openAlone opens the first run of the command that no other process has.
func (inv *invocation) openAlone() error {
	for instance := 0; ; instance++ {
		err := inv.read(inv.runID("", instance))
		if err == nil && inv.past.IsActive {
			continue
		}
		if err == nil {
			err = inv.beginAlone()
		}
		if _, isBusy := errors.AsType[*journal.BusyError](err); !isBusy {
			return err
		}
	}
}

func (inv *invocation) beginAlone() error {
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
	if inv.CheckInactive != nil {
		if err := inv.CheckInactive(inv.State, run); err != nil {
			return err
		}
	}
	inv.scope = run
	if inv.Key != "" && inv.node == nil {
		inv.scope = journal.KeyScope(tagHash(inv.runName("")))
	}
	if size := journal.Size(inv.State, inv.scope); size > largeJournalBytes && inv.policy.AnnouncesResume {
		inv.Observer.Notice(fmt.Sprintf("reading the saved progress of the run (%s)", humanize.IBytes(uint64(size))))
	}
	inv.ledger.journal, err = journal.Open(inv.State, inv.scope, run)
	inv.traces = sync.OnceValue(func() map[journal.Hash]journal.Trace { return journal.Earlier(inv.State, inv.scope, run) })
	inv.siblings = sync.OnceValue(func() map[string]*journal.Record { return journal.Siblings(inv.State, inv.scope, inv.Key) })
	if inv.policy.UsesHistory && err == nil {
		inv.history = journal.OpenHistory(inv.State, inv.scope, inv.runID("", 0))
	}
	inv.loadPast()
	return inv.ledger.check(err)
}

// loadPast takes the run's name and history from the journal.
func (inv *invocation) loadPast() {
	random := rand.Text()
	inv.past = journal.Past{}
	if j := inv.ledger.journal; j != nil {
		random, inv.past = j.Name, j.Past()
	}
	inv.name = inv.runName(random)
	inv.tag = inv.runTag(inv.name)
}

// findRun returns the identity under which the run is stored. A run at a node belongs to a pair, which has
// several URLs. A run of the same command under another URL is therefore this run if the node has its jobs.
func (inv *invocation) findRun(ctx context.Context) string {
	id := inv.runID(inv.Node, 0)
	if inv.node == nil {
		return id
	}
	scopes, _ := journal.Scopes(inv.State) // Open reports an unreadable state directory
	if slices.Contains(scopes, id) {
		return id
	}
	family := inv.runID("", 0)
	for _, scope := range scopes {
		segments, _ := journal.ScopeSegments(inv.State, scope) // the run may have finished meanwhile
		if len(segments) == 0 || segments[0].ReadInvocation() != nil || segments[0].Invocation == nil {
			continue
		}
		first := segments[0].Invocation
		isRelative := first.Node != "" && first.Family == family
		isAlias := slices.ContainsFunc(inv.NodeAliases, func(node string) bool { return scope == inv.runID(node, 0) })
		if !isRelative && !isAlias {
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
		Family: inv.runID("", 0), Tag: inv.tag, Node: inv.Node, Key: inv.Key, Dir: jobs.Arg(inv.workDir),
		Kind: inv.Kind, Label: ClipName(inv.Label), Worker: inv.Worker, Priority: inv.Priority, Retries: inv.policy.Retry.Retries,
		HasStdin: !inv.isInputInArgs, Programs: inv.fingerprints, Version: inv.version, UsesHistory: inv.policy.UsesHistory,
	}
	for _, word := range inv.Command {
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

// listJobsAtNode records the jobs of a run that a release without journals has begun, so that an invocation
// over some inputs does not erase the other jobs.
func (inv *invocation) listJobsAtNode(ctx context.Context) error {
	var records []journal.Record
	occurrences := map[string]int{}
	err := inv.node.EachJob(ctx, inv.tag, func(v jobs.View) {
		if v.Task == nil {
			return
		}
		name := v.Task.Name
		occurrences[name]++
		r := journal.Record{Job: jobHash(name, occurrences[name]), State: journal.Queued, Origin: journal.Imported, Revision: 1, Name: name, IsFile: exists(name)}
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
	return inv.read(inv.scope)
}

// startOver begins without earlier progress: only for the present inputs if the run has other inputs too,
// and otherwise for the whole run.
func (inv *invocation) startOver(ctx context.Context) error {
	book := inv.ledger.journal
	own := map[journal.Hash]bool{}
	isPart := false
	if inv.Inputs.IsRepeatable() {
		for j, err := range inv.jobs(ctx, nil) {
			if err != nil {
				return err
			}
			own[j.hash] = true
		}
		for o := range book.Outlines() {
			if !o.IsActive && !own[o.Job] {
				isPart = true
			}
		}
	}
	if !isPart {
		isDiscarded, err := book.Discard(max(inv.disposal(), journal.KeepRecords))
		switch {
		case err != nil:
			return err
		case isDiscarded:
			inv.discardAtNode(ctx)
			inv.loadPast()
			return inv.begin()
		case !inv.Inputs.IsRepeatable():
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
	if err := inv.lockInputs(set); err != nil {
		return err
	}
	return book.Forget(slices.Collect(maps.Keys(own)))
}

// discardAtNode removes the jobs of a run that starts over.
func (inv *invocation) discardAtNode(ctx context.Context) {
	if inv.node == nil {
		return
	}
	_ = DropJobs(ctx, inv.Client, inv.tag) // the new run is not affected
	if !inv.hasSecrets() {
		return
	}
	if err := inv.node.PurgeRun(ctx, inv.tag); err != nil {
		inv.Observer.Notice("warning: " + inv.describeLeftSecrets(err))
	}
}

// hasSecrets reports whether the jobs must be purged at the end of the run. A job's description at the node
// has the values of --env, and is immutable.
func (inv *invocation) hasSecrets() bool {
	return len(inv.Env) > 0 && inv.Key == "" && inv.Hosts == nil
}

func (inv *invocation) describeLeftSecrets(err error) string {
	return fmt.Sprintf("the values of --env are still at the node (%v); erase them with: workmanager job cancel --purge --run %s", err, template.Quote(inv.tag))
}

// inputSet identifies a set of jobs, in any order.
type inputSet struct {
	sum   journal.Hash
	count int
}

func (s *inputSet) add(job journal.Hash) {
	subtle.XORBytes(s.sum[:], s.sum[:], job[:])
	s.count++
}

// lockInputs fails if another process runs the command over the same inputs. A stream is identified
// by its first input.
func (inv *invocation) lockInputs(set inputSet) error {
	if inv.Key != "" || inv.policy.RunsAlone || set.count == 0 {
		return nil
	}
	return inv.ledger.lock(fmt.Sprintf("inputs %x %d", set.sum, set.count))
}

func (inv *invocation) markCancelled() error {
	return inv.ledger.appendEvent(journal.Event{Type: journal.EventCancelled})
}

// disposal returns what remains of the run once nothing will resume it.
func (inv *invocation) disposal() journal.Disposal {
	if inv.DropsHistory || inv.node != nil {
		return journal.KeepNothing
	}
	return journal.KeepSmallOutputs
}

// finish forgets the jobs of an invocation whose outputs are all delivered and durable, and reports whether
// the run is over.
func (inv *invocation) finish() (isOver bool, err error) {
	book := inv.ledger.journal
	if book == nil || book.Writer == nil {
		return true, nil
	}
	inv.isClosed = true
	size, _ := book.Writer.Size()
	isOver, err = book.Finish(journal.FinishOptions{Disposal: inv.disposal(), ForgetsAll: inv.policy.ForgetsAllJobs})
	journal.Sweep(inv.State, time.Now(), size)
	return isOver, inv.ledger.check(err)
}

// close leaves an unfinished run for a later invocation.
func (inv *invocation) close() {
	defer closeResults(inv)
	if inv.ledger.journal == nil || inv.isClosed {
		return
	}
	_ = inv.ledger.journal.Close(inv.disposal()) // at worst a power cut makes a few jobs run again
	journal.Sweep(inv.State, time.Now(), 0)
}
