package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"workmanager/jobs"
	"workmanager/web/api"
)

// ErrOldNode means that the node's release does not support the request.
var ErrOldNode = errors.New("the node runs an earlier release without this feature; upgrade it")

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

// confirmFilter returns err, the error of a request with the filter f, or ErrOldNode if the node has ignored a part of f,
// as one up to 0.6.0 may. applied lists the filters that the node reports having applied.
func confirmFilter(f *api.JobFilter, applied []string, err error) error {
	switch {
	case err != nil:
		return err
	case f.Group != "" && !slices.Contains(applied, "group"):
		return fmt.Errorf("filter by group: %w", ErrOldNode)
	case jobs.Waiting(f.State).IsValid() && !slices.Contains(applied, "state"):
		return fmt.Errorf("filter by the state %s: %w", f.State, ErrOldNode)
	}
	return nil
}
