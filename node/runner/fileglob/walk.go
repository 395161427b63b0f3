package fileglob

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"workmanager/jobs/command"
)

// Walk calls visit for a regular file, or for a directory and everything below. It follows symbolic
// links, and below a directory it leaves out special files, dangling links, and the caches of tools (see command.IsCache).
func Walk(name string, visit func(name string, info fs.FileInfo) error) error {
	return Walker{Visit: visit, Skip: command.IsCache}.Walk(name)
}

// Walker visits the regular files and directories of a tree.
type Walker struct {
	Visit  func(name string, info fs.FileInfo) error
	Skip   func(element string) bool // reports whether to leave out a directory entry of that name
	OnOmit func(name, reason string) // called for an entry that cannot be copied; may be nil
}

// Walk visits a regular file, or a directory and everything below.
func (w Walker) Walk(name string) error {
	info, err := os.Stat(name)
	if err != nil {
		return err
	}
	if !info.IsDir() && !info.Mode().IsRegular() {
		return &fs.PathError{Op: "read", Path: name, Err: errors.New("not a regular file or directory")}
	}
	return w.walk(name, info, nil)
}

func (w Walker) walk(name string, info fs.FileInfo, parents []fs.FileInfo) error {
	if err := w.Visit(name, info); err != nil || !info.IsDir() {
		return err
	}
	parents = append(parents, info)
	entries, err := os.ReadDir(name)
	for _, e := range entries {
		if w.Skip(e.Name()) || IsTemporary(e.Name()) {
			continue
		}
		child := filepath.Join(name, e.Name())
		childInfo, reason := statChild(child, parents)
		if reason == "" {
			if err := w.walk(child, childInfo, parents); err != nil {
				return err
			}
		} else if w.OnOmit != nil {
			w.OnOmit(child, reason)
		}
	}
	return err
}

// statChild describes an entry of a directory, or returns why it cannot be copied.
func statChild(name string, parents []fs.FileInfo) (_ fs.FileInfo, reason string) {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, "is missing, or a link to a missing file"
	case err != nil:
		return nil, fmt.Sprintf("is unreadable (%v)", errors.Unwrap(err))
	case !info.IsDir() && !info.Mode().IsRegular():
		return nil, "is not a regular file or directory"
	case slices.ContainsFunc(parents, func(parent fs.FileInfo) bool { return os.SameFile(parent, info) }):
		return nil, "is a link to a directory above it"
	}
	return info, ""
}
