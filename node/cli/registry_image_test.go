package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/client"
)

// buildWithLibrary compiles programs and libraries in a new current directory. tool prints
// what libfoo.so.1 returns: "operator" from libfoo.so, "client" from other/libfoo.so.1.
func buildWithLibrary(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("gcc"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs gcc on Linux")
	}
	t.Chdir(t.TempDir())
	const script = `
mkdir other
echo 'const char *who(void) { return WHO; }' >foo.c
echo 'int puts(const char *); const char *who(void); int main(void) { return puts(who()) < 0; }' >tool.c
gcc -c tool.c
gcc -shared -fPIC -DWHO='"operator"' -Wl,-soname,libfoo.so.1 -o libfoo.so foo.c
gcc -shared -fPIC -DWHO='"client"' -o other/libfoo.so.1 foo.c
gcc -o tool tool.o libfoo.so
gcc -o odd tool.o libfoo.so -Wl,-rpath,'$ORIGIN',--dynamic-linker,/lib/ld-musl.so.1
echo 'GLIBC_2.38 { global: who; };' >versions
gcc -shared -fPIC -DWHO='""' -Wl,-soname,libm.so.6,--version-script,versions -o future.so foo.c
gcc -o new tool.o future.so
echo '#!/usr/bin/env -S node --harmony' >script.js
echo '#!/usr/bin/env python3' >script.py`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestRegisteredLibraries(t *testing.T) {
	buildWithLibrary(t)

	t.Run("add_warns_of_what_the_image_lacks", func(t *testing.T) {
		for files, wants := range map[string][]string{
			"tool":           {"tool needs libfoo.so.1, which plain Debian 12 lacks"},
			"tool libfoo.so": nil,
			"new":            {"new needs GLIBC_2.38, but plain Debian 12 has only GLIBC_2.36"},
			"odd libfoo.so":  {"the loader /lib/ld-musl.so.1", "searches $ORIGIN"},
			"script.js":      {"the interpreter node"},
			"script.py":      nil,
		} {
			names := strings.Fields(files)
			got := imageWarnings(names[0], names)
			if len(got) != len(wants) {
				t.Errorf("%s: warnings %q, want %q", files, got, wants)
				continue
			}
			for i, want := range wants {
				if !strings.Contains(got[i], want) {
					t.Errorf("%s: warning %q, want %q", files, got[i], want)
				}
			}
		}
	})

	t.Run("only_the_operator's_are_loaded", func(t *testing.T) {
		if err := os.Link("other/libfoo.so.1", "libfoo.so.1"); err != nil {
			t.Fatal(err)
		}
		program := jobs.Program{Name: "tool", Command: []string{"tool"}, Files: []jobs.ActionFile{{Path: "tool"}, {Path: "libfoo.so"}}}
		action, err := program.Run(jobs.Action{Kind: "tool", Files: []jobs.ActionFile{{Path: "libfoo.so.1"}}, Libraries: []string{"libfoo.so.1"}})
		if err != nil {
			t.Fatal(err)
		}
		dir, _ := os.Getwd()
		t.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
		t.Setenv("LD_LIBRARY_PATH", "")
		w := kindWorker{enrolled: true}
		c, err := w.command(t.Context(), kindCommand{}, &client.Leased{Program: "tool", Libraries: action.Libraries}, dir)
		if err != nil {
			t.Fatal(err)
		}
		out, err := (&exec.Cmd{Path: c.Path, Args: c.Args, Env: c.Env}).CombinedOutput()
		if string(out) != "operator\n" {
			t.Errorf("output %q, error %v; want the operator's library", out, err)
		}
	})
}
