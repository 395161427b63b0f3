package status

import (
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/internal/shellwords"
	"workmanager/web/api"
)

// DescribeWait returns a phrase for a job's wait: "waits for approval until 09:00", "waits for 3 children" or
// "sleeps until 09:00". until is the formatted w.Until. A wait for children has no deadline.
func DescribeWait(w *jobs.WaitSummary, until string) string {
	children := jobs.Commas(int64(w.Children)) + " children"
	if w.Children == 1 {
		children = "1 child"
	}
	answers := strings.Join(w.Answers, " or ")

	switch {
	case len(w.Answers) == 0:
		return "waits for " + children
	case w.Sleep && w.Children > 0:
		return "waits for " + children + ", and sleeps until " + until
	case w.Sleep:
		return "sleeps until " + until
	case w.Children > 0:
		return "waits for " + children + ", and for " + answers + " until " + until
	}
	return "waits for " + answers + " until " + until
}

// explainWaitsFor describes the answers and children that a snoozed job waits for.
func explainWaitsFor(e *api.Explanation, id jobs.ID, w *jobs.WaitSummary, now time.Time) {
	e.Text = "The job " + DescribeWait(w, formatFuture(w.Until, now)) + "."

	switch {
	case len(w.Answers) == 0:
		addReason(e, "It holds no slot meanwhile.")
	case w.Sleep:
		addReason(e, "It holds no slot meanwhile.")
		addReason(e, "To end the sleep: %s true", answerCommand(id, w.Answers[0]))
	default:
		// Scripts from the manual search for the start of this sentence.
		addReason(e, "Waiting for the answer %s takes no slot. At the deadline, the job continues without it.", w.Answers[0])
		addReason(e, "To answer: %s JSON", answerCommand(id, w.Answers[0]))
	}
}

// answerCommand returns a "job answer" command without its value. A hint must not put quotes around the command, since
// they would undo the name's quotes.
func answerCommand(id jobs.ID, name string) string {
	command := "workmanager job answer " + id.String() + " "
	if strings.HasPrefix(name, "-") {
		command += "-- "
	}

	switch {
	case display.Printable(name) != name:
		return command + "NAME"
	case shellwords.IsPlain(name):
		return command + name
	}
	return command + "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}
