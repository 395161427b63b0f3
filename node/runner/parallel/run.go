package parallel

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/node/runner"
	"workmanager/node/runner/joblog"
	"workmanager/node/runner/output"
)

// Run runs all jobs and returns the exit code. cfg has the state directory, the executor, the observer and Hosts;
// Run sets the rest.
func (inv *Invocation) Run(ctx context.Context, cfg runner.Config) (code int, sum runner.Summary, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer inv.evaluator.close()
	o := inv.opts
	if cfg.TempDir, err = o.chooseTempDir(cfg.State); err != nil {
		return ExitError, sum, err
	}
	s := &sink{Invocation: inv, printer: &output.Printer{
		Stdout: inv.Stdout, Stderr: ignoreErrors{inv.Stderr}, KeepOrder: o.keepOrder, Dir: cfg.TempDir, OnError: stop,
	}}
	if o.joblog != "" {
		if s.log, err = joblog.Open(o.joblog, o.resume != noResume, inv.Stdout); err != nil {
			return ExitError, sum, err
		}
	}
	if isResultTableName(o.results) {
		s.table, err = openResultTable(o.results, o.resume != noResume, inv.Stdout)
	}
	if err == nil {
		inv.configure(&cfg, s)
		inv.wrapForPerl(&cfg)
		sum, err = runner.Run(ctx, cfg)
	}
	if err = cmp.Or(err, inv.closePerl(), s.printer.Close(), s.log.Close(), s.table.close()); err != nil {
		return ExitError, sum, err
	}
	return s.exitCode(sum), sum, nil
}

// ignoreErrors keeps a closed stderr from ending the run.
type ignoreErrors struct{ w io.Writer }

func (i ignoreErrors) Write(p []byte) (int, error) {
	_, _ = i.w.Write(p)
	return len(p), nil
}

// sufficientFreeSpace is the free space at which $TMPDIR is used even if the state directory has more.
const sufficientFreeSpace = 4 << 30

// chooseTempDir returns the directory that buffers large outputs. Without --tmpdir it prefers $TMPDIR, as GNU parallel
// does, since a home directory may have a quota. It chooses the state directory if $TMPDIR is not writable, or has
// less free space than both the state directory and sufficientFreeSpace.
func (o *Options) chooseTempDir(state string) (string, error) {
	if o.tempDir != "" {
		if err := unix.Access(o.tempDir+"/", unix.W_OK); err != nil {
			return "", fmt.Errorf("--tmpdir %s: %w", o.tempDir, err)
		}
		return o.tempDir, nil
	}
	temp, err := disk.Stat(os.TempDir())
	if err != nil || unix.Access(os.TempDir(), unix.W_OK) != nil {
		return state, nil
	}
	if stateDisk, err := disk.Stat(state); err == nil && temp.Free < min(stateDisk.Free, sufficientFreeSpace) {
		return state, nil
	}
	return os.TempDir(), nil
}

// exitCode returns the number of failed jobs, unless --halt selects another exit code.
func (s *sink) exitCode(sum runner.Summary) int {
	halt := s.opts.halt
	switch {
	case sum.IsHalted && halt.On == runner.OnSuccess:
		return 0
	case sum.IsHalted && halt.Threshold(len(s.preloaded)) == 1 && s.haltCode != nil:
		return *s.haltCode // the exit code of the job that caused the halt
	case halt.Percent > 0 && sum.Failed > 0:
		return (100*sum.Failed + len(s.preloaded) - 1) / len(s.preloaded)
	}
	return min(sum.Failed, maxFailedCode)
}

// SkippedNotice returns a note on the finished jobs whose outputs a resumed run did not print, or "".
func (inv *Invocation) SkippedNotice(sum runner.Summary) string {
	if sum.Before == 0 || inv.opts.printsWholeOutputs() {
		return ""
	}
	return jobs.Plural(sum.Before, "finished job") + " skipped; --pipe, --lb and -u store no outputs, so these were not printed again"
}

// DryRun prints the command of each job. The exit code is the number of jobs that skip() or --filter would skip.
func (inv *Invocation) DryRun(ctx context.Context) (code int, err error) {
	defer inv.evaluator.close()
	w := bufio.NewWriter(inv.Stdout)
	skipped := 0
	for r, err := range inv.Records(ctx) {
		if err != nil {
			return ExitError, errors.Join(err, w.Flush())
		}
		release(r)
		slot := inv.slotOf(r)
		if err := inv.evaluate(r, slot); err == errSkipped { // GNU parallel prints these too
			skipped++
		} else if err != nil {
			return ExitError, errors.Join(err, w.Flush())
		}
		if _, err := io.Copy(w, output.TagLines(strings.NewReader(inv.dryRunLine(r, slot)+"\n"), inv.tagOf("", r, slot))); err != nil {
			return ExitError, fmt.Errorf("write the output: %w", err)
		}
		inv.evaluator.dropResults(r.Number())
	}
	return min(skipped, maxFailedCode), w.Flush()
}
