package run

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// tree is where outputs may be written: an *os.Root, or anywhere.
type tree interface {
	MkdirAll(name string, mode fs.FileMode) error
	OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error)
	Rename(from, to string) error
	Remove(name string) error
}

type anywhere struct{}

func (anywhere) MkdirAll(name string, mode fs.FileMode) error { return os.MkdirAll(name, mode) }
func (anywhere) Rename(from, to string) error                 { return os.Rename(from, to) }
func (anywhere) Remove(name string) error                     { return os.Remove(name) }
func (anywhere) OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, mode)
}

// write writes the output of a job to its target.
func (r *run) write(j *job, from io.Reader) error {
	var err error
	if name := r.resolve(j.target); j.Line {
		err = writeBelow(r.folder, name, j.key, from)
	} else {
		err = writeFile(anywhere{}, name, j.key, from)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", j.target, err)
	}
	return nil
}

// writeBelow is writeFile within the current folder, whatever links are made meanwhile.
func writeBelow(current, name, key string, from io.Reader) error {
	way, err := filepath.Rel(current, name)
	if err != nil || !filepath.IsLocal(way) {
		return errors.New("a link leads outside the current folder")
	}
	root, err := os.OpenRoot(".")
	if err != nil {
		return fmt.Errorf("open the current folder: %w", bare(err))
	}
	defer root.Close()
	return writeFile(root, way, key, from)
}

// writeFile writes a file that has its name only when it is whole on the disk. Its folder is
// made. The name is durable only after syncFiles. What a process leaves behind that is killed
// meanwhile is replaced by the next that has the same key.
func writeFile(in tree, name, key string, from io.Reader) error {
	mode := os.FileMode(0o666) // less what umask takes
	if info, err := os.Stat(name); err == nil {
		if !info.Mode().IsRegular() {
			return errors.New("it is there, and no regular file")
		}
		mode = info.Mode().Perm()
	} else if err := in.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return fmt.Errorf("make its folder: %w", bare(err))
	}
	part := filepath.Join(filepath.Dir(name), "."+key+".part")
	f, err := openPart(in, part, mode)
	if err != nil {
		return fmt.Errorf("make a file beside it: %w", bare(err))
	}
	defer f.Close() // it is synced, or not wanted
	if _, err = io.Copy(f, from); err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = in.Rename(part, name)
	}
	if err != nil {
		_ = in.Remove(part) // the error that matters is err
	}
	return bare(err)
}

// openPart returns an empty file that no other run writes until it is closed: two with one
// --key write the same outputs at the same time.
func openPart(in tree, name string, mode fs.FileMode) (*os.File, error) {
	for {
		f, err := in.OpenFile(name, os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW, mode)
		if err != nil {
			return nil, err
		}
		_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX) // a file system without locks has to do without
		ours, err := f.Stat()
		if err == nil {
			var there fs.FileInfo
			if there, err = os.Stat(name); errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(ours, there) {
				_ = f.Close() // the other run has made it the output
				continue
			}
		}
		if err == nil && ours.Size() > 0 {
			err = f.Truncate(0)
		}
		if err != nil {
			_ = f.Close() // the error that matters is err
			return nil, err
		}
		return f, nil
	}
}

// resolve returns the one name of a file from the root, without links. It need not exist.
func (r *run) resolve(name string) string {
	found, err := filepath.EvalSymlinks(name)
	switch {
	case err != nil && folder(name) != name:
		return filepath.Join(r.resolve(folder(name)), base(name))
	case err != nil:
		found = name
	}
	if filepath.IsAbs(found) {
		return found
	}
	return filepath.Join(r.folder, found)
}

// bare is why a file could not be used, without the name of a file that nobody knows.
func bare(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
