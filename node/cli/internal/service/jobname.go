package service

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/jobs/lib/textfile"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

// idPattern matches a job ID, including a truncated ID or one with a typo near the end.
var idPattern = lazyregexp.New(`^[[:xdigit:]]{8}-[[:xdigit:]]{4}-[[:alnum:]-]*$`)

// shortIDPattern matches a short ID: the last 8 digits of an ID, with or without the ellipsis that the dashboard shows.
var shortIDPattern = lazyregexp.New(`^(?:…|\.{3})?([[:xdigit:]]{8})$`)

// argRule determines how a command resolves its arguments to jobs.
type argRule struct {
	acceptsNames bool
	isReadOnly   bool // a short ID stands for its newest match, and need not be unique
}

var (
	readByID         = argRule{isReadOnly: true}
	readByIDOrName   = argRule{isReadOnly: true, acceptsNames: true}
	changeByID       = argRule{}
	changeByIDOrName = argRule{acceptsNames: true}
)

// needsLookup reports whether only a node can resolve arg.
func (r argRule) needsLookup(arg string) bool {
	if !r.acceptsNames {
		return shortIDPattern.MatchString(arg)
	}
	return isJobName(arg) // also true of a short ID
}

var errUnknownName = errors.New("no job has that name")

// isJobName reports whether arg should be treated as a job name rather than as IDs. A name may contain an ID.
func isJobName(arg string) bool {
	return arg != "-" && slices.ContainsFunc(term.SplitList(arg), func(word string) bool { return !idPattern.MatchString(word) })
}

// jobArg resolves a read-only command's only argument, an ID or a name, to a job ID.
func jobArg(c *cli.Context, ui *term.Terminal, cl *client.Client) (jobs.ID, error) {
	if c.NArg() != 1 {
		return jobs.ID{}, term.Usagef("job %s needs one ID or name, got %d arguments", c.Command.Name, c.NArg())
	}
	return resolveJob(c, ui, cl, c.Args().First(), readByIDOrName)
}

// resolveJob returns the job that an ID, a name or a short ID stands for. A job's name is never read as a short ID,
// even if names are refused, so that an argument cannot mean different jobs to different commands.
func resolveJob(c *cli.Context, ui *term.Terminal, cl *client.Client, arg string, rule argRule) (jobs.ID, error) {
	if !rule.needsLookup(arg) {
		id, err := jobs.ParseID(arg)
		if err != nil {
			return id, term.Usagef("%w", err)
		}
		return id, nil
	}

	id, count, err := findJobByName(c, cl, arg)
	short := shortIDPattern.FindStringSubmatch(arg)
	switch {
	case short != nil && errors.Is(err, errUnknownName):
		return findJobByShortID(c, cl, short[1], rule)
	case err != nil:
		return jobs.ID{}, err
	case !rule.acceptsNames:
		return jobs.ID{}, term.Usagef("%q is the name of job %s; give the whole ID", arg, id)
	case count > 1:
		ui.Say("%s have this name; using the newest", jobs.Plural(count, "job"))
	}
	return id, nil
}

// findJobByShortID returns the job whose ID ends in digits. If the whole ID is needed instead, that is a usage error.
func findJobByShortID(c *cli.Context, cl *client.Client, digits string, rule argRule) (jobs.ID, error) {
	find := cl.FindByShortID
	if rule.isReadOnly {
		find = cl.FindNewestByShortID
	}

	l, err := find(c.Context, digits)
	timedOut := jobs.CodeOf(err) == jobs.CodeUnavailable
	if timedOut && !rule.isReadOnly {
		if newest, err := cl.FindNewestByShortID(c.Context, digits); err == nil && len(newest.Jobs) > 0 {
			return jobs.ID{}, term.Usagef("cannot check in time that the short ID %s is unique, so no job was changed; give the whole ID of the newest match: %s", digits, newest.Jobs[0].ID)
		}
	}

	switch {
	case c.Context.Err() != nil:
		return jobs.ID{}, c.Context.Err()
	case timedOut:
		return jobs.ID{}, term.Usagef("cannot look up the short ID %s: %v", digits, err)
	case err != nil:
		return jobs.ID{}, fmt.Errorf("cannot look up the short ID %s: %w", digits, err)
	case len(l.Jobs) == 0:
		return jobs.ID{}, term.Usagef("no job ID ends in %s, and %w%s", digits, errUnknownName, reasonSuffix(l.Apart))
	case len(l.Jobs) == 1:
		return l.Jobs[0].ID, nil
	}

	var ids []string
	for _, v := range l.Jobs {
		ids = append(ids, v.ID.String())
	}
	return jobs.ID{}, term.Usagef("the short ID %s is ambiguous; give one of %s", digits, strings.Join(ids, ", "))
}

// findJobByName returns the newest job with the given name, and the number of such jobs.
// An unknown name may be a mistyped ID, so it is a usage error.
func findJobByName(c *cli.Context, cl *client.Client, name string) (jobs.ID, int64, error) {
	name = display.ClipName(name)
	l, totals, err := cl.Find(c.Context, client.Search{Name: name, Newest: true})
	_, parseErr := jobs.ParseID(name)
	switch {
	case err != nil && c.Context.Err() == nil && shortIDPattern.MatchString(name):
		return jobs.ID{}, 0, fmt.Errorf("cannot look up the short ID %s: %w", name, err)
	case err != nil && c.Context.Err() == nil && strings.Trim(strings.ToLower(name), "0123456789abcdef-") == "":
		return jobs.ID{}, 0, term.Usagef("%w; lookup by name failed: %v", parseErr, err)
	case err != nil:
		return jobs.ID{}, 0, err
	case len(l.Jobs) == 0:
		return jobs.ID{}, 0, term.Usagef("%q is not a job ID, and %w; 'workmanager job ls --search TEXT' searches by prefix%s", jobs.Clip(name), errUnknownName, reasonSuffix(l.Apart))
	}
	return l.Jobs[0].ID, totals.Of(""), nil
}

// readJobs resolves the arguments to job IDs; "-" reads whole IDs from stdin. White space and commas
// separate IDs. Invalid IDs are reported before any job is changed.
func readJobs(c *cli.Context, ui *term.Terminal, cl *client.Client, rule argRule) ([]jobs.ID, error) {
	var ids []jobs.ID
	var invalid []error
	for _, arg := range c.Args().Slice() {
		if rule.needsLookup(arg) {
			id, err := resolveJob(c, ui, cl, arg, rule)
			if err != nil {
				return nil, err
			}
			ids = append(ids, id)
			continue
		}

		if arg == "-" {
			b, err := io.ReadAll(ui.Stdin)
			if err != nil {
				return nil, fmt.Errorf("read job IDs from stdin: %w", err)
			}
			arg = string(textfile.Decode(b))
		} else if strings.TrimSpace(arg) == "" {
			return nil, term.Usagef("a job ID is empty")
		}

		for _, word := range term.SplitList(arg) {
			id, err := jobs.ParseID(word)
			if err != nil {
				invalid = append(invalid, err)
				continue
			}
			ids = append(ids, id)
		}
	}

	switch {
	case len(invalid) == 1:
		return nil, term.Usagef("%w", invalid[0])
	case len(invalid) > 1:
		return nil, term.Usagef("%w; %d of the %d given are invalid", invalid[0], len(invalid), len(ids)+len(invalid))
	case len(ids) == 0 && !c.Args().Present():
		return nil, term.Usagef("%s needs a job ID, or - to read them from stdin", strings.TrimPrefix(c.Command.HelpName, c.App.HelpName+" "))
	}
	return ids, nil
}
