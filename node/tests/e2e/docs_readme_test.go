//go:build linux

package e2e

import (
	"crypto/sha512"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// TestDocs_readmeFirstScreen runs the introductory commands and checks their output.
// Only the port differs, and the built binary stands in for "go run . node".
func TestDocs_readmeFirstScreen(t *testing.T) {
	t.Parallel()
	harness.Need(t, false, "bash", "curl", "python3")
	readme := harness.ReadText(t, jobstest.Path("README.md"))
	var lines []string
	for _, m := range harness.CodeBlock.FindAllStringSubmatch(readme, -1) {
		lines = append(lines, strings.Split(m[3], "\n")...)
	}
	commandWith := func(text string) string {
		i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, text) })
		if i < 0 {
			t.Fatalf("no command of the README has %q", text)
		}
		return lines[i]
	}
	greet := commandWith("/greet/run")
	enqueue, pull := commandWith("/enqueue"), commandWith("/pullCompleted")

	n := harness.StartNode(t, t.TempDir(), nil)
	shell := func(line string) []byte {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", strings.ReplaceAll(line, "127.0.0.1:5000", n.Addr))
		var stderr strings.Builder
		cmd.Env, cmd.Stderr = harness.Environment(), &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, stderr.String())
		}
		return out
	}

	harness.Launch(t, "worker", "env", "WORKMANAGER_NODE="+n.URL(""), "bash", "-c", readmeWorker(t))
	if got := shell(greet); string(got) != "Hello, Ann\n" {
		t.Errorf("%s printed %q", greet, got)
	}

	sum := sha512.Sum512([]byte("hello"))
	for range 1000 - 1 {
		sum = sha512.Sum512(sum[:])
	}
	if shown := fmt.Sprintf("%x…", sum[:8]); !strings.Contains(readme, shown) {
		t.Errorf("the README does not show %s", shown)
	}
	jsonBody := regexp.MustCompile(`--json '\{"data":[^']*'`).FindString(harness.ReadText(t, tutorialPage))
	if jsonBody == "" {
		t.Fatal("the tutorial shows no JSON body")
	}
	for _, line := range []string{enqueue, strings.Replace(enqueue, "-d data=hello", jsonBody, 1)} {
		var submitted map[string]string
		if out := shell(line); json.Unmarshal(out, &submitted) != nil || submitted["Work ID"] == "" {
			t.Fatalf("%s: %s", line, out)
		}
		want := fmt.Sprintf(`{"Work ID":%q,"Value":"%x"}`, submitted["Work ID"], sum)
		for range 2 { // a pull removes nothing
			harness.Poll(t, harness.UpTimeout, "the hash is pulled", func() string {
				if out := string(shell(pull)); !strings.Contains(out, want) {
					return "pulled " + out
				}
				return ""
			})
		}
	}
	n.Stop()
}

// Without -f, curl saves an error message as if it were the output.
func TestDocs_curlThatSavesUsesFail(t *testing.T) {
	t.Parallel()
	saves := regexp.MustCompile(`\bcurl [^|;` + "`" + `\n]*(?: -o| >) ?[\w"$][^|;` + "`" + `\n]*`)
	fails := regexp.MustCompile(` (-[a-zA-Z]*f[a-zA-Z]*|--fail\S*) `)
	for _, page := range pages {
		for _, line := range saves.FindAllString(harness.ReadText(t, page), -1) {
			if !fails.MatchString(line) {
				t.Errorf("%s: %s: add -f", page, line)
			}
		}
	}
}

// readmeWorker saves the README's Python worker, and returns a shell command that runs it as the README does.
func readmeWorker(t *testing.T) string {
	t.Helper()
	readme, dir := jobstest.Path("README.md"), t.TempDir()
	command := regexp.MustCompile(`(?m)^(.* python3 .*) &$`).FindStringSubmatch(harness.ReadText(t, readme))
	if command == nil {
		t.Fatal("the README starts no Python worker")
	}

	for name, source := range sourceFiles(t, readme) {
		harness.WriteText(t, filepath.Join(dir, name), source)
	}
	jobstest.Check(t, os.Symlink(jobstest.Path("web"), filepath.Join(dir, "web")))
	return "cd " + shellWord(dir) + "; exec env " + command[1]
}
