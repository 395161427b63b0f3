package e2e

import (
	"bytes"
	"compress/gzip"
	"crypto/sha512"
	"errors"
	"fmt"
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

func TestDocs_pythonAndJavaScriptExamplesPrintTheHash(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	page := pageText(t, "../../web/docs/clients.md")
	n := start(t, t.TempDir(), nil)
	const data = "data=\x00\xff" // neither a form nor text
	sum := sha512.Sum512([]byte(data))
	for range 1000 - 1 {
		sum = sha512.Sum512(sum[:])
	}
	for _, example := range []struct{ language, interpreter, file string }{{"python", "python3", "submit.py"}, {"js", "node", "submit.mjs"}} {
		t.Run(example.language, func(t *testing.T) {
			if _, err := exec.LookPath(example.interpreter); err != nil {
				t.Skip(err)
			}
			source := strings.ReplaceAll(codeBlock(page, example.language), "127.0.0.1:5000", n.addr)
			p := launch(t, example.file, example.interpreter, inputFile(t, example.file, source), inputFile(t, "input", data))
			if exit, want := p.wait(downTimeout), fmt.Sprintf("%x\n", sum); exit != 0 || p.out.String() != want {
				t.Errorf("exit code %d, stdout %q, want 0 and %q\n%s", exit, p.out.String(), want, p.log.String())
			}
		})
	}
	n.stop()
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
