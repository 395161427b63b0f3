package link

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"workmanager/jobs/command"
	"workmanager/jobs/disk"
	"workmanager/node/agent"
)

// On a host, a slot is room for one program, and setup files are those that all jobs need (--with).

// slotDir is the private directory of a slot's jobs. It keeps its own copy of the setup files from
// job to job, and replaces a file only if a job has changed it.
type slotDir struct {
	path   string
	source string  // the directory with the originals of files
	files  []entry // of the setup

	copies  map[string]disk.Stamp      // the intact setup files in path
	watched map[string]*agent.FileCopy // the same, to find the edits that a stamp misses
	inputs  map[string]disk.Stamp      // the files of the current job
}

// stampOf returns the stamp that shows whether a job has written a file. Files keep the modification
// time of the near end, so even an immediate edit changes it.
func stampOf(path string) disk.Stamp { return disk.StampOf(path).IgnoringOwner() }

// prepare completes the setup files, creates dirs, and moves a job's files in from staging.
func (d *slotDir) prepare(dirs []string, staging string, inputs []entry) error {
	if d.copies == nil {
		d.copies, d.watched = map[string]disk.Stamp{}, map[string]*agent.FileCopy{}
	}
	d.inputs = map[string]disk.Stamp{}
	for _, dir := range append([]string{"."}, dirs...) {
		if err := os.MkdirAll(filepath.Join(d.path, dir), 0o777); err != nil {
			return err
		}
	}
	for _, e := range d.files {
		if _, ok := d.copies[e.name]; ok && d.watched[e.name].IsIntact(filepath.Join(d.source, e.name)) {
			continue
		}
		if err := d.place(e, d.source, copyFile, d.copies); err != nil {
			return err
		}
		d.watched[e.name] = agent.WatchCopy(filepath.Join(d.path, e.name))
	}
	for _, e := range inputs {
		if _, ok := d.inputs[e.name]; ok {
			continue
		}
		if err := d.place(e, staging, os.Rename, d.inputs); err != nil {
			return err
		}
	}
	return nil
}

// place brings an entry from dir into the slot's directory, and records its stamp.
func (d *slotDir) place(e entry, dir string, transfer func(from, to string) error, stamps map[string]disk.Stamp) error {
	path := filepath.Join(d.path, e.name)
	if e.isDir {
		return os.MkdirAll(path, 0o777)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	if err := transfer(filepath.Join(dir, e.name), path); err != nil {
		return err
	}
	stamps[e.name] = stampOf(path)
	return nil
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
		was, ok = d.copies[name]
	}
	return ok && was == stampOf(filepath.Join(d.path, name))
}

// isSetupFile reports whether a name belongs to a setup file, which is never returned.
func (d *slotDir) isSetupFile(name string) bool {
	_, ok := d.copies[name]
	return ok
}

// changed lists the files that the current job has created or changed, except caches.
func (d *slotDir) changed() (names []string) {
	d.walk(func(name string, isDir bool) {
		if !isDir && !slices.ContainsFunc(strings.Split(name, "/"), command.IsCache) && !d.isUnchanged(name) {
			names = append(names, name)
		}
	})
	return names
}

// removedInputs lists the files of the current job that no longer exist.
func (d *slotDir) removedInputs() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d.inputs)), func(name string) bool { return stampOf(filepath.Join(d.path, name)).Exists() })
}

// walk visits the entries below the directory, parents first. It restores the permissions that a
// job may have taken from directories.
func (d *slotDir) walk(visit func(name string, isDir bool)) {
	_ = filepath.WalkDir(d.path, func(path string, e fs.DirEntry, err error) error { // reset notices what is left
		if err != nil {
			return nil
		}
		if e.IsDir() && unix.Access(path, unix.R_OK|unix.W_OK|unix.X_OK) != nil {
			_ = os.Chmod(path, 0o700) // likewise
		}
		if path != d.path {
			visit(path[len(d.path)+1:], e.IsDir())
		}
		return nil
	})
}

// reset removes everything but the intact setup files.
func (d *slotDir) reset() error {
	d.inputs = nil
	var dirs []string
	var errs []error
	intact := map[string]bool{}
	d.walk(func(name string, isDir bool) {
		switch {
		case isDir:
			dirs = append(dirs, name)
		case d.isUnchanged(name):
			intact[name] = true
		default:
			errs = append(errs, os.Remove(filepath.Join(d.path, name)))
		}
	})
	maps.DeleteFunc(d.copies, func(name string, _ disk.Stamp) bool { return !intact[name] })
	for _, name := range slices.Backward(dirs) {
		_ = unix.Rmdir(filepath.Join(d.path, name)) // fails if the directory has setup files
	}
	return errors.Join(errs...)
}
