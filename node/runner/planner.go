package runner

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

const (
	// A job claimed by another invocation polls at growing intervals until the claim is released.
	minClaimDelay, maxClaimDelay = 25 * time.Millisecond, 400 * time.Millisecond
	// maxHashers bounds the inputs that are hashed at once.
	maxHashers = 8
)

// Planner gathers the facts for rules.Plan, and claims the jobs that must run.
type Planner struct {
	cfg            *Config
	policy         *Policy
	runName        string // the seed of the jobs' keys
	command        *CommandLine
	front          frontend
	source         *jobSource
	stamper        *stamper
	changes        *changeFinder
	ledger         *ledger
	update         updateChecker
	baseline       *baseline
	resultWarnings *resultWarnings
	startOrder     *startOrder
	window         *Window
	gate           *Gate
	attachments    attachments
	// cancelled has the jobs of a local run that a user had cancelled before this invocation began.
	cancelled map[jobs.ID]bool
	hashers   chan struct{} // a semaphore

	// These limit each notice of announce and noteLoss to one per invocation.
	lossNotice, repeatNotice, noRecordNotice sync.Once
	checkedSources                           sync.Map // the segments that CheckAdoptedVersion has seen
}

// reuseQuickly reports, without hashing or walking a directory, whether a job seems to have a valid record, and
// if so sets j.Record. isDone is set if the job has finished before, even if its input has changed since.
func (p *Planner) reuseQuickly(j *Job) (isReused, isDone bool) {
	last := p.latestRecord(j)
	if last == nil || last.State != journal.Done {
		return false, false
	}

	isDir := func(f journal.File) bool { return f.Stamp.IsDir }
	if j.invalid != nil || last.Input.IsDir || slices.ContainsFunc(last.Files, isDir) {
		return false, true
	}
	if last.IsFile && !last.Input.HasSameMetadata(p.stamper.statInput(j.JobSpec)) { // inputs that were not files are checked by namesNewFile
		return false, true
	}

	f := p.gatherFacts(j, last, last.Input)
	f.Files = p.stamper.statFiles(j.JobSpec, last.Input)
	for i, now := range f.Files {
		was := journal.FindFile(last.Files, now.Name)
		if was != nil && was.Stamp.HasSameMetadata(now.Stamp) {
			f.Files[i] = *was
		} else if was != nil && was.Role == journal.Read {
			return false, true // deciding may require hashing the file
		}
	}

	d := rules.Plan(f)
	if d.Reason != rules.Reuse || len(f.ChangedFiles) > 0 || p.restoreQuoting(j, last) != nil {
		return false, true
	}

	p.checkAdopted(j, last)
	j.reuseRecord(last)
	j.unwatched = d.Unwatched
	return true, true
}

// namesNewFile reports whether the input line of a job from reuseQuickly now names a file that is new or has changed. That
// is rare, so the stat is kept out of the goroutine that reads the inputs.
func (p *Planner) namesNewFile(j *Job) bool {
	return !j.Record.IsFile && !j.Record.Input.HasSameMetadata(p.stamper.statInput(j.JobSpec))
}

func (j *Job) reuseRecord(r *journal.Record) {
	j.Record = r
	j.ID = r.ID
	j.Reason = rules.Reuse
	j.Origin = FromEarlier
}

// skip ends a job that neither runs nor has a result to restore.
func (p *Planner) skip(j *Job, d rules.Decision) {
	j.reuseRecord(&journal.Record{Doubts: d.Doubts})
	j.Reason, j.stage = d.Reason, printed
	target := journal.Stat(j.OutputName())
	j.Bytes = target.Size
	if len(d.Changes) > 0 {
		p.resultWarnings.warn(p.cfg.describeOutdated(d.Changes, d.Reason))
	}
	if d.Reason != rules.Purged {
		return
	}

	problem := j.Name + " has no output"
	if target.Exists() {
		problem = j.OutputName() + " cannot be checked"
	}
	p.resultWarnings.warn(problem + ": its job was purged, and with --key no job runs twice")
}

// errPlanAgain means that the facts about a job have changed: it adopted the record of another run, or another invocation
// has worked on it.
var errPlanAgain = errors.New("the job must be planned again")

// admit plans a job, and claims it if it must run. loss is why the result of j.Record is unusable, or nil.
func (p *Planner) admit(ctx context.Context, j *Job, loss *rules.LostResult) error {
	for lostRecord := j.Record; ; {
		last := p.latestRecord(j)
		if last != lostRecord {
			loss = nil
		}
		if err := p.tryAdmit(ctx, j, last, loss); err != errPlanAgain {
			return err
		}
	}
}

// latestRecord returns the latest record of a job in any invocation, or nil.
func (p *Planner) latestRecord(j *Job) *journal.Record {
	other := p.takeRecord(j.Hash)
	if other == nil {
		return j.Record
	}
	if j.Record != nil && j.Record.Revision >= other.Revision {
		return j.Record
	}
	if other.Origin == journal.Adopted && other.State == journal.Done {
		copyResult(other, p.ledger.result(other.ID))
	}
	return other
}

// takeRecord returns the latest record of a job in another invocation of the run, or else a result from the history.
func (p *Planner) takeRecord(job journal.Hash) *journal.Record {
	own := p.ledger.take(job)
	isUnfinished := own != nil && own.State != journal.Forgotten
	if isUnfinished || p.ledger.history == nil {
		return own
	}
	result := p.ledger.history.Result(job)
	if result == nil {
		return own
	}
	if own != nil { // the next record must supersede this run's own
		result.Revision = own.Revision
		result.Generation = own.Generation
	}
	return result
}

func (p *Planner) gatherFacts(j *Job, last *journal.Record, input journal.Stamp) rules.Facts {
	f := rules.Facts{
		Last: last, Recipe: hashRecipe(j.JobSpec, p.attachments.recipeParts), Input: input, IsFile: j.Input.IsFile, Name: j.Name,
		HasKey: p.cfg.Key != "", RepeatsJobs: p.policy.RepeatsJobs, Nonce: 1 + rand.IntN(1<<30), Edits: p.baseline.edits,
	}
	if parts := p.attachments.releasedParts; parts != nil && last != nil && last.State == journal.Done && last.Recipe != f.Recipe {
		f.HasReleasedRecipe = last.Recipe == hashRecipe(j.JobSpec, parts())
	}
	if last != nil && p.cfg.Update && p.cfg.Key == "" {
		f.ChangedFiles = p.changes.version.selectFiles(p.changes.changedSinceRecord(last))
	}
	if last != nil && p.cfg.Node == "" { // results at a node expire by the node's own retention period
		f.Age = time.Since(last.Time)
	}
	return f
}

// readFacts is gatherFacts with the present state of all files.
func (p *Planner) readFacts(ctx context.Context, j *Job, last *journal.Record) (f rules.Facts, err error) {
	var known journal.Record
	if last != nil {
		known = *last
	}

	var input journal.Stamp
	if last != nil || j.Input.IsFile || p.cfg.Shared || p.cfg.Key != "" {
		if input, err = p.Stamp(ctx, j, known.Input); err != nil {
			return f, err
		}
	}

	f = p.gatherFacts(j, last, input)
	f.Files = p.stamper.stampFiles(j.JobSpec, input, known.Files)
	if p.cfg.Update && !p.cfg.Fresh {
		f.Update = p.update.readUpdateFacts(j.JobSpec, f.Files)
	}
	if j.Target != nil && j.Target.LinkErr != nil && !p.source.hasMadeLink(j.Target.Name) {
		f.LinkErr = j.Target.LinkErr
	}

	return f, nil
}

func (p *Planner) tryAdmit(ctx context.Context, j *Job, last *journal.Record, loss *rules.LostResult) error {
	if last != nil {
		if err := p.restoreQuoting(j, last); err != nil {
			return err
		}
	}
	f, err := p.readFacts(ctx, j, last)
	if err != nil {
		return err
	}
	f.Loss = loss
	d := rules.Plan(f)
	j.explanation = d.Explanation
	j.unwatched = d.Unwatched
	switch {
	case d.Refusal != nil:
		return d.Refusal
	case d.Reason == rules.Reuse:
		p.checkAdopted(j, last)
		j.reuseRecord(last)
		return nil
	case d.Reason.IsSkipped():
		if f.Update != nil && f.Update.Last != nil {
			p.baseline.noteWritten(j.JobSpec, f.Update.Last.Inputs)
		}
		if d.Reason == rules.UpToDate {
			p.update.accept(j.JobSpec, f.Update)
			renewer{p.update.tracker}.retainSkipped(f.Update)
			p.update.tracker.current.addWriters(f.Update)
		}
		p.skip(j, d)
		return nil
	}

	r, err := p.newRecord(j, f, d)
	if err != nil {
		return err
	}
	if owner := p.ledger.result(r.ID); owner != nil {
		return p.adopt(ctx, j, f.KnownTo(owner), r, owner)
	}
	if err := p.claim(ctx, j, r); err != nil {
		return err
	}
	p.announce(j, d.Reason, f)
	if d.Reason == rules.Repeated && last.State == journal.Done {
		r.Revision = 0 // the old Done record stays the latest until the job has a new result
		j.attempts.revision = last.Revision + 1
	}
	j.Record = r
	j.ID = r.ID
	j.Reason = d.Reason
	j.attempts.namesToBackUp = d.SetAside
	j.attempts.outdated = d.Outdated
	j.Origin = FromAttempt
	return nil
}

// restoreQuoting quotes the job's input line in the script if, according to the last record, the line named a file. The job
// may have removed that file since, and its command must not change because of that.
func (p *Planner) restoreQuoting(j *Job, last *journal.Record) (err error) {
	if last.IsFile {
		j.JobSpec, err = p.front.asFile(j.JobSpec)
	}
	return err
}

// Stamp returns the state of a job's input. known is an earlier state.
func (p *Planner) Stamp(ctx context.Context, j *Job, known journal.Stamp) (journal.Stamp, error) {
	if p.cfg.Key != "" {
		select {
		case p.hashers <- struct{}{}:
			defer func() { <-p.hashers }()
		case <-ctx.Done():
			return known, context.Cause(ctx)
		}
	}
	return p.stamper.stampInput(j.JobSpec, known)
}

// hashRecipe returns a hash of everything but the input that determines a job's result. A new version
// of a script does not count; see resumeGuard.
func hashRecipe(j *JobSpec, attachments []string) string {
	parts := make([]string, 0, 16)
	parts = append(parts, strconv.FormatBool(j.Input.IsFile))
	parts = append(parts, j.Words...)
	sum := journal.Digest(append(parts, attachments...)...)
	return hex.EncodeToString(sum[:8])
}

// newRecord returns the first record of a job that must run.
func (p *Planner) newRecord(j *Job, f rules.Facts, d rules.Decision) (*journal.Record, error) {
	last := f.Last
	version, err := p.keyVersion(j, f.Input)
	if err != nil {
		if last != nil && last.State == journal.Started && !f.Input.Exists() {
			err = fmt.Errorf("%w; its job was cut off, so check that job's files", err)
		}
		return nil, err
	}

	r := &journal.Record{
		Job: j.Hash, State: journal.Claimed, Revision: 1, Name: j.Name, IsFile: j.Input.IsFile || f.Input.Exists(),
		Generation: d.Generation, Recipe: f.Recipe, Input: f.Input, Files: f.Files, HasFiles: p.policy.TracksFiles,
	}
	p.assignKey(j, r, version)

	hasChanged := d.Reason == rules.InputChanged || d.Reason == rules.CommandChanged
	if p.cfg.Key != "" && hasChanged {
		p.findEarlierVersion(j, r, f, version)
	} else if p.cfg.Key != "" {
		switch owner := p.findRecordWithKey(r); {
		case owner == nil && last == nil:
			p.findChangedVersion(j, r, f, version)
		case owner != nil && rules.HasOtherContent(f.KnownTo(owner), owner):
			p.rekeyOnConflict(j, r, f, version)
		}
	}

	for p.cancelled[r.ID] && p.ledger.past.WasCancelled && p.cfg.Key == "" { // the user has cancelled the run, and now resumes it
		r.Generation++
		p.assignKey(j, r, version)
	}

	r.HasGrown = f.Update != nil && f.Update.Last != nil && f.Update.Last.HasGrown
	if last == nil {
		return r, nil
	}

	r.Revision, r.HasGrown = last.Revision+1, r.HasGrown || last.HasGrown
	if last.InputChange.HasChanged() { // a file recorded as Written may be the input that changed
		r.Files = p.stamper.stampFiles(j.JobSpec, f.Input, nil)
	}
	if j.Target != nil && last.State != journal.Forgotten {
		p.ledger.removeLeftovers(j, cmp.Or(last.Key, r.Key))
		r.WroteTarget = last.WroteTarget || hasChangedTarget(j, last)
	}
	return r, nil
}

// hasChangedTarget reports whether the target has changed since an attempt that did not succeed began.
func hasChangedTarget(j *Job, last *journal.Record) bool {
	return rules.HasRun(last) && last.Origin == journal.Own && journal.Stat(j.Target.Name) != last.Target
}

// assignKey sets the idempotency key of a record, and in a local run the ID.
func (p *Planner) assignKey(j *Job, r *journal.Record, version []string) {
	r.Key = jobKey(p.runName, j.JobSpec, p.attachments.keyParts, version, r.Generation)
	if p.cfg.Node == "" {
		r.ID = journal.JobID(r.Key)
	}
}

// keyVersion returns the input file's part of a job's key.
func (p *Planner) keyVersion(j *Job, now journal.Stamp) ([]string, error) {
	if !j.Input.IsFile {
		return nil, nil
	}

	info, err := p.command.checkInput(j.JobSpec)
	if err != nil {
		return nil, err
	}

	size := info.Size()
	if now.Sum == "" {
		return []string{strconv.FormatInt(size, 10), strconv.FormatInt(info.ModTime().UnixNano(), 10)}, nil
	}

	if info.IsDir() {
		size = 0 // a directory's size depends on the file system
	}
	sum, err := hex.DecodeString(now.Sum)
	return []string{strconv.FormatInt(size, 10), string(sum)}, err
}

// claim reserves a job for this invocation. Runs with --key at a node rely on its leases instead, since
// their state directories may differ.
func (p *Planner) claim(ctx context.Context, j *Job, r *journal.Record) error {
	if p.cfg.Node != "" && p.cfg.Key != "" {
		return nil
	}

	claim := journal.Record{Job: r.Job, ID: r.ID, State: journal.Claimed, Revision: r.Revision}
	if p.cfg.Node == "" {
		claim.Name = j.Name
		claim.IsFile = j.Input.IsFile
		claim.OutputName = j.OutputName()
		claim.Args = j.Args[min(1, len(j.Args)):]
	}

	err := p.ledger.reserve(func(runJournal *journal.Journal) error { return runJournal.Claim(claim) })
	if busy, ok := errors.AsType[*journal.BusyError](err); ok {
		return cmp.Or(p.awaitRelease(ctx, j, r.ID, busy.Holder), errPlanAgain)
	}
	if errors.Is(err, journal.ErrOutdated) {
		return errPlanAgain
	}
	return err
}

// awaitRelease waits while another invocation has claimed a job, and lets later jobs start meanwhile.
func (p *Planner) awaitRelease(ctx context.Context, j *Job, id jobs.ID, holder *journal.Invocation) error {
	p.startOrder.pass(j.Input.N)
	defer p.window.admitExtraJob()()
	j.setWaitReason(fmt.Sprintf("Waiting for %s, which is running the same command on %s.", holder.Process(), j.Name))
	defer j.setWaitReason("")
	for delay := minClaimDelay; !p.gate.isHalted(); delay = min(2*delay, maxClaimDelay) {
		if err := ctxtime.Sleep(ctx, delay/2+rand.N(delay)); err != nil { // jitter, so that two invocations do not collide again
			return err
		}
		if !p.ledger.journal.IsHeld(j.Hash, id) {
			return nil
		}
	}
	return errHalted
}

// announce notifies the user, once per reason, that finished jobs run again.
func (p *Planner) announce(j *Job, why rules.Reason, f rules.Facts) {
	switch {
	case why == rules.Repeated && p.policy.RepeatNotice != "":
		p.repeatNotice.Do(func() { p.cfg.Observer.Notice(p.policy.RepeatNotice) })
	case why == rules.New && p.ledger.history != nil && p.ledger.history.Lacks(j.Hash):
		p.noRecordNotice.Do(func() { p.cfg.Observer.Notice(p.policy.NoRecordNotice) })
	case why == rules.ResultLost && f.Loss == nil:
		p.noteLoss(j, "the job was purged")
	case why == rules.ResultLost && f.Loss.Cause != rules.Rejected:
		p.noteLoss(j, f.Loss.Text)
	}
}

func (p *Planner) noteLoss(j *Job, text string) {
	p.lossNotice.Do(func() { p.cfg.Observer.Notice(fmt.Sprintf("%s: %s; such jobs run again", j.Name, text)) })
}
