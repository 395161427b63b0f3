package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/run"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/units"
)

// kind describes whether a flag takes a value.
type kind int

const (
	unknownFlag  kind = iota
	switchFlag        // takes no value
	valueFlag         // takes a value, after = or as the next argument
	optionalFlag      // takes no value, or a duration, after = or as the next argument
)

func kindOf(f cli.Flag) kind {
	if g, ok := f.(*cli.GenericFlag); ok {
		if b, ok := g.Value.(interface{ IsBoolFlag() bool }); ok && b.IsBoolFlag() {
			return optionalFlag
		}
		return valueFlag
	}
	if d, ok := f.(cli.DocGenerationFlag); ok && !d.TakesValue() {
		return switchFlag
	}
	return valueFlag
}

func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

func lookup(flags []cli.Flag, name string) kind {
	if f := findFlag(flags, name); f != nil {
		return kindOf(f)
	}
	return unknownFlag
}

// commandLevel is one command on the path to the innermost command, with the flags given to that command.
type commandLevel struct {
	command  *cli.Command // nil: the app
	name     string       // as written on the command line
	flags    []cli.Flag
	commands []*cli.Command
	flagArgs []string
	filters  map[string]string // the values of the filter flags in flagArgs, by name
}

func isHelpFlag(name string) bool    { return name == "help" || name == "h" }
func isVersionFlag(name string) bool { return name == "version" || name == "v" }

func (l *commandLevel) kind(name string) kind {
	switch {
	case isHelpFlag(name):
		return switchFlag
	case l.command == nil && isVersionFlag(name):
		return switchFlag
	}
	return lookup(l.flags, name)
}

// reorderArgs reorders args for urfave/cli, which accepts flags only directly after their command and
// before the arguments. A flag is assigned to the innermost command that defines the flag. An
// unknown flag is assigned to the innermost command, which reports the error. Arguments after
// "--" keep their order.
func reorderArgs(app *cli.App, args []string) ([]string, error) {
	if len(args) < 2 {
		return args, nil
	}
	if isCompletionRequest(args) {
		return reorderCompletionArgs(app, args)
	}
	if args[1] == run.ParallelName {
		return args, nil
	}
	path := []*commandLevel{{flags: app.Flags, commands: app.Commands}}
	inner := func() *commandLevel { return path[len(path)-1] }
	var flags [][]string // each flag, with a separate value if any
	var rest []string
	hasTail := false        // arguments follow a "--"
	hasUnknownFlag := false // an unknown flag precedes a word that may be a command or the flag's value

	for i := 1; i < len(args); i++ {
		arg := args[i]
		if err := inner().checkAmbiguous(args, i); err != nil {
			return nil, err
		}
		hasTail = arg == "--" && i+1 < len(args)
		// For the run command, "--" separates the input files from the program to run, so it also stays in its place.
		if arg == "--" && isRunCommand(inner().command) {
			rest = append(append([]string{"--"}, rest...), args[i:]...)
			break
		}
		if arg == "--" {
			rest = append(append([]string{"--"}, rest...), args[i+1:]...)
			break
		}
		if name, _, _ := strings.Cut(strings.TrimLeft(arg, longDashes), "="); !strings.HasPrefix(arg, name) && inner().kind(name) != unknownFlag {
			return nil, term.Usagef("%s begins with a long dash instead of hyphens; use %s", arg, withDashes(strings.TrimLeft(arg, longDashes)))
		}
		if arg == "-" || !strings.HasPrefix(arg, "-") {
			c, parent := find(inner().commands, arg), (*cli.Command)(nil)
			if c == nil && len(path) == 1 {
				c, parent = findTopLevel(app.Commands, arg)
			}
			if c == nil || len(rest) > 0 {
				rest = append(rest, arg)
				continue
			}
			if parent != nil {
				path = append(path, &commandLevel{command: parent, name: parent.Name, flags: parent.Flags, commands: parent.Subcommands})
			}
			path = append(path, &commandLevel{command: c, name: arg, flags: c.Flags, commands: c.Subcommands})
			continue
		}
		arg = inner().splitAttached(arg)
		name, _, hasValue := strings.Cut(term.Undashed(arg), "=")
		k := unknownFlag
		for j := len(path) - 1; j >= 0 && k == unknownFlag; j-- {
			k = path[j].kind(name)
		}
		if k == unknownFlag { // the flag may belong to a later subcommand
			k = subcommandFlagKind(inner().commands, name)
			if k == unknownFlag && len(rest) == 0 {
				hasUnknownFlag = true
			}
		}
		flag := []string{arg}
		switch {
		case hasValue:
		case k == valueFlag:
			i++
			if i == len(args) {
				return nil, &term.Failure{Exit: term.ExitUsage, Code: "usage", Err: fmt.Errorf("flag %s needs a value", arg), Hint: helpLine(app, path)}
			}
			flag = append(flag, args[i])
		case k == optionalFlag && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			if _, err := units.ParseDuration(args[i+1]); err == nil {
				i++
				flag[0] += "=" + args[i]
			}
		}
		flags = append(flags, flag)
	}

	if len(rest) > 0 && rest[len(rest)-1] != "--" && len(inner().commands) > 0 && !hasUnknownFlag {
		var group []string
		for _, l := range path[1:] {
			group = append(group, l.command.Name)
		}
		// Report the unknown command now, before any error about the flags that follow it.
		return nil, unknownCommand(strings.Join(group, " "), rest, inner().commands)
	}

	for _, flag := range flags {
		name, _, _ := strings.Cut(term.Undashed(flag[0]), "=")
		to := inner()
		for _, l := range slices.Backward(path) {
			if l.kind(name) != unknownFlag {
				to = l
				break
			}
		}
		isVersion := to.command == nil && isVersionFlag(name)
		isUnambiguous := name == "version" || args[1] == flag[0]     // -v after a command may be meant as "verbose"
		isBare := len(rest) == 0 && len(flags) == 1 && isUnambiguous // the line asks only for the version
		// skipsWork means that --help or --version would silently replace the work that the line asks for.
		skipsWork := hasTail && isHelpFlag(name)
		if isVersion {
			skipsWork = !isBare
		}
		if len(path) > 1 && skipsWork {
			return nil, inner().infoFlagError(flag[0], isVersion)
		}
		if to.kind(name) == unknownFlag {
			// Join the value to the flag, so that the value is not taken for an argument.
			flag = []string{strings.Join(flag, "=")}
		}
		if err := to.addFilter(strings.Join(flag, "=")); err != nil {
			return nil, &term.Failure{Exit: term.ExitUsage, Code: "usage", Err: err, Hint: helpLine(app, path)}
		}
		to.flagArgs = append(to.flagArgs, flag...)
	}

	out := []string{args[0]}
	for _, l := range path {
		if l.name != "" {
			out = append(out, l.name)
		}
		out = append(out, l.flagArgs...)
	}
	return append(out, rest...), nil
}

// helpLine returns the command line that prints the help of the innermost command of path.
func helpLine(app *cli.App, path []*commandLevel) string {
	words := []string{app.HelpName}
	for _, l := range path[1:] {
		words = append(words, l.name)
	}
	return strings.Join(words, " ") + " --help"
}

// addFilter records arg, a flag of the form --NAME=VALUE, if it is a filter. It refuses a value that would be
// dropped: urfave/cli keeps only the last value of a flag, and a node ignores an empty filter.
func (l *commandLevel) addFilter(arg string) error {
	name, value, _ := strings.Cut(term.Undashed(arg), "=")
	f := findFlag(l.flags, name)
	if f == nil || !isFilter(f) {
		return nil
	}
	// Other commands select one schedule or limit, so an empty value cannot select more there.
	selectsMany := term.IsFilterFlag(f) || l.command.Name == "ls"
	if value == "" && selectsMany {
		return fmt.Errorf("--%s is empty; give a value or omit the flag", name)
	}
	if first, ok := l.filters[name]; ok && first != value {
		return fmt.Errorf("--%s is given twice, as %q and %q; it takes one value, so run the command once for each", name, first, value)
	}
	if l.filters == nil {
		l.filters = map[string]string{}
	}
	l.filters[name] = value
	return nil
}

// isFilter reports whether the value of f selects what a command lists or changes.
func isFilter(f cli.Flag) bool {
	s, ok := f.(*cli.StringFlag)
	if !ok {
		return false
	}
	switch s.Name {
	case "state", "owner": // job ls and schedule have them in other groups of the help
		return true
	case "kind":
		return s.Category == term.GroupFilter || s.Category == term.GroupKindLimit
	}
	return s.Category == term.GroupFilter
}

// splitAttached rewrites -j4 and -I{}, the forms of make and xargs, as -j=4 and -I={}.
func (l *commandLevel) splitAttached(arg string) string {
	if len(arg) <= 2 || arg[2] == '=' || l.kind(arg[1:2]) != valueFlag {
		return arg
	}
	if short, value := arg[:2], arg[2:]; short == "-I" || strings.Trim(value, "0123456789") == "" {
		return short + "=" + value
	}
	return arg
}

func (l *commandLevel) takesFiles() bool {
	return l.command != nil && strings.Contains(l.command.ArgsUsage, "FILE")
}

// checkAmbiguous rejects args[i] if it is both a flag and a file name. The argument may come from
// a pattern such as *, and the file would then be skipped or change the command's behaviour.
func (l *commandLevel) checkAmbiguous(args []string, i int) error {
	arg := args[i]
	isHelp := arg == "--help" || arg == "-h"
	switch {
	case !l.takesFiles() || arg == "-" || !strings.HasPrefix(arg, "-"):
		return nil
	case arg == "--" && !slices.Contains(args[i+1:], "--"):
		return nil
	case isHelp && i == len(args)-1 && args[i-1] == l.name:
		return nil
	}
	if _, err := os.Lstat(arg); err != nil {
		return nil
	}
	hint := "for the file write " + term.ShellLine("./"+arg) + ", or ./* instead of *"
	switch name := term.Undashed(arg); {
	case isHelpFlag(name):
	case l.kind(name) == switchFlag:
		hint += "; for the flag write " + arg + "=true"
	case l.kind(name) == valueFlag:
		hint += "; for the flag write " + arg + "=VALUE"
	}
	return &term.Failure{Exit: term.ExitUsage, Code: "usage", Err: fmt.Errorf("%s is ambiguous: it looks like a flag but is also a file name", arg), Hint: hint}
}

// infoFlagError is the error for --version or --help on a command line that should do work. Honoring the
// flag would exit 0 with nothing done.
func (l *commandLevel) infoFlagError(flag string, isVersion bool) error {
	prints, alone := "help", l.name+" --help"
	if isVersion {
		prints, alone = "version", "--version"
	}
	hint := fmt.Sprintf("remove %s; 'workmanager %s' prints the %s", flag, alone, prints)
	if l.takesFiles() {
		hint += "; for a file of that name write ./" + flag
	}
	return &term.Failure{Exit: term.ExitUsage, Code: "usage", Err: fmt.Errorf("%s would only print the %s, and %s would do nothing", flag, prints, l.name), Hint: hint}
}

// longDashes are the characters that word processors substitute for hyphens.
const longDashes = "\u2013\u2014\u2212"

// isCompletionRequest reports whether args are a shell's request for completions.
func isCompletionRequest(args []string) bool {
	return len(args) > 0 && args[len(args)-1] == "--generate-bash-completion"
}

// reorderCompletionArgs is reorderArgs for a shell's completion request. It rejects a line with "--",
// for which urfave/cli would run the command.
func reorderCompletionArgs(app *cli.App, args []string) ([]string, error) {
	line, completionFlag := args[:len(args)-1], args[len(args)-1]
	if last := line[len(line)-1]; len(line) > 1 && strings.HasPrefix(last, "-") {
		line = line[:len(line)-1] // urfave/cli reads the partial flag from os.Args
	}
	if slices.Contains(line, "--") {
		return nil, term.Usagef("no completions after --")
	}
	line, err := reorderArgs(app, line)
	return append(slices.Clip(line), completionFlag), err
}

func find(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if slices.Contains(c.Names(), name) {
			return c
		}
	}
	return nil
}

// subcommandFlagKind returns the kind of the named flag in any of the commands or their subcommands. A test
// checks that all commands agree on the kind.
func subcommandFlagKind(commands []*cli.Command, name string) kind {
	for _, c := range commands {
		if k := lookup(c.Flags, name); k != unknownFlag {
			return k
		}
		if k := subcommandFlagKind(c.Subcommands, name); k != unknownFlag {
			return k
		}
	}
	return unknownFlag
}
