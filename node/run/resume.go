package run

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/node/internal/legacy"
	"workmanager/node/run/journal"
	"workmanager/node/run/template"
	"workmanager/web/api"
	"workmanager/web/client"
)

// This file begins and ends an invocation: one process's work on a run. The journal, a log on this
// machine, has the progress of earlier invocations, and the node has the outputs. A finished run is
// forgotten, unless the run has --key. e.Frontend is set for "workmanager parallel".

// A run announces a slow start: a journal of more than largeJournalBytes, and a check of more than
// manyInputs inputs that lasts longer than slowCheckTime.
const (
	largeJournalBytes = 32 << 20
	manyInputs        = 1000
	slowCheckTime     = 2 * time.Second
)

// openJournal opens the run, and applies --fresh.
func (e *engine) openJournal(ctx context.Context) (err error) {
	legacy.Sweep(e.State, time.Now())
	for ; ; e.instance++ {
		id := e.findRun(ctx)
		if size := legacy.Size(e.State, id); size > largeJournalBytes && e.Frontend == nil {
			e.Observer.Notice(fmt.Sprintf("reading the saved progress of the run (%s)", humanize.IBytes(uint64(size))))
		}
		if e.journal, err = legacy.Open(ctx, e.State, id); err != nil {
			return err
		}
		if e.Frontend == nil {
			break
		}
		if _, ok := e.journal.TryLock("instance"); ok { // concurrent invocations share no jobs
			break
		}
		e.closeJournal()
	}
	e.name = e.runName(e.journal.Name)
	e.tag = e.runTag(e.name)
	e.summary.Run = e.tag
	if e.journal.IsNew || e.Key != "" {
		return nil
	}
	if e.journal.Past().Began.IsZero() {
		if err := e.importJobs(ctx); err != nil {
			return err
		}
	}
	if e.Fresh {
		return e.startOver(ctx)
	}
	return nil
}

// findRun returns the identity under which the run is stored. A run belongs to a pair, which has
// several URLs. An unfinished run of the same command under another URL is therefore this run if
// the node has the jobs.
func (e *engine) findRun(ctx context.Context) string {
	id := e.runID()
	if e.Node == "" {
		return id
	}
	runs, _ := legacy.List(e.State) // Open reports an unreadable state directory
	if slices.ContainsFunc(runs, func(r legacy.Info) bool { return r.ID == id }) {
		return id
	}
	for _, r := range runs {
		isCandidate := slices.ContainsFunc(e.NodeAliases, func(node string) bool { return r.ID == e.runIDAt(node) }) // the run may have no journal
		if inv := r.Invocation; !isCandidate && (inv == nil || inv.Node == "" || inv.Family != e.runIDAt("")) {
			continue
		}
		hasJobs := false
		err := e.retryRefused(ctx, func() error {
			page, _, err := e.Client.Find(ctx, client.Search{JobFilter: api.JobFilter{Run: e.runTag(e.runName(r.Name))}, Limit: 1})
			hasJobs = len(page.Jobs) > 0
			return err
		})
		if err == nil && hasJobs {
			return r.ID
		}
	}
	return id
}

func (e *engine) closeJournal() {
	if e.journal != nil {
		_ = e.journal.Close() // at worst a power cut makes a few jobs run again
	}
}

// importJobs records the jobs of a run begun by a release without journals, so an invocation over
// some inputs does not erase the other jobs.
func (e *engine) importJobs(ctx context.Context) error {
	var entries []legacy.Entry
	occurrences := map[string]int{}
	err := eachJob(ctx, e.Client, api.JobFilter{Run: e.tag}, func(v jobs.View) {
		if v.Task == nil {
			return
		}
		name := v.Task.Name
		occurrences[name]++
		entries = append(entries, legacy.Entry{
			Job: jobHash(name, occurrences[name]), State: legacy.Imported, Name: jobs.Arg(name), IsFile: exists(name), WasDone: v.Rank == jobs.Completed,
		})
	})
	if err != nil && !errors.Is(err, client.ErrOldNode) {
		return fmt.Errorf("list the jobs of the unfinished run: %w", err)
	}
	return e.journal.Import(entries)
}

func eachJob(ctx context.Context, c *client.Client, filter api.JobFilter, f func(jobs.View)) error {
	for search := (client.Search{JobFilter: filter}); ; {
		page, _, err := c.Find(ctx, search)
		for _, v := range page.Jobs {
			f(v)
		}
		if err != nil || !page.More {
			return err
		}
		search.After = page.Cursor
	}
}

// startOver discards earlier progress: only for the present inputs if the run has other inputs too,
// and otherwise for the whole run.
func (e *engine) startOver(ctx context.Context) error {
	var own []string
	isPart := false
	if e.Inputs.IsRepeatable() {
		for j, err := range e.jobs(ctx, nil) {
			if err != nil {
				return err
			}
			own = append(own, j.entry.Job)
		}
		slices.Sort(own)
		if err := e.lockInputs(own...); err != nil {
			return err
		}
		isPart = slices.ContainsFunc(e.journal.Inactive(), func(entry *legacy.Entry) bool {
			_, isOwn := slices.BinarySearch(own, entry.Job)
			return !isOwn
		})
	}
	if !isPart {
		isDeleted, err := e.journal.Delete()
		if err != nil {
			return err
		}
		if isDeleted {
			if e.dropRun(ctx, true); e.hasSecrets() {
				e.purge(ctx, true)
			}
			e.Fresh = false
			return e.openJournal(ctx)
		}
		if own == nil {
			return errors.New("cannot start over while the same command is running in another process; wait for it, or use another --label")
		}
	}
	return e.journal.Forget(own)
}

// lockInputs fails if another process runs the command over the same inputs. A stream is identified
// by the first input.
func (e *engine) lockInputs(sortedJobs ...string) error {
	if e.Key != "" || len(sortedJobs) == 0 {
		return nil
	}
	if holder, ok := e.journal.TryLock(fmt.Sprintf("inputs %x", sha256.Sum256([]byte(strings.Join(sortedJobs, ""))))); !ok {
		return &legacy.BusyError{PID: holder}
	}
	return nil
}

// prepare checks the inputs, uploads the attachments and reports earlier progress, before the first
// job.
func (e *engine) prepare(ctx context.Context) error {
	(&advisor{plan: e.plan}).checkCommand()
	e.past = e.journal.Past()
	if e.past.IsLocalOnly && !e.Elsewhere {
		e.localOnlyOnce.Do(func() { close(e.localOnly) })
	}
	e.programs, e.version = e.fingerprintPrograms()
	resumed, err := e.surveyInputs(ctx)
	if err != nil {
		return err
	}
	if err := e.prepareAttachments(ctx); err != nil {
		return err
	}
	if e.Hosts != nil {
		if err := e.prepareTransfers(); err != nil {
			return err
		}
	}
	host, _ := os.Hostname() // "" is a valid name
	inv := legacy.Invocation{
		Time: time.Now(), Host: host, Dir: jobs.Arg(e.workDir), Tag: e.tag, Node: e.Node, Family: e.runIDAt(""), Key: e.Key, Programs: e.programs, Version: e.version,
	}
	if e.past.Began.IsZero() && !e.journal.IsNew { // of an earlier release
		inv.Time = e.journal.Created()
		e.past.Began = inv.Time
	}
	for _, word := range e.Command {
		inv.Command = append(inv.Command, jobs.Arg(word))
	}
	if err := e.journal.Begin(inv); err != nil {
		return err
	}
	e.Observer.Planned(e.slotCount(), e.total)
	if e.Frontend == nil {
		e.announceResume(resumed)
	}
	e.monitor, e.follower = newMonitor(e), newFollower(e)
	return nil
}

// surveyInputs counts repeatable inputs, and refuses the run if an input file or target is invalid.
// The result is the journal's entries still valid for the inputs.
func (e *engine) surveyInputs(ctx context.Context) ([]*legacy.Entry, error) {
	inactive := e.journal.Inactive()
	if !e.Inputs.IsRepeatable() {
		return inactive, nil
	}
	byJob := make(map[string]*legacy.Entry, len(inactive))
	for _, entry := range inactive {
		byJob[entry.Job] = entry
	}
	var own []string
	var resumed []*legacy.Entry
	began, announce := time.Now(), sync.OnceFunc(func() { e.Observer.Notice("checking the inputs") })
	for j, err := range e.jobs(ctx, e.newTargets()) {
		if err != nil {
			return nil, err
		}
		if j.IsFile && j.err != nil && !j.isQuoted { // an unsafe name fails only a single job
			return nil, j.err
		}
		if own = append(own, j.entry.Job); len(own) > manyInputs && e.Frontend == nil && time.Since(began) > slowCheckTime {
			announce()
		}
		if previous := e.journal.Peek(j.entry.Job); j.IsFile && (previous == nil || !mayHaveRemovedInput(previous)) {
			if _, err := e.checkInput(j); err != nil {
				return nil, err
			}
		}
		if entry := byJob[j.entry.Job]; entry != nil && (entry.State != legacy.Done || e.Key != "" || entry.Input == e.statInput(j)) {
			resumed = append(resumed, entry)
			delete(byJob, j.entry.Job)
		}
	}
	for _, entry := range byJob {
		if entry.State == legacy.Started { // a glob no longer matches an input removed by the job
			resumed = append(resumed, entry)
		}
	}
	e.total = len(own)
	slices.Sort(own)
	return resumed, e.lockInputs(own...)
}

func mayHaveRemovedInput(e *legacy.Entry) bool {
	return e.State == legacy.Started || e.State == legacy.Done && !e.Input.Exists()
}

func (e *engine) announceResume(entries []*legacy.Entry) {
	var done, outdated int
	var cutOff, touched, changed []string
	for _, entry := range entries {
		switch {
		case entry.IsDone():
			done++
			if entry.State == legacy.Done && entry.Version != e.version {
				outdated++
				changed = e.changedPrograms(changed, entry.Version)
			}
		case entry.State == legacy.Started:
			name := string(entry.Name)
			cutOff = append(cutOff, name)
			if now := journal.Stat(name); entry.Input.Exists() && now.Exists() && !now.IsDir && !now.HasSameMetadata(entry.Input) {
				touched = append(touched, name)
			}
		}
	}
	restart := "--fresh starts over"
	if e.Key != "" {
		restart = "another --key starts over"
	}
	if len(entries) > 0 && e.past.IsUnfinished {
		count := jobs.Plural(done, "job")
		if e.total >= 0 {
			count = jobs.Commas(int64(done)) + " of " + jobs.Plural(e.total, "job")
		}
		e.Observer.Notice(fmt.Sprintf("resuming the run that began at %s: %s already done; %s", e.past.Began.Local().Format(time.DateTime), count, restart))
	}
	if outdated > 0 {
		e.Observer.Notice("warning: " + OutdatedText(outdated, changed) + "; " + restart)
	}
	if len(cutOff) > 0 {
		slices.Sort(cutOff)
		e.Observer.Notice(CutOffText(cutOff))
	}
	if len(touched) > 0 {
		slices.Sort(touched)
		e.Observer.Notice("warning: changed since the job was started, so a program that edits in place may be applied twice: " + ListText(touched))
	}
}

// OutdatedText describes the results from an old version of the changed files.
func OutdatedText(results int, changed []string) string {
	return fmt.Sprintf("%s changed; %s from the old version kept", ListText(changed), jobs.Plural(results, "result"))
}

// CutOffText describes the jobs whose programs were stopped.
func CutOffText(names []string) string {
	return fmt.Sprintf("%s cut off, whose files may be incomplete: %s", jobs.Plural(len(names), "job"), ListText(names))
}

// ListText joins the first hundred names, and counts the others.
func ListText(names []string) string {
	const most = 100
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %s more", strings.Join(names[:most], ", "), jobs.Commas(int64(len(names)-most)))
}

// finish ends an invocation whose outputs are all delivered. The outputs become durable, then the
// journal forgets the jobs, and only then may the node delete the stored copies. isEarly is set if
// some jobs have not run.
func (e *engine) finish(ctx context.Context, isEarly bool) error {
	if e.targets != nil {
		if err := e.targets.Sync(); err != nil {
			return err
		}
	}
	mayHaveOpenJobs := isEarly || !e.journal.IsNew || e.Node != "" // a node of a pair may have lost a completion with a disk
	var isDeleted bool
	var err error
	if e.Frontend != nil && e.Frontend.SkipsJobs {
		isDeleted, err = e.journal.Delete()
	}
	if !isDeleted && err == nil {
		isDeleted, err = e.journal.Finish(e.Key != "")
	}
	if err != nil || e.Key != "" {
		return err
	}
	if e.hasSecrets() {
		e.purge(ctx, isDeleted)
		return nil
	}
	_ = e.Client.DropOutputs(ctx, e.disposable) // otherwise the outputs expire
	if (isDeleted || e.Frontend != nil) && mayHaveOpenJobs {
		e.dropRun(ctx, false)
	}
	return nil
}

// hasSecrets reports whether the jobs must be purged at the end of the run. A job's stored
// description has the values of --env, and is immutable.
func (e *engine) hasSecrets() bool { return len(e.Env) > 0 && e.Key == "" && e.Hosts == nil }

// purge erases this invocation's jobs at the node, or all jobs of the run.
func (e *engine) purge(ctx context.Context, wholeRun bool) {
	requests := []api.ActionRequest{{Do: "purge", Filter: &api.JobFilter{Run: e.tag}}}
	if !wholeRun {
		requests = nil
		for ids := range slices.Chunk(e.disposable, client.MaxOwnBatch) {
			r := api.ActionRequest{Do: "purge"}
			for _, id := range ids {
				r.IDs = append(r.IDs, id.String())
			}
			requests = append(requests, r)
		}
	}
	for _, r := range requests {
		err := e.retryRefused(ctx, func() error {
			_, err := e.Client.Act(ctx, r, nil)
			return err
		})
		if err != nil {
			e.summary.Warnings = append(e.summary.Warnings, fmt.Sprintf(
				"the values of --env are still at the node (%v); erase them with: workmanager job cancel --purge --run %s", err, template.Quote(e.tag)))
			return
		}
	}
}

func (e *engine) dropRun(ctx context.Context, withOutputs bool) {
	_ = DropJobs(ctx, e.Client, e.tag, withOutputs) // the results are not affected
}

// DropJobs cancels the open jobs of a deleted run, since no invocation will finish such jobs.
// withOutputs also deletes the stored outputs.
func DropJobs(ctx context.Context, c *client.Client, tag string, withOutputs bool) error {
	var open []string
	var stored []jobs.ID
	states := []jobs.State{jobs.StateQueued, jobs.StateLeased}
	if withOutputs {
		states = append(states, jobs.StateCompleted)
	}
	for _, state := range states {
		err := eachJob(ctx, c, api.JobFilter{Run: tag, State: string(state)}, func(v jobs.View) {
			if !v.Ended() {
				open = append(open, v.ID.String())
			} else if !v.Expired {
				stored = append(stored, v.ID)
			}
		})
		if err != nil {
			return err
		}
	}
	for ids := range slices.Chunk(open, client.MaxOwnBatch) {
		if _, err := c.Act(ctx, api.ActionRequest{Do: "cancel", IDs: ids}, nil); err != nil {
			return err
		}
	}
	return c.DropOutputs(ctx, stored)
}

// IsTagOf reports whether tag is the name at the node of the run with the given random name.
func IsTagOf(tag, name string) bool { return strings.HasSuffix(tag, tagSuffix(name)) }
