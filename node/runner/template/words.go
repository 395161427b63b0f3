package template

import "strings"

// Word is a word of a simple command, without its quotes.
type Word struct {
	Text          string // has a NUL byte for each placeholder
	IsInScript    bool   // the word is part of a script, so a shell expands it
	IsGlob        bool   // it has a wildcard outside quotes
	IsRedirection bool   // the script redirects output to it
}

// HasHole reports whether a part of Word.Text contains a hole, the NUL byte that marks a placeholder.
func HasHole(text string) bool { return strings.IndexByte(text, placeholderByte) >= 0 }

// withPlaceholderBytes returns the text of a word, with a NUL byte for each placeholder.
func (p Pattern) withPlaceholderBytes() string {
	var text strings.Builder
	for _, s := range p {
		if s.value != nil {
			text.WriteByte(placeholderByte)
		} else {
			text.WriteString(s.text)
		}
	}
	return text.String()
}

// Arguments returns the words of the command other than its script.
func (c *Command) Arguments() (words []Word) {
	for i, p := range c.words {
		if i != c.script {
			words = append(words, Word{Text: p.withPlaceholderBytes()})
		}
	}
	return words
}

// Script returns the text that a shell executes, with a NUL byte for each placeholder, or "".
func (c *Command) Script() string {
	if c.script < 0 {
		return ""
	}
	return c.words[c.script].withPlaceholderBytes()
}

// SimpleCommands returns the commands of the script, if there is one.
func (c *Command) SimpleCommands() [][]Word { return splitCommands(c.Script(), c.dialect) }

// SimpleCommands splits a POSIX shell script into commands, and these into words.
func SimpleCommands(script string) [][]Word { return splitCommands(script, posix) }

func splitCommands(script string, d dialect) (commands [][]Word) {
	for _, command := range scanScript(script, 0, d).allCommands() {
		var words []Word
		for _, w := range command {
			words = append(words, Word{Text: string(w.text), IsInScript: true, IsGlob: w.isGlob(), IsRedirection: w.redirection == ">"})
			if _, deferred, ok := strings.Cut(script[w.start:w.end], `\$(`); ok { // a substitution for a second shell
				commands = append(commands, splitCommands(deferred, d)...)
			}
		}
		commands = append(commands, words)
	}
	return commands
}
