package run

import (
	"bytes"
	"cmp"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/rules"
)

const (
	// maxInlineOutput is the largest output that is copied into the record of a job that has changed its input.
	maxInlineOutput = 4 << 10
	unlimited       = 1 << 62
)

// recorder writes the attempts of jobs to the journal, and their outputs to their targets.
type recorder struct {
	cfg     *Config
	policy  *Policy
	dir     currentDir
	command *commandLine
	stamper *stamper
	ledger  *ledger
	book    *resultBook
	doubts  *doubts
	// maxCopy is the size of the largest output that is stored although it also goes to a target.
	maxCopy  int64
	digester *digester
	returned fileglob.Finder // finds the returned files of earlier invocations
	receipts receipts

	writesTargets             atomic.Bool  // the program has itself written a job's target
	storedBytes               atomic.Int64 // see StoreSome
	inputNotice, failedNotice sync.Once
}

// maxCopy returns the value of recorder.maxCopy.
func (c *Config) maxCopy() int64 {
	switch {
	case c.Node == "" && c.Key == "":
		return journal.MaxSmallOutput
	case c.Node == "": // a run in another directory needs the copy
		return c.MaxOutput
	case c.Key == "":
		return cmp.Or(c.NodeLimit, unlimited)
	}
	return unlimited // other machines need the copy
}

// write appends j.record in a new state.
func (r *recorder) write(j *job, state journal.State) error {
	j.record.State = state
	j.record.ID = j.id
	j.record.Time = time.Now()
	if state == journal.Done {
		j.record.Revision = max(j.record.Revision, j.attempts.revision)
	}
	stored := *j.record
	if r.cfg.Node == "" {
		stored.Key = "" // the ID says as much
	}
	return r.ledger.append(stored)
}

// start records that a job's program is about to start in j.slot.
func (r *recorder) start(j *job) error {
	if err := r.setAside(j); err != nil {
		return joberr.Final(err)
	}
	last := j.record
	input := r.stamper.statInput(j.jobSpec)
	if input.HasSameMetadata(last.Input) {
		input = last.Input // may have a hash
	}
	j.origin = fromAttempt
	j.record = &journal.Record{
		Job: last.Job, Revision: last.Revision, Name: j.name, IsFile: j.IsFile || input.Exists(),
		Key: last.Key, Generation: last.Generation, Recipe: last.Recipe, Input: input, WroteTarget: last.WroteTarget,
		Files: r.stamper.stampFiles(j.jobSpec, input, last.Files), HasFiles: r.policy.TracksFiles, HasGrown: last.HasGrown,
		Attempt: jobs.Try{Worker: r.cfg.Worker, At: time.Now(), Usage: jobs.Usage{Host: j.slot.hostname(), Slot: j.slot.index + 1}},
	}
	if j.target != nil {
		if j.attempts.targetBefore == nil {
			j.attempts.targetBefore = new(journal.Stat(j.target.Name))
		}
		j.record.Target = *j.attempts.targetBefore
	}
	if j.attempts.returnsBefore == nil {
		j.attempts.returnsBefore = statReturns(j.jobSpec)
	}
	if r.dir.hasOtherResult(j.jobSpec) {
		j.attempts.inodes = inodesOf(j.jobSpec)
	}
	r.prepareReceiver(j)
	if err := r.write(j, journal.Started); err != nil {
		return err
	}
	return r.book.begin(j)
}

// prepareReceiver sets j.receiver, and removes the files that were in transit when an earlier attempt was cut off.
func (r *recorder) prepareReceiver(j *job) {
	j.receiver = nil
	if !r.policy.TracksFiles {
		return
	}
	owner := r.ledger.scope + string(j.hash[:])
	if j.reason != rules.New {
		for _, p := range r.dir.hostReturns(j.jobSpec) {
			(&output.Stage{Owner: owner}).RemoveLeftovers(p.LiteralPath())
		}
	}
	if host := j.slot.host; host != nil && !host.IsShared {
		j.receiver = &receiver{cfg: r.cfg, policy: r.policy, dir: r.dir, recorder: r, job: j, stage: output.Stage{Owner: owner}}
	}
}

// returnedEarlier returns the unchanged files with one of the roles that hosts have returned for a job.
func (r *recorder) returnedEarlier(j *jobSpec, roles ...journal.Role) map[string]bool {
	if len(j.returns) == 0 {
		return nil
	}
	defer r.receipts.lock()()
	return r.receipts.unchanged(j.hash, roles...)
}

// examine judges an attempt that has ended, and sets its verdict and its error.
func (r *recorder) examine(j *job, x *execution) {
	r.book.recordChangedFiles()
	e, record := r.gatherEvidence(j, x), j.record
	v := rules.Judge(e)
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
	removeReturned(j.jobSpec, e.Salvaged)
	for _, text := range v.Warnings {
		r.doubts.warn(text)
	}
	if v.InputWarning != "" {
		r.inputNotice.Do(func() { r.doubts.warn(v.InputWarning) })
	}
}

// fail records a failed attempt.
func (r *recorder) fail(j *job, x *execution, next rules.RetryAction) error {
	log := x.Result.Stderr
	if f, ok := errors.AsType[*exec.Failure](x.Err); ok {
		log = f.Stderr
	}
	if err := r.storeLog(j, log); err != nil {
		return err
	}
	if next == rules.GiveUp {
		return r.write(j, journal.Failed)
	}
	return r.write(j, journal.Retrying)
}

// endWithout records that a job has ended with j.err, unless its record says how it ended. The record keeps
// the run unfinished, and ends the claim.
func (r *recorder) endWithout(j *job) {
	record := j.record
	switch {
	case record == nil || j.reason == rules.Reuse || j.reason == rules.Unplanned:
	case j.err == ErrJobCancelled: // the job may be purged too, so nothing of it is written again
		j.record = &journal.Record{Job: record.Job, Revision: record.Revision, Generation: record.Generation, Recipe: record.Recipe, Input: record.Input, Target: record.Target}
		_ = r.write(j, journal.Cancelled) // an error stops the run
	case record.State != journal.Failed && record.State != journal.Done:
		r.failWithoutAttempt(j, j.err)
	}
}

func (r *recorder) failWithoutAttempt(j *job, err error) {
	if j.record.State == journal.Claimed && j.target != nil {
		j.record.Target = journal.Stat(j.target.Name)
	}
	j.record.Attempt, j.record.Log = jobs.Try{Error: err.Error()}, journal.Blob{}
	_ = r.write(j, journal.Failed) // an error stops the run
}

// reserveStorage reports whether an output that goes to stdout is stored, and accounts for its size.
func (r *recorder) reserveStorage(size int64) bool {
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
func (r *recorder) succeed(j *job, x *execution) (err error) {
	if x.verdict.Placement == rules.InTarget {
		j.bytes = journal.Stat(j.target.Name).Size
	}
	if r.cfg.Key != "" && r.cfg.Node == "" { // another run may compare the output with its target
		if j.record.Sum, err = r.digester.sum(x); err != nil {
			return err
		}
	}
	if err := r.storeOutput(j, x.Output); err != nil {
		return err
	}
	return r.writeDone(j, x)
}

// succeedWithoutOutput records a job as done whose output was printed and is not kept.
func (r *recorder) succeedWithoutOutput(j *job, x *execution) error {
	if r.policy.Storage != StoreNone {
		j.record.Recipe = "" // a resumed run needs the output, so the job runs again
	}
	x.verdict.HasChangedInput = false
	return r.writeDone(j, x)
}

// storeOutput keeps a copy of an output. A node gets its copy later.
func (r *recorder) storeOutput(j *job, out *command.Output) error {
	if r.cfg.Node != "" {
		j.record.Output = journal.Blob{Location: journal.AtNode, Size: out.Size()}
		return nil
	}
	return r.ledger.write(func(w *journal.Writer) (err error) {
		j.record.Source = w.Segment
		j.record.Output, err = w.Store(out)
		return err
	})
}

func (r *recorder) storeLog(j *job, log []byte) error {
	if r.cfg.Node != "" {
		return nil
	}
	return r.ledger.write(func(w *journal.Writer) (err error) {
		j.record.Log, err = w.StoreBytes(log)
		return err
	})
}

// writeDone records a job as done. A job that has changed its input must not run again, even after a power cut.
func (r *recorder) writeDone(j *job, x *execution) error {
	isIrreversible := x.verdict.HasChangedInput && r.policy.TracksFiles
	if isIrreversible && x.StdoutSize <= maxInlineOutput {
		j.record.Inline = bytes.Clone(x.Output.Bytes)
	}
	err := r.book.endDone(j)
	if err == nil {
		err = r.storeLog(j, x.Result.Stderr)
	}
	if err == nil {
		err = r.write(j, journal.Done)
	}
	if err == nil && isIrreversible {
		err = r.ledger.sync()
	}
	return err
}

// inlineOutput returns the output of a record that has the whole of it, or nil.
func inlineOutput(r *journal.Record) *command.Output {
	if int64(len(r.Inline)) != r.Output.Size {
		return nil
	}
	return command.BytesOutput(r.Inline)
}
