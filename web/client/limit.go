package client

import (
	"context"
	"net/http"
	"strings"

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

// SetLimit replaces a kind's Concurrency, Rate and Fair, and returns the limit in effect. PerLabel or a default that
// is nil or zero keeps its value, and a negative one is removed. SetLimit requires operator rights and is idempotent.
//
// While the kind has one of the first three, the node refuses a call that gives only PerLabel or defaults. To keep
// those three, change what Limit returns. To remove them in the same call, give a negative Concurrency.
func (c *Client) SetLimit(ctx context.Context, kind string, limit api.KindLimit) (api.KindLimit, error) {
	body := limitJSON{KindLimit: limit}
	if n := limit.Concurrency; n != 0 {
		body.Concurrency = new(max(n, 0))
	}
	if n := limit.PerLabel; n != 0 {
		body.PerLabel = nullIf(n < 0, n)
	}
	if n := limit.DefaultRetries; n != nil {
		body.DefaultRetries = nullIf(*n < 0, *n)
	}
	if d := limit.DefaultMaxBackoff; d != "" {
		body.DefaultMaxBackoff = nullIf(strings.HasPrefix(d, "-"), d)
	}
	if d := limit.DefaultTimeout; d != 0 {
		body.DefaultTimeout = nullIf(d < 0, d)
	}
	return fetchNewRouteJSON[api.KindLimit](ctx, c, jsonRequest(http.MethodPut, kindPath(kind, "limit"), body))
}

// limitJSON is the body of a PUT. Its own fields hide the embedded fields of the same name.
type limitJSON struct {
	api.KindLimit
	Concurrency       *int `json:"concurrency,omitempty"`
	PerLabel          *any `json:"per_label,omitempty"`
	DefaultRetries    *any `json:"default_retries,omitempty"`
	DefaultMaxBackoff *any `json:"default_max_backoff,omitempty"`
	DefaultTimeout    *any `json:"default_timeout,omitempty"`
}

func nullIf(isNull bool, value any) *any {
	if isNull {
		value = nil
	}
	return &value
}

func kindPath(kind, resource string) string {
	return "/v1/kinds/" + escapeKind(kind) + "/" + resource
}
