// Package lazyregexp provides regular expressions for package variables that are compiled on first
// use, so that a command pays only for those it needs.
package lazyregexp

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

// Regexp is a regexp.Regexp that is compiled on first use. The methods are those of regexp.Regexp.
type Regexp struct {
	pattern  string
	once     sync.Once
	compiled *regexp.Regexp
}

var isTest = len(os.Args) > 0 && strings.HasSuffix(os.Args[0], ".test")

// New returns a Regexp for a constant pattern. In a test binary, New panics if the pattern is invalid.
func New(pattern string) *Regexp {
	r := &Regexp{pattern: pattern}
	if isTest {
		r.Compiled()
	}
	return r
}

// Compiled returns the compiled expression.
func (r *Regexp) Compiled() *regexp.Regexp {
	r.once.Do(func() { r.compiled = regexp.MustCompile(r.pattern) })
	return r.compiled
}

func (r *Regexp) Match(b []byte) bool { return r.Compiled().Match(b) }

func (r *Regexp) MatchString(s string) bool { return r.Compiled().MatchString(s) }

func (r *Regexp) FindString(s string) string { return r.Compiled().FindString(s) }

func (r *Regexp) FindSubmatch(b []byte) [][]byte { return r.Compiled().FindSubmatch(b) }

func (r *Regexp) FindStringSubmatch(s string) []string { return r.Compiled().FindStringSubmatch(s) }

func (r *Regexp) ReplaceAllString(s, repl string) string {
	return r.Compiled().ReplaceAllString(s, repl)
}
