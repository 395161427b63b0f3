package parallel

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"workmanager/node/runner"
	"workmanager/node/runner/rules"
)

// configure sets the fields of cfg that follow from the options.
func (inv *Invocation) configure(cfg *runner.Config, s *sink) {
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
	cfg.Frontend = &runner.Frontend{Policy: o.policy(inv.localSlots), Launcher: inv, Sink: s, Environ: o.environ()}
	if o.resume == resumeFailed && o.joblog == "" {
		o.useHistory(cfg)
	}
}

// useHistory handles --resume-failed without a job log. It makes the run skip the jobs that have succeeded in
// earlier, finished runs, or tells the user why that is not possible.
func (o *Options) useHistory(cfg *runner.Config) {
	const repeats = "--resume-failed repeats successful jobs too: "
	const advice = "; use --joblog from the first run on"
	p := &cfg.Frontend.Policy
	switch {
	case o.results != "":
		cfg.Observer.Notice(repeats + "the files of --results do not show which jobs have failed" + advice)
	case p.RepeatsJobs:
		p.RepeatNotice = ""
		cfg.Observer.Notice(repeats + "with -k and --pipe, --lb or -u, no outputs are stored" + advice)
	case cfg.DropsHistory:
		cfg.Observer.Notice(repeats + "with WORKMANAGER_HISTORY=0, finished runs leave no record" + advice)
	default:
		p.UsesHistory = true
		p.NoRecordNotice = "--resume-failed also runs the jobs of which no earlier run of this command, in this directory, has left a record"
	}
}

// policy returns the runner.Policy that makes the engine behave like GNU parallel. With --joblog or --results,
// --resume relies on those files instead of the journal.
func (o *Options) policy(localSlots int) runner.Policy {
	storesOutputs := o.printsWholeOutputs() && !o.hasJobLogOrResults()
	losesOutputs := o.keepOrder && !storesOutputs // outputs that wait to be printed in order are lost in a crash
	canResume := !o.hasJobLogOrResults() && !losesOutputs
	p := runner.Policy{
		Retry:     rules.Retry{Retries: max(o.attempts-1, 0), IsImmediate: true},
		RunsAlone: true, Variant: fmt.Sprint(storesOutputs, canResume),
		RepeatsJobs:         o.resume == noResume || !canResume,
		EndsDespiteFailures: true, EndsWithReader: true, ForgetsAllJobs: o.hasJobLogOrResults() && o.resume != noResume,
		Storage: runner.StoreNone, PrintsFailedOutput: true, FitsJobs: localSlots == maxSlots,
		KeepsChildren: true, Grace: killGrace,
	}
	if storesOutputs {
		p.Storage = runner.StoreSome
	}
	switch {
	case !o.IsResumable():
	case canResume:
		p.RepeatNotice = "an earlier run of this command is unfinished; all jobs run again, and --resume would skip its finished jobs"
	case o.resume == noResume:
		p.RepeatNotice = "an earlier run of this command is unfinished; all jobs run again, since --resume is not given"
	case !o.hasJobLogOrResults():
		p.RepeatNotice = "all jobs run again: with -k and --pipe, --lb or -u, --resume needs --joblog from the first run on"
	}
	return p
}
