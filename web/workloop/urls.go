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
		element = strings.TrimFunc(element, isSeparator)
		if urlWithUser.MatchString(element) {
			urls = append(urls, element)
		} else {
			urls = append(urls, strings.FieldsFunc(element, isSeparator)...)
		}
	}
	return urls
}
