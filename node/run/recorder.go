package run

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/disk"
	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

const (
	// maxInlineOutput is the largest output that is copied into the record of a job that has changed its input.
	maxInlineOutput = 4 << 10
	unlimited       = 1 << 62
)

// recorder writes the attempts of jobs to the journal, and their outputs to their targets.
type recorder struct {
	*invocation
	// maxCopy is the size of the largest output that is stored although it also goes to a target.
	maxCopy  int64
	digester *digester
	returned link.Finder // finds the returned files of earlier invocations

	writesTargets atomic.Bool  // the program has itself written a job's target
	storedBytes   atomic.Int64 // see StoreSome
	inputNotice   sync.Once
}

func newRecorder(inv *invocation, w *window) *recorder {
	r := &recorder{invocation: inv, digester: newDigester(w.SlotsHaveWork), returned: link.Finder{IsCached: true}}
	switch {
	case inv.Node == "" && inv.Key == "":
		r.maxCopy = journal.MaxSmallOutput
	case inv.Node == "": // a run in another directory needs the copy
		r.maxCopy = inv.MaxOutput
	case inv.Key == "":
		r.maxCopy = cmp.Or(inv.NodeLimit, unlimited)
	default: // other machines need the copy
		r.maxCopy = unlimited
	}
	return r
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
	if r.Node == "" {
		stored.Key = "" // the ID says as much
	}
	return r.ledger.append(stored)
}

// start records that a job's program is about to start in j.slot.
func (r *recorder) start(j *job) error {
	last := j.record
	input := r.statInput(j.jobSpec)
	if input.HasSameMetadata(last.Input) {
		input = last.Input // may have a hash
	}
	j.origin = fromAttempt
	j.record = &journal.Record{
		Job: last.Job, Revision: last.Revision, Name: j.name, IsFile: j.IsFile || input.Exists(),
		Key: last.Key, Generation: last.Generation, Recipe: last.Recipe, Input: input, WroteTarget: last.WroteTarget,
		Files: r.stampFiles(j.jobSpec, last.Files), HasFiles: r.policy.TracksFiles, HasGrown: last.HasGrown,
		Attempt: jobs.Try{Worker: r.Worker, At: time.Now(), Usage: jobs.Usage{Host: j.slot.hostname(), Slot: j.slot.index + 1}},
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
	if input.Exists() && r.hasOtherResult(j.jobSpec) {
		j.attempts.inputInode = inodeAt(j.name)
	}
	return r.write(j, journal.Started)
}

// inodeAt returns the inode number of a file, or 0.
func inodeAt(name string) uint64 {
	stamp, _ := disk.StampOfTarget(name)
	return stamp.Inode
}

// gatherEvidence looks at the files of an attempt that has ended.
func (r *recorder) gatherEvidence(j *job, x *execution) evidence {
	record := j.record
	e := evidence{name: j.name, result: x.Result, err: x.Err, maxOutput: r.MaxOutput, inputBefore: record.Input, inputAfter: record.Input}
	isStdin := j.IsFile && !r.isInputInArgs // the slot has verified that the file did not change
	if e.err == nil && !isStdin {
		e.inputAfter, e.err = r.stampInput(j.jobSpec, record.Input)
	}
	if e.err != nil {
		return e
	}
	isLonger := e.inputBefore.Exists() && !e.inputAfter.IsDir && e.inputAfter.Size > e.inputBefore.Size
	e.hasGrown = isLonger && inodeAt(j.name) == j.attempts.inputInode
	e.hadGrown, e.hasOtherResult = record.HasGrown, r.hasOtherResult(j.jobSpec)
	e.filesBefore, e.filesAfter = record.Files, r.statFiles(j.jobSpec)

	e.returnsBefore, e.returnsAfter = j.attempts.returnsBefore, statReturns(j.jobSpec)
	if slices.ContainsFunc(e.returnsBefore, func(matches []journal.File) bool { return len(matches) > 0 }) {
		e.written = r.traces()[j.hash].Written
	}
	if j.target == nil {
		return e
	}
	e.target, e.hasPlaceholder = j.target.Name, r.isInputInArgs
	e.targetBefore, e.targetAfter = record.Target, journal.Stat(j.target.Name)
	if e.targetAfter.Exists() && e.targetAfter == e.targetBefore {
		e.targetAuthor = r.findAuthor(j)
	}
	return e
}

// findAuthor returns who has written a target that the job has left alone.
func (r *recorder) findAuthor(j *job) author {
	trace := r.traces()[j.hash]
	switch {
	case trace.WroteTarget:
		return byProgram
	case j.record.WroteTarget:
		return byFailure
	case trace.HasSucceeded:
		return byStdout
	case r.writesTargets.Load() || j.namesTarget():
		return likelyProgram
	}
	return unknownAuthor
}

// examine judges an attempt that has ended, and sets its verdict and its error.
func (r *recorder) examine(j *job, x *execution) {
	e, record := r.gatherEvidence(j, x), j.record
	v := judge(e)
	x.verdict, x.Err = v, v.err
	record.Attempt = x.describe(r.Worker)
	if x.Err != nil {
		return
	}
	record.Files, record.HasGrown = v.files, v.hasMissedInput
	if !v.hasMissedInput {
		record.Input = e.inputAfter
	}
	record.WroteTarget = v.placement == inTarget
	if record.WroteTarget {
		r.writesTargets.Store(true)
	}
	if !r.policy.TracksFiles {
		return
	}
	record.LostFiles = x.Changed
	for _, text := range v.warnings {
		r.doubts.warn(text)
	}
	if v.inputWarning != "" {
		r.inputNotice.Do(func() { r.doubts.warn(v.inputWarning) })
	}
}

// fail records a failed attempt.
func (r *recorder) fail(j *job, x *execution, next retryAction) error {
	log := x.Result.Stderr
	if f, ok := errors.AsType[*agent.Failure](x.Err); ok {
		log = f.Stderr
	}
	if err := r.storeLog(j, log); err != nil {
		return err
	}
	if next == giveUp {
		return r.write(j, journal.Failed)
	}
	return r.write(j, journal.Retrying)
}

// endWithout records that a job has ended with j.err, unless its record says how it ended. The record keeps
// the run unfinished, and ends the claim.
func (r *recorder) endWithout(j *job) {
	record := j.record
	switch {
	case record == nil || j.reason == reuse || j.reason == unplanned:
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
	if x.verdict.placement == inTarget {
		j.bytes = journal.Stat(j.target.Name).Size
	}
	if r.Key != "" && r.Node == "" { // another run may compare the output with its target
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
	x.verdict.hasChangedInput = false
	return r.writeDone(j, x)
}

// storeOutput keeps a copy of an output. A node gets its copy later.
func (r *recorder) storeOutput(j *job, out *command.Output) error {
	if r.Node != "" {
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
	if r.Node != "" {
		return nil
	}
	return r.ledger.write(func(w *journal.Writer) (err error) {
		j.record.Log, err = w.StoreBytes(log)
		return err
	})
}

// writeDone records a job as done. A job that has changed its input must not run again, even after a power cut.
func (r *recorder) writeDone(j *job, x *execution) error {
	isIrreversible := x.verdict.hasChangedInput && r.policy.TracksFiles
	if isIrreversible && x.StdoutSize <= maxInlineOutput {
		j.record.Inline = bytes.Clone(x.Output.Bytes)
	}
	err := r.storeLog(j, x.Result.Stderr)
	if err == nil {
		err = r.write(j, journal.Done)
	}
	if err == nil && isIrreversible {
		err = r.ledger.sync()
	}
	return err
}

// place writes the output of a successful attempt to the job's target, and records the job as done. If only
// the target has the output, x.Delivered describes it.
func (r *recorder) place(j *job, x *execution) (err error) {
	t, size := j.target, x.StdoutSize
	if j.record.Sum, err = r.digester.sum(x); err != nil {
		return err
	}
	j.attempts.targetBefore = nil // the file is about to change
	j.record.Output = journal.Blob{Size: size}
	isCopied, wasSpilled := size <= r.maxCopy, t.IsOpen()
	if isCopied {
		if err := r.storeOutput(j, x.Output); err != nil {
			return err
		}
	}
	if !wasSpilled {
		err = fillTarget(t, x.Output)
	}
	if err == nil && x.verdict.keepsOldTarget {
		if err := r.keepOldTarget(j); err != nil {
			return agent.Final(err)
		}
	}
	if err == nil || isCopied { // the record precedes the rename, so a job whose target exists never runs again
		if err := r.writeDone(j, x); err != nil {
			return err
		}
	}
	if err == nil {
		err = t.Commit(!isCopied)
	}
	if err != nil && isCopied && !wasSpilled {
		j.attempts.placeErr = err
		return nil
	}
	if err != nil {
		r.failWithoutAttempt(j, err)
		return agent.Final(err)
	}
	if err := r.restampDirectory(j); err != nil {
		return err
	}
	if !isCopied {
		x.Delivered = &jobs.Content{Sum: j.record.Sum, Size: size}
	}
	if wasSpilled && r.Node != "" { // the node reads the output from its file
		x.Result.Close()
		x.Output, err = openTarget(j)
	}
	return err
}

// keepOldTarget renames a job's target to the first free name of the form NAME.~N~.
func (r *recorder) keepOldTarget(j *job) error {
	name := j.target.Name
	backup := name + ".~1~"
	for n := 2; exists(backup); n++ {
		backup = fmt.Sprintf("%s.~%d~", name, n)
	}
	path, err := filepath.EvalSymlinks(name) // Commit writes through a link
	if err == nil {
		err = os.Rename(path, backup)
	}
	if err != nil {
		return fmt.Errorf("keep the old %s, which the program may have written: %w", name, err)
	}
	r.doubts.warn(fmt.Sprintf("%s: the output replaces %s, which the program may have written earlier; kept the old file as %s", j.name, name, backup))
	return nil
}

func fillTarget(t *output.Target, out *command.Output) error {
	if out.Bytes != nil {
		return t.FillBytes(out.Bytes)
	}
	return t.Fill(func(w io.Writer) error {
		_, err := out.WriteTo(w)
		return err
	})
}

// openTarget returns a job's target as its output.
func openTarget(j *job) (*command.Output, error) {
	f, err := os.Open(j.target.Name)
	if err != nil {
		return nil, fmt.Errorf("%s was removed before its upload", j.target.Name)
	}
	return command.FileOutput(f, j.record.Output.Size), nil
}

// restampDirectory records the state of an input directory again, since the target may be inside it.
func (r *recorder) restampDirectory(j *job) (err error) {
	if !j.record.Input.IsDir {
		return nil
	}
	if j.record.Input, err = r.stampInput(j.jobSpec, journal.Stamp{}); err != nil {
		return err
	}
	return r.write(j, journal.Done)
}

// checkFiles looks at the declared results of a job with a valid record. isComplete means that the stored
// output is not needed. The error is a *lostResult. Under --key, a user may remove what the program has delivered.
func (r *recorder) checkFiles(j *job) (isComplete bool, _ error) {
	record := j.record
	j.bytes = record.Output.Size
	if loss := r.findMissingReturn(j); loss != nil && r.Key == "" {
		return false, loss
	}
	if j.target == nil {
		return false, nil
	}
	r.removeLeftovers(j, record.Key)
	now := journal.Stat(j.target.Name)
	switch {
	case record.WroteTarget && !now.Exists() && r.Key == "":
		return false, &lostResult{removed, "the program wrote " + j.target.Name + ", and that file is gone"}
	case record.WroteTarget:
	case j.target.Has(jobs.Content{Sum: record.Sum, Size: record.Output.Size}):
	case !now.Exists() || now == record.Target || !record.HasFiles: // a crash may have preceded the rename
		return false, nil
	default:
		r.doubts.warn(fmt.Sprintf("%s has changed since its job wrote it, and is kept; remove it to get the job's output", j.target.Name))
	}
	j.bytes = now.Size
	return true, nil
}

// findMissingReturn returns the loss of a file of --return, or nil.
func (r *recorder) findMissingReturn(j *job) *lostResult {
	if p := r.returned.Unmatched(".", j.returns); p != nil {
		return &lostResult{removed, "no file matches --return " + p.Glob}
	}
	for _, f := range j.record.Files {
		if f.Role == journal.Returned && !exists(f.Name) {
			return &lostResult{removed, "the program wrote " + f.Name + ", and that file is gone"}
		}
	}
	return nil
}

// inlineOutput returns the output of a record that has the whole of it, or nil.
func inlineOutput(r *journal.Record) *command.Output {
	if int64(len(r.Inline)) != r.Output.Size {
		return nil
	}
	return command.BytesOutput(r.Inline)
}
