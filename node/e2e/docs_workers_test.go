//go:build linux

package e2e

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// The test runs the manual's commands for workers over HTTP, changing only the port.
//
// Guarantee: lost-workers.
func TestDocs_httpWorkerCommands(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "bash", "curl", "gzip", "python3")
	readme := harness.ReadText(t, "../../README.md")
	_, section, found := strings.Cut(harness.ReadText(t, "../../web/docs/protocol.md"), "\n## Workers over HTTP\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := harness.CodeBlock.FindAllStringSubmatch(section, -1)
	if !found || len(blocks) != 2 {
		t.Fatalf("the section has %d blocks to run, want 2", len(blocks))
	}
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	dir := t.TempDir()
	web, err := filepath.Abs("../../web")
	if err != nil {
		t.Fatal(err)
	}
	script := "set -e\nexport WORKMANAGER_NODE=" + n.URL("") + "\n"
	for line := range strings.SplitSeq(strings.ReplaceAll(blocks[0][3]+blocks[1][3], "127.0.0.1:5000", n.Addr), "\n") {
		script += line + "\n"
		if strings.Contains(line, "ls -l") {
			script += "gzip -dc small.gz | cmp - README.md; rm small.gz; echo as it should be\n"
		}
	}
	for _, err := range []error{
		os.WriteFile(filepath.Join(dir, "README.md"), []byte(readme), 0o600),
		os.Symlink(web, filepath.Join(dir, "web")),
		os.WriteFile(filepath.Join(dir, "lines.sh"), []byte(script), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	p := harness.LaunchBy(t, func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.SysProcAttr.Setpgid = dir, true
		return harness.StartHere(cmd)
	}, "README", "bash", "lines.sh")
	t.Cleanup(func() { _ = syscall.Kill(-p.Cmd.Process.Pid, syscall.SIGKILL) }) // any children of the killed worker
	code := p.Wait(harness.DownTimeout)
	if ok := strings.Count(p.Out.String(), "as it should be\n"); code != 0 || ok != 2 {
		t.Fatalf("exit code %d, %d files made smaller, want 0 and 2:\n%s\n%s", code, ok, p.Out.String(), p.Log.String())
	}
	var list api.JobList
	harness.Decode(t, n.Must(http.StatusOK, "GET", "/v1/jobs?state=completed", nil), &list)
	lost := 0
	for _, j := range list.Jobs {
		for _, try := range n.Job(j.ID).Tries {
			if strings.Contains(try.Error, "the lease expired") {
				lost++
			}
		}
	}
	if len(list.Jobs) != 2 || lost != 1 {
		t.Errorf("%d jobs completed, %d workers lost, want 2 and 1", len(list.Jobs), lost)
	}
	n.Stop()
}
