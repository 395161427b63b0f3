// Package slotdir keeps the working directory of a slot from job to job. A file that every job needs
// is copied once, and stays until a job changes it. Everything else is removed after each job.
package slotdir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"workmanager/jobs/lib/disk"
)

// Dir is the working directory of one slot. Names of files are clean and relative to it. The zero
// value has no directory yet.
type Dir struct {
	// IsSandboxed means that programs write to an overlay on the directory, and never to the files themselves.
	IsSandboxed bool

	path  string
	files map[string]*fileCopy  // the files to keep
	dirs  map[string]disk.Stamp // the directories to keep: "." and those that contain a kept file
}

// Use adopts an empty directory as the slot's working directory.
func (d *Dir) Use(path string) {
	d.path = path
	d.files = map[string]*fileCopy{}
	d.dirs = map[string]disk.Stamp{".": d.dirStamp(".")}
}

// Path returns the directory, or "" before Use and after its removal.
func (d *Dir) Path() string { return d.path }

// Keep makes Clean keep a file that has just been written, for as long as it is unchanged.
func (d *Dir) Keep(name string) {
	d.files[name] = watchCopy(filepath.Join(d.path, name))
	for dir := path.Dir(name); dir != path.Dir(dir); dir = path.Dir(dir) {
		d.dirs[dir] = d.dirStamp(dir)
	}
}

// Forget makes the next Clean remove a file.
func (d *Dir) Forget(name string) { delete(d.files, name) }

// Stamp returns the file metadata that Keep recorded to detect changes, or the zero Stamp if the file is not kept.
func (d *Dir) Stamp(name string) disk.Stamp {
	if c := d.files[name]; c != nil {
		return c.stamp
	}
	return disk.Stamp{}
}

// IsIntact reports whether a file is kept and has the same contents as the file at the path original. Call it
// between Clean and the next job. It detects edits that leave the file's Stamp unchanged.
func (d *Dir) IsIntact(name, original string) bool {
	c := d.files[name]
	return c != nil && c.isIntact(original)
}

// Clean removes everything except the unchanged kept files. If that fails, or if a job has changed
// the directory itself, Clean calls Remove.
func (d *Dir) Clean() error {
	if d.path == "" {
		return nil
	}
	kept := map[string]bool{}
	if d.dirStamp(".") != d.dirs["."] || d.cleanDir(".", kept) != nil {
		return d.Remove()
	}
	maps.DeleteFunc(d.files, func(name string, _ *fileCopy) bool { return !kept[name] })
	maps.DeleteFunc(d.dirs, func(name string, _ disk.Stamp) bool { return !kept[name] && name != "." })
	return nil
}

// cleanDir cleans one directory, and adds the names of the remaining files and their parents to kept.
func (d *Dir) cleanDir(dir string, kept map[string]bool) error {
	entries, err := os.ReadDir(filepath.Join(d.path, dir))
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if c, ok := d.files[name]; ok && d.hasSameStamp(c) {
			kept[name] = true
		} else if was, ok := d.dirs[name]; ok && was == d.dirStamp(name) {
			err = errors.Join(err, d.cleanDir(name, kept))
		}
		if kept[name] {
			kept[dir] = true
		} else {
			err = errors.Join(err, RemoveAll(filepath.Join(d.path, name)))
		}
	}
	return err
}

// dirStamp returns the part of a directory's stamp that does not change when entries are added or removed.
func (d *Dir) dirStamp(name string) disk.Stamp {
	s := disk.StampOf(filepath.Join(d.path, name))
	if d.IsSandboxed { // the sandbox changes the owner
		s = s.IgnoringOwner()
	}
	return disk.Stamp{Inode: s.Inode, Mode: s.Mode, UID: s.UID, GID: s.GID}
}

func (d *Dir) hasSameStamp(c *fileCopy) bool {
	now := disk.StampOf(c.path)
	if d.IsSandboxed {
		return now.IgnoringOwner() == c.stamp.IgnoringOwner()
	}
	return now == c.stamp
}

// Remove deletes the directory, if any. After an error it may still exist, so pass another path to the next Use.
func (d *Dir) Remove() error {
	path := d.path
	*d = Dir{IsSandboxed: d.IsSandboxed}
	if path == "" {
		return nil
	}
	return RemoveAll(path)
}

// RemoveAll is os.RemoveAll for a tree in which a job may have made directories read-only.
func RemoveAll(path string) error {
	if os.RemoveAll(path) == nil {
		return nil
	}
	Walk(path, func(string) {})
	return os.RemoveAll(path)
}

// Walk visits the files below root by their relative names. It restores the permissions that a job
// may have taken from directories, and skips what stays unreadable.
func Walk(root string, visit func(name string)) {
	_ = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error { // the function returns no error
		switch {
		case err != nil:
		case e.IsDir():
			if unix.Access(path, unix.R_OK|unix.W_OK|unix.X_OK) != nil {
				_ = os.Chmod(path, 0o700)
			}
		case path != root:
			visit(path[len(root)+1:])
		}
		return nil
	})
}
