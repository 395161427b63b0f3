package client

import (
	"context"

	"workmanager/web/api"
)

// Heartbeat reports the progress of a "workmanager run".
func (c *Client) Heartbeat(ctx context.Context, h api.RunHeartbeat) (api.RunControl, error) {
	return postJSON[api.RunControl](ctx, c, "/v1/runs/heartbeat", h)
}
