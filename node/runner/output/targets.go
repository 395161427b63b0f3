// Package output prints the outputs of a run, or writes output files. A file is written atomically
// and durably, and never replaces an input or another job's output.
package output

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"workmanager/node/runner/input"
	"workmanager/node/runner/template"
)

// Targets assigns an output file (--out) to each record (input). Targets is not safe for concurrent use.
type Targets struct {
	// AcceptsLink, unless nil, reports whether a target may be a link to its input. Stdout never goes to such a target.
	AcceptsLink func(name string) bool
	// WarnOfCase, unless nil, is called for a target that differs from an earlier one only in letter case.
	WarnOfCase func(text string)

	text     string
	pattern  template.Pattern
	workDir  string
	dir      string            // the part of the pattern up to the last slash before the first placeholder; may be ""
	realDir  string            // dir as an absolute path without symbolic links
	inputs   map[string]bool   // resolved paths protected from outputs
	assigned map[string]string // resolved paths of outputs, with the name of their record
	folded   map[string]string // the same paths in lower case, with their names; only for WarnOfCase
}

// NewTargets returns the Targets of a pattern in which {} always stands for the input.
// workDir is the current directory without symbolic links. No output may replace a file in
// protected.
func NewTargets(pattern string, syntax template.Syntax, workDir string, protected []string) *Targets {
	syntax.Markers = append([]string{template.Default}, syntax.Markers...)
	t := &Targets{text: pattern, pattern: syntax.ParsePattern(pattern), workDir: workDir,
		inputs: map[string]bool{}, assigned: map[string]string{}, folded: map[string]string{}}
	t.dir, _ = filepath.Split(t.pattern.Prefix())
	t.realDir = Resolve(workDir, cmp.Or(t.dir, "."))
	for _, name := range protected {
		t.inputs[Resolve(workDir, name)] = true
	}
	return t
}

// HasPlaceholder reports whether records can have different targets.
func (t *Targets) HasPlaceholder() bool { return t.pattern.HasPlaceholder() }

// Assign returns the target of a record. A record that is not a file name is untrusted text, so its target must be
// inside the directory that precedes the first placeholder.
func (t *Targets) Assign(r input.Record) (*Target, error) {
	if err := t.pattern.Check(r); err != nil {
		return nil, fmt.Errorf("--out %s: %w", t.text, err)
	}

	in, name := r.Name(), t.pattern.Expand(r)
	if strings.HasSuffix(name, "/") || name == "" || strings.Contains(name, "\x00") {
		return nil, fmt.Errorf("--out %s gives %q for %q, which is not a file name", t.text, name, in)
	}

	path := Resolve(t.workDir, name)
	root := ""
	if !r.IsFile && t.HasPlaceholder() {
		root = t.findRoot(name, path)
		if root == "" {
			return nil, fmt.Errorf("--out %s gives %q for the line %q, which is outside %s", t.text, name, in, cmp.Or(t.dir, "the current directory"))
		}
	}

	var linkErr error
	if r.IsFile {
		source := Resolve(t.workDir, in)
		if source == path || isSameFile(name, in) {
			linkErr = fmt.Errorf("--out %s gives %q, which is the input itself", t.text, name)
			path = t.resolveParent(name)
			isLink := path != source && path != t.resolveParent(in)
			if !isLink || t.AcceptsLink == nil || !t.AcceptsLink(name) {
				return nil, linkErr
			}
		}

		if other, ok := t.assigned[source]; ok {
			return nil, fmt.Errorf("--out %s gives %q for %q, which is also an input", t.text, in, other)
		}
		t.inputs[source] = true
	}

	if t.inputs[path] {
		return nil, fmt.Errorf("--out %s gives %q for %q, which is also an input", t.text, name, in)
	}
	if other, ok := t.assigned[path]; ok {
		return nil, fmt.Errorf("--out %s gives %q for both %q and %q", t.text, name, other, in)
	}

	t.assigned[path] = in
	t.checkCase(name, path)
	return &Target{Name: name, workDir: t.workDir, root: root, LinkErr: linkErr}, nil
}

// checkCase only warns, since a disk on macOS may distinguish case after all.
func (t *Targets) checkCase(name, path string) {
	if t.WarnOfCase == nil {
		return
	}
	key := strings.ToLower(path)
	if other, ok := t.folded[key]; ok {
		t.WarnOfCase(fmt.Sprintf("--out %s gives %q and %q, which are one file on a disk that ignores case; add {#} to the name", t.text, other, name))
	}
	t.folded[key] = name
}

// resolveParent is Resolve without following a link in the last element.
func (t *Targets) resolveParent(name string) string {
	dir, base := filepath.Split(name)
	return filepath.Join(Resolve(t.workDir, cmp.Or(dir, ".")), base)
}

// findRoot returns the trusted directory that contains a target, or "". path is name without symbolic links.
func (t *Targets) findRoot(name, path string) string {
	if IsInside(t.realDir, path) {
		return t.realDir
	}
	// A link below dir may lead anywhere in the current directory.
	if IsInside(t.dir, name) && IsInside(t.workDir, path) {
		return t.workDir
	}
	return ""
}

// Sync makes the names of all targets durable, along with the files written by programs on the same
// file systems.
func (t *Targets) Sync() error { return t.syncEachDevice(syncFileSystem) }

// syncEachDevice calls sync with one directory of each device that has a target.
func (t *Targets) syncEachDevice(sync func(dir string) error) error {
	dirs := map[string]bool{}
	for path := range t.assigned {
		dirs[filepath.Dir(path)] = true
	}

	isSynced := map[uint64]bool{}
	for dir := range dirs {
		info, err := os.Stat(dir)
		if errors.Is(err, fs.ErrNotExist) { // no job has written its output there
			continue
		}
		if err == nil && !isSynced[deviceOf(info)] {
			isSynced[deviceOf(info)] = true
			err = sync(dir)
		}
		if err != nil {
			return fmt.Errorf("sync the outputs in %s: %w", dir, err)
		}
	}
	return nil
}

func deviceOf(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

// IsInside reports whether path is dir or below dir. Symbolic links are not followed.
func IsInside(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// Resolve returns the absolute path of name without symbolic links. The file need not exist.
func Resolve(workDir, name string) string {
	path, err := filepath.EvalSymlinks(name)
	if err != nil {
		path = name
		if dir, last := filepath.Split(strings.TrimRight(name, "/")); dir != "" {
			return filepath.Join(Resolve(workDir, dir), last)
		}
	}
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(workDir, path)
}

func isSameFile(a, b string) bool {
	x, err := os.Stat(a)
	if err != nil {
		return false
	}
	y, err := os.Stat(b)
	return err == nil && os.SameFile(x, y)
}

// withoutPath returns the cause of a path error, for a message that names another path.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
