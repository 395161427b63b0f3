package client

import (
	"strings"

	"workmanager/web/client/workloop"
)

func redactURL(s string) string { return workloop.RedactURL(s) }

// redactedURLs lists c.URLs for an error message.
func (c *Client) redactedURLs() string {
	urls := make([]string, len(c.urls))
	for i, u := range c.urls {
		urls[i] = redactURL(u)
	}
	return strings.Join(urls, ", ")
}
