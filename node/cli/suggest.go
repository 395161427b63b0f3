package cli

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"
)

// stopCommands are suggested for words such as "delete" and "kill".
var stopCommands = []string{"cancel", "terminate", "revoke", "lift"}

// synonyms maps command and flag names of other tools to ours, most likely first.
var synonyms = map[string][]string{
	"port": {"listen"}, "host": {"listen"}, "addr": {"listen"}, "address": {"listen"}, "bind": {"listen"},
	"url": {"node"}, "server": {"node"}, "endpoint": {"node"}, "peer": {"join"}, "dir": {"data-dir"}, "db": {"data-dir"},
	"count": {"iterations", "top", "limit"}, "rounds": {"iterations"}, "n": {"top", "limit"}, "limit": {"top"}, "max": {"top", "limit"},
	"threads": {"cores", "workers"}, "concurrency": {"cores", "workers"}, "parallel": {"cores", "workers"},
	"format": {"output"}, "json": {"output"}, "verbose": {"log-level"}, "debug": {"log-level"}, "quiet": {"no-progress"},
	"filter": {"state"}, "status": {"state", "get"}, "cursor": {"after"}, "offset": {"after"}, "force": {"purge"},
	"follow": {"watch"}, "auth": {"token"}, "password": {"token"}, "api-key": {"token"}, "cacert": {"ca"},

	"start": {"node"}, "serve": {"node"}, "daemon": {"node"}, "agent": {"worker"}, "consumer": {"worker"},
	"add": {"enqueue", "create"}, "new": {"enqueue", "create"}, "create": {"enqueue", "add"},
	"push": {"enqueue"}, "put": {"enqueue"}, "send": {"enqueue"}, "publish": {"enqueue"},
	"pop": {"pull"}, "receive": {"pull"}, "consume": {"pull"}, "dequeue": {"pull"}, "fetch": {"pull"}, "peek": {"pull"}, "output": {"results"},
	"ps": {"list"}, "jobs": {"list"}, "tasks": {"list"}, "show": {"get"}, "describe": {"get"}, "inspect": {"get"},
	"delete": stopCommands, "rm": stopCommands, "remove": stopCommands, "kill": stopCommands, "abort": stopCommands, "stop": stopCommands, "purge": stopCommands,
	"requeue": {"retry"}, "redrive": {"retry"}, "rerun": {"retry"}, "resubmit": {"retry"}, "why": {"explain"},
	"info": {"status", "get"}, "stats": {"status"}, "top": {"status"}, "nodes": {"status"}, "watch": {"follow", "status"},
	"cron": {"schedule"}, "crontab": {"schedule"},
	"health": {"doctor"}, "check": {"doctor"}, "workers": {"fleet ls"}, "instances": {"fleet ls"}, "keys": {"init"}, "certs": {"init"},
}

// parallelFlagHints gives run's equivalent for flags of xargs and GNU parallel.
var parallelFlagHints = []struct{ flags, hint string }{
	{"P max-procs", "use --jobs N (or -j N)."},
	{"j", "--jobs (or -j) takes a whole number; the default is one per CPU."},
	{"timeout", "use --job-timeout DURATION, as in --job-timeout 30s."},
	{"a arg-file", "use --lines FILE, or --files-from FILE if the lines name files."},
	{"k keep-order group", "omit it: outputs are always printed whole, in the order of the inputs."},
	{"u ungroup", "use --line-buffer, which prints lines as the programs write them."},
	{"n N L l X m max-args max-lines max-replace-args xargs", "omit it: each job gets one input, which replaces {} in the command."},
	{"i replace", "use -I STRING; the default is {}."},
	{"d delimiter", "lines end in a newline, or with -0 in a NUL byte; convert other separators with tr."},
	{"r no-run-if-empty", "omit it: nothing runs without an input."},
	{"t verbose dryrun p interactive", "--dry-run prints the commands and runs nothing."},
	{"bar eta", "omit it: a terminal shows a progress bar; otherwise --progress INTERVAL prints progress lines."},
	{"resume-failed retry-failed", "omit it: the same command retries the failed jobs, and --retries N sets the retries per job."},
	{"results res files", "use --out with a placeholder, as in --out '{}.out'."},
	{"halt-on-error", "use --halt, as in --halt soon,fail=1."},
	{"S sshlogin sshloginfile slf", "use --ssh HOSTS, as in --ssh h1,4/h2."},
	{"trc", "use --return PATTERN; inputs are copied to hosts, and removed there, by themselves."},
	{"basefile bf transferfile tf", "use --with FILE."},
	{"pipe pipepart block", "use 'workmanager parallel', which has this option."},
	{"tagstring", "use --tag, or 'workmanager parallel'."},
	{"C", "use --colsep."},
	{"wd workdir", "change the directory in the command, as in sh -c 'cd {} && make'."},
	{"will-cite no-notice", "omit it."},
}

// parallelFlagHint returns the hint for a flag of xargs or GNU parallel, or "". A number may be
// attached to a short flag, as in -P4.
func parallelFlagHint(name string) string {
	if len(name) > 1 && strings.Trim(name[1:], "0123456789+-%{}") == "" {
		name = name[:1]
	}
	for _, c := range parallelFlagHints {
		if slices.Contains(strings.Fields(c.flags), name) {
			return c.hint
		}
	}
	return ""
}

// argumentListHint returns a hint if the arguments of run contain GNU parallel's ::: or ::::, or "".
func argumentListHint(c *cli.Context) string {
	switch args := c.Args().Slice(); {
	case !isRunCommand(c.Command):
	case slices.Contains(args, ":::"):
		return `run has no ':::'. Put files before the command, as in: workmanager run a b -- COMMAND {}; or pipe other values: printf '%s\n' a b | workmanager run --lines -- COMMAND {}; 'workmanager parallel' accepts :::`
	case slices.Contains(args, "::::"):
		return "run has no '::::'. Write: workmanager run --lines FILE -- COMMAND {}"
	}
	return ""
}

// findSynonym returns the first synonym of name that is in names, or "".
func findSynonym(name string, names []string) string {
	for _, n := range synonyms[strings.ToLower(name)] {
		if slices.Contains(names, n) {
			return n
		}
	}
	return ""
}

// suggestName returns the element of names that best matches name, or "". It ignores case and
// tries an exact match, a synonym, a prefix and a typo, in that order.
func suggestName(name string, names []string) string {
	name = strings.ToLower(name)
	if slices.Contains(names, name) {
		return name
	}
	if n := findSynonym(name, names); n != "" {
		return n
	}
	for _, n := range names {
		if len(name) > 1 && strings.HasPrefix(n, name) {
			return n
		}
	}
	return closestMatch(name, names)
}

// suggestCommand returns the command to suggest when words[0] is unknown, or "". The result may
// be a subcommand, such as "fleet pause".
func suggestCommand(words []string, commands []*cli.Command) string {
	var names, nested []string
	for _, c := range commands {
		if c.Hidden {
			continue
		}
		if len(words) > 1 && find(c.Subcommands, words[1]) != nil && suggestName(words[0], c.Names()) != "" {
			// Only the first word is wrong: for 'jobs get ID', suggest "job get".
			return c.Name + " " + words[1]
		}

		names = append(names, c.Names()...)
		for _, sub := range c.Subcommands {
			for _, n := range sub.Names() {
				if c.Name == "job" { // its subcommands also work at the top level
					names = append(names, n)
				} else {
					nested = append(nested, c.Name+" "+n)
				}
			}
		}
	}

	if match := suggestName(words[0], slices.Concat(names, nested)); match != "" {
		return match
	}

	for _, n := range nested {
		if strings.HasSuffix(n, " "+strings.ToLower(words[0])) {
			return n
		}
	}
	return ""
}

// commandsWithFlag returns the full names of the commands that have the flag.
func commandsWithFlag(flag string, commands []*cli.Command, path string) (names []string) {
	for _, c := range commands {
		if c.Hidden {
			continue
		}
		if lookup(c.Flags, flag) != unknownFlag {
			names = append(names, path+c.Name)
		}
		names = append(names, commandsWithFlag(flag, c.Subcommands, path+c.Name+" ")...)
	}
	return names
}

// closestMatch returns the element of names with the smallest edit distance from name, or "". The
// distance may be at most 2, or 1 for names shorter than five letters.
func closestMatch(name string, names []string) string {
	best, bestDistance := "", 3
	if len(name) < 5 {
		bestDistance = 2
	}
	for _, n := range names {
		if d := countTypos(name, n); d < min(bestDistance, len(name)) { // at least one letter must match
			best, bestDistance = n, d
		}
	}
	return best
}

// countTypos returns the edit distance between a and b. Two swapped letters count as one edit.
func countTypos(a, b string) int {
	letters := func(s string) []byte { return slices.Sorted(slices.Values([]byte(s))) }
	d := smetrics.WagnerFischer(a, b, 1, 1, 1)
	if d == 2 && slices.Equal(letters(a), letters(b)) {
		return 1
	}
	return d
}

// findTopLevel returns the top-level command with the given name. Subcommands of 'job' also work
// at the top level, as in 'workmanager wait ID'; for those, parent is the 'job' command.
func findTopLevel(commands []*cli.Command, name string) (c, parent *cli.Command) {
	if c := find(commands, name); c != nil {
		return c, nil
	}
	if job := find(commands, "job"); job != nil {
		if c := find(job.Subcommands, name); c != nil {
			return c, job
		}
	}
	return nil, nil
}
