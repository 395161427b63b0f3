//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Each agent asks for the approval of a draft. The subject "late" gets no time for that, and "nap" only sleeps.
const (
	draftEnd = "\n\nWe are sorry that your order came late, and have refunded the shipping.\nIt will reach your account within three days."

	pythonApprovalAgent = `import os
import workmanager

def reply(job):
    if job.text() == "nap":
        return job.sleep("rest", "3d")
    job.step("ask", lambda: f"Dear {job.text()}," + os.environ["DRAFT_END"])
    answer = job.wait_for("approval", timeout=0 if job.text() == "late" else "3d")
    return "sent" if answer and answer["ok"] else "dropped"

workmanager.Client().work({"reply": reply})
`

	javaScriptApprovalAgent = `import { Client } from "./workmanager.mjs";

async function reply(job) {
  if (job.text() === "nap") return job.sleep("rest", "3d");
  await job.step("ask", () => "Dear " + job.text() + "," + process.env.DRAFT_END);
  const answer = await job.waitFor("approval", { timeout: "3d" });
  return answer?.ok ? "sent" : "dropped";
}

await new Client().work({ "reply-js": reply });
`
)

func goApprovalAgent(ctx context.Context, in io.Reader, job client.Leased) (io.Reader, error) {
	subject, err := io.ReadAll(in)
	if err != nil {
		return nil, err
	}
	if string(subject) == "nap" {
		return nil, job.Sleep(ctx, "rest", 72*time.Hour)
	}

	_, err = job.Step(ctx, "ask", func(context.Context) (string, error) { return "Dear " + string(subject) + "," + draftEnd, nil })
	if err != nil {
		return nil, err
	}
	_, _, err = job.WaitFor[struct{ OK bool }](ctx, "approval", 72*time.Hour)
	return nil, err
}

// startApprovalAgents starts the client's workers at a node. Jobs of the kind "poll" only snooze.
func (m *team) startApprovalAgents(t *testing.T, node *harness.Node) {
	dir := t.TempDir()
	harness.OutputIn(t, dir, `cp "$1"/workmanager.py "$1"/workmanager.mjs .`, jobstest.Path("web/clients"))
	env := append([]string{"env", "WORKMANAGER_NODE=https://" + node.Addr, "DRAFT_END=" + draftEnd}, m.shellEnv("client")...)
	for _, agent := range []struct{ program, file, source string }{{"python3", "agent.py", pythonApprovalAgent}, {"node", "agent.mjs", javaScriptApprovalAgent}} {
		path := filepath.Join(dir, agent.file)
		harness.WriteText(t, path, agent.source)
		harness.Launch(t, agent.file, append(env, agent.program, path)...)
	}

	c := &client.Client{URLs: []string{"https://" + node.Addr}, Token: m.tokens["client"], CAFile: filepath.Join(m.keys, "ca.crt")}
	snooze := func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return nil, client.Snooze(time.Hour)
	}
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	for kind, handler := range map[string]client.Handler{"reply-go": goApprovalAgent, "poll": snooze} {
		serving.Go(func() {
			_ = c.Serve(t.Context(), kind, client.ServeOptions{Concurrency: 100, Log: slog.New(slog.DiscardHandler)}, handler) // the test waits for its work
		})
	}
}

// submitLines submits n jobs as the client. The format has their number as its argument.
func (m *team) submitLines(n int, format string) {
	var lines strings.Builder
	for i := range n {
		fmt.Fprintf(&lines, format+"\n", i)
	}
	m.call("client", "POST", "v1/jobs/batch", lines.String(), "Content-Type", api.MediaNDJSON)
}

// suspendNext leases the next job of a kind, and lets it wait. stderr is the log of that attempt.
func (m *team) suspendNext(kind, wait, stderr string) {
	h := m.call("operator", "POST", "v1/work/"+kind+"?wait=25s", "").Header
	m.call("operator", "PUT", "v1/jobs/"+h.Get(api.HeaderJob)+"/waits/"+h.Get(api.HeaderRunAttempt), wait, "Content-Type", "application/json")
	m.call("operator", "DELETE", "v1/leases/"+h.Get(api.HeaderLease)+"?back=true&retry_after=24h", stderr)
}

// stepSaver returns a function that appends a step to a job of the client.
func (m *team) stepSaver(job string) func(stepType, name, value string) {
	query := url.Values{}
	return func(stepType, name, value string) {
		query.Set("type", stepType)
		query.Set("name", name)
		query.Set("after", savedID(m.call("client", "POST", "v1/jobs/"+job+"/steps?"+query.Encode(), value)))
	}
}

// openValue opens the value in the row of the steps that has a text.
func (b *tab) openValue(text string) {
	b.t.Helper()
	b.says("#steps", text)
	b.script(`[...document.querySelectorAll("#steps tr")].find((tr) => tr.innerText.includes(` + quoted(text) + `)).querySelector("summary").click()`)
}

// shootWindow saves a picture of the window, if WORKMANAGER_E2E_SHOTS names a folder.
func (b *tab) shootWindow(t *testing.T, name string, width, height int64) {
	if os.Getenv("WORKMANAGER_E2E_SHOTS") != "" {
		b.do(chromedp.EmulateViewport(width, height))
		b.shoot(shotsDir(t), name)
		b.phone(false)
	}
}

// The workers are at node a, and the browser is at node b.
func TestDashboard_findsAndAnswersApprovals(t *testing.T) {
	const markup = "<img src=x> & co"
	harness.Need(t, false, "python3", "node")
	p, m := newPairTeam(t, "--keep-inputs")
	p.createToken("client", "jonas")
	p.createToken("monitor", "monitor")
	m.startApprovalAgents(t, p.a)

	ids := map[string]string{}
	for subject, kind := range map[string]string{"Ann": "reply", "Bo": "reply-js", "Cy": "reply-go", "Di": "reply", markup: "reply-js"} {
		ids[subject] = m.submitJob("client", kind, "name="+url.QueryEscape("to "+subject), subject)
	}
	for _, kind := range []string{"reply", "reply-js", "reply-go"} {
		m.submitLines(33, `{"kind":"`+kind+`","name":"nap %d","data":"bmFw"}`)
	}
	m.submitLines(1901, `{"kind":"poll","name":"poll %d"}`)
	late := m.submitJob("client", "reply", "", "late")
	m.submitJob("jonas", "other", "name=foreign", "")
	m.suspendNext("other", `{"answers":["approval"],"timeout":3600}`, "")
	harness.Poll(t, 3*time.Minute, "all jobs wait", func() string {
		var list api.JobList
		if harness.Decode(t, m.call("client", "GET", "v1/jobs?state=snoozed&limit=1", ""), &list); list.Matched.Jobs != 2005 || list.Totals.Completed != 1 {
			return fmt.Sprintf("%+v, %+v", list.Matched, list.Totals)
		}
		return ""
	})
	m.login("client")

	m.part(t, "a tab lists the approvals, and is not counted before", func(t *testing.T) {
		m.open("#/jobs?q=nap")
		m.says(".tabs", "Snoozed 99", "Held 0")
		m.says("#list tbody", "sleeping", "sleeps until", "in 3 days")
		m.check("no request is for the unanswered jobs", `!performance.getEntriesByType("resource").some((r) => r.name.includes("unanswered"))`)

		m.open("#/jobs")
		m.says(".tabs", "Snoozed 2,005")
		m.click("Unanswered")
		m.says("#list", "5 unanswered jobs", "to Ann", "to Bo", "to Cy", "to Di", "to "+markup)
		m.check("each row names the answer and its deadline", `[...document.querySelectorAll("#list tbody tr")].every((tr) => /waits for approval until .*, in 3 days/.test(tr.innerText))`)
		m.lacks("#list", "Run all now")
		m.checkPage(t, "the unanswered jobs")
		m.shootWindow(t, "unanswered", 1280, 700)
		m.shootWindow(t, "unanswered-phone", 390, 844)
	})

	m.part(t, "each dialog shows its draft", func(t *testing.T) {
		for _, subject := range slices.Sorted(maps.Keys(ids)) {
			m.open("#/jobs?state=unanswered")
			m.click("to " + subject)
			m.says("#job", "The job waits for approval until", "Waits until", "in 3 days")
			m.lacks("#job", "Run now")
			m.says("#steps", "Dear "+subject, "wait began")
			m.click("Answer approval…")
			m.says("dialog[open]", "Saved by the step ask", "Dear "+subject+","+draftEnd)
		}
		m.checkPage(t, "the dialog for an answer")
		m.click("Go back")
	})

	m.part(t, "neither an invalid answer nor a held Enter is sent", func(t *testing.T) {
		m.open("#/job/" + ids["Ann"])
		m.says("#job", "to Ann")
		m.click("Answer approval…")
		m.says("dialog[open]", "Dear Ann")
		m.shootWindow(t, "approval", 1100, 750)
		m.shootWindow(t, "approval-phone", 390, 844)
		m.click("Send answer")
		m.says("dialog[open]", "Enter a value")
		for typed, refusal := range map[string]string{"no": "no is not JSON. Write true or false", "null": "cannot be null"} {
			m.fill("#ask-field", typed+kb.Enter)
			m.says("dialog[open]", refusal)
		}

		m.fill("#ask-field", `"held"`) // it would make the next answer fail
		m.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Call(ctx, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", AutoRepeat: new(true)})
			return err
		}))
		m.click("Go back")
	})

	m.part(t, "a yes, a no and a timeout look different afterwards", func(t *testing.T) {
		for _, tc := range []struct{ subject, answer, output string }{
			{"Ann", `{"ok":true,"order":12345678901234567890}`, "sent"},
			{"Bo", `{"ok":false}`, "dropped"},
		} {
			m.open("#/job/" + ids[tc.subject])
			m.says("#steps", "Dear "+tc.subject)
			m.script(`window.card = document.querySelector("#steps")`)
			m.click("Answer approval…")
			m.says("dialog[open]", "Dear "+tc.subject)
			m.fill("#ask-field", tc.answer+kb.Enter)
			m.says("#notice", "Sent the answer to approval: "+tc.answer)
			m.says("#output", tc.output)
			m.says("#steps tbody tr", "answered", tc.answer)
			m.says("#steps", "Dear "+tc.subject)
			m.check("the steps stayed on the page", `card.isConnected`)
		}
		m.open("#/job/" + late)
		m.says("#steps tbody tr", "approval", "deadline passed")
		m.open("#/jobs?state=unanswered")
		m.says("#list-title", "3 unanswered jobs")
	})

	m.part(t, "another client and a monitor see no value", func(t *testing.T) {
		path := "v1/jobs/" + ids["Cy"]
		var job api.Job
		harness.Decode(t, m.call("client", "GET", path+"?details=true", ""), &job)
		for _, who := range []string{"jonas", "monitor"} {
			for _, route := range []string{"?details=true", "/steps", "/steps/" + job.Steps[0].ID} {
				if r, err := m.node.AskTLS("GET", "/"+path+route, "", m.tokens[who]); err != nil || r.Status != 403 && r.Status != 404 {
					t.Errorf("%s reads %s: %v, %v", who, route, r, err)
				}
			}
		}

		m.login("jonas")
		m.open("#/jobs?state=unanswered")
		m.says("#list", "1 unanswered job", "foreign")
		m.open("#/job/" + ids["Cy"])
		m.says("#main", "Job not found")
		m.login("client")
	})

	parent := m.submitJob("client", "agent", "name=report&retries=0", "{}")
	m.part(t, "a page reaches all steps and children, and their values stay text", func(t *testing.T) {
		save := m.stepSaver(parent)
		save("failed", "step ship", `{"error":"no stock"}`)
		save("started", "step ship", "null")
		for i := range 97 {
			save("json", fmt.Sprint("step page ", i), "1")
		}
		save("bytes", "step picture", "\x89PNG\x00")
		save("json", "step long", `"`+markup+strings.Repeat(" word", 8000)+` \u001b]0;end"`)
		save("failed", "try draft: "+markup, `["step draft",1]`)
		m.submitLines(101, `{"kind":"dig","retries":0,"name":"research/%[1]d","key":"k/%[1]d","parent":"`+parent+`"}`)
		m.failNext("dig", markup)
		m.suspendNext("dig", `{"answers":["legal review"],"timeout":259200}`, "")
		m.call("operator", "DELETE", m.lease("agent", "w1")+"?reason=shipping+failed", "old trace")

		m.open("#/job/" + parent)
		m.says("#steps tbody tr", "draft", "failed try, repeated", markup)
		m.openValue("picture")
		m.openValue("long")
		m.says("#steps", "3 to 102 of 102", "Download 5 B", `word \u001b]0;end`)
		m.says("#children", "100 open, 1 failed", "1 to 100 of 101", markup, "waits for legal review until")
		m.check("no value is markup", `!document.querySelector("main img")`)
		m.checkPage(t, "a job with steps")
		m.shootWindow(t, "steps", 1280, 900)
		m.shootWindow(t, "steps-phone", 390, 844)
		m.phone(true)
		m.check("each child's name has one line", `[...document.querySelectorAll("#children a")].every((a) => a.offsetHeight < 30)`)
		m.phone(false)

		m.click("Earlier steps")
		m.says("#steps", "1 to 2 of 102", "no stock", "failure became final")
		m.click("Next children")
		m.says("#children", "101 to 101 of 101", "research/100")
		m.click("Previous children")
		m.click("research/0")
		m.says("#job", "retry the parent")
		m.click("its parent")
	})

	m.part(t, "a redone job that waits shows its last attempt", func(t *testing.T) {
		m.click("Redo ship…")
		m.says("dialog[open]", "may have compensated")
		m.click("Redo and retry")
		m.says("#steps tbody tr", "failures marked for a retry", "step ship")

		m.suspendNext("agent", `{"children":{"k":101}}`, "")
		m.says("#job", "waits for 101 children.")
		m.says("#logs", "The last attempt left none")
		m.lacks("#job", "Last error", "Waits until", "Run now")
	})

	m.part(t, "a wait shows its question unless another wait may own that", func(t *testing.T) {
		job := m.submitJob("client", "twice", "", "")
		save := m.stepSaver(job)
		save("json", "step ask legal", `"Is it allowed?"`)
		save("started", "wait legal", "2000000000")
		m.suspendNext("twice", `{"answers":["legal","finance"],"timeout":3600}`, "asking twice")
		m.open("#/job/" + job)
		m.says("#logs", "asking twice")
		m.says("#steps", "Is it allowed?")
		m.click("Answer legal…")
		m.says("dialog[open]", "Is it allowed?")
		m.click("Go back")

		save("json", "step ask finance", `"Can we pay?"`)
		save("started", "wait finance", "2000000000")
		for _, name := range []string{"finance", "legal"} {
			m.click("Answer " + name + "…")
			m.says("dialog[open]", "Look for it among the job's steps")
			m.lacks("dialog[open]", "Is it allowed?", "Can we pay?")
			m.click("Go back")
		}
	})

	m.part(t, "a sleep is ended without a value", func(t *testing.T) {
		m.open("#/jobs?q=nap+32")
		m.click("nap 32")
		m.says("#job", "The job sleeps until")
		m.click("End rest…")
		m.click("End sleep")
		m.says("#notice", "Sent the answer to rest")
	})

	m.part(t, "a completed job says which values are gone", func(t *testing.T) {
		job := m.submitJob("client", "large", "", "")
		m.stepSaver(job)("bytes", "step text", strings.Repeat("x", 4<<10+1))
		m.call("operator", "PUT", m.lease("large", "w1"), "")
		m.open("#/job/" + job)
		m.says("#steps", "deleted", "are gone", "--keep-inputs")
	})
}
