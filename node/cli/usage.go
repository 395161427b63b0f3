package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
)

func usagef(format string, args ...any) error {
	return &failure{exit: exitUsage, code: "usage", err: fmt.Errorf(format, args...)}
}

// helped is an action whose usage errors refer to the command's help, unless they have
// a better hint.
func helped(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := cmp.Or(checkStringFlags(c), checkNodeFlag(c))
		if err == nil {
			err = action(c)
		}
		help := c.Command.HelpName + " --help"
		if f, ok := errors.AsType[*failure](err); ok {
			if f.exit == exitUsage && f.hint == "" {
				f.hint = cmp.Or(argumentListHint(c), help)
			}
		} else if jobs.CodeOf(err) == jobs.CodeInvalid {
			return &failure{exit: exitUsage, code: string(jobs.CodeInvalid), err: err, hint: help}
		}
		return err
	}
}

// usageOf is the library's OnUsageError: a flag nobody knows, or a value that
// cannot be.
func usageOf(c *cli.Context, err error, _ bool) error {
	f := &failure{exit: exitUsage, code: "usage", err: err, hint: c.Command.HelpName + " --help"}
	if name, ok := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); ok {
		name = strings.TrimPrefix(name, "-")
		f.err = fmt.Errorf("unknown flag %s", dashed(name))
		name, _, _ = strings.Cut(name, "=")
		if like := likelyFlag(c, name); like != "" {
			f.hint = like + " See '" + f.hint + "'"
		}
		return f
	}
	if said := valueRefused(err.Error()); said != "" {
		f.err = errors.New(said)
	}
	return f
}

// likelyFlag returns a hint for an unknown flag: a similar flag, or the commands that have
// this flag. It returns "" if there is neither.
func likelyFlag(c *cli.Context, name string) string {
	if hint := parallelFlagHint(name); hint != "" && c.Command.Name == runName {
		return hint
	}
	names := []string{"help", "h"}
	for _, known := range c.Command.Flags {
		names = append(names, known.Names()...)
	}
	like := findSynonym(name, names)
	if having := commandsWithFlag(name, c.App.Commands, ""); like == "" && len(having) > 0 {
		if len(having) > 4 {
			having = append(having[:3], "others")
		}
		last := len(having) - 1
		return dashed(name) + " is a flag of " + strings.TrimPrefix(strings.Join(having[:last], ", ")+" and ", " and ") + having[last] + "."
	}
	if like == "" {
		like = suggestName(name, names)
	}
	if like == "" {
		return ""
	}
	if like == "output" && slices.Contains([]string{formatJSON, formatJSONL, formatTable}, name) {
		like += " " + name
	}
	return "did you mean " + dashed(like) + "?"
}

// refusals are the words of the library and of package flag for a value that
// cannot be: of a flag, of a switch, of the environment.
var refusals = []*regexp.Regexp{
	regexp.MustCompile(`(?s)^invalid (?:boolean )?value "(?P<value>.*)" for (?:flag )?(?P<flag>-[^ :]+): (?P<why>.*)$`),
	regexp.MustCompile(`(?s)^could not parse "(?P<value>.*)" (?:as .+ value )?from environment variable "(?P<where>[A-Z0-9_]+)"(?: as value)? for flag (?P<flag>[^ :]+): (?P<why>.*)$`),
}

// valueRefused rewrites a value error of urfave/cli to name the flag or variable and the valid
// form. It returns "" for any other error.
func valueRefused(said string) string {
	for _, r := range refusals {
		m := r.FindStringSubmatch(said)
		if m == nil {
			continue
		}
		part := func(name string) string {
			if i := r.SubexpIndex(name); i >= 0 {
				return m[i]
			}
			return ""
		}
		where, why := part("where"), part("why")
		if where == "" {
			where = dashed(strings.TrimLeft(part("flag"), "-"))
		}
		if librarySays(why) {
			why = fmt.Sprintf("invalid value %q; want true or false", part("value"))
		}
		return where + ": " + why
	}
	return ""
}

// librarySays reports whether urfave/cli wrote the error text, which happens only for boolean flags.
func librarySays(why string) bool {
	return strings.HasPrefix(why, "parse error") || strings.HasPrefix(why, "strconv.")
}

func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// unknownCommand returns the error for words[0], which is not a subcommand of group. An empty
// group means the top level.
func unknownCommand(group string, words []string, commands []*cli.Command) error {
	f := &failure{exit: exitUsage, code: "usage", hint: "workmanager --help", err: fmt.Errorf("unknown command %q", words[0])}
	if group != "" {
		f.hint = "workmanager " + group + " --help"
		f.err = fmt.Errorf("unknown %s command %q", group, words[0])
	}
	if like := suggestCommand(words, commands); like != "" {
		f.hint = fmt.Sprintf("did you mean %s? See '%s'", like, f.hint)
	}
	return f
}
