package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// ErrOldNode means that the node's release does not support the request.
var ErrOldNode = errors.New("the node runs an earlier release without this feature; upgrade it")

// ErrCannotSort means that the node's release ignores Search.Sort.
var ErrCannotSort = errors.New("the node runs an earlier release that cannot sort jobs; upgrade it")

// oldNodeTime is how long a client avoids a route that the nodes lack.
const oldNodeTime = time.Minute

// oldNodeTimeout bounds how long probeRelease waits for a hung node. Tests lengthen it.
var oldNodeTimeout = time.Second

// isMissingRoute reports whether err means that the node does not have the route.
func isMissingRoute(err error) bool {
	code := jobs.CodeOf(err)
	return code == jobs.CodeNoRoute || code == jobs.CodeMethod
}

// fetchNewRouteJSON is like fetchJSON, but returns ErrOldNode if the node lacks the route.
func fetchNewRouteJSON[T any](ctx context.Context, c *Client, r request) (T, error) {
	out, err := fetchJSON[T](ctx, c, r)
	if isMissingRoute(err) {
		err = fmt.Errorf("%s %s: %w", r.method, r.path, ErrOldNode)
	}
	return out, err
}

// oldFilterError is ErrOldNode for a filter. The value describes the filter.
type oldFilterError string

func (e oldFilterError) Error() string {
	return "the node runs an earlier release, which cannot filter by " + string(e) + "; upgrade both nodes"
}

func (oldFilterError) Unwrap() error { return ErrOldNode }

// confirmFilter checks that the node supports the filter f of a request. An earlier release ignores or refuses a
// filter by group or by a jobs.Waiting state; the result is then an oldFilterError. Otherwise it is err, the request's
// own error. applied lists the filters that the node reports having applied.
func confirmFilter(f *api.JobFilter, applied []string, err error) error {
	isUnsupported := func(name string) bool {
		if err == nil {
			return !slices.Contains(applied, name)
		}
		return isRefusedAsUnknown(err, name)
	}
	lacksStates := isUnsupported("state") || isRefusedAsUnknown(err, "delay") || isRefusedAsUnknown(err, "run_at")
	switch {
	case f.Group != "" && isUnsupported("group"):
		return oldFilterError("group")
	case jobs.Waiting(f.State).IsValid() && lacksStates:
		return oldFilterError("the state " + f.State)
	}
	return err
}

// refusesSince reports whether err means that a route does not support the filter since.
func refusesSince(err error) bool {
	refusal, ok := errors.AsType[*jobs.Error](err)
	return ok && slices.ContainsFunc(refusal.Problems, func(p jobs.Problem) bool {
		return p.Type == "value_error.extra" && slices.Contains(p.Loc, "since")
	})
}

// isRefusedAsUnknown reports whether err means that the node does not know a field, or the field's value.
func isRefusedAsUnknown(err error, field string) bool {
	refusal, ok := errors.AsType[*jobs.Error](err)
	return ok && slices.ContainsFunc(refusal.Problems, func(p jobs.Problem) bool {
		isUnknown := strings.HasPrefix(p.Msg, "no such field") || strings.Contains(p.Msg, " is not one of ")
		return isUnknown && slices.Contains(p.Loc, field)
	})
}

// rawRouteSupport records whether a client's nodes support POST /v1/jobs/raw.
type rawRouteSupport struct {
	isConfirmed atomic.Bool               // a request has succeeded, and none has found the route missing since
	missingAt   atomic.Pointer[time.Time] // when the nodes last lacked the route
}

// submitWithInput submits a job by POST /v1/jobs/raw (rawSubmit), or as JSON (jsonSubmit) if the nodes lack that route.
func (c *Client) submitWithInput(ctx context.Context, r request, options string, input Data) (api.Job, http.Header, error) {
	if missingAt := c.rawRoute.missingAt.Load(); missingAt == nil || time.Since(*missingAt) > oldNodeTime {
		raw := rawSubmit(r, options, input)
		raw.mayLackRoute = !c.rawRoute.isConfirmed.Load()
		job, head, err := fetchJSONWithHeader[api.Job](ctx, c, raw)
		if err == nil {
			c.rawRoute.isConfirmed.Store(true)
		}
		if !isMissingRoute(err) {
			return job, head, err
		}
		c.rawRoute.isConfirmed.Store(false)
		c.rawRoute.missingAt.Store(new(time.Now()))
	}
	return fetchJSONWithHeader[api.Job](ctx, c, jsonSubmit(r, options, input))
}

// explainUnknownOption returns ErrOldNode if err is the refusal of a node that does not support a member
// of a submitted job, and otherwise err.
func explainUnknownOption(err error) error {
	refusal, ok := errors.AsType[*jobs.Error](err)
	if !ok {
		return err
	}
	for _, p := range refusal.Problems {
		if len(p.Loc) == 2 && strings.HasPrefix(p.Msg, "no such field") {
			return fmt.Errorf("submit a job with %s: %w", describeOption(p.Loc[1]), ErrOldNode)
		}
	}
	return err
}

func describeOption(member string) string {
	switch member {
	case "delay", "run_at", "max_backoff":
		return "a delay or a maximum backoff"
	case "group":
		return "a group"
	}
	return "the option " + member
}

// ProgramNodes returns c.URLs without the nodes whose release lacks program jobs, or an error if
// no node is left. Such a node would reject a program job as an invalid hash job. A node that
// does not respond stays in the list.
func (c *Client) ProgramNodes(ctx context.Context) (urls []string, _ error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	for _, u := range c.urls {
		if isOld, _ := c.probeRelease(ctx, u); !isOld {
			urls = append(urls, u)
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("%s: the node runs an earlier release without program jobs; upgrade it", c.redactedURLs())
	}
	return urls, nil
}

// probeRelease reports whether a node lacks the routes of program jobs. The request needs no token:
// a node that has the routes then responds with 401, which differs from the 404 of a node that lacks them.
func (c *Client) probeRelease(ctx context.Context, node string) (isOld bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, oldNodeTimeout)
	defer cancel()
	base, err := parseBase(node, c.CAFile != "")
	if err != nil {
		return false, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base.JoinPath("/v1/programs").String(), http.NoBody)
	if err != nil {
		return false, err
	}
	resp, err := c.directHTTP.Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	return jobs.CodeOf(c.responseError(resp)) == jobs.CodeNoRoute && resp.Header.Get("Content-Type") == api.MediaProblem, nil
}
