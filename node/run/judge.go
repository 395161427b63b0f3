package run

import (
	"errors"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/run/journal"
)

// evidence is what judge knows about an attempt that has ended by itself.
type evidence struct {
	name      string // of the input
	result    *agent.Result
	err       error
	maxOutput int64

	inputBefore, inputAfter journal.Stamp

	target                    string // "" means stdout
	targetBefore, targetAfter journal.Stamp
	// mayOwnTarget is set if the program is known to write such files, or names this one.
	mayOwnTarget bool
}

// placement tells where the result of a successful attempt belongs.
type placement int

const (
	toStdout placement = iota
	toTarget           // stdout becomes the target
	inTarget           // the program has written the target itself
)

// verdict is the result of judge.
type verdict struct {
	err       error // nil if the attempt has succeeded
	placement placement
	// hasChangedInput means that the job must not run again, since it would find another input.
	hasChangedInput bool
	note            string // for the user, or ""
}

// judge decides what an attempt has produced.
func judge(e evidence) verdict {
	if errors.Is(e.err, command.ErrTooLarge) {
		return verdict{err: agent.Final(outputTooLarge(e.maxOutput))}
	}
	if e.err != nil {
		return verdict{err: e.err}
	}
	size := e.result.Output.Size()
	v := verdict{hasChangedInput: e.inputBefore.Exists() && !e.inputAfter.HasSameMetadata(e.inputBefore)}
	isEdited := e.inputAfter.Exists() && !e.inputAfter.IsDir && e.inputAfter.Mtime != e.inputBefore.Mtime
	if v.hasChangedInput && isEdited && size > 0 {
		v.note = fmt.Sprintf("note: %s changed while its job ran; the job is assumed to have changed it", e.name)
	}

	wroteTarget := e.targetAfter.Exists() && e.targetAfter != e.targetBefore
	leftTarget := e.targetAfter.Exists() && size == 0 && e.mayOwnTarget // as make leaves a file that is up to date
	switch {
	case e.target == "":
		v.placement = toStdout
	case wroteTarget && size > 0:
		reason := fmt.Sprintf("the program wrote %s itself and also printed %s; the file was kept. Remove --out, or let the program write only to stdout",
			e.target, jobs.Plural(size, "byte"))
		v.err = agent.Final(agent.NewFailure(reason, e.result, nil))
	case wroteTarget || leftTarget:
		v.placement = inTarget
	default:
		v.placement = toTarget
	}
	return v
}

func outputTooLarge(limit int64) error {
	return fmt.Errorf("%w: more than %s bytes; --max-output raises the limit", command.ErrTooLarge, jobs.Commas(limit))
}
