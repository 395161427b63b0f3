package client

import (
	"context"
	"net/http"
	"net/url"

	"workmanager/web/api"
)

// Programs returns the registered programs: commands and files that an operator stored for all clients to run.
func (c *Client) Programs(ctx context.Context) (api.ProgramList, error) {
	return body[api.ProgramList](ctx, c, request{method: http.MethodGet, path: "/v1/programs"})
}

// AddProgram registers p as kind, which is NAME@VERSION or, for the next version, NAME. Upload the
// files of p first. AddProgram requires operator rights and is idempotent.
func (c *Client) AddProgram(ctx context.Context, kind string, p api.Registration) (api.ProgramList, error) {
	return body[api.ProgramList](ctx, c, jsonRequest(http.MethodPut, "/v1/programs/"+url.PathEscape(kind), p))
}

// RemoveProgram removes NAME@VERSION, or all versions of NAME, and returns the removed programs.
// RemoveProgram requires operator rights.
func (c *Client) RemoveProgram(ctx context.Context, kind string) (api.ProgramList, error) {
	return body[api.ProgramList](ctx, c, request{method: http.MethodDelete, path: "/v1/programs/" + url.PathEscape(kind)})
}
