package node_test

import (
	"go/ast"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// goFile matches the name of a Go file in a comment, or a pattern such as submit_*.go.
	goFile = regexp.MustCompile(`[\w*/]+\.go\b`)
	// mapLine matches an indented line that starts with such a name.
	mapLine = regexp.MustCompile(`(?m)^\t[\w*]+\.go\b`)
)

// A doc.go names only files that exist. If it has a map, it names all files of its package.
func TestFileMaps(t *testing.T) {
	t.Parallel()
	comments := map[string]string{} // by directory
	files := map[string][]string{}  // by directory, without tests and doc.go
	walk(t, func(name string, f *ast.File) {
		dir, base := path.Dir(name), path.Base(name)
		switch {
		case base == "doc.go":
			for _, group := range f.Comments {
				comments[dir] += group.Text()
			}
		case !strings.HasSuffix(base, "_test.go"):
			files[dir] = append(files[dir], base)
		}
	})
	for dir, comment := range comments {
		patterns := goFile.FindAllString(comment, -1)
		for _, pattern := range patterns {
			fromRoot := pattern
			if !strings.Contains(pattern, "/") {
				fromRoot = path.Join(dir, pattern)
			}
			if found, _ := filepath.Glob(filepath.Join("..", fromRoot)); len(found) == 0 {
				t.Errorf("%s/doc.go names %s, which does not exist", dir, fromRoot)
			}
		}
		if !mapLine.MatchString(comment) {
			continue
		}
		for _, file := range files[dir] {
			isMapped := slices.ContainsFunc(patterns, func(pattern string) bool {
				ok, _ := path.Match(pattern, file)
				return ok
			})
			if !isMapped {
				t.Errorf("%s/doc.go: add %s to the map of files", dir, file)
			}
		}
	}
}
