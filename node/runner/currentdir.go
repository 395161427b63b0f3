package runner

import (
	"os"
	"path/filepath"
)

// Dir converts between the relative and absolute names of files.
type Dir struct {
	Path string // the current directory without symbolic links
}

func findCurrentDir() (Dir, error) {
	path, err := os.Getwd()
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	return Dir{path}, err
}

// Relative returns a name relative to the current directory if it is inside, and otherwise the clean name.
func (d Dir) Relative(name string) string {
	if filepath.IsLocal(name) {
		return filepath.Clean(name)
	}
	logical, _ := os.Getwd() // may have symbolic links, unlike d.Path
	for _, dir := range []string{d.Path, logical} {
		if rel, err := filepath.Rel(dir, d.Absolute(name)); err == nil && filepath.IsLocal(rel) {
			return rel
		}
	}
	return filepath.Clean(name)
}

// spellLike makes a name from Relative comparable with another name or pattern. Outside the current directory, either may be
// absolute.
func (d Dir) spellLike(name, other string) string {
	if filepath.IsLocal(name) || filepath.IsLocal(other) || filepath.IsAbs(name) == filepath.IsAbs(other) {
		return name
	}
	name = d.Absolute(name)
	if rel, err := filepath.Rel(d.Path, name); err == nil && !filepath.IsAbs(other) {
		return rel
	}
	return name
}

func (d Dir) Absolute(name string) string {
	if filepath.IsAbs(name) {
		return filepath.Clean(name)
	}
	return filepath.Join(d.Path, name)
}
