package client

import (
	"context"
	"errors"
	"fmt"

	"workmanager/jobs"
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
