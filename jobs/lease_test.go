package jobs_test

import (
	"math"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestReport_Check(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(r *jobs.Report)
		field  string // "" if the report is valid
	}{
		{"progress", func(*jobs.Report) {}, ""},
		{"value", func(r *jobs.Report) { r.Kind, r.Progress.Done = jobs.ReportValue, 10 }, ""},
		{"failure", func(r *jobs.Report) { r.Kind, r.Err = jobs.ReportFailure, "out of memory" }, ""},
		{"the limits", func(r *jobs.Report) {
			r.Iterations, r.Rate, r.RungsFrom = jobs.MaxIterations, jobs.MaxRate, jobs.MaxKeep
			r.Ticket, r.Err = strings.Repeat("t", jobs.MaxTicketBytes), strings.Repeat("e", jobs.MaxErrBytes)
		}, ""},
		{"no iterations", func(r *jobs.Report) { r.Iterations = 0 }, "iterations"},
		{"too many iterations", func(r *jobs.Report) { r.Iterations = jobs.MaxIterations + 1 }, "iterations"},
		{"long ticket", func(r *jobs.Report) { r.Ticket = strings.Repeat("t", jobs.MaxTicketBytes+1) }, "ticket"},
		{"more done than the job has", func(r *jobs.Report) { r.Progress.Done = 11 }, "done"},
		{"value before the end", func(r *jobs.Report) { r.Kind = jobs.ReportValue }, "done"},
		{"negative checkpoint", func(r *jobs.Report) { r.RungsFrom = -1 }, "rungs_from"},
		{"checkpoint over the limit", func(r *jobs.Report) { r.RungsFrom = jobs.MaxKeep + 1 }, "rungs_from"},
		{"negative rate", func(r *jobs.Report) { r.Rate = -1 }, "rate"},
		{"rate over the limit", func(r *jobs.Report) { r.Rate = 2 * jobs.MaxRate }, "rate"},
		{"no number as rate", func(r *jobs.Report) { r.Rate = math.NaN() }, "rate"},
		{"long error", func(r *jobs.Report) { r.Err = strings.Repeat("e", jobs.MaxErrBytes+1) }, "error"},
		{"failure without an error", func(r *jobs.Report) { r.Kind = jobs.ReportFailure }, "error"},
	} {
		r := jobs.Report{Iterations: 10, Progress: jobs.Progress{Done: 5}, Rate: 1}
		row.change(&r)
		err := r.Check()
		if row.field == "" && err != nil || row.field != "" && (err == nil || !strings.HasPrefix(err.Error(), row.field+":")) {
			t.Errorf("%s: Check() = %v, want an error of field %q", row.name, err, row.field)
		}
	}
}
