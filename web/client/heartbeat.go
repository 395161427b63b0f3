package client

import (
	"context"

	"workmanager/web/api"
)

// Heartbeat reports the progress of a "workmanager run". An earlier release's node gives ErrOldNode.
func (c *Client) Heartbeat(ctx context.Context, h api.RunHeartbeat) (api.RunControl, error) {
	return postJSON[api.RunControl](ctx, c, "/v1/runs/heartbeat", h)
}
