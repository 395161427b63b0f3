package e2e

import (
	"crypto/sha512"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// TestReadme_firstScreen runs the commands of the first 40 lines and checks their output.
// Only the port differs, and the built binary stands in for "go run .".
func TestReadme_firstScreen(t *testing.T) {
	t.Parallel()
	need(t, false, "bash", "curl")
	readme := pageText(t, "../../README.md")
	screen := strings.Join(strings.Split(readme, "\n")[:40], "\n")
	var lines []string
	for _, m := range block.FindAllStringSubmatch(screen, -1) {
		lines = append(lines, strings.Split(strings.TrimSpace(m[3]), "\n")...)
	}
	starts := []string{"go run . node", "curl -X PUT", "curl -X PUT", "curl -X POST", "go run . run ", "scripts/setup.sh", "go test ./..."}
	if len(lines) != len(starts) || lines[0] != starts[0] {
		t.Fatalf("the first screen has the commands %q, want %q", lines, starts)
	}
	for i, want := range starts {
		if !strings.HasPrefix(lines[i], want) {
			t.Fatalf("command %d is %q, want %s", i+1, lines[i], want)
		}
	}

	n := start(t, t.TempDir(), nil)
	clone, state := t.TempDir(), t.TempDir()
	for _, name := range []string{"README.md", "web"} {
		if err := os.Symlink(repoPath(t, name), filepath.Join(clone, name)); err != nil {
			t.Fatal(err)
		}
	}
	shell := func(line string) []byte {
		line = strings.NewReplacer("127.0.0.1:5000", n.addr, "go run .", shellWord(binary)).Replace(line)
		cmd := exec.CommandContext(t.Context(), "bash", "-c", line)
		var stderr strings.Builder
		cmd.Dir, cmd.Env, cmd.Stderr = clone, append(environment(), "XDG_STATE_HOME="+state), &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", line, err, stderr.String())
		}
		return out
	}

	want := map[string]string{}
	for i, data := range []string{readme, "hello"} {
		var submitted map[string]string
		if out := shell(lines[1+i]); json.Unmarshal(out, &submitted) != nil || submitted["Work ID"] == "" {
			t.Fatalf("%s: %s", lines[1+i], out)
		}
		sum := sha512.Sum512([]byte(data))
		for range 1000 - 1 {
			sum = sha512.Sum512(sum[:])
		}
		want[submitted["Work ID"]] = fmt.Sprintf("%x", sum)
		if shown := fmt.Sprintf("%x…", sum[:8]); data == "hello" && !strings.Contains(lines[1+i], shown) {
			t.Errorf("%s: the comment does not show %s", lines[1+i], shown)
		}
	}
	for range 2 { // a pull removes nothing
		poll(t, upTimeout, "both hashes are pulled", func() string {
			var pulled []map[string]string
			out := shell(lines[3])
			if json.Unmarshal(out, &pulled) != nil || len(pulled) != len(want) {
				return string(out)
			}
			for _, r := range pulled {
				if r["Value"] != want[r["Work ID"]] {
					t.Fatalf("pulled %v, want %v", r, want)
				}
			}
			return ""
		})
	}

	counts := shell(`for f in web/docs/*.md; do wc -w <"$f"; done`)
	if got := shell(lines[4]); string(got) != string(counts) {
		t.Errorf("%s printed\n%s\nwant\n%s", lines[4], got, counts)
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
