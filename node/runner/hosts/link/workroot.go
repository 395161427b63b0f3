package link

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"workmanager/node/internal/exec"
)

// makeWorkDir creates the far end's own directory in the directory that a Setup.WorkRoot names.
func makeWorkDir(workRoot string) (dir string, remove func(), err error) {
	root, err := makeWorkRoot(workRoot)
	if err == nil {
		dir, remove, err = exec.MakeWorkDir(root)
	}
	switch {
	case err == nil:
		return dir, remove, nil
	case workRoot == "":
		return "", nil, fmt.Errorf("%w; choose another directory with --work-dir", err)
	}
	return "", nil, fmt.Errorf("--work-dir %s: %w; give a directory that is writable on the host", workRoot, err)
}

// makeWorkRoot creates the directory that a Setup.WorkRoot names, and returns its absolute path.
func makeWorkRoot(workRoot string) (string, error) {
	if workRoot == "" {
		return filepath.Abs(os.TempDir())
	}
	root, err := expandPath(workRoot)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(root, 0o777); err != nil {
		return "", err
	}
	return filepath.Abs(root)
}

// expandPath replaces a leading ~, $NAME and ${NAME} with the values on this machine.
func expandPath(path string) (_ string, err error) {
	if path == "~" || strings.HasPrefix(path, "~/") {
		path = "${HOME}" + path[1:]
	}
	hasCommand := strings.Contains(path, "$(") || strings.Contains(path, "`")
	errSyntax := errors.New("only ~/, $NAME and ${NAME} are expanded")
	if hasCommand || strings.HasPrefix(path, "~") {
		return "", errSyntax
	}
	path = os.Expand(path, func(name string) string {
		value := os.Getenv(name)
		if strings.ContainsAny(name, ":-+=?#%/$") {
			err = errSyntax
		} else if value == "" {
			err = cmp.Or(err, fmt.Errorf("$%s is not set on the host", name))
		}
		return value
	})
	return path, err
}
