package runner

import (
	"path/filepath"
	"strings"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
)

// This file canonicalizes the names of files and patterns for the journal of results.

// resolveName returns the name of a file without symbolic links, relative to the current directory if it is inside.
func (d Dir) resolveName(name string) string {
	path := output.Resolve(d.Path, name)
	if rel, err := filepath.Rel(d.Path, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}

// resultName is like resolveName, but does not resolve the last element, since a result may itself be a link.
func (d Dir) resultName(name string) string {
	dir, base := filepath.Split(name)
	if dir == "" {
		return base
	}
	return filepath.Join(d.resolveName(dir), base)
}

// resolvePattern returns a pattern that selects the resultName of each match of p.
func (d Dir) resolvePattern(p fileglob.Pattern) string {
	literal := p.LiteralPath()
	_, isComplete := fileglob.LiteralPrefix(p.Glob)
	switch {
	case literal == ".":
		return p.Glob
	case isComplete && !journal.Stat(literal).IsDir:
		return fileglob.Escape(d.resultName(literal))
	}
	rest := strings.Split(p.Glob, "/")[strings.Count(strings.TrimSuffix(literal, "/"), "/")+1:]
	return filepath.Join(fileglob.Escape(d.resolveName(literal)), filepath.Join(rest...))
}

// mayOverlap reports whether two patterns may select the same file.
func mayOverlap(p, q fileglob.Pattern) bool {
	prefixOf := func(p fileglob.Pattern) string {
		prefix, isComplete := fileglob.LiteralPrefix(p.Glob)
		if isComplete {
			return prefix + "/"
		}
		return prefix
	}
	x, y := prefixOf(p), prefixOf(q)
	return strings.HasPrefix(x, y) || strings.HasPrefix(y, x)
}
