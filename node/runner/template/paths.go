package template

import (
	"slices"
	"strings"

	"workmanager/jobs/lib/lazyregexp"
)

// Path is a part of a command that depends on the record, and may be the name of a file.
type Path struct {
	Pattern
	// IsRedirection is set if a script redirects output to the path.
	IsRedirection bool
	IsGlob        bool // a shell expands its wildcards
	HasVariable   bool // a shell expands its variables or its tilde
}

// Equal reports whether two paths name the same files, once their variables are replaced.
func (p Path) Equal(other Path) bool { return p.text() == other.text() && p.IsGlob == other.IsGlob }

// Released returns a copy of the command whose Paths and DerivedPaths split a script without the lexer. A record
// stored up to 0.6.0 has only these files.
func (c *Command) Released() *Command {
	released := *c
	released.isReleased = true
	return &released
}

// scriptPaths returns the words of the script.
func (c *Command) scriptPaths() (paths []Path) {
	script := c.words[c.script]
	if c.isReleased {
		return splitScript(script, true)
	}

	text, placeholders := c.Script(), script.placeholders()
	for _, w := range slices.Concat(scanScript(text, 0, c.dialect).allCommands()...) {
		p := Path{IsRedirection: w.redirection == ">", IsGlob: w.isGlob()}
		p.HasVariable = len(w.parameters) > 0 || slices.Contains(w.unquoted, '~')
		for i, literal := range strings.Split(string(w.text), hole) {
			if i > 0 {
				p.Pattern = append(p.Pattern, placeholders[strings.Count(text[:w.holes[i-1]], hole)])
			}
			if literal != "" {
				p.appendText(literal)
			}
		}
		paths = append(paths, p)
	}

	return paths
}

// Paths returns the words of the command and of its script that have a placeholder. For an option such as --in={} or
// -i{}, it also returns the option's value.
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
		// Quotes may enclose a name with blanks, or a whole command, so split the script both ways.
		if i == c.script {
			words = slices.Concat(c.scriptPaths(), splitScript(word, false))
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

// DerivedPaths returns the possible file names that Paths does not:
//   - the parts of an argument, as in open("{}.txt") and {}.a,{}.b
//   - the alternatives in braces, as in {}.{bam,bai}
//   - the words of the script, relative to each directory that it enters with cd or pushd
func (c *Command) DerivedPaths() []Path {
	var paths, dirs []Path
	for i, word := range c.words {
		words := []Path{{Pattern: word}}
		if i == c.script {
			words = c.scriptPaths()
		}

		followsCd := false
		for _, w := range words {
			names := possibleNames(w)
			paths = append(paths, names...)
			for _, dir := range dirs {
				for _, name := range names {
					paths = append(paths, name.prependDir(dir))
				}
			}

			if strings.HasPrefix(w.text(), "-") {
				continue
			}
			if followsCd && len(dirs) > 0 { // the script may or may not have left the last directory
				dirs = append(dirs, w, w.prependDir(dirs[len(dirs)-1]))
			} else if followsCd {
				dirs = append(dirs, w)
			}
			followsCd = w.text() == "cd" || w.text() == "pushd"
		}
	}

	isSeen := map[string]bool{}
	for _, p := range c.Paths() {
		isSeen[p.text()] = true
	}
	return slices.DeleteFunc(paths, func(p Path) bool {
		wasSeen := isSeen[p.text()]
		isSeen[p.text()] = true
		return wasSeen || !p.HasPlaceholder()
	})
}

// possibleNames returns the brace expansions of a word, and those parts of each that may be file names.
func possibleNames(word Path) (names []Path) {
	for _, p := range expandBraces(word) {
		names = append(names, p)
		if p.IsRedirection {
			continue
		}
		if value, ok := optionValue(p.Pattern); ok {
			p.Pattern = value
			names = append(names, p)
		}
		for _, part := range splitScript(p.MapText(listSeparators.Replace), false) {
			part.HasVariable = p.HasVariable
			names = append(names, part)
		}
	}
	return names
}

var (
	// listSeparators replaces with blanks the characters that may separate file names within an argument.
	listSeparators = strings.NewReplacer(",", " ", "=", " ", ":", " ", "@", " ")
	braceList      = lazyregexp.New(`\{[^{}]*,[^{}]*\}`)
	braceSequence  = lazyregexp.New(`\{[^{}]+\.\.[^{}]+\}`)
)

// HasBraces reports whether the word has a list or a sequence that a shell would expand, such as {a,b} or {1..3}.
func (p Pattern) HasBraces() bool {
	text := p.withPlaceholderBytes()
	return braceList.MatchString(text) || braceSequence.MatchString(text)
}

// maxAlternatives bounds the names that expandBraces returns for a word.
const maxAlternatives = 64

// expandBraces returns a word for each alternative of a word such as {}.{bam,bai}.
func expandBraces(p Path) (paths []Path) {
	for i, s := range p.Pattern {
		at := braceList.Compiled().FindStringIndex(s.text)
		if s.value != nil || at == nil {
			continue
		}

		for choice := range strings.SplitSeq(s.text[at[0]+1:at[1]-1], ",") {
			p.Pattern = slices.Clone(p.Pattern)
			p.Pattern[i].text = s.text[:at[0]] + choice + s.text[at[1]:]
			paths = append(paths, expandBraces(p)...)
			if len(paths) >= maxAlternatives {
				return paths[:maxAlternatives]
			}
		}
		return paths
	}

	return []Path{p}
}

// prependDir returns the path that p names once a script has entered dir.
func (p Path) prependDir(dir Path) Path {
	p.Pattern = slices.Concat(dir.Pattern, Pattern{{text: "/"}}, p.Pattern)
	p.IsGlob = p.IsGlob || dir.IsGlob
	p.HasVariable = p.HasVariable || dir.HasVariable
	return p
}

// text returns the word as it was written.
func (p Pattern) text() string {
	var b strings.Builder
	for _, s := range p {
		b.WriteString(s.text)
	}
	return b.String()
}

// MapText returns the word with the function mapping applied to each literal part, or nil if that returns "" for a part.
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

// splitScript splits text at blanks and shell operators, also inside quotes, and removes the quotes. With respectsQuotes it
// keeps quoted text together, which only Released needs. It knows no comments or escapes, and must not learn them: it
// determines which files the records stored up to 0.6.0 have.
func splitScript(script Pattern, respectsQuotes bool) (words []Path) {
	var word Path
	var quote rune
	// depth is the nesting of parentheses. Without respectsQuotes, wildcards and variables are noted only inside
	// parentheses: the command in "$(ls *.txt)" is not quoted, although quotes surround it.
	depth := 0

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
			case isQuote && !respectsQuotes:
			case isQuote && quote == 0:
				quote = c
			case c == quote:
				quote = 0
			case quote != 0 || !strings.ContainsRune(" \t\n;&|<>()`", c):
				if respectsQuotes || depth > 0 {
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
