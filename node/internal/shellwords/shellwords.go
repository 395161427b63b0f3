// Package shellwords splits text into words at blanks, with quotes and backslashes. Nothing is expanded.
// It also reports which words need no quotes.
package shellwords

import (
	"errors"
	"strings"
)

// Dialect is a set of quoting rules.
type Dialect int

const (
	// Shell has the rules of sh, without comments.
	Shell Dialect = iota
	// Config has the rules of GNU parallel's configuration files: "#" starts a comment, and outside
	// single quotes a backslash escapes any character.
	Config
)

// Split returns the words of text. After an unterminated quote it returns both the words and an error.
func (d Dialect) Split(text string) (words []string, err error) {
	var word []byte // nil between words
	var quote byte  // 0 outside quotes
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && i+1 < len(text) && d.isEscapable(text[i+1], quote):
			i++
			isContinuation := d == Shell && text[i] == '\n'
			if !isContinuation {
				word = append(word, text[i])
			}
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			word = append(word, c)
		case c == '\'' || c == '"':
			quote = c
			if word == nil {
				word = []byte{}
			}
		case c == '#' && word == nil && d == Config:
			comment, _, _ := strings.Cut(text[i:], "\n")
			i += len(comment)
		case strings.IndexByte(" \t\r\n", c) < 0:
			word = append(word, c)
		case word != nil:
			words = append(words, string(word))
			word = nil
		}
	}

	if word != nil {
		words = append(words, string(word))
	}
	if quote != 0 {
		err = errors.New("unterminated quote")
	}
	return words, err
}

// isEscapable reports whether a backslash escapes c inside the given quote.
func (d Dialect) isEscapable(c, quote byte) bool {
	if quote == '"' && d == Shell {
		return strings.IndexByte("\"\\$`\n", c) >= 0
	}
	return quote != '\''
}
