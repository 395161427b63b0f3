package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/lazyregexp"

	"workmanager/jobs"
)

func usagef(format string, args ...any) error {
	return &failure{exit: exitUsage, code: "usage", err: fmt.Errorf(format, args...)}
}

// withUsageHint wraps an action to check the flags first, and to add "--help" as the hint of usage errors
// that have no hint.
func withUsageHint(action cli.ActionFunc) cli.ActionFunc {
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

// onUsageError implements OnUsageError of urfave/cli, for unknown flags and invalid values.
func onUsageError(c *cli.Context, err error, _ bool) error {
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
	if text := rewriteValueError(err.Error()); text != "" {
		f.err = errors.New(text)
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
	all := new(program).app().Commands // c.App may have only the current command
	if having := commandsWithFlag(name, all, ""); like == "" && len(having) > 0 {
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
			where = dashed(strings.TrimLeft(part("flag"), "-"))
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
