package template

import (
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/input"
)

// This file distinguishes the name of a column that the table lacks from a program's own use of braces.

// missingColumn is the segment.column of a name that is not in the table.
const missingColumn = -1

var leadingName = lazyregexp.New(`^` + namedPlaceholder)

// Missing returns the first {word} that matches no column although it stands where a value does, or "". Such a word begins an
// argument, a pattern or an unquoted word of the command's script, or follows "=" there. The code of awk, jq or sed does not
// count, and nor does anything in a command that selects its columns only by number. c may be nil.
func (c *Columns) Missing(command, patterns []string) string {
	words := slices.Concat(command, patterns)
	if c == nil || len(c.FirstRow) == 0 || c.usesOnlyNumbers(words) {
		return ""
	}

	script, d := findScript(command)
	code := findCode(command)
	for i, word := range words {
		p := c.parseWithMissing(word)
		var name string
		switch {
		case i == script:
			name = findMissingInScript(p, d)
		case !code[i]:
			name = findMissingInArgument(p)
		}
		if name != "" {
			return name
		}
	}
	return ""
}

// usesOnlyNumbers reports whether words refer to a column by its number, and to none by its name.
func (c *Columns) usesOnlyNumbers(words []string) bool {
	hasNames := c.HasHeader && countNames(c.FirstRow, words) > 0
	return !hasNames && c.isUsedBy(words)
}

// parseWithMissing is like Syntax.ParsePattern, but also takes each {word} that matches no column for a placeholder.
func (c *Columns) parseWithMissing(word string) (p Pattern) {
	literal := func(text string) segment { return segment{text: text} }
	match := func(before, rest string) (segment, int, error) {
		if rest[0] != '{' || strings.HasSuffix(before, "$") { // ${name} belongs to a shell
			return segment{}, 0, nil
		}
		name := leadingName.FindString(rest)
		return segment{text: name, column: missingColumn, value: input.Record.Name}, len(name), nil
	}

	for _, s := range (Syntax{Columns: c}).ParsePattern(word) {
		if s.value != nil {
			p = append(p, s)
			continue
		}
		parts, _ := Scan(s.text, literal, match) // match returns no error
		p = append(p, parts...)
	}
	return p
}

// followsEquals reports whether the text before segment i ends in "=".
func (p Pattern) followsEquals(i int) bool { return i > 0 && strings.HasSuffix(p[i-1].text, "=") }

func findMissingInArgument(p Pattern) string {
	for i, s := range p {
		isValue := i == 0 || p.followsEquals(i)
		if isValue && s.column == missingColumn {
			return s.text
		}
	}
	return ""
}

func findMissingInScript(p Pattern, d dialect) string {
	locatePlaceholders(p, d)
	isInCode := findHolesInCode(p.withPlaceholderBytes(), d)

	for i, s := range p {
		if s.column != missingColumn || s.position.quoting != unquoted || s.position.isEscaped {
			continue
		}
		isValue := s.position.startsWord || p.followsEquals(i)
		if isValue && !isInCode[len(p[:i].withPlaceholderBytes())] {
			return s.text
		}
	}
	return ""
}

// findHolesInCode returns the offsets of the placeholders of a script that are in a word of findCode.
func findHolesInCode(script string, d dialect) map[int]bool {
	holes := map[int]bool{}
	for _, command := range scanScript(script, 0, d).commands {
		command = slices.DeleteFunc(command, func(w scriptWord) bool { return w.redirection != "" })
		var words []string
		for _, w := range command {
			words = append(words, string(w.text))
		}

		for i := range findCode(words) {
			for _, offset := range command[i].holes {
				holes[offset] = true
			}
		}
	}
	return holes
}

// A language describes the arguments of a program whose code may be as short as {word}. The code is the first operand, unless
// a flag supplies it.
type language struct {
	codeFlags  []string       // the next argument is code
	fileFlags  []string       // the code is in a file
	valueFlags map[string]int // the other flags that take arguments, and how many
}

var (
	awk = language{[]string{"-e", "--source"}, []string{"-f", "--file"}, map[string]int{"-F": 1, "-v": 1}}
	sed = language{[]string{"-e", "--expression"}, []string{"-f", "--file"}, nil}
	jq  = language{nil, []string{"-f", "--from-file"}, map[string]int{"--arg": 2, "--argjson": 2, "--rawfile": 2, "--slurpfile": 2, "--indent": 1, "-L": 1}}

	languages = map[string]language{"awk": awk, "gawk": awk, "mawk": awk, "nawk": awk, "sed": sed, "gsed": sed, "jq": jq, "gojq": jq, "jaq": jq, "yq": jq}
)

// findCode returns the indexes of the words of a command that are code in one of languages. The program may follow another,
// such as env or timeout.
func findCode(words []string) map[int]bool {
	program := slices.IndexFunc(words, func(word string) bool {
		_, ok := languages[Base(word)]
		return ok
	})
	if program < 0 {
		return nil
	}

	l := languages[Base(words[program])]
	code, hasCode := map[int]bool{}, false
	for i := program + 1; i < len(words); i++ {
		switch word := words[i]; {
		case slices.Contains(l.codeFlags, word) && i+1 < len(words):
			i++
			code[i], hasCode = true, true
		case slices.Contains(l.fileFlags, word):
			hasCode = true
		case strings.HasPrefix(word, "-"):
			i += l.valueFlags[word]
		case !hasCode:
			code[i], hasCode = true, true
		}
	}
	return code
}
