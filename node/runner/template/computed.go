package template

import (
	"cmp"
	"slices"
	"strings"
)

// This file finds the words whose text a script computes when it runs, such as "$1.idx". Such a word may refer to a
// file whose name cannot be determined from the command line.

// ComputedWord returns the first word of an inline POSIX script that joins other text with a positional parameter,
// a variable that the script assigns, or a command substitution. It returns "" if there is none. Assignments, the
// arguments of echo and printf, and the targets of output redirections do not count. Nor does text in single quotes or
// in a here-document, apart from the commands that the here-document substitutes.
//
// A word with a placeholder probably names a file, so it also counts for any other expansion that DerivedPaths does not
// perform. Without a placeholder, such a word is rarely an input: -Xmx${MEM:-4}g, chr{1..22}, cd "$(mktemp -d)".
//
// returns has the patterns of --return. The word ${1%.*}SUFFIX does not count if it is the script's spelling of one of them.
func (c *Command) ComputedWord(returns []Pattern) string {
	if c.script < 0 || c.dialect != posix {
		return ""
	}
	s := scanScript(c.Script(), 0, posix)
	words := slices.Concat(s.commands...)
	slices.SortStableFunc(words, func(a, b scriptWord) int { return cmp.Compare(a.end, b.end) })
	isFirstParameterInput := c.passesInputFirst() && !s.mayRebindParameters()
	for _, w := range words {
		isResult := isFirstParameterInput && w.spellsResult(returns)
		if w.mayNameInput() && !isResult && s.isComputedName(&w) {
			return c.words[c.script].slice(w.start, w.end)
		}
	}
	return ""
}

// slice returns a part of the word as it was written. start and end are offsets into p.withPlaceholderBytes().
func (p Pattern) slice(start, end int) string {
	text := p.withPlaceholderBytes()
	skipped := strings.Count(text[:start], hole)
	text = text[start:end]
	for _, s := range p.placeholders()[skipped:] {
		text = strings.Replace(text, hole, s.text, 1)
	}
	return text
}

// mayNameInput reports whether the word may name a file that its command reads.
func (w *scriptWord) mayNameInput() bool {
	if w.redirection != "" {
		return w.redirection == "<"
	}
	return !w.isAssignment && w.command != "echo" && w.command != "printf"
}

// isComputedName reports whether only the running script knows which file a word names.
func (s *wordScanner) isComputedName(w *scriptWord) bool {
	isComputed := w.hasSubstitution || slices.ContainsFunc(w.parameters, s.isSetByScript)
	isJoined := isComputed && w.parts > 1
	isDirectory := w.command == "cd" || w.command == "pushd"
	isComputedDirectory := isDirectory && isComputed
	isUnresolved := isComputedDirectory || w.hasUnresolvedExpansion()
	isUnresolvedJobFile := isUnresolved && HasHole(s.text[w.start:w.end])
	return isJoined || isUnresolvedJobFile
}

// hasUnresolvedExpansion reports whether the word has an operator, **, or a sequence such as {1..3}.
func (w *scriptWord) hasUnresolvedExpansion() bool {
	pattern := string(w.unquoted)
	return w.hasOperator || strings.Contains(pattern, "**") || braceSequence.MatchString(pattern)
}

// isSetByScript reports whether a parameter is positional, or a variable that the script assigns.
func (s *wordScanner) isSetByScript(name string) bool {
	if name == "" {
		return false
	}
	if strings.ContainsAny(name[:1], "0123456789@*") {
		return true
	}
	_, assigned := Variables(s.text, Shell, func(other string) bool { return other == name })
	return len(assigned) > 0
}

// spellsResult reports whether the word is ${1%.*}SUFFIX, where SUFFIX is literal and one of returns is {.}SUFFIX.
func (w *scriptWord) spellsResult(returns []Pattern) bool {
	suffix, ok := strings.CutPrefix(string(w.text), "${1%.*}")
	if !ok || len(w.parameters) != 1 || strings.ContainsAny(suffix, "$`{") {
		return false
	}
	return slices.ContainsFunc(returns, func(p Pattern) bool { return p.text() == "{.}"+suffix })
}

// passesInputFirst reports whether the script's $1 is the whole input when the script begins.
func (c *Command) passesInputFirst() bool {
	first := c.script + 2 // $0 follows the script
	return first < len(c.words) && slices.Contains(c.markers, c.words[first].text())
}

// mayRebindParameters reports whether $1 may get another value in the script: by shift or set, or in a function.
func (s *wordScanner) mayRebindParameters() bool {
	for _, words := range s.commands {
		previous := ""
		for _, w := range words {
			text := string(w.text)
			isOption := text != "--" && strings.IndexAny(text, "-+") == 0
			isOptionValue := strings.HasSuffix(previous, "o") // as in "set -euo pipefail"
			isParameter := w.command == "set" && text != "set" && !isOption && !isOptionValue
			if isParameter || w.command == "shift" || w.command == "function" {
				return true
			}
			previous = text
		}
	}
	return s.hasFunction
}
