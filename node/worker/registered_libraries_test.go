package worker

import (
	"io"
	"os/exec"
	"runtime"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/registry"
	"workmanager/web/client"
)

func TestRegisteredProgram_loadsOnlyTheOperatorsLibraries(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs gcc on Linux")
	}
	if err := command.CheckSandbox(t.Context()); err != nil {
		t.Skipf("unsupported: %v", err)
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
	program := registry.Program{Name: "tool", Command: []string{"tool"}, Files: []jobs.ActionFile{{Path: "tool"}, {Path: "libfoo.so"}}}
	action, err := program.Run(jobs.Action{Kind: "tool", Files: []jobs.ActionFile{{Path: "libfoo.so.1"}}, Libraries: []string{"libfoo.so.1"}})
	if err != nil {
		t.Fatal(err)
	}

	job := client.Leased{
		Program: "tool", Files: []client.TaskFile{{Path: "tool", Executable: true}}, Libraries: action.Libraries,
		Needs: client.Needs{Cores: 1, Memory: 64 << 20},
	}
	w := programWorker{isRegistered: true}
	c := jobstest.Must(w.command(Kind{}, &job, dir))
	c.Dir = dir
	c.Stdin = jobstest.Must(command.InputFile(t.TempDir(), nil))
	defer c.Stdin.Close()

	got := jobstest.Must(new(command.Runner).Capture(t.Context(), c, command.Limits{Output: 1 << 10, Stderr: 1 << 10, TempDir: t.TempDir()}))
	defer got.Output.Close()
	if out := jobstest.Must(io.ReadAll(got.Output)); string(out) != "operator\n" {
		t.Errorf("got output %q and stderr %q, want the operator's library", out, got.Stderr)
	}
}
