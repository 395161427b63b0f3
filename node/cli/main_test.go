package cli

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/run"
	"workmanager/node/cli/internal/term"
)

// TestUnreachable runs every command that talks to a node, with nobody there.
func TestUnreachable(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	dead := jobstest.ReserveAddr(t)
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	const id = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	lines := map[string]string{
		"enqueue":     file + " -n 5 --wait",
		"pull":        "--top 1",
		"results":     "--follow",
		"job get":     id,
		"job wait":    id,
		"job cancel":  id,
		"job retry":   id,
		"job receipt": id,
		"job explain": id,
		"job output":  id,
		"job input":   id,
		"job stderr":  id,
		"job logs":    id + " -f",
		"job ls":      "",
		run.Name:      "",
		"status":      "--watch",
		"fleet ls":    "", "fleet explain": "", "fleet drain": "i-1", "fleet terminate": "i-1", "fleet pause": "", "fleet resume": "",
		"job answer":     id + " approval true",
		"job reschedule": id,
		"quarantine ls":  "", "quarantine add": "w1", "quarantine lift": "w1",
		"queue pause": "", "queue resume": "", "queue limit": "--kind x",
		"schedule set": "x --cron @daily --kind k", "schedule ls": "", "schedule rm": "x", "schedule run": "x",
		"program ls": "", "program add": "x /bin/sh", "program rm": "x",
		"worker": "--cutoff-timeout 1s --cores 1",
		"verify": id + " " + file,
	}
	var started []func()
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		if !term.IsClientCommand(c) {
			return
		}
		if name == "doctor" { // that there is nobody is what it finds
			return
		}
		line, ok := lines[name]
		if !ok {
			t.Errorf("%s takes --node and is not tried here", name)
		}
		// All at once: each takes as long as the client tries.
		words := strings.Fields(name + " " + line + " --node " + dead)
		if name == run.Name { // what follows "--" is its command
			words = append(words, file, "--", "cat")
		}
		cmd := exec.CommandContext(t.Context(), "workmanager", words...)
		stderr := new(bytes.Buffer)
		cmd.Env, cmd.Stderr = append(os.Environ(), "XDG_STATE_HOME="+filepath.Dir(file)), stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		started = append(started, func() {
			err := cmd.Wait()
			exit, ok := errors.AsType[*exec.ExitError](err)
			if !ok || exit.ExitCode() != term.ExitUnreachable || !strings.Contains(stderr.String(), "no node reachable") {
				t.Errorf("%v: %v, %s, want exit code %d", cmd.Args, err, stderr, term.ExitUnreachable)
			}
		})
	})
	for _, wait := range started {
		wait()
	}
}

func TestSignals(t *testing.T) {
	t.Run("an_interrupt_is_130", func(t *testing.T) {
		asked := make(chan struct{}, 100)
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			asked <- struct{}{}
			if r.URL.Query().Get("wait") == "" {
				io.WriteString(w, `{"results":[],"cursor":"c","more":false}`)
				return
			}
			<-r.Context().Done()
		}))
		defer s.Close()
		cmd := exec.CommandContext(t.Context(), "workmanager", "results", "--follow", "--node", s.URL)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		<-asked
		<-asked
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		err := cmd.Wait()
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != term.ExitInterrupted {
			t.Errorf("%v, %s, want exit code %d", err, &stderr, term.ExitInterrupted)
		}
	})
	t.Run("SIGTERM_ends_a_node_with_0", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), "workmanager", "node", "--listen", "127.0.0.1:0", "--gossip", "", "--data-dir", t.TempDir()) // others may have the usual gossip
		stderr, err := cmd.StderrPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 4096)
		n, err := stderr.Read(buf) // the first line of its log: it runs
		if err != nil || !bytes.Contains(buf[:n], []byte("node runs")) {
			t.Errorf("first line = %q, %v", buf[:n], err)
		}
		if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		rest, _ := io.ReadAll(stderr) // ends with the process
		if err := cmd.Wait(); err != nil {
			t.Errorf("the node ended with %v: %s", err, rest)
		}
	})
}
