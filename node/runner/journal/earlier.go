package journal

import (
	"slices"
	"strings"
)

// maxEarlierSegments bounds the segments of the history that Earlier reads.
const maxEarlierSegments = 100

// Trace summarizes the recorded attempts of a job, including those of finished runs.
type Trace struct {
	IsIncomplete bool // the last attempt has failed or was cut off
	HasSucceeded bool
	// WroteTarget and Written describe the last success: whether the program wrote the output file itself, and which files
	// it wrote.
	WroteTarget bool
	Written     []string
	InputChange InputChange // of the last success
}

// runNamePart is the part of a segment's name by which the segments of one run are found in the history.
func runNamePart(run string) string { return "-" + run[:min(len(run), 8)] + "-" }

// Earlier returns the traces of a run's jobs in its scope and in the history. Unreadable segments are skipped.
func Earlier(state, scope, run string) map[Hash]Trace {
	history, _ := ScopeSegments(state, "")
	history = slices.DeleteFunc(history, func(s *Segment) bool { return !strings.Contains(s.Name, runNamePart(run)) })
	current, _ := ScopeSegments(state, scope)
	traces := map[Hash]Trace{}
	for _, s := range slices.Concat(history[max(0, len(history)-maxEarlierSegments):], current) {
		if s.ReadInvocation() != nil || s.Invocation == nil || s.Invocation.Run != run {
			continue
		}
		_, _ = s.Read(0, func(e Entry) error {
			if r := e.Record; r != nil && r.State.isProgress() {
				traces[r.Job] = traces[r.Job].withRecord(r)
			}
			return nil
		})
	}
	return traces
}

// withRecord returns the job's trace updated with the next record.
func (t Trace) withRecord(r *Record) Trace {
	switch r.State {
	case Started, Retrying, Failed:
		t.IsIncomplete = true
	case Done:
		t = Trace{HasSucceeded: true, WroteTarget: r.WroteTarget, InputChange: r.InputChange}
		for _, f := range r.Files {
			if f.Role != Read {
				t.Written = append(t.Written, f.Name)
			}
		}
	}
	return t
}
