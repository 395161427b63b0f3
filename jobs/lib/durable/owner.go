package durable

import (
	"os"
	"path/filepath"
	"syscall"
)

// InheritOwner changes the owner of files below parent to parent's owner if the caller is root, so that a
// node's user can open and delete them. It follows no symbolic link out of parent.
func InheritOwner(parent string, files ...string) {
	if os.Getuid() != 0 {
		return
	}
	root, err := os.OpenRoot(parent)
	if err != nil {
		return
	}
	defer root.Close()
	fi, err := root.Stat(".")
	if err != nil {
		return
	}
	owner := fi.Sys().(*syscall.Stat_t)
	for _, name := range files {
		if below, err := filepath.Rel(parent, name); err == nil {
			_ = root.Lchown(below, int(owner.Uid), int(owner.Gid)) // some file systems have no owners
		}
	}
}
