package client

import (
	"regexp"
	"strings"
)

// userinfo extends to the last @, because an invalid URL may have any character in its password.
var userinfo = regexp.MustCompile(`(?s)^(\w+://)?.*@`)

// redactURL hides the user and password of a URL, which need not be valid.
func redactURL(s string) string { return userinfo.ReplaceAllString(s, "${1}***@") }

// redactedURLs lists c.URLs for an error message.
func (c *Client) redactedURLs() string {
	urls := make([]string, len(c.URLs))
	for i, u := range c.URLs {
		urls[i] = redactURL(u)
	}
	return strings.Join(urls, ", ")
}
