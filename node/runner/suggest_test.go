package runner

import (
	"os"
	"strings"
	"testing"
)

func TestLocalFilesIn(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"src", "pkg"} {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"helper.py", "src/util.py", "pkg/__init__.py", "pkg/a.py", "words", "my list.txt", "libx.so.1", "lib.js", "Foo.pm", "error"} {
		writeFile(t, name, "")
	}
	for stderr, want := range map[string]string{
		"ModuleNotFoundError: No module named 'helper'":                                       "helper.py",
		"ModuleNotFoundError: No module named 'util'":                                         "src/util.py",
		"ModuleNotFoundError: No module named 'pkg'":                                          "pkg/__init__.py,pkg/a.py",
		"ModuleNotFoundError: No module named 'numpy'":                                        "",
		"grep: words: No such file or directory":                                              "words",
		"No such file or directory: '/tmp/w/workmanager-job-12/my list.txt'":                  "my list.txt",
		"./x: while loading shared libraries: libx.so.1: cannot open shared object file: No.": "libx.so.1",
		"Error: Cannot find module './lib'":                                                   "lib.js",
		"Can't locate Foo.pm in @INC":                                                         "Foo.pm",
		"error: too many words in /etc/passwd":                                                "",
	} {
		if got := strings.Join(localFilesIn(stderr, []string{".", "src"}), ","); got != want {
			t.Errorf("%s: got %q, want %q", stderr, got, want)
		}
	}
}
