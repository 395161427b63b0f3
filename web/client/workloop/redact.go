package workloop

import "regexp"

// userinfo matches a URL up to its last @, because an invalid URL may have any character in its password.
var userinfo = regexp.MustCompile(`(?s)^(\w+://)?.*@`)

// RedactURL hides the user and password of a URL, which need not be valid.
func RedactURL(s string) string { return userinfo.ReplaceAllString(s, "${1}***@") }
