package client

import (
	"bytes"
	"context"
	"io"
	"net/http"
)

type refusalHookKey struct{}

// WithRefusalHook returns a context whose calls pass to hook each refusal with status 429, 503 or 507
// that no other node has made up for, before the client waits to retry. hook may be called concurrently.
func WithRefusalHook(ctx context.Context, hook func(error)) context.Context {
	return context.WithValue(ctx, refusalHookKey{}, hook)
}

// callRefusalHook calls the hook of ctx, if resp is a refusal for it. The body of resp stays readable.
func callRefusalHook(ctx context.Context, resp *http.Response) {
	hook, ok := ctx.Value(refusalHookKey{}).(func(error))
	if !ok {
		return
	}
	switch resp.StatusCode {
	case http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusInsufficientStorage:
	default:
		return
	}
	problem, _ := io.ReadAll(io.LimitReader(resp.Body, maxProblemBytes)) // the status is enough
	_ = resp.Body.Close()
	resp.Body = io.NopCloser(bytes.NewReader(problem))
	hook(refusal(resp))
	resp.Body = io.NopCloser(bytes.NewReader(problem))
}
