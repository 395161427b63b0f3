//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/node/tests/e2e/harness"
)

// agentPrograms has the same agent for each client. It plans, runs a child of the kind "go", waits for an answer, and
// publishes. Each step appends its name and the job's input to the file "steps".
var agentPrograms = map[string]string{
	"agent.py": `import workmanager
def pay(job, step):
    def write():
        with open("steps", "a") as log:
            log.write(f"{step}-{job.text()}\n")
    job.step(step, write)
def agent(job):
    pay(job, "plan")
    job.run("dig", "go", [f"child-{job.text()}\n".encode()])
    answer = job.wait_for("approval", timeout="3d")
    pay(job, "publish")
    return answer
workmanager.Client().work("agent-py", agent)`,

	"agent.mjs": `import { appendFileSync } from "node:fs";
import { Client } from "./workmanager.mjs";
await new Client().work("agent-js", async (job) => {
  const pay = (step) => job.step(step, () => appendFileSync("steps", step + "-" + job.text() + "\n"));
  await pay("plan");
  await job.run("dig", "go", [Buffer.from("child-" + job.text() + "\n")]);
  const answer = await job.waitFor("approval", { timeout: "3d" });
  await pay("publish");
  return answer;
});`,

	"agent.go": `package main
import ("context"; "fmt"; "io"; "log"; "os"; "strings"; "time"; "workmanager/web/client")
func main() {
	steps, _ := os.OpenFile("steps", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	log.Fatal(client.FromEnv().Serve(context.Background(), "agent-go", client.ServeOptions{}, func(ctx context.Context, in io.Reader, job client.Leased) (io.Reader, error) {
		input, _ := io.ReadAll(in)
		pay := func(step string) error {
			_, err := job.Step(ctx, step, func(context.Context) (int, error) { return fmt.Fprintf(steps, "%s-%s\n", step, input) })
			return err
		}
		if err := pay("plan"); err != nil { return nil, err }
		child := []client.Data{client.Bytes(fmt.Appendf(nil, "child-%s\n", input))}
		if _, err := job.Run[client.Data](ctx, "dig", "go", child, client.ChildOptions{}); err != nil { return nil, err }
		answer, _, err := job.WaitFor[string](ctx, "approval", 72*time.Hour)
		if err != nil { return nil, err }
		return strings.NewReader(answer), pay("publish")
	}))
}`,
}

// agentLoad keeps an agent of each of the last release's clients waiting.
type agentLoad struct {
	t       *testing.T
	dir     string
	inputs  []string          // of all agents
	waiting map[string]string // the inputs of those without an answer, by ID
}

// startAgents starts the agents' workers in dir, which has the last release's clients.
func startAgents(t *testing.T, dir string, launch func(argv ...string) *harness.Process) *agentLoad {
	for name, text := range agentPrograms {
		harness.WriteText(t, filepath.Join(dir, name), text)
	}
	source := filepath.Dir(buildCommit(t, lastRelease))
	harness.OutputIn(t, source, `go build -buildvcs=false -ldflags=-w -o "$1/agent" "$1/agent.go"`, dir)

	launch("python3", "agent.py")
	launch("node", "agent.mjs")
	launch("env", "./agent")
	return &agentLoad{t: t, dir: dir, waiting: map[string]string{}}
}

// submit submits an agent for each client, and returns when they all wait for their answers.
func (a *agentLoad) submit(n *harness.Node) {
	for _, kind := range []string{"agent-go", "agent-py", "agent-js"} {
		input := fmt.Sprint(len(a.inputs))
		a.inputs = append(a.inputs, input)
		a.waiting[n.Submit(kind, input)] = input
	}

	for id := range a.waiting {
		harness.Poll(a.t, harness.SyncTimeout, "the agent waits for its answer", func() string {
			if job := n.Job(id); job.WaitsFor == nil || len(job.WaitsFor.Answers) == 0 {
				return fmt.Sprintf("%+v", job)
			}
			return ""
		})
	}
}

// answer answers the waiting agents, and checks that each completes with its own answer.
func (a *agentLoad) answer(n *harness.Node) {
	for id, input := range a.waiting {
		n.Must(http.StatusOK, "PUT", "/v1/jobs/"+id+"/answer?name=approval", strings.NewReader(`"yes `+input+`"`))
	}
	for id, input := range a.waiting {
		n.AwaitOutput(id, "yes "+input)
	}
	clear(a.waiting)
}

// check fails the test unless each step has run once, and returns the inputs of the agents' children.
func (a *agentLoad) check() (children []string) {
	var want []string
	for _, input := range a.inputs {
		want = append(want, "plan-"+input, "publish-"+input)
		children = append(children, "child-"+input)
	}
	slices.Sort(want)

	if got := slices.Sorted(strings.FieldsSeq(harness.ReadText(a.t, a.dir, "steps"))); !slices.Equal(got, want) {
		a.t.Errorf("the steps that have run are %v, want %v", got, want)
	}
	return children
}
