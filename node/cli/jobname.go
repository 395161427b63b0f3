package cli

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// likeID matches an ID, also one that is cut short or has a slip near its end.
var likeID = regexp.MustCompile(`^[[:xdigit:]]{8}-[[:xdigit:]]{4}-[[:alnum:]-]*$`)

// isName reports whether an argument is meant as the name of a job.
func isName(arg string) bool {
	all := words(arg)
	return arg != "-" && len(all) > 0 && !slices.ContainsFunc(all, likeID.MatchString)
}

// oneJob returns the job that the only argument means.
func (p *program) oneJob(c *cli.Context, cl *client.Client) (jobs.ID, error) {
	if c.NArg() != 1 {
		return jobs.ID{}, usagef("job %s needs one ID or name, got %d arguments", c.Command.Name, c.NArg())
	}
	if isName(c.Args().First()) {
		return p.jobNamed(c, cl, c.Args().First())
	}
	id, err := jobs.ParseID(c.Args().First())
	if err != nil {
		return id, usagef("%w", err)
	}
	return id, nil
}

// jobNamed returns the newest job of a name; in another case only if none has it to the letter.
// A name that no job has may be a mistyped ID, and has the exit code of one.
func (p *program) jobNamed(c *cli.Context, cl *client.Client, name string) (jobs.ID, error) {
	l, totals, err := cl.Find(c.Context, client.Search{JobFilter: api.JobFilter{Name: name}, Newest: true})
	_, noID := jobs.ParseID(name)
	switch {
	case errors.Is(err, client.ErrOldNode):
		return jobs.ID{}, usagef("%w; the node runs an earlier release that cannot find jobs by name", noID)
	case err != nil && c.Context.Err() == nil && strings.Trim(strings.ToLower(name), "0123456789abcdef-") == "":
		return jobs.ID{}, usagef("%w; lookup by name failed: %v", noID, err)
	case err != nil:
		return jobs.ID{}, err
	case len(l.Jobs) == 0:
		return jobs.ID{}, usagef("%q is not a job ID, and no job has that name; 'workmanager job ls --search TEXT' searches by prefix%s", jobs.Clip(name), reason(l.Apart))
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
