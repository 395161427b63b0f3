package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// kind is the form of a flag on the command line.
type kind int

const (
	unknownFlag  kind = iota
	switchFlag        // has no value
	valueFlag         // has one, behind = or as the next argument
	optionalFlag      // a duration may follow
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

func lookup(flags []cli.Flag, name string) kind {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return kindOf(f)
		}
	}
	return unknownFlag
}

// level is a command on the way to the innermost, and the flags given to it.
type level struct {
	command  *cli.Command // nil: the app
	name     string       // as written
	flags    []cli.Flag
	commands []*cli.Command
	given    []string
}

func (l *level) kind(name string) kind {
	switch {
	case name == "help" || name == "h":
		return switchFlag
	case l.command == nil && (name == "version" || name == "v"):
		return switchFlag
	}
	return lookup(l.flags, name)
}

// arrange puts args in the order the library wants: every flag directly behind
// the command it belongs to, the arguments last. The library itself takes no
// flag behind an argument, and none before its command. A flag goes to the
// innermost command that has it; an unknown one goes to the innermost command,
// which reports it. Arguments after "--" keep their order.
func arrange(app *cli.App, args []string) ([]string, error) {
	if len(args) < 2 {
		return args, nil
	}
	if completing(args) {
		return arrangeCompletion(app, args)
	}
	path := []*level{{flags: app.Flags, commands: app.Commands}}
	inner := func() *level { return path[len(path)-1] }
	var flags [][]string // each with its value, if that is an argument of its own
	var rest []string
	astray := false // a flag that nobody knows is before what could be a command, or its value

	for i := 1; i < len(args); i++ {
		arg := args[i]
		if arg == "--" && inner().name == runName { // its files end here, and a command begins
			rest = append(append([]string{"--"}, rest...), args[i:]...)
			break
		}
		if arg == "--" {
			rest = append(append([]string{"--"}, rest...), args[i+1:]...)
			break
		}
		if name, _, _ := strings.Cut(strings.TrimLeft(arg, longDashes), "="); !strings.HasPrefix(arg, name) && inner().kind(name) != unknownFlag {
			return nil, usagef("%s begins with a long dash, which word processors make of two hyphens: write %s", arg, dashed(strings.TrimLeft(arg, longDashes)))
		}
		if arg == "-" || !strings.HasPrefix(arg, "-") {
			c, below := find(inner().commands, arg), (*cli.Command)(nil)
			if c == nil && len(path) == 1 {
				c, below = named(app.Commands, arg)
			}
			if c == nil || len(rest) > 0 {
				rest = append(rest, arg)
				continue
			}
			if below != nil {
				path = append(path, &level{command: below, name: below.Name, flags: below.Flags, commands: below.Subcommands})
			}
			path = append(path, &level{command: c, name: arg, flags: c.Flags, commands: c.Subcommands})
			continue
		}
		if short := arg[:min(len(arg), 2)]; short != "--" && len(arg) > 2 && strings.Trim(arg[2:], "0123456789") == "" && inner().kind(short[1:]) == valueFlag {
			arg = short + "=" + arg[2:] // -j4, as make and others have it
		}
		name, _, hasValue := strings.Cut(undashed(arg), "=")
		k := unknownFlag
		for j := len(path) - 1; j >= 0 && k == unknownFlag; j-- {
			k = path[j].kind(name)
		}
		if k == unknownFlag { // perhaps it is of a command to come
			k = kindBelow(inner().commands, name)
			astray = astray || k == unknownFlag && len(rest) == 0
		}
		flag := []string{arg}
		switch {
		case hasValue:
		case k == valueFlag:
			if i++; i == len(args) {
				help := []string{app.HelpName}
				for _, l := range path[1:] {
					help = append(help, l.name)
				}
				return nil, &failure{exit: exitUsage, code: "usage", err: fmt.Errorf("flag %s needs a value", arg), hint: strings.Join(help, " ") + " --help"}
			}
			flag = append(flag, args[i])
		case k == optionalFlag && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			if _, err := parseDuration(args[i+1]); err == nil {
				i++
				flag[0] += "=" + args[i]
			}
		}
		flags = append(flags, flag)
	}

	if len(rest) > 0 && rest[len(rest)-1] != "--" && len(inner().commands) > 0 && !astray {
		var group []string
		for _, l := range path[1:] {
			group = append(group, l.command.Name)
		}
		return nil, unknownCommand(strings.Join(group, " "), rest, inner().commands) // whatever flags follow
	}

	for _, flag := range flags {
		name, _, _ := strings.Cut(undashed(flag[0]), "=")
		to := inner()
		for _, l := range slices.Backward(path) {
			if l.kind(name) != unknownFlag {
				to = l
				break
			}
		}
		if to.kind(name) == unknownFlag {
			// One argument, so that the value is not taken for the command's.
			flag = []string{strings.Join(flag, "=")}
		}
		to.given = append(to.given, flag...)
	}

	out := []string{args[0]}
	for _, l := range path {
		if l.name != "" {
			out = append(out, l.name)
		}
		out = append(out, l.given...)
	}
	return append(out, rest...), nil
}

// longDashes are taken for hyphens by people, and for a file's name by programs.
const longDashes = "\u2013\u2014\u2212"

// completing reports whether a shell asks for completions.
func completing(args []string) bool {
	return len(args) > 0 && args[len(args)-1] == "--generate-bash-completion"
}

// arrangeCompletion is arrange for a line that a shell completes. The library would
// run the command where there is a "--", so none is left in it.
func arrangeCompletion(app *cli.App, args []string) ([]string, error) {
	line, ask := args[:len(args)-1], args[len(args)-1]
	if last := line[len(line)-1]; len(line) > 1 && strings.HasPrefix(last, "-") {
		line = line[:len(line)-1] // the library completes the one in os.Args
	}
	if slices.Contains(line, "--") {
		return nil, usagef("after -- there are only arguments")
	}
	line, err := arrange(app, line)
	return append(slices.Clip(line), ask), err
}

// undashed is a flag without its one or two dashes.
func undashed(arg string) string {
	return strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-")
}

func find(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if slices.Contains(c.Names(), name) {
			return c
		}
	}
	return nil
}

// kindBelow is the kind of the flag of this name in the commands below. A test
// checks that it is the same in all of them.
func kindBelow(commands []*cli.Command, name string) kind {
	for _, c := range commands {
		if k := lookup(c.Flags, name); k != unknownFlag {
			return k
		}
		if k := kindBelow(c.Subcommands, name); k != unknownFlag {
			return k
		}
	}
	return unknownFlag
}
