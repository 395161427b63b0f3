package run

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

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
		file.touchesResult = f.touchesResult(j, file.name)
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
			if !f.touchesResult(j, trimSetAside(name)) {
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
			return fmt.Errorf("--needs %s: %w", f.Needs[i], err)
		}
	}
	return nil
}

// touchesResult reports whether a name is a declared result of a job, or a directory that contains one.
func (s *setup) touchesResult(j *jobSpec, name string) bool {
	if j.target == nil && len(j.returns) == 0 {
		return false
	}
	name = s.relative(name)
	if j.target != nil && output.IsInside(name, s.relative(j.target.Name)) {
		return true
	}
	return slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool {
		prefix, _ := fileglob.LiteralPrefix(p.Glob)
		return p.Matches(name) || output.IsInside(name, filepath.Dir(prefix))
	})
}

// statFiles returns the further inputs of a job that exist. input is the state of the input itself.
func (s *setup) statFiles(j *jobSpec, input journal.Stamp) (files []journal.File) {
	files = s.statLinks(j, j.name, input)
	for _, f := range s.front.namedFiles(j) {
		if f.name == "" {
			files = append(files, journal.File{Role: journal.Expansions})
			continue
		}
		if f.touchesResult {
			continue
		}
		stamp := journal.Stat(f.name)
		if stamp.IsDir && f.mayBeDir {
			stamp = s.statDirectory(f.name)
		}
		isIgnoredDir := stamp.IsDir && !f.mayBeDir
		if !stamp.Exists() || stamp.Size < 0 || isIgnoredDir {
			continue
		}
		file := journal.File{Name: f.name, Stamp: stamp}
		if f.isRedirection {
			file.Role = journal.Written
		}
		files = append(files, file)
		files = append(files, s.statLinks(j, f.name, stamp)...)
	}
	return files
}

// statLinks returns the targets of the symbolic links below a directory, whose own stamp covers only the links.
func (s *setup) statLinks(j *jobSpec, dir string, stamp journal.Stamp) (links []journal.File) {
	if !stamp.IsDir || stamp.Size < 0 {
		return nil
	}
	seen := 0
	_ = filepath.WalkDir(dir+"/", func(name string, d os.DirEntry, err error) error { // a program cannot read the rest either
		seen++
		if seen > journal.MaxTreeEntries {
			return filepath.SkipAll
		}
		if err != nil || d.Type() != os.ModeSymlink || s.touchesResult(j, name) {
			return nil
		}
		target := journal.Stat(name)
		if target.IsDir {
			target = s.statDirectory(name)
		}
		if target.Exists() && target.Size >= 0 {
			links = append(links, journal.File{Name: name, Stamp: target})
		}
		return nil
	})
	return links
}

// stampFiles is statFiles with what an earlier record knows about the unchanged files: their role and their
// hash. Under --key, the other inputs are hashed.
func (s *setup) stampFiles(j *jobSpec, input journal.Stamp, known []journal.File) []journal.File {
	files := s.statFiles(j, input)
	for i, f := range files {
		was := journal.FindFile(known, f.Name)
		switch {
		case was != nil && was.Stamp.HasSameMetadata(f.Stamp):
			files[i] = *was
		case s.Key != "" && f.Role == journal.Read:
			files[i].Stamp.Sum = s.sums.get(f)
		}
	}
	return files
}

// sumCache hashes each version of a file once, since many jobs may name the same file.
type sumCache struct{ sums sync.Map }

// get returns the hash of a file, or "" if the file is unreadable.
func (c *sumCache) get(f journal.File) string {
	sum, _ := c.sums.LoadOrStore(f, sync.OnceValue(func() string {
		sum, err := journal.Sum(f.Name)
		if err != nil {
			return ""
		}
		return sum
	}))
	return sum.(func() string)()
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
func (s *setup) hasOtherResult(j *jobSpec) bool {
	input := s.relative(j.name)
	if j.target != nil && s.relative(j.target.Name) != input {
		return true
	}
	return slices.ContainsFunc(j.returns, func(p fileglob.Pattern) bool { return !p.Matches(input) })
}
