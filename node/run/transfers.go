package run

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"workmanager/node/link"
	"workmanager/node/run/input"
	"workmanager/node/run/output"
	"workmanager/node/run/template"
)

// This file chooses the files that go to hosts (machines reached by ssh or Slurm) and that come back. A job's target
// is its --out file, and a Frontend is "workmanager parallel". With, Env and Return are the flags of the same names.
// Lists are the files that list the inputs, path is the program, and programs has the program and its scripts.

// transfers is what a run sends to every host, and which files no host may replace.
type transfers struct {
	plan         link.Plan
	names        map[string]bool
	inodes       map[inode]bool
	renameNotice sync.Once
}

type inode struct{ device, number uint64 }

func inodeOf(info fs.FileInfo) inode {
	stat := info.Sys().(*syscall.Stat_t)
	return inode{uint64(stat.Dev), uint64(stat.Ino)}
}

// isProtected reports whether a host must not write a file. existing may be nil.
func (t *transfers) isProtected(name string, existing fs.FileInfo) bool {
	return t.names[name] || existing != nil && t.inodes[inodeOf(existing)]
}

func (t *transfers) protect(name string) {
	_ = link.Walk(name, func(name string, info fs.FileInfo) error { // a missing file is reported where it is needed
		if !info.IsDir() {
			t.names[filepath.Clean(name)], t.inodes[inodeOf(info)] = true, true
		}
		return nil
	})
}

// prepareTransfers finds the variables and files that the jobs need on a host.
func (e *engine) prepareTransfers() error {
	t := &e.transfers
	t.names, t.inodes = map[string]bool{}, map[inode]bool{}
	if e.Frontend != nil {
		t.plan = e.Frontend.HostPlan
	} else if err := e.planTransfers(); err != nil {
		return err
	}
	t.plan.WorkDir = e.workDir
	for _, f := range t.plan.Files {
		t.protect(f.Source)
	}
	for _, name := range slices.Concat(e.With, e.Lists, []string{e.path}, slices.Collect(maps.Keys(e.programs))) {
		t.protect(name)
	}
	return nil
}

// planTransfers selects the files of --with, the scripts, and the files that the command names.
// Hosts must have everything that the command names by an absolute path.
func (e *engine) planTransfers() error {
	plan := &e.transfers.plan
	plan.Sharing = e.Sharing
	for _, name := range e.Env {
		value, ok := os.LookupEnv(name)
		if !ok {
			return fmt.Errorf("--env %s: the variable is not set", name)
		}
		plan.Env = append(plan.Env, name+"="+value)
	}
	add := func(name string) {
		if name = e.relative(name); !slices.ContainsFunc(plan.Files, func(f link.File) bool { return output.IsInside(f.Name, name) }) {
			plan.Files = append(plan.Files, link.File{Source: name, Name: name})
		}
	}
	for _, name := range e.With {
		if err := checkLocal(e.relative(name)); err != nil && e.Sharing == link.NotShared {
			return fmt.Errorf("--with: %w, so hosts cannot have it under that name; link it into this directory, or use --shared-fs", err)
		}
		add(name)
	}
	for i, word := range slices.Concat(e.Command, slices.Sorted(maps.Keys(e.programs))) {
		_, isScript := e.programs[word]
		info, err := os.Stat(word)
		switch {
		case i < len(e.Command) && e.command.HasPlaceholder(i) || filepath.IsAbs(word) || word == e.Command[0] && !strings.Contains(word, "/"):
		case i == 0 && (err != nil || !filepath.IsLocal(word)) && e.Sharing == link.NotShared:
			return fmt.Errorf("cannot send the program to hosts: %w; give a path inside this directory, or its absolute path on the hosts", cmp.Or(err, checkLocal(word)))
		case err == nil && info.Mode().IsRegular() && filepath.IsLocal(word) && (isScript || !slices.Contains(e.Return, word) && word != e.Out):
			add(word)
		}
	}
	return nil
}

// relative returns a name relative to the current directory if it is inside, and otherwise the clean name.
func (p *plan) relative(name string) string {
	if filepath.IsLocal(name) {
		return filepath.Clean(name)
	}
	logical, _ := os.Getwd() // may have symbolic links, unlike workDir
	for _, dir := range []string{p.workDir, logical} {
		if rel, err := filepath.Rel(dir, p.absolute(name)); err == nil && filepath.IsLocal(rel) {
			return rel
		}
	}
	return filepath.Clean(name)
}

func (p *plan) absolute(name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(p.workDir, name)
}

// returnPatterns expands Config.Return for a record. Wildcards in the record's values are literal.
func (p *plan) returnPatterns(r input.Record) (patterns []link.Pattern, _ error) {
	name := r.Name()
	r.Text, r.Fields = link.EscapeGlob(r.Text), slices.Clone(r.Fields)
	for i, field := range r.Fields {
		r.Fields[i] = link.EscapeGlob(field)
	}
	for i, pattern := range p.returns {
		if err := pattern.Check(r); err != nil {
			return nil, fmt.Errorf("--return %s: %w", p.Return[i], err)
		}
		glob := p.relative(pattern.Expand(r))
		if _, err := path.Match(glob, ""); err != nil {
			return nil, fmt.Errorf("--return %s: %w; write a literal [ as \\[", p.Return[i], err)
		}
		if !filepath.IsLocal(glob) || glob == "." {
			return nil, fmt.Errorf("--return %s gives %q for %q, which is not below the current directory; {/} and {/.} leave out the input's directory", p.Return[i], glob, name)
		}
		patterns = append(patterns, link.Pattern{Glob: glob})
	}
	return patterns, nil
}

func (p *plan) parseReturns() {
	syntax := p.syntax
	syntax.Markers = append([]string{template.Default}, syntax.Markers...)
	for _, text := range p.Return {
		p.returns = append(p.returns, syntax.ParsePattern(text))
	}
}

// describeRemote completes the launch of a job on a host.
func (e *engine) describeRemote(j *job, host *link.Host, l *Launch) (err error) {
	l.Path, l.Remote.Return = e.Command[0], j.returns
	if host.IsShared { // the host sees the run's directory under the same path
		l.Remote.Dir, l.Remote.ReturnsInPlace = e.workDir, true
		return nil
	}
	if j.target != nil { // the program may write that file itself
		if name := e.relative(j.target.Name); filepath.IsLocal(name) {
			l.Remote.Return = append(slices.Clip(j.returns), link.Pattern{Glob: link.EscapeGlob(name), IsOptional: true})
		}
	}
	for _, p := range l.Remote.Return { // a program may rely on a directory for its results
		prefix, _ := link.LiteralPrefix(p.Glob)
		for dir := path.Dir(prefix); dir != "."; dir = path.Dir(dir) {
			if info, err := os.Stat(dir); err == nil && info.IsDir() {
				l.Remote.MakeDirs = append(l.Remote.MakeDirs, dir)
				break
			}
		}
	}
	if !e.isInputInArgs {
		return nil
	}
	if !j.IsFile { // a line is text, unless it names a file here
		for _, name := range j.Fields {
			if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() && filepath.IsLocal(name) {
				l.Files = append(l.Files, link.File{Source: name, Name: filepath.Clean(name)})
			}
		}
		return nil
	}
	name := e.relative(j.name)
	if !filepath.IsLocal(name) {
		name = strings.TrimPrefix(e.absolute(name), "/")
	}
	if l.Files = []link.File{{Source: j.name, Name: name}}; filepath.IsLocal(j.name) {
		return nil
	}
	e.transfers.renameNotice.Do(func() {
		e.Observer.Notice(fmt.Sprintf("on hosts, inputs have relative names: %s is %s", j.name, name))
	})
	if strings.HasPrefix(name, "-") {
		name = "./" + name
	}
	renamed := input.Record{N: j.N, Seq: j.Seq, Fields: []string{name}, IsFile: true}
	if l.Args = e.command.Words(renamed); j.isQuoted {
		l.Args, err = e.command.QuotedWords(renamed)
	}
	return err
}

// slotVariable returns the variable that tells a program its number, from 1, among a machine's concurrent programs.
func slotVariable(s *slot) string { return SlotVariable + "=" + strconv.Itoa(s.index+1) }
