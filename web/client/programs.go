package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Programs returns the registered programs: commands and files that an operator stored for all clients to run.
func (c *Client) Programs(ctx context.Context) (api.ProgramList, error) {
	return body[api.ProgramList](ctx, c, request{method: http.MethodGet, path: "/v1/programs"})
}

// AddProgram registers p as kind, which is NAME@VERSION or, for the next version, NAME. Upload the
// files of p first. AddProgram requires operator rights and is idempotent. A node whose release has no
// handler programs refuses one with ErrOldNode.
func (c *Client) AddProgram(ctx context.Context, kind string, p api.Registration) (api.ProgramList, error) {
	added, err := body[api.ProgramList](ctx, c, jsonRequest(http.MethodPut, "/v1/programs/"+url.PathEscape(kind), p))
	if len(p.Serves) > 0 && isUnknownField(err) {
		err = fmt.Errorf("register a handler program: %w", ErrOldNode)
	}
	return added, err
}

func isUnknownField(err error) bool {
	var refusal *jobs.Error
	return errors.As(err, &refusal) && slices.ContainsFunc(refusal.Problems, func(p jobs.Problem) bool { return p.Type == "value_error.extra" })
}

// RemoveProgram removes NAME@VERSION, or all versions of NAME, and returns the removed programs.
// RemoveProgram requires operator rights.
func (c *Client) RemoveProgram(ctx context.Context, kind string) (api.ProgramList, error) {
	return body[api.ProgramList](ctx, c, request{method: http.MethodDelete, path: "/v1/programs/" + url.PathEscape(kind)})
}
