package runner

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/rules"
)

const (
	// maxInlineOutput is the largest output that is copied into the record of a job that has changed its input.
	maxInlineOutput = 4 << 10
	unlimited       = 1 << 62 // a size limit that no output reaches
)

// Recorder writes the attempts of jobs to the journal, and their outputs to their targets.
type Recorder struct {
	cfg            *Config
	policy         *Policy
	dir            Dir
	command        *CommandLine
	stamper        *stamper
	ledger         *ledger
	tracker        *resultTracker
	resultWarnings *resultWarnings
	doubts         *doubtCounter
	// maxCopy is the size of the largest output that is stored although it also goes to a target.
	maxCopy  int64
	digester *digester
	returned fileglob.Finder // checks that the --return files of reused jobs still exist
	receipts Receipts

	writesTargets atomic.Bool  // the program has itself written a job's target
	storedBytes   atomic.Int64 // see StoreSome
}

// maxCopy returns the value of Recorder.maxCopy.
func (c *Config) maxCopy() int64 {
	switch {
	case c.Node == "" && c.Key == "":
		return journal.MaxSmallOutput
	case c.Node == "": // a run with the same --key in another directory needs the copy
		return c.MaxOutput
	case c.Key == "":
		return cmp.Or(c.NodeLimit, unlimited)
	}
	return unlimited // with --key at a node, runs on other machines need the copy
}

// Write appends j.Record in a new state.
func (r *Recorder) Write(j *Job, state journal.State) error {
	j.Record.State = state
	j.Record.ID = j.ID
	j.Record.Time = time.Now()
	if state == journal.Done {
		j.Record.Revision = max(j.Record.Revision, j.attempts.revision)
	}
	stored := *j.Record
	if r.cfg.Node == "" {
		stored.Key = "" // in a local run the ID derives from the key, so the key need not be stored
	}
	return r.ledger.append(stored)
}

// start records that a job's program is about to start in j.Slot.
func (r *Recorder) start(j *Job) error {
	if err := r.SetAside(j); err != nil {
		return joberr.Final(err)
	}

	last := j.Record
	input := r.stamper.statInput(j.JobSpec)
	if input.HasSameMetadata(last.Input) {
		input = last.Input // keep the earlier stamp, which may include the content's hash
	}

	j.Origin = FromAttempt
	j.Record = &journal.Record{
		Job: last.Job, Revision: last.Revision, Name: j.Name, IsFile: j.Input.IsFile || input.Exists(),
		Key: last.Key, Generation: last.Generation, Recipe: last.Recipe, Input: input, WroteTarget: last.WroteTarget,
		Files: r.stamper.stampFiles(j.JobSpec, input, last.Files), HasFiles: r.policy.TracksFiles, HasGrown: last.HasGrown,
		Attempt: jobs.Try{Worker: r.cfg.Worker, At: time.Now(), Usage: jobs.Usage{Host: j.Slot.Hostname(), Slot: j.Slot.Index + 1}},
	}

	if j.Target != nil {
		if j.attempts.targetBefore == nil {
			j.attempts.targetBefore = new(journal.Stat(j.Target.Name))
		}
		j.Record.Target = *j.attempts.targetBefore
	}
	if j.attempts.returnsBefore == nil {
		j.attempts.returnsBefore = statReturns(j.JobSpec)
	}

	if j.attempts.isOutputCell == nil && len(j.Record.Files) > 0 {
		j.attempts.isOutputCell = r.tracker.findOutputCells(j)
	}
	if r.dir.hasOtherResult(j.JobSpec) {
		j.attempts.inodes = inodesOf(j.JobSpec)
		maps.DeleteFunc(j.attempts.inodes, func(name string, _ uint64) bool { return j.attempts.isOutputCell[name] })
	}

	r.prepareArrivals(j)
	r.tracker.baseline.suspend()
	if err := r.Write(j, journal.Started); err != nil {
		return err
	}
	return r.tracker.begin(j)
}

// prepareArrivals sets j.Arrivals, and removes the files that were in transit when an earlier attempt was cut off.
func (r *Recorder) prepareArrivals(j *Job) {
	j.Arrivals = nil
	if !r.policy.TracksFiles {
		return
	}
	owner := r.ledger.scope + string(j.Hash[:])
	if j.Reason != rules.New {
		for _, p := range r.dir.HostReturns(j.JobSpec) {
			(&output.Stage{Owner: owner}).RemoveLeftovers(p.LiteralPath())
		}
	}
	if j.Slot.Host != nil && !j.Slot.IsShared {
		j.Arrivals = &Arrivals{Owner: owner}
	}
}

// judgeAttempt applies rules.Judge to a finished attempt, and sets the attempt's verdict and error.
func (r *Recorder) judgeAttempt(j *Job, x *execution) {
	r.tracker.recordChangedFiles()

	e, record := r.gatherEvidence(j, x), j.Record
	v := rules.Judge(e)
	if v.Err == nil {
		v.Err = r.tracker.claimReturned(j, v.Files)
	}
	x.verdict, x.Err = v, v.Err
	record.Attempt = x.describe(r.cfg.Worker)
	if x.Err != nil {
		return
	}

	record.Files, record.HasGrown = v.Files, v.HasMissedInput
	if !v.HasMissedInput {
		record.Input = e.InputAfter
	}
	record.WroteTarget = v.Placement == rules.InTarget
	if record.WroteTarget {
		r.writesTargets.Store(true)
	}

	if !r.policy.TracksFiles {
		return
	}

	record.LostFiles = x.Changed
	RemoveReturned(j.JobSpec, e.Salvaged)
	for _, text := range v.Warnings {
		r.resultWarnings.warn(text)
	}

	j.attempts.hasReplacedInput = v.HasReplacedInput
	if len(v.Doubts) == 0 { // a new doubt replaces the old ones
		j.attempts.inheritedDoubts = doubtHistory{r.tracker}.findInheritedDoubts(j, v.Placement)
	}
	record.InputChange = v.InputChange
	record.Doubts = slices.Concat(v.Doubts, j.attempts.inheritedDoubts)
}

// fail records a failed attempt.
func (r *Recorder) fail(j *Job, x *execution, next rules.RetryAction) error {
	log := x.Result.Stderr
	if f, ok := errors.AsType[*exec.Failure](x.Err); ok {
		log = f.Stderr
	}
	if err := r.storeLog(j, log); err != nil {
		return err
	}
	if next == rules.GiveUp {
		return r.Write(j, journal.Failed)
	}
	return r.Write(j, journal.Retrying)
}

// recordJobError records that a job has failed with j.err or was cancelled, unless its record is already final. The new record
// keeps the run unfinished and releases the claim.
func (r *Recorder) recordJobError(j *Job) {
	record := j.Record
	switch {
	case record == nil || j.Reason == rules.Reuse || j.Reason == rules.Unplanned:
	case j.err == ErrJobCancelled: // the job may also have been purged, so omit its name and other details
		j.Record = &journal.Record{Job: record.Job, Revision: record.Revision, Generation: record.Generation, Recipe: record.Recipe, Input: record.Input, Target: record.Target}
		_ = r.Write(j, journal.Cancelled) // an error stops the run
	case record.State != journal.Failed && record.State != journal.Done:
		r.FailWithoutAttempt(j, j.err)
	}
}

// FailWithoutAttempt records a failure that the program did not cause.
func (r *Recorder) FailWithoutAttempt(j *Job, err error) {
	if j.Record.State == journal.Claimed && j.Target != nil {
		j.Record.Target = journal.Stat(j.Target.Name)
	}
	j.Record.Attempt, j.Record.Log = jobs.Try{Error: err.Error()}, journal.Blob{}
	j.Record.Doubts = nil
	_ = r.Write(j, journal.Failed) // an error stops the run
}

// reserveStorage reports whether an output that goes to stdout is stored, and accounts for its size.
func (r *Recorder) reserveStorage(size int64) bool {
	switch {
	case r.policy.Storage == StoreNone:
		return false
	case r.policy.Storage == StoreAll || size <= maxInlineOutput:
		return true
	case r.storedBytes.Add(size) <= maxStoredBytes:
		return true
	}
	r.storedBytes.Add(-size)
	return false
}

// succeed stores the output of a successful attempt, and records the job as done.
func (r *Recorder) succeed(j *Job, x *execution) (err error) {
	if x.verdict.Placement == rules.InTarget {
		j.Record.Target = journal.Stat(j.Target.Name)
		j.Bytes = j.Record.Target.Size
	}
	if r.cfg.Key != "" && r.cfg.Node == "" { // another run may compare the output with its target
		if j.Record.Sum, err = r.digester.sum(x); err != nil {
			return err
		}
	}
	if err := r.storeOutput(j, x.Output); err != nil {
		return err
	}
	return r.writeDone(j, x)
}

// succeedWithoutOutput records a job as done, for an output that was printed and is not stored.
func (r *Recorder) succeedWithoutOutput(j *Job, x *execution) error {
	if r.policy.Storage != StoreNone {
		j.Record.Recipe = "" // no recipe matches this, so a resumed run, which needs the output, runs the job again
	}
	x.verdict.HasChangedInput = false
	return r.writeDone(j, x)
}

// storeOutput stores a copy of an output in the journal. In a run at a node it only records the size, since the output is
// uploaded later.
func (r *Recorder) storeOutput(j *Job, out *command.Output) error {
	if r.cfg.Node != "" {
		j.Record.Output = journal.Blob{Location: journal.AtNode, Size: out.Size()}
		return nil
	}
	return r.ledger.write(func(w *journal.Writer) (err error) {
		j.Record.Source = w.Segment
		j.Record.Output, err = w.Store(out)
		return err
	})
}

func (r *Recorder) storeLog(j *Job, log []byte) error {
	if r.cfg.Node != "" {
		return nil
	}
	return r.ledger.write(func(w *journal.Writer) (err error) {
		j.Record.Log, err = w.StoreBytes(log)
		return err
	})
}

// writeDone records a job as done. A job that has changed its input must not run again, even after a power cut, so its
// record is synced.
func (r *Recorder) writeDone(j *Job, x *execution) error {
	isIrreversible := x.verdict.HasChangedInput && r.policy.TracksFiles
	if isIrreversible && x.StdoutSize <= maxInlineOutput {
		j.Record.Inline = bytes.Clone(x.Output.Bytes)
	}

	if x.verdict.Placement == rules.ToTarget && len(j.Record.Doubts) > 0 {
		size, mtime := j.Target.StatTemporary()
		j.Record.Doubts = restampDoubts(j.Record.Doubts, j.Target.Name, journal.Stamp{Size: size, Mtime: mtime})
	}

	err := r.tracker.endDone(j)
	if err == nil {
		err = r.storeLog(j, x.Result.Stderr)
	}
	if err == nil {
		err = r.Write(j, journal.Done)
	}
	if err == nil && isIrreversible {
		err = r.ledger.sync()
	}
	return err
}

// InlineOutput returns the output if the record holds all of it inline, and otherwise nil.
func InlineOutput(r *journal.Record) *command.Output {
	if int64(len(r.Inline)) != r.Output.Size {
		return nil
	}
	return command.BytesOutput(r.Inline)
}

// NoteDelivered records that a stored output, or a worker's output, has become a job's target.
func (r *Recorder) NoteDelivered(j *Job) error { return r.tracker.noteDelivered(j) }

// NoteLocalOnly records that the remaining jobs are not offered to workers.
func (r *Recorder) NoteLocalOnly() error {
	return r.ledger.appendEvent(journal.Event{Type: journal.EventLocalOnly})
}
