package e2e

import (
	"crypto/sha512"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// repoPath returns the absolute path of a file of the repository.
func repoPath(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// TestDocs_readmeFirstScreen runs the introductory commands and checks their output.
// Only the port differs, and the built binary stands in for "go run . node".
func TestDocs_readmeFirstScreen(t *testing.T) {
	t.Parallel()
	need(t, false, "bash", "curl", "python3")
	readme := pageText(t, "../../README.md")
	var lines []string
	for _, m := range block.FindAllStringSubmatch(readme, -1) {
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

	n := start(t, t.TempDir(), nil)
	shell := func(line string) []byte {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", strings.ReplaceAll(line, "127.0.0.1:5000", n.addr))
		var stderr strings.Builder
		cmd.Env, cmd.Stderr = environment(), &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, stderr.String())
		}
		return out
	}

	worker := "cd " + shellWord(repoPath(t, ".")) + "; exec env " + strings.TrimSuffix(commandWith(".work("), "&")
	launch(t, "worker", "env", "WORKMANAGER_NODE="+n.url(""), "bash", "-c", worker)
	if got := shell(greet); string(got) != "Hello, Ann" {
		t.Errorf("%s printed %q", greet, got)
	}

	sum := sha512.Sum512([]byte("hello"))
	for range 1000 - 1 {
		sum = sha512.Sum512(sum[:])
	}
	if shown := fmt.Sprintf("%x…", sum[:8]); !strings.Contains(readme, shown) {
		t.Errorf("the README does not show %s", shown)
	}
	jsonBody := regexp.MustCompile(`--json '\{"data":[^']*'`).FindString(readme)
	for _, line := range []string{enqueue, strings.Replace(enqueue, "-d data=hello", jsonBody, 1)} {
		var submitted map[string]string
		if out := shell(line); json.Unmarshal(out, &submitted) != nil || submitted["Work ID"] == "" {
			t.Fatalf("%s: %s", line, out)
		}
		want := fmt.Sprintf(`{"Work ID":%q,"Value":"%x"}`, submitted["Work ID"], sum)
		for range 2 { // a pull removes nothing
			poll(t, upTimeout, "the hash is pulled", func() string {
				if out := string(shell(pull)); !strings.Contains(out, want) {
					return "pulled " + out
				}
				return ""
			})
		}
	}
	n.stop()
}

// Without -f, curl saves an error message as if it were the output.
func TestDocs_curlThatSavesUsesFail(t *testing.T) {
	t.Parallel()
	saves := regexp.MustCompile(`\bcurl [^|;` + "`" + `\n]*(?: -o| >) ?[\w"$][^|;` + "`" + `\n]*`)
	fails := regexp.MustCompile(` (-[a-zA-Z]*f[a-zA-Z]*|--fail\S*) `)
	for _, page := range pages {
		for _, line := range saves.FindAllString(pageText(t, page), -1) {
			if !fails.MatchString(line) {
				t.Errorf("%s: %s: add -f", page, line)
			}
		}
	}
}
