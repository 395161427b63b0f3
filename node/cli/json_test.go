package cli

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
)

// TestEveryCommandAsJSON runs every command there is with -o json and reads what
// it prints: one document, also where it is an error.
func TestEveryCommandAsJSON(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	addr := jobstest.ReserveAddr(t)
	t.Chdir(dir)
	t.Setenv("WORKMANAGER_NODE", addr)
	t.Setenv("XDG_STATE_HOME", dir)

	// Servers and workers print one document, and keep running.
	long := func(args ...string) (first map[string]any) {
		t.Helper()
		cmd := exec.Command("workmanager", append(args, "-o", "json")...)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
			_, _ = io.Copy(io.Discard, out)
			_ = cmd.Wait()
		})
		if err := json.NewDecoder(out).Decode(&first); err != nil {
			t.Fatalf("%v: %v", args, err)
		}
		return first
	}
	if got := long("node", "--listen", addr, "--gossip", "127.0.0.1:0", "--data-dir", filepath.Join(dir, "data")); got["url"] != "http://"+addr || got["node"] != "a" || got["gossip"] == nil {
		t.Errorf("node: %v", got)
	}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		res, err := http.Get("http://" + addr + "/readyz")
		if err == nil {
			res.Body.Close()
			break
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	if got := long("worker", "--name", "w", "--cores", "1"); got["worker"] != "w" || got["nodes"] == nil {
		t.Errorf("worker: %v", got)
	}

	if got, _ := long("dashboard")["url"].(string); !strings.HasPrefix(got, "http://127.0.0.1:") {
		t.Errorf("dashboard: the URL is %q", got)
	}

	run := func(line string) (out, errs string, code int) {
		t.Helper()
		var stdout, stderr bytes.Buffer
		args := append(strings.Fields(line), "-o", "json")
		if args[0] == "bench" { // it starts its own program again
			cmd := exec.CommandContext(t.Context(), "workmanager", args...)
			cmd.Stdout, cmd.Stderr = &stdout, &stderr
			_ = cmd.Run() // the code tells
			return stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()
		}
		code = Main(t.Context(), append([]string{"workmanager"}, args...), strings.NewReader(""), &stdout, &stderr)
		return stdout.String(), stderr.String(), code
	}
	document := func(text string) (v any, ok bool) {
		d := json.NewDecoder(strings.NewReader(text))
		err := d.Decode(&v)
		return v, err == nil && !d.More()
	}
	out, _, _ := run("enqueue file -n 5 --wait")
	v, ok := document(out)
	if !ok {
		t.Fatalf("enqueue: %q", out)
	}
	id := v.(map[string]any)["jobs"].([]any)[0].(map[string]any)["id"].(string)
	receipt, _, _ := run("job receipt " + id)
	if err := os.WriteFile(filepath.Join(dir, "receipt"), []byte(receipt), 0o600); err != nil {
		t.Fatal(err)
	}

	order, lines := commandLines(t, id, addr)
	for _, name := range order {
		line := lines[name]
		out, errs, code := run(name + " " + line.rest)
		if code != line.code {
			t.Errorf("%s %s: exit code %d, want %d: %s", name, line.rest, code, line.code, errs)
		}
		if code == 0 {
			if _, ok := document(out); !ok {
				t.Errorf("%s %s printed %q, want one JSON document", name, line.rest, out)
			}
			continue
		}
		v, ok := document(errs)
		body, _ := v.(map[string]any)
		e, _ := body["error"].(map[string]any)
		if !ok || e["code"] == nil || e["message"] == nil {
			t.Errorf("%s %s said %q, want an error in JSON", name, line.rest, errs)
		}
	}
	if out, _, code := run("init --out keys --renew"); code != 0 || !strings.Contains(out, `"renewed"`) {
		t.Errorf("init --renew: %d, %q", code, out)
	}
	if err := os.Mkdir(filepath.Join(dir, "backups"), 0o700); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := run("backup --data-dir data --out backups --keep 1"); code != 0 || !strings.Contains(out, "backups/workmanager-a-") {
		t.Errorf("backup into a folder: %d, %q %q", code, out, errs)
	}
	if out, _, code := run("verify --receipt receipt"); code != 0 {
		t.Errorf("verify --receipt: %d, %q", code, out)
	} else if _, ok := document(out); !ok {
		t.Errorf("verify --receipt printed %q", out)
	}
}

// commandLine is what follows a command's name, and the exit code that it gives.
type commandLine struct {
	rest string
	code int
}

// commandLines returns a line for each command, and an order in which they work. The node at addr must have the
// directory "data", and the completed job id of "file". A command without a line fails the test.
func commandLines(t *testing.T, id, addr string) (order []string, lines map[string]commandLine) {
	lines = map[string]commandLine{
		"node": {"--listen nowhere", term.ExitUsage}, "worker": {"--cores -1", term.ExitUsage}, // and above
		"init": {"--out keys --node a=127.0.0.1 --node b=127.0.0.2", 0},
		"run":  {"", term.ExitUsage},                                                                                                      // what follows "--" is the command
		"runs": {"", 0}, "runs ls": {"", 0}, "runs rm": {"nosuch", term.ExitNotFound}, "dashboard": {"--listen " + addr, term.ExitFailed}, // a busy port
		"enqueue": {"file file -n 5", 0}, "pull": {"--top 1", 0}, "results": {"", 0},
		"queue": {"nothing", term.ExitUsage}, "queue pause": {"--kind other", 0}, "queue resume": {"", 0}, "queue limit": {"--kind other --concurrency 1", 0},
		"job": {"nothing", term.ExitUsage}, "job get": {id, 0}, "job wait": {id, 0}, "job cancel": {id, 0}, "job retry": {"--failed", 0}, "job receipt": {id, 0}, "job ls": {"", 0}, "job explain": {id, 0}, "job output": {id, term.ExitFailed}, "job input": {id, term.ExitFailed}, "job stderr": {id, term.ExitFailed}, "job logs": {id, term.ExitFailed}, // it is a chain
		"job answer":     {id + " approval true", term.ExitFailed},
		"job reschedule": {id, term.ExitFailed},

		"status": {"", 0}, "verify": {id + " file", 0},
		"fleet": {"nothing", term.ExitUsage}, "fleet ls": {"", 0}, "fleet explain": {"", 0}, "fleet drain": {"i-1", term.ExitNotFound}, "fleet terminate": {"i-1", term.ExitNotFound},
		"fleet pause": {"", term.ExitNotFound}, "fleet resume": {"", term.ExitNotFound},
		"quarantine": {"nothing", term.ExitUsage}, "quarantine ls": {"", 0}, "quarantine add": {"w9 --reason test", 0}, "quarantine lift": {"w9", 0},
		"schedule": {"nothing", term.ExitUsage}, "schedule set": {"yearly --cron @yearly --kind k file", 0}, "schedule ls": {"", 0}, "schedule rm": {"yearly", 0},
		"schedule run": {"nosuch", term.ExitNotFound},
		"program":      {"nothing", term.ExitUsage}, "program ls": {"", 0}, "program add": {"x ./nosuch", term.ExitUsage}, "program rm": {"", term.ExitUsage},
		"token": {"nothing", term.ExitUsage}, "token create": {"--keys keys --name x", 0}, "token ls": {"--keys keys", 0}, "token revoke": {"--keys keys nosuch", term.ExitNotFound},
		"bench": {"nothing", term.ExitUsage}, "bench hash": {"--repetitions 1", 0}, "bench queue": {"--only waiting --waiting 1", 0}, "bench programs": {"--only backlog --scale 0.001", 0},
		"bench small": {"--only batch --scale 0.001", 0},
		"demo":        {"--jobs 19", term.ExitUsage}, "simulate": {"--runs 2 --steps 50", 0}, "simulate fleet": {"--drain-time 0s", term.ExitUsage},
		"backup": {"--data-dir data --out copy", 0}, "backup verify": {"copy", 0}, "restore": {"copy --data-dir restored", 0},
		"doctor": {"", 0}, "help": {"examples", 0}, "version": {"", 0},
		"completion": {"nothing", term.ExitUsage}, "completion bash": {"", 0}, "completion zsh": {"", 0}, "completion fish": {"", 0}, "completion powershell": {"", 0},
	}
	order = []string{"init"} // makes what others need
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		if c.Hidden || c.SkipFlagParsing || name == "init" {
			return
		}
		if _, known := lines[name]; !known {
			t.Errorf("%s has no sample line", name)
			return
		}
		order = append(order, name)
	})
	return order, lines
}
