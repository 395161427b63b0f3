package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/disk"
	"workmanager/web/client"
)

// slotDir is the working directory of the jobs of a worker's slot. An attached file stays for the next
// job if that job has the same file and no job has changed the copy. Everything else is removed.
type slotDir struct {
	// isSandboxed means that programs write to a layer above the directory, and never to the files.
	isSandboxed bool

	path  string // "" if there is no directory
	files map[string]slotFile
	dirs  map[string]disk.Stamp // "." and the parents of files
}

type slotFile struct {
	client.TaskFile
	copy *FileCopy
}

// prepare leaves exactly the given files in the directory, which is created in workDir if necessary.
func (d *slotDir) prepare(ctx context.Context, workDir string, cache *fileCache, files []client.TaskFile, read fileReader) error {
	wanted := make(map[string]slotFile, len(files))
	for _, f := range files {
		if kept, ok := d.files[f.Path]; ok && kept.TaskFile == f && (d.isSandboxed || cache.isIntact(f, kept.copy)) {
			wanted[f.Path] = kept
		}
	}
	d.files = wanted
	if d.clean(); d.path == "" || filepath.Dir(d.path) != workDir {
		d.remove()
		dir, err := os.MkdirTemp(workDir, "workmanager-job-*")
		if err != nil {
			return workerFault(fmt.Errorf("create the job's directory: %w", err))
		}
		d.path, d.files, d.dirs = dir, map[string]slotFile{}, map[string]disk.Stamp{".": d.dirStamp(dir)}
	}
	var missing []client.TaskFile
	for _, f := range files {
		if _, ok := d.files[f.Path]; !ok {
			missing = append(missing, f)
		}
	}
	if err := cache.place(ctx, missing, read, d.path); err != nil {
		return err
	}
	for _, f := range missing {
		name := filepath.Join(d.path, f.Path)
		_ = os.Chtimes(name, time.Time{}, time.Now().Add(-command.BackdateTime)) // otherwise the next job gets a new copy
		d.files[f.Path] = slotFile{f, WatchCopy(name)}
		for dir := path.Dir(f.Path); dir != "."; dir = path.Dir(dir) {
			d.dirs[dir] = d.dirStamp(filepath.Join(d.path, dir))
		}
	}
	return nil
}

// dirStamp returns the part of a directory's stamp that is independent of the entries.
func (d *slotDir) dirStamp(name string) disk.Stamp {
	s := disk.StampOf(name)
	if d.isSandboxed { // the sandbox changes the owner
		s = s.IgnoringOwner()
	}
	return disk.Stamp{Inode: s.Inode, Mode: s.Mode, UID: s.UID, GID: s.GID}
}

// hasSameStamp reports whether a file shows no sign of a change.
func (d *slotDir) hasSameStamp(f slotFile) bool {
	was, now := f.copy.stamp, disk.StampOf(f.copy.path)
	if d.isSandboxed {
		return now.IgnoringOwner() == was.IgnoringOwner()
	}
	return now == was
}

// clean removes everything except the unchanged files of d.files. If that fails, the whole directory
// is given up.
func (d *slotDir) clean() {
	if d.path == "" {
		return
	}
	kept := map[string]bool{}
	if d.dirStamp(d.path) != d.dirs["."] || d.cleanDir(".", kept) != nil {
		d.remove()
	}
	maps.DeleteFunc(d.files, func(name string, _ slotFile) bool { return !kept[name] })
	maps.DeleteFunc(d.dirs, func(name string, _ disk.Stamp) bool { return !kept[name] && name != "." })
}

// cleanDir cleans one directory, and adds the names of the remaining files and their parents to kept.
func (d *slotDir) cleanDir(dir string, kept map[string]bool) error {
	entries, err := os.ReadDir(filepath.Join(d.path, dir))
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		file := filepath.Join(d.path, name)
		if f, ok := d.files[name]; ok && d.hasSameStamp(f) {
			kept[name] = true
		} else if was, ok := d.dirs[name]; ok && was == d.dirStamp(file) {
			err = errors.Join(err, d.cleanDir(name, kept))
		}
		if kept[name] {
			kept[dir] = true
		} else {
			err = errors.Join(err, os.RemoveAll(file))
		}
	}
	return err
}

// remove deletes the directory. The next job gets a directory of another name.
func (d *slotDir) remove() {
	if d.path != "" {
		_ = os.RemoveAll(d.path) // any rest is removed with the worker's directory
	}
	d.path, d.files, d.dirs = "", nil, nil
}
