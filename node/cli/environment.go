package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/run"
)

const (
	twinPrefix = "WORKMANAGER_"
	// testPrefix begins the settings of our own tests.
	testPrefix = twinPrefix + "E2E_"
	// caDataVariable has no flag. It holds the certificate of WORKMANAGER_CA, as DER in base64,
	// so that client.env works where that path does not exist.
	caDataVariable = twinPrefix + "CA_DATA"
)

// twins returns the environment names of all flags, sorted, each with the words
// of help that go with it and the commands that have it.
func twins(commands []*cli.Command) (names []string, usage, of map[string]string) {
	usage, of = map[string]string{}, map[string]string{}
	var walk func(path string, commands []*cli.Command)
	walk = func(path string, commands []*cli.Command) {
		for _, c := range commands {
			name := strings.TrimSpace(path + " " + c.Name)
			for _, f := range c.Flags {
				d, ok := f.(cli.DocGenerationFlag)
				if !ok || c.Hidden {
					continue
				}
				for _, twin := range d.GetEnvVars() {
					if usage[twin] == "" {
						names, usage[twin] = append(names, twin), strings.ReplaceAll(d.GetUsage(), "`", "")
					}
					of[twin] = strings.TrimPrefix(of[twin]+", "+name, ", ")
				}
			}
			walk(name, c.Subcommands)
		}
	}
	walk("", commands)
	slices.Sort(names)
	return names, usage, of
}

// unknownTwin is a WORKMANAGER_ variable that no flag has.
type unknownTwin struct{ name, like string }

// unknownTwins returns the WORKMANAGER_ variables of env that no flag has: without a
// warning, a misspelt setting would have no effect.
func unknownTwins(env []string, commands []*cli.Command) []unknownTwin {
	var out []unknownTwin
	var names []string
	for _, v := range env {
		name, _, _ := strings.Cut(v, "=")
		if !strings.HasPrefix(name, twinPrefix) || strings.HasPrefix(name, testPrefix) || name == caDataVariable || name == run.SlotVariable {
			continue
		}
		if names == nil {
			names, _, _ = twins(commands)
		}
		if !slices.Contains(names, name) {
			out = append(out, unknownTwin{name, closestMatch(name, names)})
		}
	}
	return out
}

func unknownSaid(list []unknownTwin) string {
	var out []string
	for _, u := range list {
		s := u.name
		if u.like != "" {
			s += " (did you mean " + u.like + "?)"
		}
		out = append(out, s)
	}
	what := "unknown environment variable "
	if len(out) > 1 {
		what = "unknown environment variables "
	}
	return what + strings.Join(out, ", ")
}

// environmentHelp is what 'help environment' prints.
func environmentHelp(commands []*cli.Command) string {
	var b strings.Builder
	b.WriteString("Flags can be set in the environment. A flag on the command line overrides its variable.\n" +
		"Separate multiple values with commas. NO_COLOR, CI and TERM=dumb are honoured. Unknown\n" +
		"WORKMANAGER_ variables cause a warning. Job filters, such as --kind of 'job ls', have\n" +
		"no variables, and 'run' reads only those for --node, --token and --ca.\n\n")
	names, usage, of := twins(commands)
	for _, n := range names {
		cmds := of[n]
		if strings.Count(cmds, ",") > 3 {
			cmds = "most commands"
		}
		fmt.Fprintf(&b, "%s\n    %s (%s)\n", n, usage[n], cmds)
	}
	b.WriteString("\n" + caDataVariable + ", set by client.env, is a copy of the CA certificate. It is\n" +
		"used if the file in WORKMANAGER_CA cannot be read.\n")
	b.WriteString("\nA node with --fleet ec2 reads AWS_REGION, AWS_PROFILE and the other AWS SDK variables.\n" +
		"NOTIFY_SOCKET and WATCHDOG_USEC (systemd) and GOGC and GOMAXPROCS (Go) also apply.\n")
	return b.String()
}
