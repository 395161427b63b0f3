package cli

import (
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
)

// guardFlags lists, by command, the flags that restrict or protect something, and that would have no effect if they were
// empty. An empty value usually comes from an unset shell variable. Filters have their own rule; see addFilter.
var guardFlags = map[string][]string{
	"doctor":       {"keys", "cluster"},
	"enqueue":      {"key"},
	"node":         {"keys", "tls-cert", "tls-key", "tls-ca", "api-cert", "api-key", "cluster", "ami", "worker-sg"},
	"pull":         {"key"},
	"run":          {"halt"},
	"schedule set": {"zone"},
	"token create": {"worker"},
	"verify":       {"job", "key", "receipt"},
}

// checkGuardFlags refuses an empty guard flag in args, the result of reorderArgs. An empty environment variable counts
// as unset.
func checkGuardFlags(app *cli.App, args []string) error {
	command, values := givenFlags(app, args)
	for _, name := range guardFlags[command] {
		if value, isGiven := values[name]; isGiven && value == "" {
			return term.Usagef("--%s is empty; give a value or omit the flag", name)
		}
	}
	return nil
}

// givenFlags returns the command that the reordered args name, and the values of its flags. Unlike a cli.Context,
// it omits values from the environment.
func givenFlags(app *cli.App, args []string) (command string, values map[string]string) {
	c := &cli.Command{Subcommands: app.Commands}
	values = map[string]string{}
	for i := 1; i < len(args) && !c.SkipFlagParsing; i++ {
		if sub := find(c.Subcommands, args[i]); sub != nil {
			c = sub
			command = strings.TrimSpace(command + " " + c.Name)
			continue
		}

		name, value, hasValue := strings.Cut(term.Undashed(args[i]), "=")
		if name == "" || !strings.HasPrefix(args[i], "-") { // the arguments begin
			break
		}
		if !hasValue && lookup(c.Flags, name) == valueFlag && i+1 < len(args) {
			i++
			value = args[i]
		}
		values[name] = value
	}
	return command, values
}
