package template

import (
	"slices"
	"strings"
)

// Path is a part of a command that depends on the record, and may be the name of a file.
type Path struct {
	Pattern
	// IsRedirection is set if a script redirects output to the path.
	IsRedirection bool
	IsGlob        bool // a shell expands its wildcards
	HasVariable   bool // a shell expands its variables or its tilde
}

// Paths returns the words of the command and of its script that have a placeholder, and the values of such
// words as --in={} and -i{}.
func (c *Command) Paths() (paths []Path) {
	add := func(p Path) {
		if i := slices.IndexFunc(paths, func(other Path) bool { return other.text() == p.text() }); i >= 0 {
			paths[i].IsGlob = paths[i].IsGlob || p.IsGlob
			paths[i].HasVariable = paths[i].HasVariable || p.HasVariable
		} else if p.HasPlaceholder() {
			paths = append(paths, p)
		}
	}
	for i, word := range c.words {
		words := []Path{{Pattern: word}}
		if i == c.script { // quotes may enclose a name with blanks, or a whole command
			words = slices.Concat(splitScript(word, true), splitScript(word, false))
		}
		for _, w := range words {
			add(w)
			if value, ok := optionValue(w.Pattern); ok {
				add(Path{Pattern: value, IsGlob: w.IsGlob, HasVariable: w.HasVariable})
			}
		}
	}
	return paths
}

// text returns the word as it was written.
func (p Pattern) text() string {
	var b strings.Builder
	for _, s := range p {
		b.WriteString(s.text)
	}
	return b.String()
}

// MapText returns the word with its literal parts replaced by mapping, or nil if mapping returns "" for one.
func (p Pattern) MapText(mapping func(string) string) Pattern {
	p = slices.Clone(p)
	for i, s := range p {
		if s.value != nil || s.text == "" {
			continue
		}
		if p[i].text = mapping(s.text); p[i].text == "" {
			return nil
		}
	}
	return p
}

// optionValue returns what follows the "=" or the letter of an option.
func optionValue(p Pattern) (Pattern, bool) {
	if len(p) < 2 || p[0].value != nil {
		return nil, false
	}
	start := p[0].text
	_, value, found := strings.Cut(start, "=")
	if !found && len(start) >= 2 && start[0] == '-' && start[1] != '-' {
		value, found = start[2:], true
	}
	return slices.Concat(Pattern{{text: value}}, p[1:]), found
}

// splitScript splits a shell script at blanks and operators, and removes the quotes. Unless obeysQuotes, it
// also splits quoted text.
func splitScript(script Pattern, obeysQuotes bool) (words []Path) {
	var word Path
	var quote rune
	depth := 0 // of parentheses, within which a command is not quoted
	for _, s := range script {
		if s.value != nil {
			word.Pattern = append(word.Pattern, s)
			continue
		}
		for _, c := range s.text {
			isQuote := c == '\'' || c == '"'
			switch c {
			case '(':
				depth++
			case ')':
				depth--
			}
			switch {
			case isQuote && !obeysQuotes:
			case isQuote && quote == 0:
				quote = c
			case c == quote:
				quote = 0
			case quote != 0 || !strings.ContainsRune(" \t\n;&|<>()`", c):
				if obeysQuotes || depth > 0 {
					word.noteExpansion(c, quote)
				}
				word.appendText(string(c))
			case len(word.Pattern) > 0:
				words = append(words, word)
				word = Path{IsRedirection: c == '>'}
			case c != ' ' && c != '\t':
				word.IsRedirection = c == '>'
			}
		}
	}
	return append(words, word)
}

// noteExpansion notes what a shell does with the next character of the word. quote is the open quote, or 0.
func (p *Path) noteExpansion(c, quote rune) {
	switch c {
	case '*', '?', '[':
		p.IsGlob = p.IsGlob || quote == 0
	case '$', '~':
		p.HasVariable = p.HasVariable || quote != '\''
	}
}

func (p *Path) appendText(text string) {
	if last := len(p.Pattern) - 1; last >= 0 && p.Pattern[last].value == nil {
		p.Pattern[last].text += text
		return
	}
	p.Pattern = append(p.Pattern, segment{text: text})
}
