//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// BenchmarkStartUp measures the CPU time of commands that do nothing but start.
// At most 30 ms are promised.
func BenchmarkStartUp(b *testing.B) {
	for _, args := range [][]string{{"version"}, {"completion", "bash"}, {"help", "examples"}} {
		b.Run(args[0], func(b *testing.B) {
			var took time.Duration
			for b.Loop() {
				cmd := exec.CommandContext(b.Context(), harness.Binary, args...)
				cmd.Env = harness.Environment()
				if out, err := cmd.CombinedOutput(); err != nil {
					b.Fatalf("%v: %v: %s", args, err, out)
				}
				took += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			}
			b.ReportMetric(float64(took.Microseconds())/1000/float64(b.N), "cpu-ms/op")
		})
	}
}

// TestDocs_shellCompletion asks real shells what they offer: commands, flags, and the ID of
// a job that there is.
func TestDocs_shellCompletion(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n := harness.StartNode(t, filepath.Join(t.TempDir(), "data"), nil, "--workers", "0")
	id := n.Enqueue("completion", 5)
	name := filepath.Base(harness.Binary)
	ask := func(t *testing.T, shell string, args ...string) string {
		t.Helper()
		harness.Need(t, false, shell)
		cmd := exec.CommandContext(t.Context(), shell, args...)
		cmd.Env = append(harness.Environment(), "PATH="+filepath.Dir(harness.Binary)+":"+os.Getenv("PATH"), "WORKMANAGER_NODE="+n.Addr, "HOME="+t.TempDir())
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", shell, err, out)
		}
		return string(out)
	}
	// A completion that takes long offers nothing: whoever presses the key is not to
	// wait for a node, and presses it again.
	offered := func(t *testing.T, words []string, want string, complete func() string) {
		t.Helper()
		harness.Poll(t, harness.UpTimeout, fmt.Sprintf("%q offers %s", words, want), func() string {
			if got := complete(); !strings.Contains("\n"+got, "\n"+want) {
				return fmt.Sprintf("%q", got)
			}
			return ""
		})
	}
	cases := []struct {
		words []string
		want  string
	}{
		{[]string{name, "sta"}, "status"},
		{[]string{name, "job", "wa"}, "wait"},
		{[]string{name, "status", "--wat"}, "--watch"},
		{[]string{name, "job", "get", ""}, id},
	}
	t.Run("bash", func(t *testing.T) {
		for _, c := range cases {
			script := "source <(workmanager completion bash); COMP_WORDS=("
			for _, w := range c.words {
				script += " '" + w + "'"
			}
			script += "); COMP_CWORD=$((${#COMP_WORDS[@]}-1)); _workmanager; printf '%s\\n' \"${COMPREPLY[@]}\""
			offered(t, c.words, c.want, func() string { return ask(t, "bash", "--norc", "-c", script) })
		}
	})
	t.Run("fish", func(t *testing.T) {
		for _, c := range cases {
			line := strings.Join(c.words, " ")
			offered(t, c.words, c.want, func() string {
				return ask(t, "fish", "--no-config", "-c", "workmanager completion fish | source; complete -C '"+line+"'")
			})
		}
	})
	t.Run("zsh", func(t *testing.T) { // what it would hand to the menu
		for _, c := range cases {
			script := "autoload -U compinit; compinit -u -D; source <(workmanager completion zsh); [[ ${_comps[workmanager]} = _workmanager ]] || exit 9; " +
				"_describe() { print -l -- ${(P)2} }; _files() { print files }; words=("
			for _, w := range c.words {
				script += " '" + w + "'"
			}
			offered(t, c.words, c.want, func() string { return ask(t, "zsh", "-f", "-c", script+"); _workmanager") })
		}
	})
}
