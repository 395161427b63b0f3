package runner

import (
	"fmt"
	"path/filepath"
	"slices"

	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/template"
)

// This file finds a job's other files: the files that it reads besides its main input ("further inputs"), and the results
// that it declares with --out and --return.

// NamedFile is a file name that a job may read.
type NamedFile struct {
	Name          string
	MayBeDir      bool // the name counts as an input even if it is a directory
	IsRedirection bool // the job's script redirects output to this file
	// TouchesResult is set if the name is a declared result or a directory that contains one. Such a file is sent to hosts
	// only if a cell of the input row names it.
	TouchesResult bool
	Pattern       template.Pattern // the pattern that produced the name; nil for a cell
	IsNeeded      bool             // a pattern of --needs matches the name
	IsExpanded    bool             // the name is not a literal word of the command
	IsSeparator   bool             // the entry is not a file; see journal.Expansions
}

// The names of the separators after the first. They are stored.
const (
	lexedSeparator  = "\x00lexed"  // precedes the files that only the lexer finds
	quotedSeparator = "\x00quoted" // precedes the files that are named through a variable inside quotes
)

// namedFiles lists the further inputs of a job: the cells of its row, the words of its command that have a
// placeholder, and the matches of --needs. The files need not exist. Three groups may follow, each after a separator:
// the names that a shell expands those words to, the names that only the lexer finds, and those that a second shell may expand.
func (f *commandFrontend) namedFiles(j *JobSpec) (files []NamedFile) {
	add := func(file NamedFile) {
		if file.Name == "" || file.Name == j.Name {
			return
		}
		if i := slices.IndexFunc(files, func(other NamedFile) bool { return other.Name == file.Name }); i >= 0 {
			files[i].IsNeeded = files[i].IsNeeded || file.IsNeeded
			return
		}
		file.TouchesResult = f.dir.TouchesResult(j, file.Name)
		files = append(files, file)
	}

	for _, cell := range j.Input.Fields {
		add(NamedFile{Name: cell, MayBeDir: true})
	}
	for _, p := range f.paths {
		add(NamedFile{Name: p.Expand(j.Input), IsRedirection: p.IsRedirection, Pattern: p.Pattern})
	}

	for i, p := range f.needs {
		if f.isInputItself(f.cfg.Needs[i]) {
			continue
		}
		matches, _ := filepath.Glob(p.Expand(escapeGlobs(j.Input))) // checkNeeds has validated the pattern
		if len(matches) > 0 {
			f.hasNeedMatched[i].Store(true)
		}
		for _, name := range matches {
			add(NamedFile{Name: name, MayBeDir: true, IsNeeded: true, Pattern: p})
		}
	}

	addGroup := func(separator string, paths []template.Path) {
		if len(paths) > 0 {
			files = append(files, NamedFile{Name: separator, IsSeparator: true})
		}
		for _, p := range paths {
			for _, name := range matchPath(p, j.Input) {
				if !f.dir.TouchesResult(j, trimBackupSuffix(name)) {
					add(NamedFile{Name: name, IsRedirection: p.IsRedirection, Pattern: p.Pattern, IsExpanded: true})
				}
			}
		}
	}
	addGroup("", f.expanded)
	addGroup(lexedSeparator, f.lexed)
	addGroup(quotedSeparator, f.quoted)
	return files
}

// findPaths sets the command's possible file names. Records lack those in f.lexed up to 0.6.0, and those in f.quoted
// up to 0.7.0. They are kept apart, since such records must not be compared on them.
func (f *commandFrontend) findPaths() {
	c := f.command.Parsed
	f.paths, f.expanded = c.Released().Paths(), expandPaths(c.Released())
	known := slices.Concat(literalPaths(c.Released()), f.expanded)
	for _, p := range slices.Concat(literalPaths(c), expandPaths(c)) {
		if !slices.ContainsFunc(known, p.Equal) {
			f.lexed = append(f.lexed, p)
		}
	}
	known = append(known, f.lexed...)
	for _, p := range expandQuotedPaths(c) {
		if !slices.ContainsFunc(known, p.Equal) {
			f.quoted = append(f.quoted, p)
		}
	}
}

// isInputItself reports whether a pattern of --needs is just the placeholder, which declares that there are no further inputs.
func (f *commandFrontend) isInputItself(pattern string) bool {
	return pattern == template.Default || pattern == f.cfg.Placeholder
}

func (f *commandFrontend) warnOfUnmatchedNeeds() {
	for i, pattern := range f.cfg.Needs {
		if f.hasNeedMatched[i].Load() || f.isInputItself(pattern) {
			continue
		}
		warning := fmt.Sprintf("--needs %s matches no file for any job", pattern)
		if f.needs[i].HasBraces() {
			warning += "; --needs expands no braces, so use a wildcard or repeat the flag"
		}
		f.resultWarnings.warnLast(warning)
	}
}

func isLiteral(p template.Path) bool { return !p.HasVariable && !p.IsGlob }

// literalPaths returns the possible file names in a command that a shell does not expand.
func literalPaths(c *template.Command) []template.Path {
	return slices.DeleteFunc(c.Paths(), func(p template.Path) bool { return !isLiteral(p) })
}

// expandPaths returns the possible file names in a command that contain wildcards or shell variables, and those of
// DerivedPaths. It replaces the variables by their values.
func expandPaths(c *template.Command) (expanded []template.Path) {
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

// expandQuotedPaths returns the possible file names in which expandPaths replaces no variables, and replaces them. Such a
// name may be part of a quoted command, as in sh -c "cat $DIR/{}". A wrong guess matters only if that file exists.
func expandQuotedPaths(c *template.Command) (expanded []template.Path) {
	for _, p := range slices.Concat(c.Paths(), c.DerivedPaths()) {
		if p.HasVariable {
			continue
		}
		p.Pattern = p.MapText(expandWord)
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
func (f *commandFrontend) checkNeeds(j *JobSpec) error {
	for i, p := range f.needs {
		err := p.Check(j.Input)
		if err == nil {
			_, err = filepath.Match(p.Expand(escapeGlobs(j.Input)), "")
		}
		if err != nil {
			return fmt.Errorf("--needs %s: %w", f.cfg.Needs[i], err)
		}
	}
	return nil
}

// TouchesResult reports whether a name is a declared result of a job, or a directory that contains one.
func (d Dir) TouchesResult(j *JobSpec, name string) bool {
	if j.Target == nil && len(j.Returns) == 0 {
		return false
	}
	name = d.Relative(name)
	if j.Target != nil {
		target := d.Relative(j.Target.Name)
		if d.spellLike(name, target) == target || output.IsInside(name, target) {
			return true
		}
	}
	return slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool {
		prefix, _ := fileglob.LiteralPrefix(p.Glob)
		return p.Matches(d.spellLike(name, p.Glob)) || output.IsInside(name, filepath.Dir(prefix))
	})
}

// statReturns returns the files that match each pattern of --return.
func statReturns(j *JobSpec) [][]journal.File {
	all := make([][]journal.File, len(j.Returns))
	for i, p := range j.Returns {
		for _, name := range new(fileglob.Finder).Find(".", p) {
			all[i] = append(all[i], journal.File{Name: name, Stamp: journal.Stat(name), Role: journal.Returned})
		}
	}
	return all
}

// hasOtherResult reports whether a job declares a result in addition to its input.
func (d Dir) hasOtherResult(j *JobSpec) bool {
	input := d.Relative(j.Name)
	if j.Target != nil && d.Relative(j.Target.Name) != input {
		return true
	}
	return slices.ContainsFunc(j.Returns, func(p fileglob.Pattern) bool { return !p.Matches(input) })
}

// escapeGlobs returns a record whose values match only themselves in a pattern.
func escapeGlobs(r input.Record) input.Record {
	r.Text, r.Fields = fileglob.Escape(r.Text), slices.Clone(r.Fields)
	for i, field := range r.Fields {
		r.Fields[i] = fileglob.Escape(field)
	}
	return r
}

// HostReturns returns the patterns of the files to copy back from a host without a shared file system.
func (d Dir) HostReturns(j *JobSpec) []fileglob.Pattern {
	if j.Target == nil {
		return j.Returns
	}
	name := d.Relative(j.Target.Name) // the program may write that file itself
	if !filepath.IsLocal(name) {
		return j.Returns
	}
	return append(slices.Clip(j.Returns), fileglob.Pattern{Glob: fileglob.Escape(name), IsOptional: true, FollowsLinks: true})
}
