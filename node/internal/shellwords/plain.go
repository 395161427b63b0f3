package shellwords

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsPlain reports whether no character of s is special to a shell.
func IsPlain(s string) bool {
	if strings.HasPrefix(s, "=") { // zsh expands "=name"
		return false
	}
	return !strings.ContainsFunc(s, isSpecial)
}

func isSpecial(c rune) bool {
	if c >= utf8.RuneSelf || unicode.IsLetter(c) || unicode.IsDigit(c) {
		return false
	}
	return !strings.ContainsRune("_@%+=:,./-", c)
}

// PlainOr returns s if it is safe as an argument in a hint, and otherwise the placeholder. Quoting would not do: a
// hint has quotes of its own, and a user who pastes those too would run s.
func PlainOr(s, placeholder string) string {
	if !IsPlain(s) || strings.HasPrefix(s, "-") {
		return placeholder
	}
	return s
}
