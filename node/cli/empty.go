package cli

import (
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
)

// guardFlags lists, by command, the flags that restrict or protect something, and that have no effect if they are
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

// checkGuardFlags warns of each empty guard flag in args, the result of reorderArgs. Scripts may pass optional
// values, so only verify refuses one: its exit code would claim a check that it has not made.
func checkGuardFlags(ui *term.Terminal, app *cli.App, args []string) error {
	command, values := givenFlags(app, args)
	for _, name := range guardFlags[command] {
		if value, ok := values[name]; !ok || value != "" {
			continue
		}
		if command == "verify" {
			return term.Usagef("--%s is empty, so its check would be skipped; give a value or omit the flag", name)
		}
		ui.Warn("--" + name + " is empty, so it has no effect; give a value or omit the flag")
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
