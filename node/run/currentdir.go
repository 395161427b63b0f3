package run

import (
	"os"
	"path/filepath"
)

// currentDir converts between the relative and absolute names of files.
type currentDir struct {
	path string // the current directory without symbolic links
}

func findCurrentDir() (currentDir, error) {
	path, err := os.Getwd()
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	return currentDir{path}, err
}

// relative returns a name relative to the current directory if it is inside, and otherwise the clean name.
func (d currentDir) relative(name string) string {
	if filepath.IsLocal(name) {
		return filepath.Clean(name)
	}
	logical, _ := os.Getwd() // may have symbolic links, unlike d.path
	for _, dir := range []string{d.path, logical} {
		if rel, err := filepath.Rel(dir, d.absolute(name)); err == nil && filepath.IsLocal(rel) {
			return rel
		}
	}
	return filepath.Clean(name)
}

func (d currentDir) absolute(name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(d.path, name)
}
