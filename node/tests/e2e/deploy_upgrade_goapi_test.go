//go:build linux

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// The programs are those of the last release's go-client.md, and its examples. They become packages of a user's module.
//
// Guarantee: deployment.
func TestUpgrade_goProgramsOfTheLastReleaseCompile(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "go")
	commit := needCommit(t, lastRelease)
	released := func(path string) string {
		return harness.OutputIn(t, ".", `git show "$1"`, commit+":"+path) + "\n"
	}

	page := released("web/docs/go-client.md")
	files := map[string]string{
		"go.mod":         strings.Replace(codeBlock(page, "go.mod"), "HOST/OWNER/workmanager COMMIT", jobstest.Path(), 1),
		"go.sum":         harness.ReadText(t, jobstest.Path("go.sum")),
		"manual/main.go": codeBlock(page, "go"),
		"worker/main.go": released("web/client/examples/worker/main.go"),
	}
	files["examples/stub_test.go"] = "package client_test\n\nimport \"time\"\n\nfunc servePages(string, int, time.Duration) {}\n" // for TestMain
	for _, name := range []string{"example_test.go", "example_jobs_test.go", "example_serve_test.go", "example_steps_test.go", "main_test.go", "node_test.go"} {
		files["examples/"+name] = released("web/client/" + name)
	}

	dir := t.TempDir()
	harness.OutputIn(t, dir, "mkdir manual worker examples")
	for name, text := range files {
		harness.WriteText(t, filepath.Join(dir, name), text)
	}
	harness.OutputIn(t, dir, "go test -mod=mod -vet=off -c -o bin/ ./...")
}
