package workloop

import (
	"regexp"
	"strings"
	"unicode"
)

// urlWithUser matches a single URL with a user, whose password may contain a separator.
var urlWithUser = regexp.MustCompile(`^(\w+://)?[^/@]*@[^@,\s]*$`)

// SplitURLs returns the URLs in list. An element may hold several, separated by commas or white space.
func SplitURLs(list []string) (urls []string) {
	isSeparator := func(r rune) bool { return r == ',' || r == '\uFEFF' || unicode.IsSpace(r) }
	for _, element := range list {
		element = Unquote(strings.TrimFunc(element, isSeparator))
		if urlWithUser.MatchString(element) {
			urls = append(urls, element)
		} else {
			urls = append(urls, strings.FieldsFunc(element, isSeparator)...)
		}
	}
	return urls
}

// Unquote removes surrounding white space and one pair of quotes, which Docker's --env-file leaves in a value.
func Unquote(s string) string {
	s = strings.TrimSpace(s)
	if n := len(s); n > 1 && s[0] == s[n-1] && strings.ContainsAny(s[:1], `"'`) {
		return s[1 : n-1]
	}
	return s
}
