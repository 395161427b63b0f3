package term

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// SetEnvVariable makes f read the WORKMANAGER_ environment variable named after it. A StringSliceFlag that already
// has EnvVars is left unchanged.
func SetEnvVariable(f cli.Flag) {
	variable := []string{"WORKMANAGER_" + strings.ToUpper(strings.ReplaceAll(f.Names()[0], "-", "_"))}
	switch f := f.(type) {
	case *cli.BoolFlag:
		f.EnvVars = variable
	case *cli.StringFlag:
		f.EnvVars = variable
	case *cli.StringSliceFlag:
		if f.EnvVars == nil {
			f.EnvVars = variable
		}
	case *cli.GenericFlag:
		f.EnvVars = variable
	default:
		panic(fmt.Sprintf("cli: flag %s has unsupported type %T", f.Names()[0], f))
	}
}

// Groups of flags in the help.
const (
	GroupClient     = "NODE AND OUTPUT"
	GroupProgress   = "PROGRESS"
	GroupLimits     = "LIMITS"
	GroupPair       = "PAIR"
	GroupKeys       = "KEYS"
	GroupProgramJob = "PROGRAM JOBS"
	GroupKindLimit  = "LIMIT OF A KIND"
	GroupSchedule   = "SCHEDULE"
	GroupHandlers   = "HANDLER PROCESSES"
	GroupLog        = "LOG"
	// GroupValidation is a group of flags with no environment variables. Otherwise a WORKMANAGER_CHECK that was set
	// for "status --check" would also make a node check its settings and exit.
	GroupValidation = "VALIDATION (not read from the environment)"
)

func ProgressFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-progress", Usage: "disable progress bars; implied if CI is set", Category: GroupProgress, DisableDefaultText: true},
		&cli.DurationFlag{Name: "progress", Usage: "without progress bars, print a progress line every `INTERVAL`", Value: 30 * time.Second, Category: GroupProgress},
	}
}

// WithoutArgs returns an action that rejects arguments and otherwise calls action.
func WithoutArgs(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := NoArgs(c); err != nil {
			return err
		}
		return action(c)
	}
}

// NoArgs rejects arguments of commands that take none.
func NoArgs(c *cli.Context) error {
	if c.Args().Present() {
		return Usagef("%s takes no arguments, got %q", c.Command.FullName(), c.Args().First())
	}
	return nil
}

// Undashed removes the leading one or two dashes of a flag.
func Undashed(arg string) string {
	return strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-")
}

const (
	EnvPrefix = "WORKMANAGER_"
	// CADataVariable is an environment variable that has no flag. It holds a copy of the certificate in the file that
	// WORKMANAGER_CA names, as DER in base64, so that client.env also works on a machine without that file.
	CADataVariable = EnvPrefix + "CA_DATA"
)

// GroupFilter is the help group of the flags that select jobs. They have no environment variables, because a
// WORKMANAGER_KIND set for a worker would otherwise narrow a list or cancel jobs.
const GroupFilter = "JOB FILTERS (not read from the environment)"

func IsFilterFlag(f cli.Flag) bool {
	c, ok := f.(cli.CategorizableFlag)
	return ok && c.GetCategory() == GroupFilter
}

// ServedKinds returns the kinds of --serves.
func ServedKinds(c *cli.Context) ([]string, error) {
	var kinds []string
	for _, list := range c.StringSlice("serves") {
		for kind := range strings.SplitSeq(list, ",") {
			kind = strings.TrimSpace(kind)
			if err := jobs.CheckKind("query", kind); err != nil {
				return nil, Usagef("--serves: %v", err)
			}
			kinds = append(kinds, kind)
		}
	}
	return kinds, nil
}

// CheckHandlerLimits checks --per-process, --max-rss, and the flag with the number of slots.
func CheckHandlerLimits(c *cli.Context, slotsFlag string) error {
	for _, name := range []string{slotsFlag, "per-process"} {
		n := c.Int(name)
		isInRange := 1 <= n && n <= registry.MaxHandlerSlots
		if c.IsSet(name) && !isInRange {
			return Usagef("--%s must be from 1 to %d: %d given", name, registry.MaxHandlerSlots, n)
		}
	}
	if rss := c.Generic("max-rss").(*Size).Bytes; 0 < rss && rss < 1<<20 {
		return Usagef("--max-rss is only %d bytes, so every job would need a new process; give at least 1MiB, as in 500MiB", rss)
	}
	return nil
}

// ListArgs returns the IDs or names in the arguments. One argument may hold several, as in
// "$(workmanager fleet ls)".
func ListArgs(c *cli.Context) []string { return SplitList(strings.Join(c.Args().Slice(), "\n")) }

func SplitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(",;\"'\uFEFF", r)
	})
}
