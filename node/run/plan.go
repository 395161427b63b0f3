package run

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"workmanager/node/run/journal"
)

// A node keeps a job for 30 days and its output for 7, and so does the journal of a key.
const (
	outputRetention = 7 * 24 * time.Hour
	keyRetention    = 30 * 24 * time.Hour
)

// facts is what plan knows about a job.
type facts struct {
	last   *journal.Record // the latest record, or nil
	loss   *lostResult     // why the result of last is unusable, or nil
	age    time.Duration   // of last
	recipe string          // see journal.Record
	input  journal.Stamp
	isFile bool
	name   string         // of the input
	files  []journal.File // the further inputs that exist

	hasReleasedRecipe bool // last has the recipe that an earlier release computes for the job

	update *updateFacts // nil without --update, and with --fresh
	// linkErr is set if the target is a link to the input, and the program is not known to have made it.
	linkErr error

	hasKey      bool
	repeatsJobs bool // see Policy
	nonce       int  // a positive random number
}

// reason is why a job runs, or why it does not.
type reason int

const (
	unplanned    reason = iota
	reuse               // the recorded result is valid
	isNew               // there is no record, or it belongs to a finished invocation
	isUnfinished        // it was submitted, has failed or was cancelled
	wasCutOff           // its program was stopped
	inputChanged
	commandChanged // an argument, or a file of --with
	resultLost
	isRepeated // see Policy.RepeatsJobs
	wasPurged  // under --key the job does not run again, although its result is erased
	isUpToDate // --update skips the job
)

// isSkipped reports whether a job neither runs nor has a result to restore.
func (r reason) isSkipped() bool { return r == wasPurged || r == isUpToDate }

// continuesRecord reports whether a job that runs for this reason keeps its key and ID.
func (r reason) continuesRecord() bool { return r == isUnfinished || r == wasCutOff }

// decision is the result of plan.
type decision struct {
	reason      reason
	explanation string
	// generation is a part of the job's key. A new generation makes a new job of the same input.
	generation int
	// refusal is set if the job needs to run and must not.
	refusal error
	// setAside has the results that get another name before the job runs, since a user may have written them.
	setAside []string
	// changes has the parts of the command that have changed since the results of a skipped job were made.
	changes []string
}

// lostResult is the error of a recorded result that cannot be used.
type lostResult struct {
	cause lossCause
	text  string
}

func (l *lostResult) Error() string { return l.text }

type lossCause int

const (
	removed lossCause = iota // by the user, or by a node
	deleted                  // from the journal: by its retention, or by a power cut
	damaged
	replaced // by another attempt
	rejected // the result is of no use to this run, which is not worth a notice
)

// plan decides whether a job runs.
func plan(f facts) decision {
	d := planByRecord(f)
	isReplaced := f.loss != nil && f.loss.cause == replaced // the record of the new result may do
	isLost := d.reason == resultLost && !isReplaced
	isSettled := d.reason == reuse || d.reason == wasPurged || isLost
	if f.update != nil && !isSettled {
		d = planUpdate(f, d)
	}
	if f.linkErr != nil && d.reason != reuse && !d.reason.isSkipped() {
		d.refusal = f.linkErr
	}
	return d
}

func planByRecord(f facts) decision {
	last := f.last
	switch {
	case last == nil || last.Origin == journal.Imported:
		return decision{reason: isNew, explanation: "new"}
	case last.State == journal.Forgotten:
		return decision{reason: isNew, explanation: "new", generation: last.Generation + 1}
	case f.repeatsJobs: // the journal keeps the old result, and so lacks the generations of interrupted repeats
		return decision{reason: isRepeated, generation: f.nonce}
	case last.State == journal.Purged && f.hasKey:
		return planPurged(f)
	case last.State == journal.Purged:
		return planLoss(f, &lostResult{removed, "the job was purged"})
	case f.loss != nil:
		return planLoss(f, f.loss)
	case last.Recipe != f.recipe && !f.hasReleasedRecipe:
		return decision{reason: commandChanged, explanation: "an argument or a file of --with changed", generation: nextGeneration(f)}
	}
	if name := changedInput(f, last); name != "" {
		return decision{reason: inputChanged, explanation: name + " changed", generation: nextGeneration(f)}
	}
	d := decision{reason: isUnfinished, generation: last.Generation}
	switch last.State {
	case journal.Done:
		d.reason = reuse
	case journal.Started:
		d.reason, d.explanation = wasCutOff, "cut off"
	case journal.Cancelled:
		d.explanation = "cancelled"
	default:
		d.explanation = "failed"
	}
	return d
}

// planPurged decides about an erased job under --key. The erased record lacks the stamps, so only the job's
// ID reports whether the inputs are the same. A record is Adopted if the ID has been found.
func planPurged(f facts) decision {
	switch {
	case f.last.Origin != journal.Adopted:
		return decision{reason: isNew, explanation: "new", generation: f.last.Generation}
	case changedInput(f, f.last) != "":
		return decision{reason: inputChanged, explanation: f.name + " changed", generation: nextGeneration(f)}
	}
	return decision{reason: wasPurged, explanation: "done, and purged"}
}

// planLoss decides about a finished job whose result is unusable. Under --key it runs again only if the
// result was lost by accident, or if the key no longer covers it.
func planLoss(f facts, loss *lostResult) decision {
	d := decision{reason: resultLost, explanation: loss.text, generation: f.last.Generation + 1}
	hasExpired := loss.cause == deleted && f.age >= outputRetention
	isDeliberate := loss.cause == removed || hasExpired
	if f.hasKey && isDeliberate && f.age < keyRetention {
		d.refusal = fmt.Errorf("the job was done before, but %s, and with --key no job runs twice; use another --key", loss.text)
	}
	return d
}

// nextGeneration returns the generation of a job whose inputs or command have changed. Under --key, every
// machine must choose the same key for the same content.
func nextGeneration(f facts) int {
	if !f.hasKey {
		return f.last.Generation + 1
	}
	sum := f.input.Sum
	if f.isFile { // the key has that content already
		sum = ""
	}
	for _, file := range f.files {
		if file.Role == journal.Read && file.Stamp.Sum != "" && !wasWritten(f.last, file.Name) {
			sum = identity(sum, file.Name, file.Stamp.Sum)
		}
	}
	if sum == "" {
		return 0
	}
	n, _ := strconv.ParseInt(sum[:7], 16, 32) // the sum is hexadecimal
	return int(n) + 1
}

func wasWritten(r *journal.Record, name string) bool {
	was := findFile(r.Files, name)
	return was != nil && was.Role != journal.Read
}

// knownTo returns the facts without the inputs that the release which wrote a record did not look for.
func (f facts) knownTo(r *journal.Record) facts {
	isMark := func(file journal.File) bool { return file.Role == journal.Expansions }
	if i := slices.IndexFunc(f.files, isMark); i >= 0 && !slices.ContainsFunc(r.Files, isMark) {
		f.files = f.files[:i]
	}
	return f
}

// changedInput returns the name of an input that differs from its state in a record, or "".
func changedInput(f facts, r *journal.Record) string {
	wasRemoved := r.HasFiles && r.IsFile && !r.Input.Exists() // by the job
	hasReappeared := wasRemoved && f.input.Exists()
	if hasReappeared || !isSame(f, r.Input, f.input, f.isFile) {
		return cmp.Or(f.name, "the input")
	}
	if !r.HasFiles || r.State != journal.Done { // only a success describes which files the job writes itself
		return ""
	}
	for _, now := range f.knownTo(r).files {
		if now.Role == journal.Read && findFile(r.Files, now.Name) == nil {
			return now.Name
		}
	}
	for _, was := range r.Files {
		var now journal.Stamp
		if file := findFile(f.files, was.Name); file != nil {
			now = file.Stamp
		}
		if was.Role == journal.Read && !isSame(f, was.Stamp, now, false) {
			return was.Name
		}
	}
	return ""
}

// isSame reports whether a result for a file in one state is valid in another. Under --key only the content
// counts, and the user may consume a file that is not required.
func isSame(f facts, was, now journal.Stamp, isRequired bool) bool {
	if !f.hasKey {
		return was == now
	}
	hasOneSum := was.Sum == "" || now.Sum == ""
	if hasOneSum && !isRequired {
		return true
	}
	return was.Sum == now.Sum
}
