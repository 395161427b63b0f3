package run

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"workmanager/node/link"
	"workmanager/node/run/template"
)

// makeResultDirs creates the directories that Out and Return name before their first placeholder or
// wildcard, so that a program can write its results itself.
func (s *setup) makeResultDirs() error {
	syntax := s.syntax
	syntax.Markers = append([]string{template.Default}, syntax.Markers...)
	prefix := func(pattern string) string { return syntax.ParsePattern(strings.TrimRight(pattern, "/")).Prefix() }
	if s.Out != "" {
		if err := makeParent(prefix(s.Out)); err != nil {
			return fmt.Errorf("--out %s: %w", s.Out, err)
		}
	}
	for _, pattern := range s.Return {
		literal, _ := link.LiteralPrefix(prefix(pattern))
		if !filepath.IsLocal(s.relative(literal)) { // returnPatterns reports the error
			continue
		}
		if err := makeParent(literal); err != nil {
			return fmt.Errorf("--return %s: %w", pattern, err)
		}
	}
	return nil
}

// makeParent creates the directory that ends at the last slash of name, if there is one.
func makeParent(name string) error {
	dir, _ := filepath.Split(name)
	if dir == "" {
		return nil
	}
	return os.MkdirAll(dir, 0o777)
}
