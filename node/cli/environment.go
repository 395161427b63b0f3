package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/cli/internal/run"
	"workmanager/node/cli/internal/term"
	"workmanager/node/worker"
	"workmanager/web/api/handlerwire"
)

// testPrefix is the prefix of variables that only the end-to-end tests read.
const testPrefix = term.EnvPrefix + "E2E_"

// flaglessVariables are valid variables that belong to no flag.
var flaglessVariables = []string{term.CADataVariable, run.HistoryVariable, run.SlotVariable, worker.JobIDVariable, worker.JobAttemptVariable, handlerwire.Variable}

// serviceVariable matches the entries that Kubernetes adds to the environment of every pod for a service named
// workmanager or workmanager-SOMETHING. A variable that ends in _PORT matches only if its value is a URL such as
// tcp://..., so that a user's WORKMANAGER_PORT=8080 still gets a warning.
var serviceVariable = lazyregexp.New(`^\w+_(SERVICE_HOST=|SERVICE_PORT(_\w+)?=|PORT=(tcp|udp|sctp)://|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=)`)

// hasNoVariable reports whether a flag has no environment variable. That is true of the flags that select or describe
// jobs or handlers, and of 'node --check'. Otherwise they would read a variable such as WORKMANAGER_KIND, which is
// meant for a node or a worker.
func hasNoVariable(f cli.Flag) bool {
	c, ok := f.(cli.CategorizableFlag)
	return ok && slices.Contains([]string{term.GroupFilter, term.GroupProgramJob, term.GroupKindLimit, term.GroupSchedule, term.GroupHandlers, term.GroupValidation}, c.GetCategory())
}

// envVariables returns the sorted names of all flags' variables and, by name, the help text and
// the commands that read the variable.
func envVariables(commands []*cli.Command) (names []string, usage, readBy map[string]string) {
	usage, readBy = map[string]string{}, map[string]string{}
	var walk func(path string, commands []*cli.Command)
	walk = func(path string, commands []*cli.Command) {
		for _, c := range commands {
			name := strings.TrimSpace(path + " " + c.Name)
			for _, f := range c.Flags {
				d, ok := f.(cli.DocGenerationFlag)
				if !ok || c.Hidden {
					continue
				}
				for _, variable := range d.GetEnvVars() {
					if usage[variable] == "" {
						names, usage[variable] = append(names, variable), strings.ReplaceAll(d.GetUsage(), "`", "")
					}
					readBy[variable] = strings.TrimPrefix(readBy[variable]+", "+name, ", ")
				}
			}
			walk(name, c.Subcommands)
		}
	}
	walk("", commands)
	slices.Sort(names)
	return names, usage, readBy
}

// unknownVariable is a WORKMANAGER_ variable without a flag, and the most similar known name.
type unknownVariable struct{ name, suggestion string }

// unknownVariables returns the WORKMANAGER_ variables in env that belong to no flag. Without a
// warning, a misspelt setting would be silently ignored.
func unknownVariables(env []string, commands []*cli.Command) []unknownVariable {
	var out []unknownVariable
	var names []string
	for _, v := range env {
		name, _, _ := strings.Cut(v, "=")
		if !strings.HasPrefix(name, term.EnvPrefix) || strings.HasPrefix(name, testPrefix) || slices.Contains(flaglessVariables, name) {
			continue
		}
		if names == nil {
			names, _, _ = envVariables(commands)
		}
		if !slices.Contains(names, name) && !serviceVariable.MatchString(v) {
			out = append(out, unknownVariable{name, closestMatch(name, names)})
		}
	}
	return out
}

// checkEnvironment describes the unknown variables of this process, or returns "".
func checkEnvironment(commands []*cli.Command) (problem string) {
	if unknown := unknownVariables(os.Environ(), commands); len(unknown) > 0 {
		return describeUnknownVariables(unknown)
	}
	return ""
}

func describeUnknownVariables(list []unknownVariable) string {
	var out []string
	for _, u := range list {
		s := u.name
		if u.suggestion != "" {
			s += " (did you mean " + u.suggestion + "?)"
		}
		out = append(out, s)
	}
	what := "unknown environment variable "
	if len(out) > 1 {
		what = "unknown environment variables "
	}
	return what + strings.Join(out, ", ")
}

// environmentHelp returns the text of 'help environment'.
func environmentHelp(commands []*cli.Command) string {
	var b strings.Builder
	b.WriteString("Flags can be set in the environment. A flag on the command line overrides its variable.\n" +
		"Separate multiple values with commas. NO_COLOR, CI and TERM=dumb are honoured. Unknown\n" +
		"WORKMANAGER_ variables cause a warning. Job filters, such as --kind of 'job ls', have\n" +
		"no variables, and 'run' reads only the variables for --node, --token and --ca. The\n" +
		"program job flags of 'enqueue' and the limits of 'queue limit' have none either,\n" +
		"nor have the flags for schedules and for handler processes, and 'node --check'.\n\n")
	names, usage, readBy := envVariables(commands)
	for _, n := range names {
		cmds := readBy[n]
		if strings.Count(cmds, ",") > 3 {
			cmds = "most commands"
		}
		fmt.Fprintf(&b, "%s\n    %s (%s)\n", n, usage[n], cmds)
	}
	b.WriteString("\n" + term.CADataVariable + ", set by client.env, is a copy of the CA certificate. It is\n" +
		"used if the file in WORKMANAGER_CA cannot be read.\n")
	b.WriteString("\n" + run.HistoryVariable + "=0 keeps nothing of a finished local run without --key.\n")
	b.WriteString("\nA node with --fleet ec2 reads AWS_REGION, AWS_PROFILE and the other AWS SDK variables.\n" +
		"NOTIFY_SOCKET and WATCHDOG_USEC (systemd) and GOGC, GOMEMLIMIT and GOMAXPROCS (Go) also apply.\n")
	return b.String()
}

// normalizeEnvironment strips quotes, white space and byte order marks from WORKMANAGER_
// variables. Docker's --env-file keeps quotes, and a file saved on Windows ends each value in CR.
func normalizeEnvironment() {
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		key, hasBOM := strings.CutPrefix(name, "\uFEFF")
		if !strings.HasPrefix(key, term.EnvPrefix) {
			continue
		}
		if clean := term.Unquote(value); clean != value || hasBOM {
			_ = os.Setenv(key, clean) // cannot fail: the name and value came from the environment
		}
	}
}
