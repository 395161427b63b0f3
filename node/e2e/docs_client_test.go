package e2e

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// codeBlock returns the first block of a page in the given language.
func codeBlock(page, language string) string {
	_, text, _ := strings.Cut(page, "```"+language+"\n")
	text, _, _ = strings.Cut(text, "```")
	return text
}

// The test builds the program in go-client.md as a separate module and runs it.
func TestDocs_goClientExampleRuns(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	need(t, false, "go", "gzip")
	page := pageText(t, "../../web/docs/go-client.md")
	code := func(language string) string { return codeBlock(page, language) }
	dir := t.TempDir()
	clone, err := filepath.Abs("../..")
	if err := errors.Join(err,
		os.WriteFile(filepath.Join(dir, "main.go"), []byte(code("go")), 0o600),
		os.WriteFile(filepath.Join(dir, "go.mod"), []byte(strings.Replace(code("go.mod"), "../workmanager", clone, 1)), 0o600),
		os.WriteFile(filepath.Join(dir, "go.sum"), []byte(pageText(t, "../../go.sum")), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-mod=mod", ".")
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	n := start(t, t.TempDir(), nil, "--workers", "0")
	launch(t, "worker", binary, "worker", "--node", n.url(""), "--kind", "gzip=gzip")
	p := launch(t, "example", filepath.Join(dir, "example"), filepath.Join(dir, "main.go"), n.url(""))
	if exit := p.wait(downTimeout); exit != 0 {
		t.Fatalf("exit code %d: %s", exit, p.log.String())
	}
	z, err := gzip.NewReader(bytes.NewBufferString(p.out.String()))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(z); err != nil || string(got) != code("go") {
		t.Errorf("the output unpacks to %q, %v, want the input", got, err)
	}
}
