package worker

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"workmanager/jobs"
	"workmanager/web/client"
)

func TestRegisteredProgram_loadsOnlyTheOperatorsLibraries(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs gcc on Linux")
	}
	dir := t.TempDir()
	t.Chdir(dir)
	const script = `
echo 'const char *who(void) { return WHO; }' >foo.c
echo 'int puts(const char *); const char *who(void); int main(void) { return puts(who()) < 0; }' >tool.c
gcc -shared -fPIC -DWHO='"operator"' -Wl,-soname,libfoo.so.1 -o libfoo.so foo.c
gcc -o tool tool.c libfoo.so
gcc -shared -fPIC -DWHO='"client"' -o libfoo.so.1 foo.c`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	program := jobs.Program{Name: "tool", Command: []string{"tool"}, Files: []jobs.ActionFile{{Path: "tool"}, {Path: "libfoo.so"}}}
	action, err := program.Run(jobs.Action{Kind: "tool", Files: []jobs.ActionFile{{Path: "libfoo.so.1"}}, Libraries: []string{"libfoo.so.1"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	t.Setenv("LD_LIBRARY_PATH", "")
	w := programWorker{isRegistered: true}
	c, err := w.command(Kind{}, &client.Leased{Program: "tool", Libraries: action.Libraries}, dir)
	if err != nil {
		t.Fatal(err)
	}
	out, err := (&exec.Cmd{Path: c.Path, Args: c.Args, Env: c.Env}).CombinedOutput()
	if string(out) != "operator\n" {
		t.Errorf("output %q, error %v; want the operator's library", out, err)
	}
}
