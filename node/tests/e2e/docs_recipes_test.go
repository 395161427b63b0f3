//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// sectionOf returns the text of the manual below a heading.
func sectionOf(t *testing.T, page, heading string) string {
	t.Helper()
	_, text, found := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs", page)), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}

	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// recipesOf returns the shell blocks below a heading of the manual, of which there must be count.
func recipesOf(t *testing.T, page, heading string, count int) []string {
	t.Helper()
	var blocks []string
	for _, m := range harness.CodeBlock.FindAllStringSubmatch(sectionOf(t, page, heading), -1) {
		blocks = append(blocks, m[3])
	}

	if len(blocks) != count {
		t.Fatalf("%s has %d blocks below %q, want %d", page, len(blocks), heading, count)
	}
	return blocks
}

// recipeNode is a node at which a reader of the manual types commands.
type recipeNode struct {
	*harness.Node
	t *testing.T
}

func startRecipeNode(t *testing.T, flags ...string) recipeNode {
	t.Helper()
	tier.Long(t)
	t.Parallel()
	return recipeNode{harness.StartNode(t, t.TempDir(), nil, flags...), t}
}

// shell runs commands, which must succeed, and returns their output.
func (n recipeNode) shell(commands string) string {
	n.t.Helper()
	const setup = `export PATH="$1:$PATH" WORKMANAGER_NODE="$2"` + "\n"
	return harness.OutputIn(n.t, n.t.TempDir(), setup+commands, filepath.Dir(harness.Binary), n.URL(""))
}

// submitFailing submits a job, and fails its first attempt. A retry, if the job has one, is due in an hour.
func (n recipeNode) submitFailing(kind string, retries int, reason string) string {
	n.t.Helper()
	id := n.SubmitWith(kind, fmt.Sprint("retries=", retries), reason)
	lease, _ := n.Take(kind, "")
	n.Must(http.StatusOK, "DELETE", lease+"?retry_after=1h&reason="+reason, nil)
	return id
}

// startWorker starts a worker that returns the input of each job.
func (n recipeNode) startWorker(kinds ...string) {
	argv := []string{harness.Binary, "worker", "--node", n.URL("")}
	for _, kind := range kinds {
		argv = append(argv, "--kind", kind+"=cat")
	}
	harness.Launch(n.t, "worker", argv...)
}

func (n recipeNode) wantState(id, want string) {
	n.t.Helper()
	if j := n.Job(id); string(j.State) != want {
		n.t.Errorf("the %s job %s is %s, want %s", j.Kind, id, j.State, want)
	}
}

// wantPaused checks that a worker gets no job of a kind that has one queued.
func (n recipeNode) wantPaused(kind string) {
	n.t.Helper()
	n.Must(http.StatusNoContent, "POST", "/v1/work/"+kind+"?wait=0", nil)
}

func TestDocs_badDeployRerunsItsJobsAndKeepsOtherPauses(t *testing.T) {
	n := startRecipeNode(t)
	failed := n.submitFailing("mail", 0, "ImportError")
	retrying := n.submitFailing("mail", 1, "NameError")
	unrelated := n.submitFailing("report", 0, "KeyError")

	n.shell("workmanager queue pause --kind payout --reason audit")
	n.Submit("payout", "100")

	out := n.shell("export WORKMANAGER_OUTPUT=table\n" + recipesOf(t, "troubleshooting.md", "A job failed", 2)[1])
	for _, cause := range []string{"ImportError", "NameError"} {
		if !strings.Contains(out, cause) {
			t.Errorf("the recipe does not list the cause %s:\n%s", cause, out)
		}
	}
	n.wantPaused("payout")
	n.wantState(unrelated, "failed")

	n.startWorker("mail")
	n.AwaitOutput(failed, "ImportError")
	n.AwaitOutput(retrying, "NameError")
}

func TestDocs_purgeErasesOnlyCompletedJobsOfItsKind(t *testing.T) {
	n := startRecipeNode(t)
	n.startWorker("mail", "report")
	completed, unrelated := n.Submit("mail", "sent"), n.Submit("report", "kept")
	n.AwaitOutput(completed, "sent")
	n.AwaitOutput(unrelated, "kept")
	open := n.SubmitWith("mail", "delay=1h", "later")

	_, flags, found := strings.Cut(sectionOf(t, "troubleshooting.md", "The disk is full"), "`job cancel ")
	if !found {
		t.Fatal("the section has no command that erases jobs")
	}
	flags, _, _ = strings.Cut(flags, "`")
	n.shell("workmanager job cancel " + strings.Replace(flags, "KIND", "mail", 1))

	n.Must(http.StatusConflict, "GET", "/v1/jobs/"+completed+"/output", nil)
	n.AwaitOutput(unrelated, "kept")
	n.wantState(open, "queued")
}

func TestDocs_stopAllWorkers(t *testing.T) {
	n := startRecipeNode(t, "--fleet", "process", "--min-workers", "2", "--max-workers", "2")
	awaitWorkers := func(want int) {
		harness.PollSlowly(t, harness.SyncTimeout, fmt.Sprint(want, " workers"), func() string {
			if ids := strings.Fields(n.shell("workmanager fleet ls -o id")); len(ids) != want {
				return fmt.Sprintf("the fleet has %q", ids)
			}
			return ""
		})
	}
	awaitWorkers(2)

	n.shell(recipesOf(t, "troubleshooting.md", "The bill is higher than expected", 1)[0])

	awaitWorkers(0)
	if out := n.shell("workmanager fleet ls -o table"); !strings.Contains(out, "Launches are paused") {
		t.Errorf("the fleet may launch workers again:\n%s", out)
	}
}

func TestDocs_deadLettersAreListedAndRetried(t *testing.T) {
	n := startRecipeNode(t)
	failed := n.submitFailing("mail", 0, "ImportError")
	n.submitFailing("mail", 1, "NameError")

	out := n.shell(recipesOf(t, "jobs.md", "Dead letters", 1)[0])
	if listed, _, _ := strings.Cut(out, "{"); !slices.Equal(strings.Fields(listed), []string{failed}) {
		t.Errorf("got %q, want a list of only %s", out, failed)
	}

	n.startWorker("mail")
	n.AwaitOutput(failed, "ImportError")
}

func TestDocs_pauseHoldsOnlyItsKindUntilResumed(t *testing.T) {
	n := startRecipeNode(t)
	pause, resume, _ := strings.Cut(recipesOf(t, "jobs.md", "Pause a queue", 1)[0], "\n")

	n.shell(pause)
	n.Submit("mail", "")
	n.Submit("payout", "")
	n.wantPaused("mail")
	n.Take("payout", "")

	n.shell("workmanager queue pause --kind payout")
	n.Submit("payout", "")
	n.shell(resume)
	n.Take("mail", "")
	n.wantPaused("payout")

	n.shell("workmanager queue pause && workmanager queue resume")
	n.wantPaused("payout")

	n.shell("workmanager queue resume --kind payout")
	n.Take("payout", "")
}

func TestDocs_emptyingCancelsOnlyWaitingJobsOfItsKind(t *testing.T) {
	n := startRecipeNode(t)
	retrying := n.submitFailing("mail", 1, "NameError")
	running := n.Submit("mail", "")
	n.Take("mail", "")
	ready, delayed := n.Submit("mail", ""), n.SubmitWith("mail", "delay=1h", "")
	unrelated := n.Submit("payout", "")

	n.shell(recipesOf(t, "jobs.md", "Empty a queue", 1)[0])

	for _, id := range []string{retrying, ready, delayed} {
		n.wantState(id, "cancelled")
	}
	n.wantState(running, "leased")
	n.wantState(unrelated, "queued")
}

func TestDocs_failedJobOfARunShowsItsCause(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const setup = `set +e; export PATH="$1:$PATH" XDG_STATE_HOME="$PWD" XDG_CACHE_HOME="$PWD" WORKMANAGER_OUTPUT=table` + "\n"
	commands := strings.Split(strings.TrimSpace(recipesOf(t, "troubleshooting.md", "A job failed", 2)[0]), "\n")
	wants := []string{"exit code 3", "division by zero", "expr 6 /", "division by zero"}
	if len(commands) != len(wants) {
		t.Fatalf("the recipe has %d commands, want %d", len(commands), len(wants))
	}

	dir := t.TempDir()
	for i, command := range commands {
		out := harness.OutputIn(t, dir, setup+"exec 2>&1\n"+command+"\necho exit code $?", filepath.Dir(harness.Binary))
		if !strings.Contains(out, wants[i]) {
			t.Errorf("%s: got %q, want %q in it", command, out, wants[i])
		}
	}
}
