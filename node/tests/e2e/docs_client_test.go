//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// codeBlock returns the first block of a page in the given language.
func codeBlock(page, language string) string {
	_, text, _ := strings.Cut(page, "```"+language+"\n")
	text, _, _ = strings.Cut(text, "```")
	return text
}

// The test builds the program in go-client.md as a separate module, and runs it.
func TestDocs_goClientExampleRuns(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "go")
	page := harness.ReadText(t, jobstest.Path("web/docs/go-client.md"))
	dir := t.TempDir()
	for name, text := range map[string]string{
		"main.go": codeBlock(page, "go"),
		"go.mod":  strings.Replace(codeBlock(page, "go.mod"), "HOST/OWNER/workmanager COMMIT", jobstest.Path(), 1),
		"go.sum":  harness.ReadText(t, jobstest.Path("go.sum")),
	} {
		harness.WriteText(t, filepath.Join(dir, name), text)
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-mod=mod", ".")
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}

	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	nodes, example := "WORKMANAGER_NODE="+n.URL(""), filepath.Join(dir, "example")
	worker := harness.Launch(t, "worker", "env", nodes, example)
	p := harness.Launch(t, "submitter", "env", nodes, example, "Ann")
	if exit := p.Wait(harness.DownTimeout); exit != 0 || p.Out.String() != "Hello, Ann\n" {
		t.Errorf("exit code %d, output %q: %s", exit, p.Out.String(), p.Log.String())
	}

	checkStopsCleanly := func(name string, p *harness.Process) {
		p.Signal(syscall.SIGTERM)
		exit := p.Wait(harness.DownTimeout)
		if text := p.Out.String() + p.Log.String(); exit != 0 || text != "" {
			t.Errorf("%s after SIGTERM: got exit code %d and %q, want 0 and no output", name, exit, text)
		}
	}
	checkStopsCleanly("worker", worker)

	waiting := harness.Launch(t, "waiting submitter", "env", nodes, example, "Bob")
	c := &client.Client{URLs: []string{n.URL("")}}
	defer c.Close()
	jobstest.Await(t, func() int {
		page, err := c.Jobs(t.Context(), jobs.ListQuery{})
		jobstest.Check(t, err)
		return len(page.Jobs)
	}, func(stored int) bool { return stored == 2 })
	checkStopsCleanly("submitter", waiting)

	checkSecondSignalEndsWorker(t, dir, codeBlock(page, "go"), nodes)

	for right, wrong := range map[string]string{
		"c, GreetArgs{Name:":    "c, struct{ To string }{To:",
		"fmt.Println(greeting)": "var _ int = greeting; fmt.Println()",
		"args GreetArgs,":       "args struct{ Name, To string },",
	} {
		harness.WriteText(t, filepath.Join(dir, "main.go"), strings.Replace(codeBlock(page, "go"), right, wrong, 1))
		cmd := exec.CommandContext(t.Context(), "go", "build", "-o", os.DevNull, ".")
		cmd.Dir = dir
		if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "cannot use") {
			t.Errorf("with %q: got %q, want a type error", wrong, out)
		}
	}
}

// checkSecondSignalEndsWorker builds the program in dir with a handler that never returns. A job must be queued.
func checkSecondSignalEndsWorker(t *testing.T, dir, program, nodes string) {
	t.Helper()
	program = strings.Replace(program, `return "Hello, " + args.Name, nil`, `fmt.Println("started"); select {}`, 1)
	harness.WriteText(t, filepath.Join(dir, "main.go"), program)
	harness.OutputIn(t, dir, "go build .")

	worker := harness.Launch(t, "blocked worker", "env", nodes, filepath.Join(dir, "example"))
	jobstest.Await(t, worker.Out.String, func(out string) bool { return out == "started\n" })

	harness.Poll(t, harness.DownTimeout, "a further signal ends the worker", func() string {
		if !worker.Running() {
			return ""
		}
		worker.Signal(syscall.SIGTERM)
		return "it runs"
	})
}
