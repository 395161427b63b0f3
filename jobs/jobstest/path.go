package jobstest

import (
	"os"
	"path/filepath"
)

// root is the module's directory. A test starts in its package's directory, which is below it.
var root = func() string {
	dir, _ := os.Getwd() // after an error, no file is found
	dir, _ = filepath.EvalSymlinks(dir)
	for dir != filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}()

// Path returns the absolute path of a file, given its path from the module's root.
func Path(elem ...string) string { return filepath.Join(root, filepath.Join(elem...)) }
