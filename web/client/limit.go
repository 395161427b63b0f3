package client

import (
	"context"
	"fmt"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Limit returns the limit of a kind, which is zero if the kind has none.
func (c *Client) Limit(ctx context.Context, kind string) (api.KindLimit, error) {
	limit, err := fetchNewRouteJSON[api.KindLimit](ctx, c, request{method: http.MethodGet, path: kindPath(kind, "limit")})
	if jobs.CodeOf(err) == jobs.CodeNotFound {
		return api.KindLimit{}, nil
	}
	return limit, err
}

// SetLimit replaces all fields of a kind's limit, and returns the limit in effect. The zero limit
// removes it. SetLimit requires operator rights and is idempotent.
func (c *Client) SetLimit(ctx context.Context, kind string, limit api.KindLimit) (api.KindLimit, error) {
	path := kindPath(kind, "limit")
	if limit != (api.KindLimit{}) {
		return fetchNewRouteJSON[api.KindLimit](ctx, c, jsonRequest(http.MethodPut, path, limit))
	}
	_, err := c.do(ctx, request{method: http.MethodDelete, path: path})
	if isMissingRoute(err) {
		err = fmt.Errorf("DELETE %s: %w", path, ErrOldNode)
	}
	return limit, err
}

func kindPath(kind, resource string) string {
	return "/v1/kinds/" + escapeKind(kind) + "/" + resource
}
