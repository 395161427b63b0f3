package parallel

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"

	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
)

// IsResumable reports whether --resume may be added to the command.
func (o *Options) IsResumable() bool {
	distributesBlocks := o.roundRobin && o.pipe && !o.pipePart
	return !distributesBlocks && !o.IsSemaphore
}

// hasJobLogOrResults reports whether --resume relies on the files of GNU parallel's --joblog or --results, instead of
// workmanager's own record of an interrupted run.
func (o *Options) hasJobLogOrResults() bool { return o.joblog != "" || o.results != "" }

// loggedJobs has the entries of the job log that is resumed, by sequence number.
type loggedJobs map[int]joblog.Entry

func (inv *Invocation) readJobLog() (err error) {
	o := inv.opts
	if o.resume == noResume || o.joblog == "" {
		return nil
	}
	if inv.logged, err = joblog.Read(o.joblog); err != nil {
		return err
	}
	// With an empty job log, GNU parallel would run the command. Report an error instead of silently running nothing.
	if o.resume == retryFailed && len(inv.logged) == 0 && len(o.command) > 0 {
		return fmt.Errorf("--retry-failed finds no jobs in %s; use --resume-failed to run the command", o.joblog)
	}
	return nil
}

// isSkipped reports whether the job log or the results show that a job need not run. --resume
// (resumeUnfinished) skips every job that has ended, and --resume-failed only the successful jobs.
func (inv *Invocation) isSkipped(r input.Record) bool {
	switch o := inv.opts; {
	case o.resume == noResume:
	case o.joblog != "":
		entry, ok := inv.logged[r.Seq]
		if !ok {
			return false
		}
		return o.resume == resumeUnfinished || !entry.HasFailed()
	case o.results != "" && o.resume == resumeUnfinished: // the files do not show which jobs failed
		stdout, _, _ := inv.resultFiles("", r, 1)
		_, err := os.Stat(stdout)
		return err == nil
	}
	return false
}

// failedCommands yields the jobs of --retry-failed.
func (l loggedJobs) failedCommands(context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		for _, seq := range slices.Sorted(maps.Keys(l)) {
			if entry := l[seq]; entry.HasFailed() && !yield(input.Record{Seq: seq, Fields: []string{entry.Command}}, nil) {
				return
			}
		}
	}
}
