package rules

import (
	"fmt"
	"time"

	"workmanager/node/internal/display"
)

// MaxLineAge is how long the result of a line stays valid after its run has ended with failures. It is less than a
// day, so that a nightly run does not reuse the previous night's results.
const MaxLineAge = 12 * time.Hour

// ResumeFacts holds the facts that JudgeResume needs about a recorded result.
type ResumeFacts struct {
	Changes   []string // the files and variables of the command that have changed since the result was made
	NamesFile bool     // the job's input, or one of its cells, is a file
	// FailedAt is when the run first ended with failures after the result was made, or zero.
	FailedAt time.Time
	Now      time.Time
}

// JudgeResume returns an error if a result is outdated, so that only the user can decide to reuse it. The job does
// not run again unasked, since it may have effects such as sending a mail.
func JudgeResume(f ResumeFacts) error {
	const choice = "--fresh starts over, and --resume keeps the earlier results"
	if len(f.Changes) > 0 {
		return fmt.Errorf("%s changed since this run's earlier results were made; %s", display.List(f.Changes), choice)
	}

	isOld := !f.FailedAt.IsZero() && f.Now.Sub(f.FailedAt) > MaxLineAge
	if isOld && !f.NamesFile {
		return fmt.Errorf("this run ended with failures at %s, over %.0f hours ago; %s", f.FailedAt.Format(time.DateTime), MaxLineAge.Hours(), choice)
	}
	return nil
}
