package template

import (
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/input"
)

// This file finds the empty cells that quoting cannot preserve.

// DroppedCell returns the first placeholder whose empty cell a second shell drops, as behind ssh or eval, or "".
func (c *Command) DroppedCell(r input.Record) string {
	for _, p := range c.words {
		for _, s := range p {
			if s.position.isReparsedWord && s.isEmptyCell(r) {
				return s.text
			}
		}
	}
	return ""
}

// MissingName returns the first placeholder whose empty cell leaves an element of a path without a name, as in "o/.txt"
// and "o//a.txt", or "".
func (p Pattern) MissingName(r input.Record) string {
	for i, s := range p {
		if !s.isEmptyCell(r) {
			continue
		}
		isFirstInElement := Base(p[:i].Expand(r)) == ""
		after := p[i+1:].Expand(r)
		isLastInName := after == "" || strings.ContainsAny(after[:1], "./")
		if isFirstInElement && isLastInName {
			return s.text
		}
	}
	return ""
}

func (s segment) isEmptyCell(r input.Record) bool { return s.column > 0 && s.value(r) == "" }

// markReparsedWords sets position.isReparsedWord in the arguments of an ssh that no shell of this machine starts.
func markReparsedWords(args []Pattern) {
	for _, arg := range args {
		text := arg.withPlaceholderBytes()
		n := 0
		for i, s := range arg {
			if s.value != nil {
				arg[i].position.isReparsedWord = isWholeWord(text, n)
				n++
			}
		}
	}
}

var evaluatingCommand = lazyregexp.New(evaluatingPrefix)

// isReparsedWord reports whether a second shell reads the current placeholder as a whole unquoted word.
func (l *lexer) isReparsedWord() bool {
	var f frame // the innermost command
	for _, outer := range l.stack {
		if outer.quoting == unquoted {
			f = outer
		}
	}
	before := strings.TrimSpace(l.text[f.command:f.word])
	if strings.HasSuffix(before, "<") || strings.HasSuffix(before, ">") { // the first shell redirects
		return false
	}
	scanned := slices.Concat(scanScript(l.text, 0, l.dialect).commands...)
	i := slices.IndexFunc(scanned, func(w scriptWord) bool { return slices.Contains(w.holes, l.at) })
	if i < 0 { // the placeholder is in arithmetic or a here-document
		return false
	}
	word := string(scanned[i].text)
	words := append(strings.Fields(before), word)
	script, _ := findScript(words)
	if script != len(words)-1 && !evaluatingCommand.MatchString(before+" ") {
		return false
	}
	return isWholeWord(word, slices.Index(scanned[i].holes, l.at))
}

// isWholeWord reports whether placeholder n of a script, counted from 0, is a whole unquoted word.
func isWholeWord(script string, n int) bool {
	l := lexer{text: script, stack: []frame{{}}, placeholderPositions: map[int]position{}}
	l.run()
	for offset := range len(script) {
		if script[offset] != placeholderByte {
			continue
		}
		if n == 0 {
			p := l.placeholderPositions[offset]
			return p.startsWord && p.endsWord
		}
		n--
	}
	return false
}
