package run

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
)

// The headings under which the help of "run" groups its flags. The common flags have none.
const (
	groupInputs    = "INPUTS"
	groupResume    = "WHAT RUNS AGAIN"
	groupOutputs   = "OUTPUTS AND LOGS"
	groupFailures  = "FAILURES AND TIME LIMITS"
	groupResources = "CORES, MEMORY AND GPUS"
	groupHosts     = "SSH HOSTS"
	groupSlurm     = "SLURM"
	groupWorkers   = "WORKERS OF A NODE"
)

// runHelpTemplate lists the flags in the order of runFlags. The default template sorts flags and groups by name.
var runHelpTemplate = strings.Replace(cli.CommandHelpTemplate, `{{template "visibleFlagCategoryTemplate" .}}`,
	`{{$group := ""}}{{range .VisibleFlags}}{{if and .GetCategory (ne .GetCategory $group)}}{{$group = .GetCategory}}

   {{$group}}
{{end}}
   {{.}}{{end}}`, 1)

// runFlags returns the flags of run, grouped by purpose, common ones first.
func runFlags() []cli.Flag {
	return slices.Concat([]cli.Flag{
		&cli.IntFlag{Name: "jobs", Aliases: []string{"j"}, Usage: "run `N` programs at once", DefaultText: "one per CPU"},
		&cli.StringFlag{Name: "out", Usage: "write each output to a `FILE`, named with placeholders, and print the names", DefaultText: "print the outputs"},
		&cli.GenericFlag{Name: "return", Value: &term.FileNames{}, Usage: "each job writes files that match `PATTERN`, as in '{.}.mp3'; --update and a resume check them, and hosts send them back; may be repeated"},
		&cli.BoolFlag{Name: "lines", Usage: "run a job for each line of stdin, or of the files", DisableDefaultText: true},
		&cli.BoolFlag{Name: "csv", Usage: "run a job for each row of CSV in stdin or the files; {2} or {name} is a column", DisableDefaultText: true},
		&cli.BoolFlag{Name: "update", Usage: "skip a job whose results of --out and --return are up to date: by their record, or else by age", DisableDefaultText: true},
		&cli.BoolFlag{Name: "fresh", Usage: "start over instead of resuming", DisableDefaultText: true},
		&cli.BoolFlag{Name: "resume", Usage: "resume even if the earlier results are old, or a script, file or variable of the command has changed", DisableDefaultText: true},
		&cli.BoolFlag{Name: "dry-run", Usage: "print the commands and run nothing", DisableDefaultText: true},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only failures and warnings about results on stderr: no stderr of jobs, notices or progress", DisableDefaultText: true},

		&cli.StringFlag{Name: "files-from", Usage: "read the names of the input files from `FILE`, one per line; - is stdin", Category: groupInputs},
		&cli.BoolFlag{Name: "null", Aliases: []string{"0"}, Usage: "lines end in a NUL byte, as from find -print0", DisableDefaultText: true, Category: groupInputs},
		&cli.StringFlag{Name: "colsep", Usage: "like --lines, with columns split at `SEP`, a character or a regular expression", Category: groupInputs},
		&cli.BoolFlag{Name: "header", Usage: "the first row names the columns; implied by a placeholder such as {name}", DisableDefaultText: true, Category: groupInputs},
		&cli.StringFlag{Name: "placeholder", Aliases: []string{"I"}, Usage: "`STRING` stands for the input, and {} and an unknown {name} are ordinary text", DefaultText: "{}", Category: groupInputs},

		&cli.GenericFlag{Name: "needs", Value: &term.FileNames{}, Usage: "each job also reads the files that match `PATTERN`, as in '{}.bai', and runs again if they change; may be repeated", Category: groupResume},
		&cli.GenericFlag{Name: "with", Value: &term.FileNames{}, Usage: "the jobs need `FILE`, or a directory: hosts and workers get a copy, and all jobs run again if it changes; may be repeated", Category: groupResume},
		&cli.StringSliceFlag{Name: "env", Usage: "the jobs read the variable `NAME`: hosts and workers get it, and a resume is refused if it has changed; may be repeated", Category: groupResume},
		&cli.StringFlag{Name: "key", Usage: "never run a job twice under this `KEY`, even after the run has finished: for cron", Category: groupResume},
		&cli.StringFlag{Name: "label", Usage: "distinguish this run from another of the same command by `TEXT`", Category: groupResume},
		&cli.BoolFlag{Name: "explain", Usage: "print for each job whether it would run and why, and run nothing", DisableDefaultText: true, Category: groupResume},

		&cli.BoolFlag{Name: "tag", Usage: "begin each printed line with the job's input and a tab", DisableDefaultText: true, Category: groupOutputs},
		&cli.BoolFlag{Name: "line-buffer", Aliases: []string{"lb"}, Usage: "print lines as the programs write them, instead of whole outputs in order", DisableDefaultText: true, Category: groupOutputs},
		&cli.GenericFlag{Name: "max-output", Usage: "maximum `SIZE` of one output", Value: &term.Size{Bytes: 1 << 30}, DefaultText: "1GiB; none for --out on this machine", Category: groupOutputs},
		&cli.StringFlag{Name: "joblog", Usage: "append a line for each job to `FILE`, in the format of GNU parallel", Category: groupOutputs},
		&cli.StringFlag{Name: "report", Usage: "at the end, write the timeline, the slowest jobs and the failures to `FILE`, a self-contained HTML page", Category: groupOutputs},

		&cli.IntFlag{Name: "retries", Usage: "retry a failed job `N` times, after 1, 4, 16 s and so on", Value: jobs.DefaultRetries, Category: groupFailures},
		&cli.StringFlag{Name: "halt", Usage: "end the run early `WHEN` jobs fail or succeed, as in soon,fail=1 or now,success=1; no job runs on a worker", DefaultText: "never", Category: groupFailures},
		&cli.DurationFlag{Name: "job-timeout", Usage: "stop a program after `DURATION`; 0 is never", DefaultText: "never", Category: groupFailures},
		&cli.BoolFlag{Name: "wait-children", Usage: "wait without a limit, instead of 10 s, for children that hold a job's stdout or stderr", DisableDefaultText: true, Category: groupFailures},

		&cli.IntFlag{Name: "cores", Usage: "each program needs `N` cores; also sets $OMP_NUM_THREADS and its relatives", Value: 1, Category: groupResources},
		&cli.GenericFlag{Name: "memory", Usage: "each program needs `SIZE` of memory; 'workmanager job ls --sort memory' shows what earlier jobs used", Value: &term.Size{}, DefaultText: "unknown", Category: groupResources},
		&cli.IntFlag{Name: "gpus", Usage: "each program gets `N` GPUs of its own, in $CUDA_VISIBLE_DEVICES; no job runs on a worker", DefaultText: "none", Category: groupResources},
		&cli.StringFlag{Name: "load", Usage: "start a job only while fewer than `N` processes are running on this machine; also N% of the CPUs; no job runs on a worker", DefaultText: "no limit", Category: groupResources},
		&cli.GenericFlag{Name: "memfree", Usage: "start a job only while this machine has `SIZE` of free memory; no job runs on a worker", Value: &term.Size{}, DefaultText: "no limit", Category: groupResources},
		&cli.DurationFlag{Name: "delay", Usage: "wait `DURATION` between two starts; no job runs on a worker", DefaultText: "none", Category: groupResources},

		&cli.GenericFlag{Name: "ssh", Value: &term.FileNames{}, Usage: "also run jobs on `HOSTS`, separated by commas; 4/h2 gives h2 four slots", Category: groupHosts},
		&cli.GenericFlag{Name: "via", Value: &term.FileNames{}, Usage: "like --ssh, for a `COMMAND` that starts sh on a host, as in 'docker exec -i box sh'; may be repeated", Category: groupHosts},
		&cli.BoolFlag{Name: "elsewhere", Usage: "run nothing on this machine; without a command, --kind selects the workers", DisableDefaultText: true, Category: groupHosts},
		&cli.BoolFlag{Name: "shared-fs", Usage: "hosts see this directory, so copy nothing; detected for --slurm without a login node", DisableDefaultText: true, Category: groupHosts},
		&cli.StringFlag{Name: "work-dir", Usage: "on hosts, run the jobs in private directories below `DIR`", DefaultText: "the host's $TMPDIR", Category: groupHosts},

		&cli.IntFlag{Name: "slurm", Usage: "run the jobs in up to `N` allocations; --ssh or --via then names the login node", DefaultText: "none", Category: groupSlurm},
		&cli.StringFlag{Name: "slurm-args", Usage: "`OPTIONS` of srun for each allocation, as in '-c 32 -t 2:00:00'", Category: groupSlurm},
		&cli.BoolFlag{Name: "slurm-new", Usage: "inside sbatch or salloc, request new allocations instead of using that one", DisableDefaultText: true, Category: groupSlurm},

		&cli.BoolFlag{Name: "detach", Usage: "submit the jobs, print their IDs and exit; the same command collects the outputs", DisableDefaultText: true, Category: groupWorkers},
		&cli.StringFlag{Name: "kind", Usage: "`NAME` of the kind of the jobs", DefaultText: "the program's name", Category: groupWorkers},
		&cli.IntFlag{Name: "priority", Usage: "`N` from 0 to 9: higher goes first", Category: groupWorkers},
	}, term.ProgressFlags(), []cli.Flag{term.ReportFlag(), optionalNodeFlag()})
}

// optionalNodeFlag returns the --node flag for a command that uses no node by default.
func optionalNodeFlag() cli.Flag {
	f := term.NodeFlag().(*cli.StringSliceFlag)
	f.DefaultText = "no node"
	return f
}
