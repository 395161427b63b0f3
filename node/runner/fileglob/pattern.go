// Package fileglob matches and finds the files that a pattern of --return selects, and walks the trees of --with.
package fileglob

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Pattern selects the result files of a job, which are copied back if a host ran it.
type Pattern struct {
	// Glob is a clean pattern for path.Match. As in a shell, a wildcard does not match a leading dot.
	// A directory stands for the files below it. Only a run without hosts has globs that are absolute or begin with "..".
	Glob string
	// Base is the directory on the host to which Glob is relative; "" means the job's directory.
	Base string
	// Into receives the files on the user's machine, and is relative to the current directory; "" means ".".
	Into string
	// IsOptional lets the job succeed without a match.
	IsOptional bool
	// FollowsLinks accepts symbolic links in LiteralPath, wherever they lead.
	FollowsLinks bool
}

const globSyntax = `*?[\`

// Escape returns a pattern that matches only text.
func Escape(text string) string {
	return strings.NewReplacer(`*`, `\*`, `?`, `\?`, `[`, `\[`, `\`, `\\`).Replace(text)
}

// LiteralPrefix returns the text with which all matches of a pattern begin, and whether that text
// is the only match.
func LiteralPrefix(glob string) (prefix string, isComplete bool) {
	var b strings.Builder
	for i := 0; i < len(glob); i++ {
		if glob[i] == '\\' && i+1 < len(glob) {
			i++
		} else if strings.IndexByte(globSyntax, glob[i]) >= 0 {
			return b.String(), false
		}
		b.WriteByte(glob[i])
	}
	return b.String(), true
}

// LiteralPath returns the path elements of Glob that precede the first one with a wildcard. They are joined to Into, so
// the result is a path on the user's machine.
func (p Pattern) LiteralPath() string {
	prefix, isComplete := LiteralPrefix(p.Glob)
	if !isComplete {
		prefix = path.Dir(prefix)
	}
	return filepath.Join(p.Into, prefix)
}

// IsTemporary reports whether an element of a name belongs to a file or directory that a run is still writing.
func IsTemporary(element string) bool {
	return strings.HasPrefix(element, ".workmanager-") && strings.HasSuffix(element, ".part")
}

// Matches reports whether the pattern selects a clean name. Both must be absolute, or both relative.
func (p Pattern) Matches(name string) bool {
	globs, elements := strings.Split(p.Glob, "/"), strings.Split(name, "/")
	return len(elements) >= len(globs) && slices.EqualFunc(globs, elements[:len(globs)], matchElement)
}

// Match reports whether a glob selects a name, as Pattern.Matches does.
func Match(glob, name string) bool { return Pattern{Glob: glob}.Matches(name) }

func matchElement(glob, element string) bool {
	if element == "" || element == ".." { // no wildcard leads to the root or to a parent
		return glob == element
	}
	ok, _ := path.Match(glob, element) // a malformed pattern matches nothing
	isHidden := strings.HasPrefix(element, ".") && !strings.HasPrefix(glob, ".")
	return ok && !isHidden
}

// UnmatchedText is the reason why a job fails if the pattern selects nothing.
func (p Pattern) UnmatchedText() string {
	text := p.Glob
	if literal, isComplete := LiteralPrefix(text); isComplete {
		text = literal
	}
	return fmt.Sprintf("the program wrote no regular file that matches --return %q", text)
}

// Finder finds the files of patterns. The zero value is ready, and safe for concurrent use.
type Finder struct {
	// IsCached reads each directory only once, and so misses later changes.
	IsCached bool
	listings sync.Map // caches the sorted names in each directory
}

// Find returns the regular files that a pattern selects, relative to dir unless the pattern is absolute.
func (f *Finder) Find(dir string, p Pattern) []string {
	files, _ := f.FindWithDirs(dir, p)
	return files
}

// FindWithDirs is like Find, and also returns the selected directories that contain no regular file or directory.
func (f *Finder) FindWithDirs(dir string, p Pattern) (files, emptyDirs []string) {
	matches := []string{"."}
	if path.IsAbs(p.Glob) {
		dir, matches = "", []string{"/"}
	}

	for glob := range strings.SplitSeq(p.Glob, "/") {
		prefix, isComplete := LiteralPrefix(glob)
		var next []string
		for _, parent := range matches {
			if isComplete {
				next = append(next, filepath.Join(parent, prefix))
				continue
			}
			names := f.list(filepath.Join(dir, parent))
			for i, _ := slices.BinarySearch(names, prefix); i < len(names) && strings.HasPrefix(names[i], prefix); i++ {
				if matchElement(glob, names[i]) {
					next = append(next, filepath.Join(parent, names[i]))
				}
			}
		}
		matches = next
	}

	_, isLiteral := LiteralPrefix(p.Glob)
	for _, match := range matches {
		root := filepath.Join(dir, match)
		if isLiteral && p.FollowsLinks {
			root = followLink(root)
		}

		_ = filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error { // a missing file is no match
			switch {
			case err != nil:
				return nil
			case IsTemporary(d.Name()) && d.IsDir():
				return filepath.SkipDir
			case IsTemporary(d.Name()), !d.IsDir() && !d.Type().IsRegular():
				return nil
			}

			name = match + name[len(root):]
			if last := len(emptyDirs) - 1; last >= 0 && emptyDirs[last] == filepath.Dir(name) {
				emptyDirs = emptyDirs[:last]
			}
			if d.IsDir() {
				emptyDirs = append(emptyDirs, name)
			} else {
				files = append(files, name)
			}
			return nil
		})
	}
	return files, emptyDirs
}

// followLink returns the target of a symbolic link, and any other name as it is.
func followLink(name string) string {
	if _, err := os.Readlink(name); err != nil {
		return name
	}
	target, err := filepath.EvalSymlinks(name)
	if err == nil {
		target, err = filepath.Abs(target)
	}
	if err != nil {
		return name
	}
	return target
}

func (f *Finder) list(dir string) []string {
	if names, ok := f.listings.Load(dir); ok {
		return names.([]string)
	}
	d, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer d.Close()
	names, _ := d.Readdirnames(-1) // a file has no entries
	slices.Sort(names)
	if f.IsCached {
		f.listings.Store(dir, names)
	}
	return names
}

// Unmatched returns the first required pattern that selects no file below dir, or nil.
func (f *Finder) Unmatched(dir string, patterns []Pattern) *Pattern {
	for _, p := range patterns {
		if !p.IsOptional && len(f.Find(dir, p)) == 0 {
			return &p
		}
	}
	return nil
}
