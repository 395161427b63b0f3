//go:build linux

package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

var (
	// offeredCommand matches a command in a page or a message: one of ours, or one that writes a file.
	offeredCommand = regexp.MustCompile(`(?m)^.* > .*$|workmanager [^'\n]*`)

	// harmlessKind matches the places in which a command may have the kind "export" or "mail".
	harmlessKind = regexp.MustCompile(`(--kind|--serves|--run|program add) (export|mail)\b`)

	// unnamedProgram matches a worker that runs kinds as programs.
	unnamedProgram = regexp.MustCompile(`worker .*(--programs|--kind [\w.]+( |$))`)
)

// checkCommands reports each command in a text that may run the kind "export" or "mail" as a program.
func checkCommands(t *testing.T, where, text string) {
	t.Helper()
	for _, command := range offeredCommand.FindAllString(text, -1) {
		rest := harmlessKind.ReplaceAllString(command, "")
		if strings.Contains(rest, "export") || strings.Contains(rest, "mail") || unnamedProgram.MatchString(command) {
			t.Errorf("%s offers to run a kind as a program: %s", where, command)
		}
	}
}

// A kind may name a handler. A program of the same name would complete its jobs, or do harm with their inputs.
func TestDashboard_noHintRunsAKindAsAProgram(t *testing.T) {
	t.Run("with tokens", func(t *testing.T) {
		m := newTeam(t)
		m.login("operator")
		checkHints(t, m.tab, append(m.shellEnv("operator"), "WORKMANAGER_NODE=https://"+m.node.Addr))
	})

	t.Run("without tokens", func(t *testing.T) {
		tier.Long(t)
		n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
		checkHints(t, browse(t, n.URL("/")), []string{"WORKMANAGER_NODE=" + n.URL("")})
	})
}

// checkHints submits jobs that name no program, and checks all that the dashboard and the command line say about them.
// The kind "mail" has a worker, and "export" has none.
func checkHints(t *testing.T, b *tab, env []string) {
	input := inputFile(t, "input", "{}")
	start := func(args ...string) *harness.Process {
		state := "XDG_STATE_HOME=" + t.TempDir()
		return harness.Launch(t, args[0], slices.Concat([]string{"env", state}, env, []string{harness.Binary}, args)...)
	}
	output := func(args ...string) string {
		p := start(args...)
		p.Wait(time.Minute) // a warning is an exit code too
		return p.Out.String() + p.Log.String()
	}

	start("worker", "--kind", "mail=cat", "--allow-args")
	start("enqueue", "--kind", "mail", "--arg", "ann", "--wait", input).MustSucceed()
	start("run", "--kind", "mail", "--elsewhere", input).MustSucceed()
	start("enqueue", "--kind", "export", input).MustSucceed()
	start("enqueue", "--kind", "export", "--arg", "all", input).MustSucceed()
	start("run", "--kind", "export", "--detach", input).MustSucceed()

	waiting := start("run", "--kind", "export", "--elsewhere", input)
	harness.Poll(t, time.Minute, "the run advises a worker", func() string {
		if log := waiting.Log.String(); !strings.Contains(log, "Start a worker") {
			return "it has printed: " + log
		}
		return ""
	})
	checkCommands(t, "run", waiting.Log.String())

	for _, command := range []string{"status", "status --check --max-oldest 1ms", "doctor -o table", "worker --kind export="} {
		checkCommands(t, command, output(strings.Fields(command)...))
	}

	pages := [][]string{ // a fragment, a selector, and words that show that the page has loaded
		{"#/", "#main", "No worker offers export", "Submit jobs"},
		{"#/kinds", "#kinds", "No worker offers export", "1 worker"},
		{"#/kind/export", "#kind", "No worker offers export"},
		{"#/kind/mail", "#kind", "1 worker"},
		{"#/machines", "#offers", "mail"},
		{"#/run/export", "#run", "export"},
		{"#/jobs?kind=export", ".same", "--kind export"},
	}
	for _, id := range strings.Fields(output("job", "ls", "-o", "id")) {
		checkCommands(t, "job get", output("job", "get", id, "-o", "table"))
		checkCommands(t, "job explain", output("job", "explain", id, "-o", "table"))
		pages = append(pages, []string{"#/job/" + id, "#main", id, "Input"})
	}

	for _, page := range pages {
		b.open(page[0])
		b.says(page[1], page[2:]...)
		b.holds(time.Minute, `[...document.querySelectorAll("details")].every((d) => d.open = true)`)
		checkCommands(t, page[0], b.all())
	}

	b.open("#/")
	b.holds(time.Minute, `document.querySelector("#command") && (document.querySelector("#submit").open = true)`)
	b.fill("#command", "export -a,b")
	b.says(".same", "workmanager enqueue FILE --kind export --arg -a,b --wait")

	b.open("#/kind/export")
	b.click("a command of your choice")
	b.says("main", "Offer a command over HTTP")
}
