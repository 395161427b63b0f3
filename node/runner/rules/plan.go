package rules

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
)

// A node keeps a job for 30 days and its output for 7. The journal of a run with --key uses the same retention.
const (
	outputRetention = 7 * 24 * time.Hour
	keyRetention    = 30 * 24 * time.Hour
)

// Facts holds the facts that Plan needs about a job.
type Facts struct {
	Last   *journal.Record // the latest record, or nil
	Loss   *LostResult     // why the result of Last is unusable, or nil
	Age    time.Duration   // time since Last was written
	Recipe string          // see journal.Record
	Input  journal.Stamp
	IsFile bool
	Name   string         // the input's name
	Files  []journal.File // the further inputs that exist
	Edits  Edits

	HasReleasedRecipe bool // Last.Recipe matches the job's recipe as 0.4.0 computed it

	Update *UpdateFacts // nil without --update, and with --fresh
	// ChangedFiles has the scripts and files of the command that have changed since Last, if --update acts on that.
	ChangedFiles []string
	// LinkErr is set if the target is a link to the input, and the program is not known to have made it.
	LinkErr error

	HasKey      bool
	RepeatsJobs bool // see runner.Policy
	Nonce       int  // a positive random number
}

// Edits has the matches of --needs that changed during a run and again between two runs, each with the time at which a
// run last saw such an edit.
type Edits map[string]time.Time

// IsEditedAfter reports whether an edit of a file was seen after t.
func (e Edits) IsEditedAfter(name string, t time.Time) bool { return e[name].After(t) }

// Reason is why a job runs, or why it does not.
type Reason int

const (
	Unplanned  Reason = iota
	Reuse             // the recorded result is valid
	New               // there is no record, or it belongs to a finished invocation
	Unfinished        // it was submitted, has failed or was cancelled
	CutOff            // its program was stopped
	InputChanged
	CommandChanged // an argument or a file of --with has changed, or under --update a file of the command
	ResultLost
	Repeated // see runner.Policy.RepeatsJobs
	Purged   // under --key the job does not run again, although its result is erased
	UpToDate // --update skips the job
)

// IsSkipped reports whether a job neither runs nor has a result to restore.
func (r Reason) IsSkipped() bool { return r == Purged || r == UpToDate }

// ContinuesRecord reports whether a job that runs for this reason keeps its key and ID.
func (r Reason) ContinuesRecord() bool { return r == Unfinished || r == CutOff }

// Decision is the result of Plan.
type Decision struct {
	Reason      Reason
	Explanation string
	// Generation is part of the job's key. Changing it creates a new job for the same input.
	Generation int
	// Refusal is set if the job needs to run and must not.
	Refusal error
	// SetAside lists the results to rename to backups before the job runs, since a user may have written them.
	SetAside []string
	// Changes has the parts of the command that have changed since the results of a skipped job were made.
	Changes []string
	// Outdated has the results that an older version of the command made, and that the job must write again.
	Outdated []string
	// Doubts has the recorded doubts about the results of a skipped job; see StandingDoubts.
	Doubts []journal.Doubt
	// Unwatched is set if a skipped or reused job has an unwatched input that is newer than a result.
	Unwatched *UnwatchedInput
}

// UnwatchedInput is an input that a record cannot have, because it was not watched when the record was written.
type UnwatchedInput struct {
	Name   string
	Result string // the result that is older than the input; "" means the job's record
}

// LostResult is the error of a recorded result that cannot be used.
type LostResult struct {
	Cause LossCause
	Text  string
}

func (l *LostResult) Error() string { return l.Text }

// LossCause is why a result was lost.
type LossCause int

const (
	Removed LossCause = iota // removed by the user or by a node
	Deleted                  // deleted from the journal by retention or by a power cut
	Damaged
	Replaced   // overwritten by another attempt
	Unreturned // left on another machine, and declared only since
	Rejected   // unusable for this run; the user is not notified
)

// Plan decides whether a job runs.
func Plan(f Facts) Decision {
	d := planByRecord(f)
	if d.Reason == Reuse && f.Update != nil && len(f.ChangedFiles) > 0 && !f.Update.editsInPlace(f.Last.InputChange) {
		d = Decision{Reason: CommandChanged, Explanation: display.List(f.ChangedFiles) + " changed", Generation: NextGeneration(f)}
	}

	isReplaced := f.Loss != nil && f.Loss.Cause == Replaced // --update may accept the other attempt's result
	isLost := d.Reason == ResultLost && !isReplaced
	isFinal := d.Reason == Reuse || d.Reason == Purged || isLost // --update does not override these decisions
	if f.Update != nil && !isFinal {
		d = planUpdate(f, d)
	}
	if f.LinkErr != nil && d.Reason != Reuse && !d.Reason.IsSkipped() {
		d.Refusal = f.LinkErr
	}
	return d
}

func planByRecord(f Facts) Decision {
	last := f.Last
	switch {
	case last == nil || last.Origin == journal.Imported:
		return Decision{Reason: New, Explanation: "new"}
	case last.State == journal.Forgotten:
		return Decision{Reason: New, Explanation: "new", Generation: last.Generation + 1}
	case f.RepeatsJobs:
		// The generation is random. The latest record stays the old result, so it does not show which generations
		// interrupted repeats have used.
		return Decision{Reason: Repeated, Generation: f.Nonce}
	case last.State == journal.Purged && f.HasKey:
		return planPurged(f)
	case last.State == journal.Purged:
		return planLoss(f, &LostResult{Cause: Removed, Text: "the job was purged"})
	case f.Loss != nil:
		return planLoss(f, f.Loss)
	case last.Recipe != f.Recipe && !f.HasReleasedRecipe:
		return Decision{Reason: CommandChanged, Explanation: "an argument or a file of --with changed", Generation: NextGeneration(f)}
	}

	if name := ChangedInput(f, last); name != "" {
		return Decision{Reason: InputChanged, Explanation: name + " changed", Generation: NextGeneration(f)}
	}

	d := Decision{Reason: Unfinished, Generation: last.Generation}
	switch last.State {
	case journal.Done:
		d.Reason = Reuse
		unknown := f.Files
		if last.HasFiles {
			unknown = listUnknown(f.Files, last.Files)
		}
		d.Unwatched = findNewer(unknown, "", last.Time.UnixNano())
	case journal.Started:
		d.Reason, d.Explanation = CutOff, "cut off"
	case journal.Cancelled:
		d.Explanation = "cancelled"
	default:
		d.Explanation = "failed"
	}

	return d
}

// planPurged decides about a purged job under --key. The purged record has no stamps, so only the job's ID shows whether
// the inputs are the same. f.Last has the origin Adopted if the ID for the present inputs was found in a purged record.
func planPurged(f Facts) Decision {
	switch {
	case f.Last.Origin != journal.Adopted:
		return Decision{Reason: New, Explanation: "new", Generation: f.Last.Generation}
	case ChangedInput(f, f.Last) != "":
		return Decision{Reason: InputChanged, Explanation: f.Name + " changed", Generation: NextGeneration(f)}
	}
	return Decision{Reason: Purged, Explanation: "done, and purged"}
}

// planLoss decides about a finished job whose result is unusable. Under --key it runs again only if the
// result was lost by accident, or if its record is older than keyRetention.
func planLoss(f Facts, loss *LostResult) Decision {
	d := Decision{Reason: ResultLost, Explanation: loss.Text, Generation: f.Last.Generation + 1}
	hasExpired := loss.Cause == Deleted && f.Age >= outputRetention
	isDeliberate := loss.Cause == Removed || hasExpired
	if f.HasKey && isDeliberate && f.Age < keyRetention {
		d.Refusal = fmt.Errorf("the job was done before, but %s, and with --key no job runs twice; use another --key", loss.Text)
	}
	return d
}

// NextGeneration returns the generation of a job whose inputs or command have changed. Under --key, every
// machine must choose the same key for the same content.
func NextGeneration(f Facts) int {
	if !f.HasKey {
		return f.Last.Generation + 1
	}

	sum := f.Input.Sum
	if f.IsFile { // the key already includes the input file's content hash
		sum = ""
	}
	for _, file := range f.Files {
		if file.Role == journal.Read && file.Stamp.Sum != "" && !wasWritten(f.Last, file.Name) {
			sum = journal.Identity(sum, file.Name, file.Stamp.Sum)
		}
	}
	if sum == "" {
		return 0
	}

	n, _ := strconv.ParseInt(sum[:7], 16, 32) // the sum is hexadecimal
	return int(n) + 1
}

func wasWritten(r *journal.Record, name string) bool {
	was := journal.FindFile(r.Files, name)
	return was != nil && was.Role != journal.Read
}

// KnownTo returns the facts without the inputs that were not yet tracked by the release that wrote r.
func (f Facts) KnownTo(r *journal.Record) Facts {
	f.Files = cutUnknown(f.Files, r.Files)
	return f
}

// cutUnknown returns the files before the first separator that a record's files lack.
func cutUnknown(files, recorded []journal.File) []journal.File {
	for i, file := range files {
		if file.Role == journal.Expansions && journal.FindFile(recorded, file.Name) == nil {
			return files[:i]
		}
	}
	return files
}

// listUnknown returns the files that cutUnknown cuts off and that the record lacks.
func listUnknown(files, recorded []journal.File) (unknown []journal.File) {
	for _, file := range files[len(cutUnknown(files, recorded)):] {
		if journal.FindFile(recorded, file.Name) == nil {
			unknown = append(unknown, file)
		}
	}
	return unknown
}

// findNewer returns the first input among unknown that was modified after a result, or nil. made is in Unix nanoseconds.
func findNewer(unknown []journal.File, result string, made int64) *UnwatchedInput {
	for _, file := range unknown {
		if file.Role == journal.Read && file.Stamp.Mtime > made {
			return &UnwatchedInput{Name: file.Name, Result: result}
		}
	}
	return nil
}

// ChangedInput returns the name of an input that differs from its state in a record, or "".
func ChangedInput(f Facts, r *journal.Record) string {
	wasRemoved := r.HasFiles && r.IsFile && !r.Input.Exists() // the job removed it
	hasReappeared := wasRemoved && f.Input.Exists()
	if hasReappeared || !isSame(f, r.Input, f.Input, f.IsFile) {
		return cmp.Or(f.Name, "the input")
	}

	if !r.HasFiles || r.State != journal.Done { // only a success describes which files the job writes itself
		return ""
	}

	for _, now := range f.KnownTo(r).Files {
		if now.Role == journal.Read && journal.FindFile(r.Files, now.Name) == nil {
			return now.Name
		}
	}

	for _, was := range r.Files {
		var now journal.Stamp
		if file := journal.FindFile(f.Files, was.Name); file != nil {
			now = file.Stamp
		}
		if was.Role == journal.Read && !isSame(f, was.Stamp, now, false) {
			return was.Name
		}
		if was.Role == journal.Written && f.Edits.IsEditedAfter(was.Name, r.Time) {
			return was.Name
		}
	}

	return ""
}

// isSame reports whether an input file is unchanged. was is its stamp when the result was made, and now is its present stamp.
// Under --key only the content counts, and the user may remove the file unless isRequired is set.
func isSame(f Facts, was, now journal.Stamp, isRequired bool) bool {
	if !f.HasKey {
		return was == now
	}
	isSumMissing := was.Sum == "" || now.Sum == ""
	if isSumMissing && !isRequired {
		return true
	}
	return was.Sum == now.Sum
}

// HasOtherContent reports whether a job's inputs differ from those in another run's record with the same key. That is
// possible because the key covers only the main input file, not the further inputs. Sizes and times are ignored, and a file
// that only one side has is a difference.
func HasOtherContent(f Facts, owner *journal.Record) bool {
	if owner.State == journal.Purged { // the stamps are erased
		return false
	}

	was, now := owner.Input.Sum, f.Input.Sum
	if !owner.HasFiles { // a record stored up to 0.3.0 lacks the further inputs, so assume that they match
		return !f.IsFile && was != "" && now != "" && was != now
	}
	if !f.IsFile && was != now {
		return true
	}

	for _, file := range f.Files {
		if file.Role == journal.Read && journal.FindFile(owner.Files, file.Name) == nil {
			return true
		}
	}

	for _, file := range owner.Files {
		if file.Role != journal.Read {
			continue
		}
		if here := journal.FindFile(f.Files, file.Name); here == nil || here.Stamp.Sum != file.Stamp.Sum {
			return true
		}
	}

	return false
}
