// Package parallel runs command lines of GNU parallel on the engine of package run.
//
// Parse reads the options. An Invocation turns the inputs into records, one per job (sources.go, groups.go,
// blocks.go, parts.go), builds the command of each record (template.go, shell.go, launcher.go) and
// prints the outputs (sink.go, results.go). logins.go and hosts.go prepare the jobs for other
// machines. Package run schedules, records and executes the jobs.
//
// The behavior follows the manual of GNU parallel and its observed results; no code is shared.
package parallel

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs"
	"workmanager/jobs/disk"
	"workmanager/node/link"
	"workmanager/node/run"
	"workmanager/node/run/input"
	"workmanager/node/run/joblog"
	"workmanager/node/run/output"
)

const (
	// Prefix begins the messages of this command.
	Prefix = "workmanager parallel: "
	// ExitError is the exit code for an error that is not a job's.
	ExitError = 255
	// maxFailedCode is the exit code for more than 100 failed jobs.
	maxFailedCode = 101
	// killGrace is the time from SIGTERM to SIGKILL.
	killGrace = 350 * time.Millisecond
)

// Config is the environment of an Invocation.
type Config struct {
	Stdin io.Reader
	// Stdout and Stderr must be files, or safe for concurrent use.
	Stdout, Stderr io.Writer
	CPUs           int
}

// Invocation is one execution of a command line. Invocation implements input.Source and run.Launcher.
type Invocation struct {
	Config
	machines
	templates // final before the first record

	opts   *Options
	shell  *shell
	nice   []string             // the words that precede each command, or nil
	logged map[int]joblog.Entry // the job log that is resumed

	hostPlan link.Plan
	dir      string // the current directory; set only with hosts

	counted []input.Record // all records, if their number is needed in advance
	total   int            // including skipped jobs; 0 unless counted is set
}

// New checks an invocation, and reads all inputs if the options need the number of jobs.
func New(ctx context.Context, opts *Options, cfg Config) (inv *Invocation, err error) {
	inv = &Invocation{Config: cfg, opts: opts, templates: templates{width: 1}}
	if opts.resume == retryFailed {
		opts.command = nil
		opts.quote = false
		opts.pipe = false
		opts.pipePart = false
	}
	if inv.machines, err = findMachines(opts, cfg); err != nil {
		return nil, err
	}
	if inv.shell, err = findShell(); err != nil {
		return nil, err
	}
	if opts.nice != nil {
		if inv.nice, err = niceCommand(*opts.nice); err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(inv.templates.parse(opts), inv.readJobLog()); err != nil {
		return nil, err
	}
	if err := inv.planHosts(); err != nil {
		return nil, err
	}
	needsTotal := inv.needsTotal || opts.halt.Percent > 0
	if needsTotal && opts.pipe && !opts.pipePart {
		return nil, errors.New("--pipe does not know the number of jobs, which {##}, {0#} and a percentage in --halt need")
	}
	showsTotal := opts.Progress && !opts.pipe
	if needsTotal || showsTotal || inv.checksReturnsFirst() {
		counted := []input.Record{}
		for r, err := range inv.scan(ctx, &inv.total) {
			if err == nil {
				err = inv.checkReturns(r)
			}
			if err != nil {
				return nil, err
			}
			counted = append(counted, r)
		}
		inv.counted = counted
	}
	return inv, nil
}

// scan reads the records of the jobs that must run, and counts all jobs in total.
func (inv *Invocation) scan(ctx context.Context, total *int) iter.Seq2[input.Record, error] {
	all := inv.records
	switch o := inv.opts; {
	case o.resume == retryFailed:
		all = inv.failedCommands
	case o.pipePart:
		all = inv.fileParts
	case o.pipe:
		all = inv.streamBlocks
	}
	return func(yield func(input.Record, error) bool) {
		n, seq := 0, 0
		for r, err := range all(ctx) {
			if err != nil {
				yield(r, err)
				return
			}
			seq++
			r.Seq = cmp.Or(r.Seq, seq)
			if inv.isSkipped(r) {
				release(r)
				continue
			}
			n++
			r.N = n
			if !yield(r, nil) {
				return
			}
		}
		*total = seq
	}
}

// Records implements input.Source.
func (inv *Invocation) Records(ctx context.Context) iter.Seq2[input.Record, error] {
	if inv.counted == nil {
		return inv.scan(ctx, new(int))
	}
	return func(yield func(input.Record, error) bool) {
		for _, r := range inv.counted {
			if !yield(r, nil) {
				return
			}
		}
	}
}

// IsRepeatable implements input.Source.
func (inv *Invocation) IsRepeatable() bool { return inv.counted != nil }

// DryRun prints the command of each job.
func (inv *Invocation) DryRun(ctx context.Context) error {
	w := bufio.NewWriter(inv.Stdout)
	for r, err := range inv.Records(ctx) {
		if err != nil {
			return errors.Join(err, w.Flush())
		}
		release(r)
		slot := inv.slotOf(r)
		if _, err := io.Copy(w, output.TagLines(strings.NewReader(inv.line(r, slot)+"\n"), inv.tagOf("", r, slot))); err != nil {
			return fmt.Errorf("write the output: %w", err)
		}
	}
	return w.Flush()
}

// Run runs all jobs and returns the exit code. cfg has the state directory, the executor, the observer and Hosts;
// Run sets the rest.
func (inv *Invocation) Run(ctx context.Context, cfg run.Config) (code int, sum run.Summary, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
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
	if isTable(o.results) {
		s.table, err = openResultTable(o.results, o.resume != noResume, inv.Stdout)
	}
	if err == nil {
		inv.configure(&cfg, s)
		sum, err = run.Run(ctx, cfg)
	}
	if err = cmp.Or(err, s.printer.Close(), s.log.Close(), s.table.close()); err != nil {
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

// configure fills cfg.
func (inv *Invocation) configure(cfg *run.Config, s *sink) {
	o := inv.opts
	line := strings.Join(o.command, " ")
	cfg.Command = []string{"sh", "-c", cmp.Or(line, "{}")}
	cfg.Kind = "sh"
	cfg.Label = "parallel"
	if words := strings.Fields(line); len(words) > 0 {
		cfg.Label += " " + filepath.Base(words[0])
	}
	cfg.Inputs = inv
	cfg.Jobs = inv.localSlots
	cfg.MaxOutput = math.MaxInt64 - 1
	cfg.Timeout = o.timeout
	cfg.Delay = o.delay
	cfg.Halt = o.halt
	cfg.Frontend = &run.Frontend{Policy: inv.policy(), Launcher: inv, Sink: s, Environ: inv.environ(), HostPlan: inv.hostPlan}
}

// policy returns the rules of GNU parallel. With --joblog or --results, --resume relies on those files
// instead of the journal.
func (inv *Invocation) policy() run.Policy {
	o := inv.opts
	storesOutputs := o.printsWholeOutputs() && !o.hasOwnRecord()
	losesOutputs := o.keepOrder && !storesOutputs // those that wait for their turn end with the process
	canResume := !o.hasOwnRecord() && !losesOutputs
	p := run.Policy{
		Retry:     run.RetryRule{Retries: max(o.attempts-1, 0), IsImmediate: true},
		RunsAlone: true, Variant: fmt.Sprint(storesOutputs, canResume),
		RepeatsJobs:         o.resume == noResume || !canResume,
		EndsDespiteFailures: true, EndsWithReader: true, ForgetsAllJobs: o.hasOwnRecord() && o.resume != noResume,
		Storage: run.StoreNone, PrintsFailedOutput: true, FitsJobs: inv.localSlots == maxSlots,
		KeepsChildren: true, Grace: killGrace,
	}
	if storesOutputs {
		p.Storage = run.StoreSome
	}
	switch {
	case canResume:
		p.RepeatNotice = "an earlier run of this command is unfinished; all jobs run again, and --resume would skip its finished jobs"
	case o.resume == noResume:
		p.RepeatNotice = "an earlier run of this command is unfinished; all jobs run again, since --resume is not given"
	case !o.hasOwnRecord():
		p.RepeatNotice = "all jobs run again: with -k and --pipe, --lb or -u, --resume needs --joblog from the first run on"
	}
	return p
}

// printsWholeOutputs reports whether each output is printed in one piece, and can be printed again by a resume.
func (o *Options) printsWholeOutputs() bool { return o.buffering == grouped && !o.pipe && !o.pipePart }

// ampleSpace is the free space with which $TMPDIR is taken without a comparison.
const ampleSpace = 4 << 30

// chooseTempDir returns where large outputs wait: in $TMPDIR as with GNU parallel, since a home may have a
// quota, unless the state directory has more room.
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
	if own, err := disk.Stat(state); err == nil && temp.Free < min(own.Free, ampleSpace) {
		return state, nil
	}
	return os.TempDir(), nil
}

// exitCode returns the number of failed jobs, unless --halt asks for another figure.
func (s *sink) exitCode(sum run.Summary) int {
	halt := s.opts.halt
	switch {
	case sum.IsHalted && halt.On == run.OnSuccess:
		return 0
	case sum.IsHalted && halt.Threshold(len(s.counted)) == 1 && s.trigger != nil:
		return *s.trigger // the exit code of the job that caused the halt
	case halt.Percent > 0 && sum.Failed > 0:
		return (100*sum.Failed + len(s.counted) - 1) / len(s.counted)
	}
	return min(sum.Failed, maxFailedCode)
}

// SkippedNotice returns a note on the finished jobs whose outputs a resumed run did not print, or "".
func (inv *Invocation) SkippedNotice(sum run.Summary) string {
	if sum.Before == 0 || inv.opts.printsWholeOutputs() {
		return ""
	}
	return jobs.Plural(sum.Before, "finished job") + " skipped; --pipe, --lb and -u store no outputs, so these were not printed again"
}
