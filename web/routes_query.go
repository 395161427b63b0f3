package web

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"workmanager/jobs"
)

// Queries that several routes share.
var (
	programQuery = lenient(sortAsReleased(append(optionParams(inQuery, programJob), "ack"), "name", "arg", "priority", "retries", "timeout", "cores", "memory", "arch", "ack")...)
	enqueueQuery = lenient("kind", "iterations", "checkpoints").with(programQuery.names...)
	submitQuery  = enqueueQuery.with("lease", "worker")
	kindQuery    = strict(programQuery.names...).with(optionParams(inStrictQuery, programJob)...)
	workQuery    = lenient("lease", "worker", "wait", "jobs", "enforce_timeout", "cores", "memory", "arch", "unconfined", "as")
	listQuery    = lenient(filterParams()...).with("limit", "order", "sort", "after", idSuffixParam, "first")
	summaryQuery = lenient(filterParams(append([]string{"state", "group"}, listOnlyParams...)...)...).with("limit")
	feedParams   = []string{"kind", "after", "limit", "wait"}
)

// listOnlyParams are filters of GET /v1/jobs that /v1/runs, /v1/failures and /v1/kinds refuse, since those routes
// return counts.
var listOnlyParams = []string{"name", "q", "since"}

// listParams are the parameters that take a list: they may be repeated with different values.
var listParams = []string{"arg", "error_key", "job"}

// queryRule lists the query parameters of a route.
type queryRule struct {
	names []string
	// isStrict makes the route reject unknown parameters, and contradictory values of a repeated one. If it is
	// false, unknown parameters only add a warning to the response, because released routes have always accepted them.
	// See checkGuards for the exception.
	isStrict bool
}

func lenient(names ...string) queryRule { return queryRule{names: names} }
func strict(names ...string) queryRule  { return queryRule{names: names, isStrict: true} }

// with returns the rule extended by more parameters.
func (q queryRule) with(names ...string) queryRule {
	q.names = slices.Concat(q.names, names)
	return q
}

// maxUnknownParams bounds the parameters that a warning or an error names.
const maxUnknownParams = 8

// checkQuery wraps the handler of a route so that the query is first checked against the route's queryRule. Pages,
// documents and health checks take any query, and the peer's routes parse their queries themselves.
func checkQuery(rt route) handler {
	if rt.roles == anyone || rt.roles == peers {
		return rt.handler
	}
	rule := rt.query
	return func(w http.ResponseWriter, r *http.Request) error {
		if rule.isStrict {
			if err := rule.check(r.URL.RawQuery); err != nil {
				return err
			}
		} else if unknown := rule.unknownParams(r.URL.RawQuery); len(unknown) > 0 {
			if err := rule.checkGuards(r.URL.RawQuery); err != nil && !rt.isRead(r) {
				return err
			}
			warn(w, "ignored in the query: "+headerList(unknown)+"; "+rule.hintFor(unknown))
		}
		return rt.handler(w, r)
	}
}

// checkGuards returns an error if a query has a guard that the route would ignore. A guard is dry_run or expect, in
// any spelling: its sender relies on it to prevent a change, so a warning would come too late.
func (q queryRule) checkGuards(query string) error {
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		name = unescape(name)
		if isGuard(name, unescape(value)) && !slices.Contains(q.names, name) {
			return jobs.Invalid("query", name, "value_error.extra", "no such parameter, so nothing was changed; dry_run and expect go in the body of POST /v1/jobs/actions")
		}
	}
	return nil
}

func isGuard(name, value string) bool {
	switch strings.ToLower(name) {
	case "dry_run", "dry-run", "dryrun":
		isSet, err := parseFlag(name, value)
		return isSet || err != nil
	}
	return strings.EqualFold(name, "expect")
}

// isRead reports whether a request to the route changes nothing.
func (rt route) isRead(r *http.Request) bool {
	if rt.pattern == "POST /pullCompleted" {
		p := params{r: r}
		return !p.flag("consume")
	}
	return r.Method == http.MethodGet || r.Method == http.MethodHead || rt.pattern == "POST /v1/runs/ended"
}

// unknownParams returns the names in a query that the route does not know, at most maxUnknownParams of them.
func (q queryRule) unknownParams(query string) (names []string) {
	for query != "" && len(names) < maxUnknownParams {
		var pair string
		pair, query, _ = strings.Cut(query, "&")
		name, _, _ := strings.Cut(pair, "=")
		name = unescape(name)
		if pair != "" && !slices.Contains(q.names, name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// hintFor returns what the sender of unknown parameters should do instead.
func (q queryRule) hintFor(unknown []string) string {
	// A route submits jobs if it has the parameter ack, and also name or lease.
	describesJob := slices.Contains(q.names, "name") || slices.Contains(q.names, "lease")
	isSubmission := describesJob && slices.Contains(q.names, "ack")
	// hasSchedule is about delays and start times, not cron schedules.
	hasSchedule := slices.ContainsFunc(unknown, func(name string) bool { return slices.Contains(timeOptions, name) })
	hasGroup := slices.ContainsFunc(unknown, func(name string) bool { return slices.Contains(groupOptions, name) })
	switch {
	case isSubmission && hasGroup:
		return "group, unique and parallel are members of a JSON job, and parameters of POST /v1/kinds/{kind}/jobs and POST /v1/kinds/{kind}/run"
	case isSubmission && hasSchedule:
		return "delay, run_at and max_backoff are parameters of POST /v1/kinds/{kind}/jobs and POST /v1/kinds/{kind}/run"
	case isSubmission && slices.Contains(unknown, "key"):
		return "send a key in the header Idempotency-Key"
	case len(q.names) == 0:
		return "this route has no query parameters"
	case isSubmission && !q.isStrict:
		return "this route has " + strings.Join(q.names, ", ") + "; POST /v1/kinds/{kind}/jobs rejects unknown parameters"
	}
	return "this route has " + strings.Join(q.names, ", ")
}

// check returns an error for each unknown parameter, and for each that has contradictory values.
func (q queryRule) check(query string) error {
	var wrong problems
	for _, name := range q.unknownParams(query) {
		wrong.add(jobs.Invalid("query", jobs.Clip(name), "value_error.extra", "no such parameter; %s", q.hintFor([]string{name})))
	}
	for _, name := range q.names {
		if slices.Contains(listParams, name) {
			continue
		}
		if values := slices.Compact(queryAll(query, name)); len(values) > 1 {
			wrong.add(jobs.Invalid("query", name, "value_error.repeated", "is given as both %q and %q; give it once", jobs.Clip(values[0]), jobs.Clip(values[1])))
		}
	}
	return wrong.err()
}

// headerList formats names from a request for a response header.
func headerList(names []string) string {
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = url.QueryEscape(name[:min(len(name), 64)])
	}
	return strings.Join(escaped, ", ")
}
