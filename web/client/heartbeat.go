package client

import (
	"context"

	"workmanager/web/api"
)

// Heartbeat reports the progress of a "workmanager run".
//
// Unsupported: it serves workmanager's own worker and runner, and may change in any release.
func (c *Client) Heartbeat(ctx context.Context, h api.RunHeartbeat) (api.RunControl, error) {
	return postJSON[api.RunControl](ctx, c, "/v1/runs/heartbeat", h)
}
