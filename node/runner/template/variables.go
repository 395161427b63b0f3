package template

import (
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// This file finds the environment variables that a script reads.

var (
	identifier = lazyregexp.New(`[A-Za-z_]\w*`)
	// These expressions match the text that precedes a variable name.
	expansionPrefix  = lazyregexp.New(`\$(\{[#!]?)?$`)
	lookupPrefix     = lazyregexp.New(`(?i)(\b|_|get|print|lookup)env(iron(ment)?|var|_var)?(::var|\.get|\.fetch|Variable)?[ ({\["'.=]{1,3}$`)
	assignmentPrefix = lazyregexp.New(`(^|[\s;&|(])(for\s+|(read|unset)(\s+[-\w]+)*\s+)$`)
	// usesEnviron matches a program that may look up any string as a variable.
	usesEnviron = lazyregexp.New(`(?i)environ|getenv`)
)

// Language is the syntax with which a script reads variables.
type Language int

const (
	Shell Language = iota // $NAME, and the forms of Other
	Other                 // getenv("NAME"), os.environ["NAME"], printenv NAME and the like
)

// Variables returns the names that a text reads before it assigns them, and those that it assigns. It considers
// only the names for which isSet is true.
func Variables(text string, language Language, isSet func(name string) bool) (read, assigned []string) {
	assignedAt := map[string]int{}
	for _, m := range identifier.Compiled().FindAllStringIndex(text, -1) {
		name, after := text[m[0]:m[1]], text[m[1]:]
		if !isSet(name) || slices.Contains(read, name) {
			continue
		}
		before := text[strings.LastIndexByte(text[:m[0]], '\n')+1 : m[0]]
		at, isAssigned := assignedAt[name]
		switch {
		case language == Shell && isExpanded(text, m[0], before):
			// An assignment takes effect after its command, as in N=${N:-1}.
			if !isAssigned || !strings.ContainsAny(text[at:m[0]], ";&|\n") {
				read = append(read, name)
			}
		case isAssigned:
		case isAssignment(before, after, language):
			assignedAt[name] = m[0]
			assigned = append(assigned, name)
		case lookupPrefix.MatchString(before), isString(before, after) && usesEnviron.MatchString(text):
			read = append(read, name)
		}
	}
	return read, assigned
}

// isExpanded reports whether a shell replaces the name at an offset of a script. before is the text that precedes
// the name on its line.
func isExpanded(script string, offset int, before string) bool {
	text := script[:offset] + string(rune(placeholderByte)) + script[offset+1:]
	l := lexer{text: text, stack: []frame{{}}, placeholderPositions: map[int]position{}}
	l.run()
	p := l.placeholderPositions[offset]
	dollar := expansionPrefix.FindString(before)
	switch {
	case dollar == "":
		return p.quoting == arithmetic
	case p.quoting == comment:
		return false
	case p.isReparsed:
		return true
	}
	isEscaped := strings.HasSuffix(before, `\`+dollar)
	return !isEscaped && p.quoting != singleQuoted && p.quoting != verbatim
}

// isAssignment reports whether a name gets a value, as in NAME=1, "read NAME" and os.environ["NAME"] = "1".
func isAssignment(before, after string, language Language) bool {
	if lookupPrefix.MatchString(before) && strings.HasPrefix(strings.TrimLeft(after, `"'`), "] = ") {
		return true
	}
	startsWord := before == "" || strings.ContainsAny(before[len(before)-1:], " \t;&|(")
	if language != Shell || !startsWord {
		return false
	}
	return strings.HasPrefix(after, "=") || assignmentPrefix.MatchString(before)
}

// isString reports whether a name is a whole string literal, as in "NAME" or 'NAME'.
func isString(before, after string) bool {
	return slices.ContainsFunc([]string{`"`, `'`}, func(quote string) bool {
		return strings.HasSuffix(before, quote) && strings.HasPrefix(after, quote)
	})
}
