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
	"strings"
	"syscall"

	"workmanager/jobs/joberr"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/hosts/link"
	"workmanager/node/run/input"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// This file chooses the files that go to hosts and that come back.

// transfers is what a run sends to every host, and which files no host may replace.
type transfers struct {
	plan   link.Plan
	names  map[string]bool
	inodes map[inode]bool
}

type inode struct{ device, number uint64 }

func inodeOf(info fs.FileInfo) inode {
	stat := info.Sys().(*syscall.Stat_t)
	return inode{uint64(stat.Dev), uint64(stat.Ino)}
}

// isProtected reports whether a host must not write a file. existing may be nil.
func (t *transfers) isProtected(name string, existing fs.FileInfo) bool {
	if t.names[name] {
		return true
	}
	return existing != nil && t.inodes[inodeOf(existing)]
}

func (t *transfers) protect(name string, except map[string]bool) {
	_ = link.Walk(name, func(name string, info fs.FileInfo) error { // a missing file is reported where it is needed
		if !info.IsDir() && !except[filepath.Clean(name)] {
			t.names[filepath.Clean(name)], t.inodes[inodeOf(info)] = true, true
		}
		return nil
	})
}

// newTransfers finds the variables and files that the jobs need on a host.
func newTransfers(s *setup) (*transfers, error) {
	plan, err := s.front.hostPlan()
	if err != nil {
		return nil, err
	}
	plan.WorkDir = s.dir.path
	t := &transfers{plan: plan, names: map[string]bool{}, inodes: map[inode]bool{}}
	for _, f := range plan.Files {
		t.protect(f.Source, f.Except)
	}
	for _, name := range s.cfg.With {
		t.protect(s.dir.relative(name), s.leftOut)
	}
	for _, name := range slices.Concat(s.cfg.Lists, s.protected, slices.Collect(maps.Keys(s.version.programs))) {
		t.protect(name, nil)
	}
	return t, nil
}

// sentNames returns the files and directories that every host has.
func (t *transfers) sentNames() (names []string) {
	for _, f := range t.plan.Files {
		names = append(names, f.Name)
	}
	return names
}

// hostPlan selects the files of --with, the scripts, and the files that the command names.
// Hosts must have everything that the command names by an absolute path.
func (f *commandFrontend) hostPlan() (link.Plan, error) {
	plan := link.Plan{Setup: link.Setup{Threads: f.cfg.Threads, WorkRoot: f.cfg.HostDir}, Sharing: f.cfg.Sharing}
	env, err := lookUpEnv(f.cfg.Env)
	if err != nil {
		return plan, err
	}
	for _, name := range f.cfg.Env {
		plan.Env = append(plan.Env, name+"="+env[name])
	}
	add := func(name string) {
		name = f.dir.relative(name)
		if !slices.ContainsFunc(plan.Files, func(sent link.File) bool { return output.IsInside(sent.Name, name) }) {
			plan.Files = append(plan.Files, link.File{Source: name, Name: name, Except: f.leftOut, OnOmit: f.warnOmitted})
		}
	}
	for _, name := range f.cfg.With {
		if err := checkLocal(f.dir.relative(name)); err != nil && f.cfg.Sharing == link.NotShared {
			return plan, fmt.Errorf("--with: %w, so hosts cannot have it under that name; link it into this directory, or use --shared-fs", err)
		}
		add(name)
	}
	if err := f.checkSendable(f.cfg.Command[0]); err != nil {
		return plan, err
	}
	for i, word := range f.cfg.Command {
		if !f.command.parsed.HasPlaceholder(i) && f.isSent(word) {
			add(word)
		}
	}
	for _, script := range slices.Sorted(maps.Keys(f.version.programs)) {
		if f.isSent(script) {
			add(script)
		}
	}
	return plan, nil
}

// checkSendable returns an error if hosts need a copy of the program, and cannot get one.
func (f *commandFrontend) checkSendable(program string) error {
	if f.cfg.Sharing != link.NotShared || filepath.IsAbs(program) || !strings.Contains(program, "/") {
		return nil
	}
	_, err := os.Stat(program)
	if err := cmp.Or(err, checkLocal(program)); err != nil {
		return fmt.Errorf("cannot send the program to hosts: %w; give a path inside this directory, or its absolute path on the hosts", err)
	}
	return nil
}

// isSent reports whether a word of the command names a file that hosts get a copy of.
func (f *commandFrontend) isSent(word string) bool {
	isOnPath := word == f.cfg.Command[0] && !strings.Contains(word, "/")
	if info, err := os.Stat(word); err != nil || !info.Mode().IsRegular() || !filepath.IsLocal(word) || isOnPath {
		return false
	}
	_, isScript := f.version.programs[word]
	isResult := slices.Contains(f.cfg.Return, word) || word == f.cfg.Out
	return isScript || !isResult
}

func checkLocal(name string) error {
	if !filepath.IsLocal(name) {
		return fmt.Errorf("%q is not a relative path inside the current directory", name)
	}
	return nil
}

// returnPatterns expands Config.Return for a record. Wildcards in the record's values are literal.
func (f *commandFrontend) returnPatterns(r input.Record) (patterns []fileglob.Pattern, _ error) {
	if len(f.returns) == 0 {
		return nil, nil
	}
	name := r.Name()
	r = escapeGlobs(r)
	for i, pattern := range f.returns {
		if err := pattern.Check(r); err != nil {
			return nil, fmt.Errorf("--return %s: %w", f.cfg.Return[i], err)
		}
		glob := f.dir.relative(pattern.Expand(r))
		if _, err := path.Match(glob, ""); err != nil {
			return nil, fmt.Errorf("--return %s: %w; write a literal [ as \\[", f.cfg.Return[i], err)
		}
		if !filepath.IsLocal(glob) || glob == "." {
			return nil, fmt.Errorf("--return %s gives %q for %q, which is not below the current directory; {/} and {/.} leave out the input's directory", f.cfg.Return[i], glob, name)
		}
		patterns = append(patterns, fileglob.Pattern{Glob: glob, FollowsLinks: true})
	}
	return patterns, nil
}

// escapeGlobs returns a record whose values match only themselves in a pattern.
func escapeGlobs(r input.Record) input.Record {
	r.Text, r.Fields = fileglob.Escape(r.Text), slices.Clone(r.Fields)
	for i, field := range r.Fields {
		r.Fields[i] = fileglob.Escape(field)
	}
	return r
}

// hostReturns returns the patterns of a job on a host that has its own files.
func (d currentDir) hostReturns(j *jobSpec) []fileglob.Pattern {
	if j.target == nil {
		return j.returns
	}
	name := d.relative(j.target.Name) // the program may write that file itself
	if !filepath.IsLocal(name) {
		return j.returns
	}
	return append(slices.Clip(j.returns), fileglob.Pattern{Glob: fileglob.Escape(name), IsOptional: true, FollowsLinks: true})
}

// describeRemote completes the launch of a job on a host.
func (f *commandFrontend) describeRemote(j *jobSpec, host *link.Host, l *Launch) error {
	l.Path, l.Remote.Return = f.cfg.Command[0], j.returns
	inputs := f.existingInputs(j)
	if host.IsShared { // the host sees the run's directory under the same path
		l.Remote.Dir, l.Remote.ReturnsInPlace = f.dir.path, true
		for _, in := range inputs {
			if filepath.IsAbs(in.name) && !in.isExpanded {
				l.Remote.Require = append(l.Remote.Require, in.name)
			}
		}
		return nil
	}
	l.Remote.Return, l.Remote.Receiver = f.dir.hostReturns(j), j.receiver
	l.Remote.ReturnsOnFailure = len(j.returns) > 0
	for _, p := range l.Remote.Return {
		if dir := resultDir(p); dir != "." {
			l.Remote.MakeDirs = append(l.Remote.MakeDirs, dir)
		}
	}
	return f.addInputs(j, inputs, l)
}

// resultDir returns the directory on which a program may rely for the results of a pattern.
func resultDir(p fileglob.Pattern) string {
	name, isComplete := fileglob.LiteralPrefix(p.Glob)
	if info, err := os.Lstat(name); isComplete && err == nil && info.Mode().Type() == fs.ModeSymlink { // not made by the program
		return existingDir(name)
	}
	return existingDir(path.Dir(name))
}

// existingInputs returns the files and directories that a job reads by their names.
func (f *commandFrontend) existingInputs(j *jobSpec) (inputs []namedFile) {
	if j.IsFile && f.command.isInputInArgs {
		inputs = append(inputs, namedFile{name: j.name})
	}
	named := slices.DeleteFunc(f.namedFiles(j), func(file namedFile) bool { return file.touchesResult && file.pattern != nil })
	if !j.IsFile {
		named = append(named, namedFile{name: j.name, mayBeDir: true})
	}
	for _, file := range named {
		stamp := journal.Stat(file.name)
		switch {
		case !stamp.Exists() || stamp.Size < 0 || file.isRedirection:
		case stamp.IsDir && !file.mayBeDir:
		case stamp.IsDir && output.IsInside(f.dir.absolute(file.name), f.dir.path):
			if file.name == j.name { // in a table, "." usually means a missing value
				f.warnOmitted(file.name, "contains the current directory")
			}
		default:
			inputs = append(inputs, file)
		}
	}
	return inputs
}

// addInputs decides how a host gets each input of a job.
func (f *commandFrontend) addInputs(j *jobSpec, inputs []namedFile, l *Launch) (err error) {
	record := j.Record
	isRenamed := j.IsFile && f.command.isInputInArgs && !filepath.IsLocal(j.name)
	if isRenamed {
		if record, err = f.renameInput(j, l); err != nil {
			return err
		}
	}
	// A directory is sent without the results of earlier attempts, which would otherwise mix with the new ones.
	var results map[string]bool
	if slices.ContainsFunc(inputs, func(in namedFile) bool { return f.dir.touchesResult(j, in.name) }) {
		results = j.receiver.recorder.returnedEarlier(j, journal.Received, journal.Salvaged)
	}
	for _, in := range inputs {
		name := filepath.Clean(in.name)
		followsInput := in.name == j.name || in.pattern.Expand(record) != in.pattern.Expand(j.Record)
		if isRenamed && followsInput {
			name = f.dir.nameOnHost(name)
		}
		isInSetup := slices.ContainsFunc(f.cfg.With, func(with string) bool { return output.IsInside(f.dir.relative(with), name) })
		switch {
		case filepath.IsAbs(name) && in.isExpanded: // the host may expand the word to another path
		case filepath.IsAbs(name):
			l.Remote.Require = append(l.Remote.Require, name)
		case isInSetup && in.pattern != nil && !f.leftOut[name]:
		case !link.IsInArea(name):
			return joberr.Final(fmt.Errorf("cannot send %s to hosts: it is too far above the current directory; link it into this directory, or use --shared-fs", name))
		default:
			l.Files = append(l.Files, link.File{Source: in.name, Name: name, Except: results, OnOmit: f.warnOmitted})
		}
	}
	return nil
}

// nameOnHost returns a name below the current directory for any file.
func (d currentDir) nameOnHost(name string) string {
	name = d.relative(name)
	if filepath.IsLocal(name) {
		return name
	}
	return strings.TrimPrefix(d.absolute(name), "/")
}

// renameInput puts the name that an input has on hosts into the arguments, and returns the record with that name.
func (f *commandFrontend) renameInput(j *jobSpec, l *Launch) (_ input.Record, err error) {
	name := f.dir.nameOnHost(j.name)
	f.renameNotice.Do(func() {
		f.cfg.Observer.Notice(fmt.Sprintf("on hosts, inputs have relative names: %s is %s", j.name, name))
	})
	if strings.HasPrefix(name, "-") {
		name = "./" + name
	}
	renamed := input.Record{N: j.N, Seq: j.Seq, Fields: []string{name}, IsFile: true}
	l.Args = f.command.parsed.Words(renamed)
	if j.isQuoted {
		l.Args, err = f.command.parsed.QuotedWords(renamed)
	}
	return renamed, err
}

func (f *commandFrontend) warnOmitted(name, reason string) {
	f.doubts.warn(fmt.Sprintf("hosts do not get %s, which %s", name, reason))
}
