package parallel

import (
	"context"
	"iter"
	"maps"
	"os"
	"slices"

	"workmanager/node/run/input"
	"workmanager/node/run/joblog"
)

// hasOwnRecord reports whether --resume relies on the user's job log or results, instead of the
// run's journal.
func (o *Options) hasOwnRecord() bool { return o.joblog != "" || o.results != "" }

// readJobLog reads the job log for resuming.
func (inv *Invocation) readJobLog() (err error) {
	if inv.opts.resume != noResume && inv.opts.joblog != "" {
		inv.logged, err = joblog.Read(inv.opts.joblog)
	}
	return err
}

// isSkipped reports whether the job log or the results show that a job need not run.
func (inv *Invocation) isSkipped(r input.Record) bool {
	switch o := inv.opts; {
	case o.resume == noResume:
	case o.joblog != "":
		entry, ok := inv.logged[r.Seq]
		return ok && (o.resume == resumeUnfinished || !entry.HasFailed())
	case o.results != "" && o.resume == resumeUnfinished: // the files do not show which jobs failed
		stdout, _, _ := inv.resultFiles("", r, 1)
		_, err := os.Stat(stdout)
		return err == nil
	}
	return false
}

// failedCommands yields the jobs of --retry-failed.
func (inv *Invocation) failedCommands(context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		for _, seq := range slices.Sorted(maps.Keys(inv.logged)) {
			if entry := inv.logged[seq]; entry.HasFailed() && !yield(input.Record{Seq: seq, Fields: []string{entry.Command}}, nil) {
				return
			}
		}
	}
}
