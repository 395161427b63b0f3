package run

import (
	"fmt"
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

	hasKey      bool
	repeatsJobs bool // see Policy
	nonce       int  // a positive random number
}

// reason is why a job runs, or reuse.
type reason int

const (
	reuse        reason = iota // the recorded result is valid
	isNew                      // there is no record, or it belongs to a finished invocation
	isUnfinished               // it was submitted, has failed or was cancelled
	wasCutOff                  // its program was stopped
	inputChanged
	commandChanged // an argument, or a file of --with
	resultLost
	isRepeated // see Policy.RepeatsJobs
)

// continuesRecord reports whether a job that runs for this reason keeps its key and ID.
func (r reason) continuesRecord() bool { return r == isUnfinished || r == wasCutOff }

// decision is the result of plan.
type decision struct {
	reason reason
	// generation is a part of the job's key. A new generation makes a new job of the same input.
	generation int
	// refusal is set if the job needs to run and must not.
	refusal error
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
	rejected // the result is of no use to this run, which is not worth a notice
)

// plan decides whether a job runs.
func plan(f facts) decision {
	last := f.last
	switch {
	case last == nil || last.Origin == journal.Imported:
		return decision{reason: isNew}
	case last.State == journal.Forgotten:
		return decision{reason: isNew, generation: last.Generation + 1}
	case f.repeatsJobs: // the journal keeps the old result, and so lacks the generations of interrupted repeats
		return decision{reason: isRepeated, generation: f.nonce}
	case last.State == journal.Purged:
		return planLoss(f, &lostResult{removed, "the job was purged"})
	case f.loss != nil:
		return planLoss(f, f.loss)
	case last.Recipe != f.recipe:
		return decision{reason: commandChanged, generation: nextGeneration(f)}
	case !isSameInput(f):
		return decision{reason: inputChanged, generation: nextGeneration(f)}
	case last.State == journal.Done:
		return decision{reason: reuse, generation: last.Generation}
	case last.State == journal.Started:
		return decision{reason: wasCutOff, generation: last.Generation}
	}
	return decision{reason: isUnfinished, generation: last.Generation}
}

// planLoss decides about a finished job whose result is unusable. Under --key it runs again only if the
// result was lost by accident, or if the key no longer covers it.
func planLoss(f facts, loss *lostResult) decision {
	d := decision{reason: resultLost, generation: f.last.Generation + 1}
	hasExpired := loss.cause == deleted && f.age >= outputRetention
	isDeliberate := loss.cause == removed || hasExpired
	if f.hasKey && isDeliberate && f.age < keyRetention {
		d.refusal = fmt.Errorf("the job was done before, but %s, and with --key no job runs twice; use another --key", loss.text)
	}
	return d
}

// nextGeneration returns the generation of a job whose input or command has changed. Under --key, every
// machine must choose the same key for the same content.
func nextGeneration(f facts) int {
	switch {
	case !f.hasKey:
		return f.last.Generation + 1
	case f.isFile || f.input.Sum == "" || f.last.State != journal.Done:
		return 0 // the key of a file has its content already
	}
	n, _ := strconv.ParseInt(f.input.Sum[:7], 16, 32) // the sum is hexadecimal
	return int(n) + 1
}

// isSameInput reports whether the recorded state of the input is as good as the present one.
func isSameInput(f facts) bool {
	was, now := f.last.Input, f.input
	if !f.hasKey {
		return was == now
	}
	if was.Sum == now.Sum {
		return true
	}
	// A line may name a file that the job wrote and the user has consumed.
	hasOneSum := was.Sum == "" || now.Sum == ""
	return !f.isFile && hasOneSum
}
