package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/cli/internal/term"
	"workmanager/node/runner/own/private"
)

// withUsageHint wraps an action to check the flags first, and to add "--help" as the hint of usage errors
// that have no hint.
func withUsageHint(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := cmp.Or(checkStringFlags(c), checkNodeFlag(c))
		if err == nil {
			err = action(c)
		}
		help := c.Command.HelpName + " --help"
		if f, ok := errors.AsType[*term.Failure](err); ok {
			if f.Exit == term.ExitUsage && f.Hint == "" {
				f.Hint = cmp.Or(argumentListHint(c), help)
			}
		} else if jobs.CodeOf(err) == jobs.CodeInvalid {
			return &term.Failure{Exit: term.ExitUsage, Code: string(jobs.CodeInvalid), Err: err, Hint: help}
		}
		return err
	}
}

// onUsageError implements OnUsageError of urfave/cli, for unknown flags and invalid values.
func onUsageError(c *cli.Context, err error, _ bool) error {
	f := &term.Failure{Exit: term.ExitUsage, Code: "usage", Err: err, Hint: c.Command.HelpName + " --help"}
	if name, ok := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); ok {
		name = strings.TrimPrefix(name, "-")
		f.Err = fmt.Errorf("unknown flag %s", withDashes(name))
		name, _, _ = strings.Cut(name, "=")
		if suggestion := unknownFlagHint(c, name); suggestion != "" {
			f.Hint = suggestion + " See '" + f.Hint + "'"
		}
		return f
	}
	if text := rewriteValueError(err.Error()); text != "" {
		f.Err = errors.New(text)
	}
	return f
}

// unknownFlagHint returns a hint for an unknown flag: a similar flag, or the commands that have
// this flag. It returns "" if there is neither.
func unknownFlagHint(c *cli.Context, name string) string {
	if hint := parallelFlagHint(name); hint != "" && isRunCommand(c.Command) {
		return hint
	}

	names := []string{"help", "h"}
	for _, known := range c.Command.Flags {
		names = append(names, known.Names()...)
	}

	suggestion := findSynonym(name, names)
	all := fullApp(new(term.Terminal), nil, nil).Commands // c.App may have only the current command
	if commands := commandsWithFlag(name, all, ""); suggestion == "" && len(commands) > 0 {
		if len(commands) > 4 {
			commands = append(commands[:3], "others")
		}
		last := len(commands) - 1
		return withDashes(name) + " is a flag of " + strings.TrimPrefix(strings.Join(commands[:last], ", ")+" and ", " and ") + commands[last] + "."
	}

	if suggestion == "" {
		suggestion = suggestName(name, names)
	}
	if suggestion == "" {
		return ""
	}

	if suggestion == "output" && slices.Contains([]string{term.FormatJSON, term.FormatJSONL, term.FormatTable}, name) {
		suggestion += " " + name
	}
	return "did you mean " + withDashes(suggestion) + "?"
}

// valueErrorPatterns match the errors of package flag and urfave/cli for an invalid flag or variable.
var valueErrorPatterns = []*lazyregexp.Regexp{
	lazyregexp.New(`(?s)^invalid (?:boolean )?value "(?P<value>.*)" for (?:flag )?(?P<flag>-[^ :]+): (?P<why>.*)$`),
	lazyregexp.New(`(?s)^could not parse "(?P<value>.*)" (?:as .+ value )?from environment variable "(?P<where>[A-Z0-9_]+)"(?: as value)? for flag (?P<flag>[^ :]+): (?P<why>.*)$`),
}

// rewriteValueError rewrites a value error of urfave/cli to name the flag or variable and the valid
// form. It returns "" for any other error.
func rewriteValueError(text string) string {
	for _, r := range valueErrorPatterns {
		m := r.FindStringSubmatch(text)
		if m == nil {
			continue
		}

		part := func(name string) string {
			if i := r.Compiled().SubexpIndex(name); i >= 0 {
				return m[i]
			}
			return ""
		}

		where, why := part("where"), part("why")
		if where == "" {
			where = withDashes(strings.TrimLeft(part("flag"), "-"))
		}
		if isLibraryError(why) {
			why = fmt.Sprintf("invalid value %q; want true or false", part("value"))
		}
		return where + ": " + why
	}
	return ""
}

// isLibraryError reports whether urfave/cli wrote the error text, which happens only for boolean flags.
func isLibraryError(why string) bool {
	return strings.HasPrefix(why, "parse error") || strings.HasPrefix(why, "strconv.")
}

func withDashes(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// unknownCommand returns the error for words[0], which is not a subcommand of group. An empty
// group means the top level.
func unknownCommand(group string, words []string, commands []*cli.Command) error {
	f := &term.Failure{Exit: term.ExitUsage, Code: "usage", Hint: "workmanager --help", Err: fmt.Errorf("unknown command %q", words[0])}
	if group != "" {
		f.Hint = "workmanager " + group + " --help"
		f.Err = fmt.Errorf("unknown %s command %q", group, words[0])
	}
	if suggestion := suggestCommand(words, commands); suggestion != "" {
		f.Hint = fmt.Sprintf("did you mean %s? See '%s'", suggestion, f.Hint)
	}
	return f
}

// isInvisible reports whether r is a control, zero-width or text direction character. Text
// copied from a web page or a dialog box may contain them.
func isInvisible(r rune) bool {
	return unicode.IsControl(r) || strings.ContainsRune("\u200B\u200E\u200F\u202A\u202B\u202C\u202D\u202E\u2060\uFEFF", r)
}

// isJobText reports whether f sets or selects a text of a job that may have invisible characters. The node validates it.
func isJobText(f *cli.StringFlag) bool {
	isOfJobs := f.Category == term.GroupFilter || f.Category == term.GroupProgramJob
	return isOfJobs && slices.Contains([]string{"name", "label", "group", "run", "search", "error", "error-text"}, f.Name)
}

// checkStringFlags rejects values that would create a misleadingly named file or directory:
// those with invisible characters, and paths with an unexpanded ~.
func checkStringFlags(c *cli.Context) error {
	for _, f := range c.Command.Flags {
		var values []string
		path := false
		switch f := f.(type) {
		case *cli.StringFlag:
			if isJobText(f) {
				continue
			}
			values = []string{c.String(f.Name)}
			path = strings.Contains(f.Usage, "`DIR`") || strings.Contains(f.Usage, "`FILE`")
			if isRunCommand(c.Command) && f.Name == "work-dir" { // the remote host expands the ~
				path = false
			}
		case *cli.StringSliceFlag:
			values = c.StringSlice(f.Name)
			if f.Name == "node" && term.IsClientCommand(c.Command) { // line breaks may separate the URLs
				values = term.Nodes(c)
			}
		case *cli.GenericFlag:
			if isRunCommand(c.Command) && f.Name == "return" {
				values, path = c.Generic(f.Name).(*term.FileNames).List, true
			}
		}

		for _, v := range values {
			if strings.ContainsFunc(v, isInvisible) {
				return term.Usagef("--%s: %q contains a control character", f.Names()[0], v)
			}
			if path && strings.HasPrefix(v, "~/") {
				if _, err := os.Stat("~"); err != nil { // allowed if a directory is really named ~
					return term.Usagef("--%s: %q was not expanded by a shell; use the full path or $HOME%s", f.Names()[0], v, v[1:])
				}
			}
		}
	}
	return nil
}

// checkNodeFlag checks a --node that begins with @. It must be term.PrivateAddress alone, and the command must be one
// that works with the private node.
func checkNodeFlag(c *cli.Context) error {
	nodes := c.StringSlice("node")
	switch {
	case !term.IsClientCommand(c.Command) || !slices.ContainsFunc(nodes, func(s string) bool { return strings.HasPrefix(s, "@") }):
		return nil
	case !term.IsPrivateNodeSelected(c):
		return term.Usagef("invalid --node %s: give either %s alone, for the private node, or URLs", strings.Join(nodes, ","), term.PrivateAddress)
	case c.Command.Name == "worker" && slices.ContainsFunc([]string{"programs", "registered", "ec2"}, c.Bool):
		return term.Usagef("--programs, --registered and --ec2 need a node with tokens, and the private node has none: give --node URL")
	case strings.HasSuffix(c.Command.HelpName, " program add") || strings.HasSuffix(c.Command.HelpName, " program rm"):
		return term.Usagef("registered programs need a node with tokens, and the private node has none: give --node URL")
	}
	_, err := private.StateDir()
	return err
}
