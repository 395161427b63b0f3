package run

import (
	"fmt"
	"path/filepath"
	"slices"

	"workmanager/node/run/fileglob"
	"workmanager/node/run/input"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/template"
)

// This file finds the files of a job in addition to its input: further inputs, and the results that it declares with
// --out and --return.

// namedFile is a name that a job may read.
type namedFile struct {
	name          string
	mayBeDir      bool // a directory of that name counts too
	isRedirection bool // the job's script writes it
	// touchesResult is set for a name that is or contains a declared result. Hosts get it only if it is a cell.
	touchesResult bool
	pattern       template.Pattern // from which the name derives; nil for a cell
	isExpanded    bool             // the name is not a literal word of the command
}

// namedFiles lists the further inputs of a job: the cells of its row, the words of its command that have a
// placeholder, and the matches of --needs. The files need not exist. If a shell expands such words, an entry
// without a name and then their expansions come last.
func (f *commandFrontend) namedFiles(j *jobSpec) (files []namedFile) {
	add := func(file namedFile) {
		isListed := slices.ContainsFunc(files, func(other namedFile) bool { return other.name == file.name })
		if file.name == "" || file.name == j.name || isListed {
			return
		}
		file.touchesResult = f.dir.touchesResult(j, file.name)
		files = append(files, file)
	}
	for _, cell := range j.Fields {
		add(namedFile{name: cell, mayBeDir: true})
	}
	for _, p := range f.paths {
		add(namedFile{name: p.Expand(j.Record), isRedirection: p.IsRedirection, pattern: p.Pattern})
	}
	for _, p := range f.needs {
		matches, _ := filepath.Glob(p.Expand(escapeGlobs(j.Record))) // expand has checked the pattern
		for _, name := range matches {
			add(namedFile{name: name, mayBeDir: true, pattern: p})
		}
	}
	if len(f.expanded) > 0 {
		files = append(files, namedFile{})
	}
	for _, p := range f.expanded {
		for _, name := range matchPath(p, j.Record) {
			if !f.dir.touchesResult(j, trimSetAside(name)) {
				add(namedFile{name: name, isRedirection: p.IsRedirection, pattern: p.Pattern, isExpanded: true})
			}
		}
	}
	return files
}

// expandPaths returns the paths of a command that are not literal words, with their variables replaced.
func expandPaths(c *template.Command) (expanded []template.Path) {
	isLiteral := func(p template.Path) bool { return !p.HasVariable && !p.IsGlob }
	for _, p := range append(slices.DeleteFunc(c.Paths(), isLiteral), c.DerivedPaths()...) {
		if p.HasVariable {
			p.Pattern = p.MapText(expandWord)
		}
		if p.Pattern != nil {
			expanded = append(expanded, p)
		}
	}
	return expanded
}

// matchPath returns the names that a path stands for.
func matchPath(p template.Path, r input.Record) []string {
	if !p.IsGlob {
		return []string{p.Expand(r)}
	}
	glob := p.Expand(escapeGlobs(r))
	matches, _ := filepath.Glob(glob) // a bad pattern matches nothing
	isHidden := func(name string) bool { return filepath.Base(name)[0] == '.' }
	if isHidden(glob) {
		return matches
	}
	return slices.DeleteFunc(matches, isHidden)
}

// checkNeeds returns an error if a pattern of --needs is invalid for a job.
func (f *commandFrontend) checkNeeds(j *jobSpec) error {
	for i, p := range f.needs {
		err := p.Check(j.Record)
		if err == nil {
			_, err = filepath.Match(p.Expand(escapeGlobs(j.Record)), "")
		}
		if err != nil {
			return fmt.Errorf("--needs %s: %w", f.cfg.Needs[i], err)
		}
	}
	return nil
}

// touchesResult reports whether a name is a declared result of a job, or a directory that contains one.
func (d currentDir) touchesResult(j *jobSpec, name string) bool {
	if j.target == nil && len(j.returns) == 0 {
		return false
	}
	name = d.relative(name)
	if j.target != nil && output.IsInside(name, d.relative(j.target.Name)) {
		return true
	}
	return slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool {
		prefix, _ := fileglob.LiteralPrefix(p.Glob)
		return p.Matches(name) || output.IsInside(name, filepath.Dir(prefix))
	})
}

// statReturns returns the files that match each pattern of --return.
func statReturns(j *jobSpec) [][]journal.File {
	all := make([][]journal.File, len(j.returns))
	for i, p := range j.returns {
		for _, name := range new(fileglob.Finder).Find(".", p) {
			all[i] = append(all[i], journal.File{Name: name, Stamp: journal.Stat(name), Role: journal.Returned})
		}
	}
	return all
}

// HasOtherResult reports whether a job declares a result in addition to its input.
func (d currentDir) hasOtherResult(j *jobSpec) bool {
	input := d.relative(j.name)
	if j.target != nil && d.relative(j.target.Name) != input {
		return true
	}
	return slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool { return !p.Matches(input) })
}
