package runner

import (
	"os"
	"path/filepath"
	"strings"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/template"
)

// makeResultDirs creates the directories that Out and Return name before their first placeholder or
// wildcard, so that a program can write its results itself.
func (s *jobSource) makeResultDirs() {
	syntax := s.command.syntax
	syntax.Markers = append([]string{template.Default}, syntax.Markers...)
	prefix := func(pattern string) string { return syntax.ParsePattern(strings.TrimRight(pattern, "/")).Prefix() }
	if s.cfg.Out != "" {
		makeParent(prefix(s.cfg.Out))
	}
	for _, pattern := range s.cfg.Return {
		literal, _ := fileglob.LiteralPrefix(prefix(pattern))
		if s.cfg.Hosts == nil || filepath.IsLocal(s.dir.Relative(literal)) { // otherwise returnPatterns reports the error
			makeParent(literal)
		}
	}
}

// makeParent creates the directory that ends at the last slash of name, if there is one.
func makeParent(name string) {
	if dir, _ := filepath.Split(name); dir != "" {
		_ = os.MkdirAll(dir, 0o777) // on failure, each job that needs the directory fails and reports why
	}
}
