package cli

import (
	"errors"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lazyregexp"
	"workmanager/node/run"
	"workmanager/web/api"
	"workmanager/web/client"
)

// idPattern matches a job ID, including a truncated ID or one with a typo near the end.
var idPattern = lazyregexp.New(`^[[:xdigit:]]{8}-[[:xdigit:]]{4}-[[:alnum:]-]*$`)

var errUnknownName = errors.New("no job has that name")

// isJobName reports whether arg should be treated as a job name rather than as IDs.
func isJobName(arg string) bool {
	all := splitList(arg)
	return arg != "-" && len(all) > 0 && !slices.ContainsFunc(all, idPattern.MatchString)
}

// jobArg resolves the command's only argument, an ID or a name, to a job ID.
func (p *program) jobArg(c *cli.Context, cl *client.Client) (jobs.ID, error) {
	if c.NArg() != 1 {
		return jobs.ID{}, usagef("job %s needs one ID or name, got %d arguments", c.Command.Name, c.NArg())
	}
	if isJobName(c.Args().First()) {
		return p.findJobByName(c, cl, c.Args().First())
	}
	id, err := jobs.ParseID(c.Args().First())
	if err != nil {
		return id, usagef("%w", err)
	}
	return id, nil
}

// findJobByName returns the newest job with the given name, preferring a case-sensitive match.
// An unknown name may be a mistyped ID, so it is a usage error.
func (p *program) findJobByName(c *cli.Context, cl *client.Client, name string) (jobs.ID, error) {
	name = run.ClipName(name)
	l, totals, err := cl.Find(c.Context, client.Search{JobFilter: api.JobFilter{Name: name}, Newest: true})
	_, parseErr := jobs.ParseID(name)
	switch {
	case errors.Is(err, client.ErrOldNode):
		return jobs.ID{}, usagef("%w; the node runs an earlier release that cannot find jobs by name", parseErr)
	case err != nil && c.Context.Err() == nil && strings.Trim(strings.ToLower(name), "0123456789abcdef-") == "":
		return jobs.ID{}, usagef("%w; lookup by name failed: %v", parseErr, err)
	case err != nil:
		return jobs.ID{}, err
	case len(l.Jobs) == 0:
		return jobs.ID{}, usagef("%q is not a job ID, and %w; 'workmanager job ls --search TEXT' searches by prefix%s", jobs.Clip(name), errUnknownName, reason(l.Apart))
	}
	n := totals.Of("")
	if exact := slices.DeleteFunc(slices.Clone(l.Jobs), func(v jobs.View) bool { return v.Task == nil || v.Task.Name != name }); len(exact) > 0 {
		n, l.Jobs = n-int64(len(l.Jobs)-len(exact)), exact
	}
	if n > 1 {
		p.say("%s have this name; using the newest", jobs.Plural(n, "job"))
	}
	return l.Jobs[0].ID, nil
}
