package service

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestProgramFiles_addTree(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name string, mode os.FileMode) {
		t.Helper()
		jobstest.Check(t, os.MkdirAll(filepath.Dir(name), 0o700))
		jobstest.Check(t, os.WriteFile(name, nil, mode))
	}
	write("app/start.sh", 0o700)
	for _, name := range []string{"app/.env", "app/pkg/__init__.py", "app/pkg/__pycache__/x.pyc", "app/.git/HEAD", "shared/util.py", "loop/x", "broken/x", "pipe/x", "empty/.git/HEAD"} {
		write(name, 0o600)
	}
	for i := range 400 {
		write(fmt.Sprintf("large/%03d.js", i), 0o600)
	}
	jobstest.Check(t, os.Symlink("../shared", "app/shared"))
	jobstest.Check(t, os.Symlink("start.sh", "app/run"))
	jobstest.Check(t, os.Symlink(".", "loop/self"))
	jobstest.Check(t, os.Symlink("nowhere", "broken/link"))
	jobstest.Check(t, syscall.Mkfifo("pipe/fifo", 0o600))

	var files programFiles
	jobstest.Check(t, files.addTree("./app/start.sh"))
	jobstest.Check(t, files.addTree("app/"))
	var got []string
	for _, f := range files.list {
		got = append(got, fmt.Sprint(f.Path, " ", f.Executable))
		jobstest.Check(t, jobs.CheckPath("body", f.Path))
	}
	want := []string{"app/start.sh true", "app/.env false", "app/pkg/__init__.py false", "app/run true", "app/shared/util.py false"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for name, want := range map[string]string{
		"../app": "under the current directory", "missing": "no such file", "broken": "broken/link", "loop": "leads back",
		"pipe": "pipe/fifo: not a regular file", "empty": "has no files", "large": "install dependencies in a start script",
	} {
		if err := new(programFiles).addTree(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--with %s: %v, want %q", name, err, want)
		}
	}
}
