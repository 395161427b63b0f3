// Package template expands the placeholders in a command or a file name pattern.
//
// The placeholders match GNU parallel's:
//
//	{}    the input
//	{.}   the input without its extension
//	{/}   the last element of the input's path
//	{//}  the directory of the input
//	{/.}  the last element without its extension
//	{#}   the number of the input, from 1
//
// A record with columns also has {2}, {name}, and forms such as {2.} and {name/}.
//
// In the script of "sh -c", a value is quoted so that the shell reads it as data.
package template

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/input"
)

// Default is the placeholder for the whole input, unless the user chooses another.
const Default = "{}"

const numberPlaceholder = "{#}"

var pathRules = PathRules{Dir: dir, TrimExtension: trimExtension}

// Syntax selects the placeholders.
type Syntax struct {
	Markers []string // the placeholders for the whole input, such as Default
	// Columns is nil unless the records have columns. It has their names, if they have any.
	Columns *Columns
}

// dir returns the text before the last slash, or "." if there is no slash.
func dir(name string) string {
	switch i := strings.LastIndexByte(name, '/'); i {
	case -1:
		return "."
	case 0:
		return "/"
	default:
		return name[:i]
	}
}

// trimExtension removes the extension. A name such as ".profile" has none.
func trimExtension(name string) string {
	last := Base(name)
	if i := strings.LastIndexByte(last, '.'); i > 0 {
		return name[:len(name)-len(last)+i]
	}
	return name
}

// segment is literal text or a placeholder.
type segment struct {
	text     string                    // the literal text, or the placeholder
	column   int                       // from 1; 0 unless the placeholder names a column
	value    func(input.Record) string // expands the placeholder; nil for literal text
	position position                  // where the placeholder is in a shell script
}

// Pattern is a parsed word.
type Pattern []segment

func (syntax Syntax) ParsePattern(word string) Pattern {
	literal := func(text string) segment { return segment{text: text} }
	p, _ := Scan(word, literal, func(before, rest string) (segment, int, error) { // returns no error
		s := syntax.match(rest)
		if s.column > 0 && strings.HasSuffix(before, "$") { // ${1} belongs to a shell
			return segment{}, 0, nil
		}
		return s, len(s.text), nil
	})
	return p
}

// match returns the longest placeholder at the start of s. It is zero if there is none.
func (syntax Syntax) match(s string) (longest segment) {
	for _, m := range syntax.Markers {
		if len(m) > len(longest.text) && strings.HasPrefix(s, m) {
			longest = segment{text: m, value: input.Record.Name}
		}
	}

	if s[0] != '{' {
		return longest
	}
	text := s[:strings.IndexByte(s, '}')+1]
	if len(text) <= max(len(longest.text), len(Default)) {
		return longest
	}
	if text == numberPlaceholder {
		return segment{text: text, value: func(r input.Record) string { return strconv.Itoa(r.Number()) }}
	}

	for _, suffix := range suffixes {
		name, ok := strings.CutSuffix(text[1:len(text)-1], suffix)
		if !ok {
			continue
		}

		modify := pathRules.Modifier(suffix)
		if name == "" {
			return segment{text: text, value: func(r input.Record) string { return modify(r.Name()) }}
		}
		if column := syntax.Columns.find(name); column > 0 {
			return segment{text: text, column: column, value: func(r input.Record) string {
				if column > len(r.Fields) { // see Pattern.Check
					return ""
				}
				return modify(r.Fields[column-1])
			}}
		}
	}

	return longest
}

// Check returns an error if a record lacks a column that the word names.
func (p Pattern) Check(r input.Record) error {
	for _, s := range p {
		if s.column > len(r.Fields) {
			return fmt.Errorf("%s needs column %d, but the row has only %d", s.text, s.column, len(r.Fields))
		}
	}
	return nil
}

// Expand returns the word for a record.
func (p Pattern) Expand(r input.Record) string {
	if len(p) == 1 && p[0].value == nil {
		return p[0].text
	}
	var b strings.Builder
	for _, s := range p {
		if s.value != nil {
			b.WriteString(s.value(r))
		} else {
			b.WriteString(s.text)
		}
	}
	return b.String()
}

// HasPlaceholder reports whether the word depends on the record.
func (p Pattern) HasPlaceholder() bool {
	return slices.ContainsFunc(p, func(s segment) bool { return s.value != nil })
}

func (p Pattern) placeholders() []segment {
	return slices.DeleteFunc(slices.Clone(p), func(s segment) bool { return s.value == nil })
}

// Prefix returns the text before the first placeholder.
func (p Pattern) Prefix() string {
	var b strings.Builder
	for _, s := range p {
		if s.value != nil {
			break
		}
		b.WriteString(s.text)
	}
	return b.String()
}

// namesInput reports whether the word contains the input or a part of the input.
func (p Pattern) namesInput() bool {
	return slices.ContainsFunc(p, func(s segment) bool { return s.value != nil && s.text != numberPlaceholder })
}

// Command is a parsed program and its arguments.
type Command struct {
	words      []Pattern
	script     int // the index of the word that a shell executes, or -1
	dialect    dialect
	markers    []string // see Syntax
	isReleased bool     // see Released
}

func (syntax Syntax) Parse(words []string) *Command {
	c := &Command{markers: syntax.Markers}
	for _, word := range words {
		c.words = append(c.words, syntax.ParsePattern(word))
	}
	c.script, c.dialect = findScript(words)
	if c.script >= 0 {
		locatePlaceholders(c.words[c.script], c.dialect)
	}
	if len(words) > 0 && Base(words[0]) == "ssh" {
		markReparsedWords(c.words[1:])
	}
	return c
}

// Check returns an error if a record lacks a column that the command names.
func (c *Command) Check(r input.Record) error {
	for _, p := range c.words {
		if err := p.Check(r); err != nil {
			return err
		}
	}
	return nil
}

// HasPlaceholder reports whether word i depends on the record.
func (c *Command) HasPlaceholder(i int) bool { return c.words[i].HasPlaceholder() }

// NamesInput reports whether the program gets the input as an argument. If not, the
// program gets the input on stdin.
func (c *Command) NamesInput() bool { return slices.ContainsFunc(c.words, Pattern.namesInput) }

// HasInputInScript reports whether the input becomes part of a shell script.
func (c *Command) HasInputInScript() bool { return c.script >= 0 && c.words[c.script].namesInput() }

// ScriptIndex returns the index of the word that a shell executes, or -1.
func (c *Command) ScriptIndex() int { return c.script }

// Words returns the command for a record, with all values inserted verbatim.
func (c *Command) Words(r input.Record) []string {
	words := make([]string, len(c.words))
	for i, p := range c.words {
		words[i] = p.Expand(r)
	}
	return words
}

// Values returns the values that the command's placeholders have for a record.
func (c *Command) Values(r input.Record) (values []string) {
	for _, p := range c.words {
		for _, s := range p {
			if s.value != nil {
				values = append(values, s.value(r))
			}
		}
	}
	return values
}

// QuotedWords is like Words, but quotes the values in a shell script. It returns an error
// if a value cannot be made safe at its position.
func (c *Command) QuotedWords(r input.Record) ([]string, error) { return c.quoteWords(r, "''", false) }

// LineWords is like QuotedWords, for a line that names no file. Such a line is code where its placeholder is the first word
// of a command, or the argument of eval.
func (c *Command) LineWords(r input.Record) ([]string, error) { return c.quoteWords(r, "''", true) }

// ReleasedWords is like QuotedWords, but inserts nothing for an empty cell, as releases up to 0.5.0 did.
func (c *Command) ReleasedWords(r input.Record) ([]string, error) { return c.quoteWords(r, "", false) }

func (c *Command) quoteWords(r input.Record, emptyWord string, isLine bool) ([]string, error) {
	words := c.Words(r)
	if c.script < 0 {
		return words, nil
	}

	var q quoter
	for _, s := range c.words[c.script] {
		if isLine && s.position.isEvaluated {
			s.position.isReparsed = false
		}

		if s.value == nil {
			q.script.WriteString(s.text)
		} else if isLine && s.position.isCommand {
			q.script.WriteString(s.value(r))
		} else if s.isEmptyWord(r) {
			q.script.WriteString(emptyWord)
		} else if value := s.value(r); !q.insert(value, s.position, c.dialect) {
			return nil, fmt.Errorf(`%q cannot be quoted safely at its place in the script; pass it as an argument: sh -c '... "$1" ...' sh {}`, value)
		}
	}

	words[c.script] = q.assignments.String() + q.script.String()
	return words, nil
}

// isEmptyWord reports whether s is an empty cell that is a whole unquoted word of a script. A shell would drop it.
func (s segment) isEmptyWord(r input.Record) bool {
	return s.position.startsWord && s.position.endsWord && s.isEmptyCell(r)
}

// HasEmptyWord reports whether QuotedWords inserts an empty cell as an empty word.
func (c *Command) HasEmptyWord(r input.Record) bool {
	return c.script >= 0 && slices.ContainsFunc(c.words[c.script], func(s segment) bool { return s.isEmptyWord(r) })
}

// gnuOnlyPlaceholder matches placeholders of GNU parallel that are plain text here. The first group excludes shell
// variables and repetitions in regular expressions, such as [0-9]{4}, \d{4} and .{4}.
var gnuOnlyPlaceholder = lazyregexp.New(`(^|[^$\])\\.}A-Za-z]|(?:^|[^\\])[A-Za-z]|\$[^{])(\{(?:%|[1-9][0-9]?(?:\.|/|//|/\.)?)\})`)

// Unsupported returns the first text that GNU parallel would replace and this package does
// not, or "" if there is none.
func (c *Command) Unsupported() string {
	for _, p := range c.words {
		for _, s := range p {
			if s.value != nil {
				continue
			}
			if m := gnuOnlyPlaceholder.FindStringSubmatch(s.text); m != nil {
				return m[2]
			}
			isSeparator := s.text == ":::" || s.text == "::::"
			if len(p) == 1 && isSeparator {
				return s.text
			}
		}
	}
	return ""
}
