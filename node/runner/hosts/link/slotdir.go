package link

import (
	"crypto/sha256"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/jobs/command"
	"workmanager/jobs/lib/disk"
	"workmanager/node/internal/exec/slotdir"
	"workmanager/node/runner/fileglob"
)

// jobDir is the working directory of a job within its slot's area, a private directory tree. Its parents are private too,
// so that a job can read an input such as ../data, and a file that it writes to ../results is noticed and removed.
const jobDir = "_/_/_/job"

// IsInArea reports whether a name that is relative to a job's private directory stays within the area of its slot.
func IsInArea(name string) bool {
	return !filepath.IsAbs(name) && filepath.IsLocal(filepath.Join(jobDir, name))
}

// slotDir is the private area of a slot's jobs, with its own copy of the setup files.
type slotDir struct {
	slotdir.Dir
	area   string
	source string  // the directory with the originals of the setup files
	files  []entry // the setup files

	inputs map[string]disk.Stamp        // the files of the current job
	sums   map[string][sha256.Size]byte // see hashInputs
}

func (d *slotDir) workDir() string { return filepath.Join(d.area, jobDir) }

// stampOf returns the stamp that shows whether a job has written a file. A received file keeps the modification
// time that it had at the near end, so even an edit just after its arrival changes the stamp.
func stampOf(path string) disk.Stamp { return disk.StampOf(path).IgnoringOwner() }

// prepare restores missing or changed setup files, creates dirs, and moves a job's files in from staging.
func (d *slotDir) prepare(dirs []string, staging string, inputs []entry) error {
	for _, dir := range append([]string{"."}, dirs...) {
		if err := os.MkdirAll(filepath.Join(d.workDir(), dir), 0o777); err != nil {
			return err
		}
	}
	if d.Path() == "" {
		d.Use(d.workDir())
	}

	for _, e := range d.files {
		if d.IsIntact(e.name, filepath.Join(d.source, storedName(e.name))) {
			continue
		}
		if err := d.addEntry(e, d.source, copyFile); err != nil {
			return err
		}
		if !e.isDir {
			d.Keep(e.name)
		}
	}

	d.inputs = map[string]disk.Stamp{}
	for _, e := range inputs {
		if _, ok := d.inputs[e.name]; ok {
			continue
		}
		if err := d.addEntry(e, staging, os.Rename); err != nil {
			return err
		}
		if !e.isDir {
			d.inputs[e.name] = stampOf(filepath.Join(d.workDir(), e.name))
		}
	}
	return nil
}

// addEntry copies or moves an entry from dir into the slot's directory.
func (d *slotDir) addEntry(e entry, dir string, transfer func(from, to string) error) error {
	path := filepath.Join(d.workDir(), e.name)
	if e.isDir {
		return os.MkdirAll(path, 0o777)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return transfer(filepath.Join(dir, storedName(e.name)), path)
}

func copyFile(from, to string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return createFile(to, f, info)
}

// isUnchanged reports whether a file is as the current job received it.
func (d *slotDir) isUnchanged(name string) bool {
	was, ok := d.inputs[name]
	if !ok {
		was = d.Stamp(name).IgnoringOwner()
	}
	return was.Exists() && was == stampOf(filepath.Join(d.workDir(), name))
}

// hashInputs records the content of the inputs that match a pattern. A stamp would miss an edit that keeps a file's size
// and mtime.
func (d *slotDir) hashInputs(patterns []fileglob.Pattern) {
	d.sums = map[string][sha256.Size]byte{}
	for name := range d.inputs {
		if slices.ContainsFunc(patterns, func(p fileglob.Pattern) bool { return p.Matches(name) }) {
			d.sums[name] = sumOf(filepath.Join(d.workDir(), name))
		}
	}
}

// isUnchangedInput reports whether a file is one of hashInputs, and is as the job received it.
func (d *slotDir) isUnchangedInput(name string) bool {
	sum, ok := d.sums[name]
	return ok && d.isUnchanged(name) && sum == sumOf(filepath.Join(d.workDir(), name))
}

// hasOriginalContent reports whether the copy of a setup file still has the content that was sent.
func (d *slotDir) hasOriginalContent(name string) bool {
	original := filepath.Join(d.source, storedName(name))
	return d.IsIntact(name, original) || sumOf(original) == sumOf(filepath.Join(d.workDir(), name))
}

// sumOf returns the hash of as much of a file as can be read.
func sumOf(path string) [sha256.Size]byte {
	h := sha256.New()
	if f, err := os.Open(path); err == nil {
		defer f.Close()
		_, _ = io.Copy(h, f) // findResults reports an unreadable file
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// isSetupFile reports whether a name belongs to a setup file, which never replaces the near end's.
func (d *slotDir) isSetupFile(name string) bool { return d.Stamp(name).Exists() }

// changed lists the files that the current job has created or changed, except the caches of tools (command.IsCache).
func (d *slotDir) changed() (names []string) {
	add := func(name string) {
		if !slices.ContainsFunc(strings.Split(name, "/"), command.IsCache) && !d.isUnchanged(name) {
			names = append(names, name)
		}
	}
	slotdir.Walk(d.workDir(), add)
	for _, top := range d.listOutsideEntries() {
		path := filepath.Join(d.workDir(), top)
		if info, err := os.Lstat(path); err == nil && !info.IsDir() {
			add(top)
		}
		slotdir.Walk(path, func(name string) { add(filepath.Join(top, name)) })
	}
	return names
}

// listOutsideEntries lists the entries of the directories above the job's, relative to the job's directory.
func (d *slotDir) listOutsideEntries() (names []string) {
	up := ".."
	for dir := jobDir; dir != "."; dir = filepath.Dir(dir) {
		entries, _ := os.ReadDir(filepath.Join(d.workDir(), up)) // an unreadable directory makes the next job fail
		for _, e := range entries {
			if e.Name() != filepath.Base(dir) {
				names = append(names, filepath.Join(up, e.Name()))
			}
		}
		up += "/.."
	}
	return names
}

// removedInputs lists the files of the current job that no longer exist.
func (d *slotDir) removedInputs() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.inputs)), func(name string) bool { return stampOf(filepath.Join(d.workDir(), name)).Exists() })
}

// reset removes everything but the intact setup files.
func (d *slotDir) reset() {
	d.inputs = nil
	err := d.Clean()
	for _, name := range d.listOutsideEntries() {
		err = errors.Join(err, slotdir.RemoveAll(filepath.Join(d.workDir(), name)))
	}
	if err != nil { // no later job may see the leftover files, so switch to a new area
		_ = d.Remove() // the end of the link removes the rest
		d.area += "+"
	}
}
