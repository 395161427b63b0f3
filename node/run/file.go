package run

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// writeFile writes a file that has its name only when it is whole. Its folder is made. It is
// durable only after syncFiles. What a process leaves behind that is killed meanwhile is
// written over by the next that has the same key.
func writeFile(name, key string, from io.Reader) (err error) {
	mode := os.FileMode(0o666) // less what umask takes
	if info, err := os.Stat(name); err == nil {
		if !info.Mode().IsRegular() {
			return fmt.Errorf("write %s: it is there, and no regular file", name)
		}
		if name, err = filepath.EvalSymlinks(name); err != nil {
			return fmt.Errorf("write the output: %w", err)
		}
		mode = info.Mode().Perm()
	} else if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return fmt.Errorf("write %s: make its folder: %w", name, bare(err))
	}
	part := filepath.Join(filepath.Dir(name), "."+key+".part")
	f, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return fmt.Errorf("write %s: make a file beside it: %w", name, bare(err))
	}
	_, err = io.Copy(f, from)
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(part, name)
	}
	if err != nil {
		_ = os.Remove(part) // the error that matters is err
		return fmt.Errorf("write %s: %w", name, bare(err))
	}
	return nil
}

// bare is why a file could not be used, without the name of a file that nobody knows.
func bare(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	return err
}
