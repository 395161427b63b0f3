//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// newPairTeam starts a pair with the given flags, and a browser at node b.
func newPairTeam(t *testing.T, flags ...string) (*closedPair, *team) {
	t.Helper()
	tier.Long(t)
	chromium(t)
	p := newClosedPair(t, append([]string{"--workers", "0"}, flags...)...)
	return p, &team{node: p.b, keys: p.keys, tokens: p.made.Tokens, tab: browse(t, "https://"+p.b.Addr+"/", chromedp.IgnoreCertErrors)}
}

// awaitInstances waits until a node lists n workers, for all of which isWanted holds, and returns them.
func (m *team) awaitInstances(node *harness.Node, n int, what string, isWanted func(api.Instance) bool) []api.Instance {
	m.t.Helper()
	var f api.FleetStatus
	harness.Poll(m.t, fleetTimeout, fmt.Sprintf("%s lists %d workers that %s", node.Name, n, what), func() string {
		r, err := node.AskTLS("GET", "/v1/fleet", "", m.tokens["operator"])
		if err != nil {
			return err.Error()
		}

		f = api.FleetStatus{}
		harness.Decode(m.t, r, &f)
		if len(f.Instances) != n || slices.ContainsFunc(f.Instances, func(i api.Instance) bool { return !isWanted(i) }) {
			return fmt.Sprintf("%+v", f.Instances)
		}
		return ""
	})
	return f.Instances
}

// Node a leads a fleet of processes, and the operator is at node b.
func TestDashboard_showsThePeersWorkersUntilTheyExit(t *testing.T) {
	tier.Soak(t)
	needSandbox(t)
	p, m := newPairTeam(t, "--fleet", "process", "--fleet-runs", "both", "--max-workers", "1")
	defer p.b.Stop() // also stops its workers
	m.login("operator")
	m.script(`window.time = Date.now(); Date.now = () => time`) // the test decides when the page's 30 s end

	cli := func(command string) string {
		return m.runScript("operator", "WORKMANAGER_NODE="+m.url+" workmanager "+command)
	}
	isWorking := func(i api.Instance) bool { return i.State == "working" && i.Leases == 1 }
	hasStoppedReporting := func(i api.Instance) bool { return i.State == "draining" && i.SeenAt == nil }

	m.part(t, "a handler's first worker is starting", func(*testing.T) {
		cli("program add app --serves mail --as init -- sleep 600") // it never becomes ready; init names the client's token
		defer cli("program rm app")
		id := m.submitJob("client", "mail", "", "{}")
		defer m.call("operator", "DELETE", "v1/jobs/"+id, "")

		m.until(fleetTimeout, "#forecast.soft", "1 mail job queued, 1 worker starting")
		m.says("#kinds", "mail", "starting")
		m.lacks("#main", "Start a worker", "No worker offers", "no worker is available")
	})

	cli("program add nap -- sleep 600")
	m.part(t, "Stop all succeeds only when the workers have exited", func(*testing.T) {
		id := m.submitJob("client", "nap", "", "")
		defer m.call("operator", "DELETE", "v1/jobs/"+id, "")
		m.awaitInstances(p.b, 1, "work", isWorking)
		m.open("#/machines")
		m.click("Stop all")
		m.says("dialog[open]", "Stop all 1?")
		m.click("Stop all")

		m.awaitInstances(p.b, 1, "drain without reports", hasStoppedReporting)
		m.awaitInstances(p.a, 1, "drain", func(i api.Instance) bool { return i.State == "draining" })
		m.script(`time += 30_000; performance.clearResourceTimings()`)
		m.holds(time.Minute, `performance.getEntriesByName(new URL("v1/fleet", location).href).length >= 3`)
		m.says("#fleet", "draining")
		m.lacks("#notice", "All workers")

		m.call("operator", "DELETE", "v1/jobs/"+id, "")
		m.says("#notice", "All workers were drained and have exited")
		m.awaitInstances(p.a, 0, "run", nil)
	})

	m.part(t, "an empty queue says that launches are paused", func(*testing.T) {
		m.says("#forecast", "Nothing queued", "Launches are paused")
		m.lacks("#main", "launched when jobs are queued")
	})

	m.part(t, "the worker of a dead node can only be drained", func(t *testing.T) {
		cli("fleet resume")
		id := m.submitJob("client", "nap", "", "")
		defer m.call("operator", "DELETE", "v1/jobs/"+id, "") // the worker then exits
		worker := m.awaitInstances(p.b, 1, "work", isWorking)[0].ID
		cli("fleet pause")
		p.a.Kill()

		m.until(fleetTimeout, "#fleet", "More workers may be running: the peer is down", worker)
		m.press("Terminate " + worker)
		m.says("dialog[open]", "can only be drained")
		m.do(chromedp.Click("dialog[open] .danger"))
		m.awaitInstances(p.b, 1, "drain without reports", hasStoppedReporting)
		if said := cli("fleet terminate -o table " + worker + " 2>&1"); !strings.Contains(said, "can only be drained") {
			t.Errorf("fleet terminate does not say that it only drains:\n%s", said)
		}

		m.call("operator", "DELETE", "v1/jobs/"+id, "")
		m.awaitInstances(p.b, 0, "run", nil)
	})
}

func TestDashboard_misleadsNeitherClientNorOperator(t *testing.T) {
	p, m := newPairTeam(t)
	p.createToken("client", "jonas")
	m.login("client")

	// submitAtPeer returns when node b has the job.
	submitAtPeer := func(kind string) {
		m.t.Helper()
		r, err := p.a.AskTLS("POST", "/v1/kinds/"+kind+"/jobs", "{}", m.tokens["client"])
		if err != nil {
			m.t.Fatal(err)
		}
		var j api.Job
		harness.Decode(m.t, r, &j)
		m.call("client", "GET", "v1/jobs/"+j.ID, "")
	}
	fail := func(n int, kind, reason string) (last string) {
		for range n {
			last = m.submitJob("client", kind, "retries=0", "{}")
			m.failNext(kind, reason)
		}
		return last
	}

	m.part(t, "a cause lists its newest errors, and counts the rest", func(t *testing.T) {
		for i, n := range []int{10, 10, 10, 2, 2, 4, 3} {
			fail(n, "etl", fmt.Sprintf("missing /data/%c.csv", 'a'+i))
		}
		m.open("#/jobs?state=failed&kind=etl")
		m.says("#failures .texts", "/data/a.csv", "/data/f.csv", "/data/g.csv", "And 2 other jobs")

		table := m.runScript("client", "workmanager job ls --by error -o wide --node https://"+p.a.Addr)
		if !strings.Contains(table, "/data/f.csv") || !strings.Contains(table, "(others)") {
			t.Errorf("at the peer, the command line lacks a new error or the rest:\n%s", table)
		}
	})

	m.part(t, "a cancel takes the jobs that were counted", func(*testing.T) {
		submitAtPeer("export")
		submitAtPeer("export")
		m.open("#/jobs?state=queued&kind=export")
		for range 50 { // more than a page
			m.submitJob("client", "export", "", "{}")
		}
		m.says("#list", "52 queued jobs")
		m.do(chromedp.Click("thead input"))
		m.click("Select all 52")
		m.click("Cancel 52…")
		m.says("dialog[open]", "Cancel 52 jobs?")

		submitAtPeer("export")
		m.submitJob("client", "export", "", "{}")
		m.click("Cancel 52 jobs")
		m.says("#notice", "52 jobs cancelled.")
		m.awaitTotals("kind=export", api.Totals{Queued: 2, Cancelled: 52})
	})
	m.script(`document.querySelector("dialog")?.close()`)

	m.part(t, "a name that is a UUID is found", func(*testing.T) {
		const name = "3f2c1d9e-8b7a-4c6d-9e5f-0a1b2c3d4e5f"
		id := m.submitJob("client", "export", "name="+name, "{}")
		m.fill("#search", name+kb.Enter)
		m.says("#job", id)
	})

	m.part(t, "a cause has no colour codes", func(*testing.T) {
		fail(1, "parse", "\x1b[1;35mValueError\x1b[0m: \x1b[35mbad number 7\x1b[0m")
		m.open("#/jobs?state=failed&kind=parse")
		m.says("#failures .name", "ValueError: bad number #")
	})

	m.part(t, "a job's page says where its log is", func(t *testing.T) {
		id := m.submitJob("client", "plain", "", "{}")
		lease := m.lease("plain", "app-1")
		defer m.call("operator", "PUT", lease, "")
		m.open("#/job/" + id)
		m.says("#logs", "inside an application uploads none")
	})

	m.part(t, "the log of a handler process is not called missing", func(t *testing.T) {
		harness.Need(t, false, "python3")
		id := m.submitJob("client", "resize", "retries=0", "{}")
		const script = `import workmanager; workmanager.Client().work("resize", lambda job: 1 / 0)`
		env := append(m.shellEnv("client"), "WORKMANAGER_NODE=https://"+m.node.Addr, "PYTHONPATH="+jobstest.Path("web/clients"))
		harness.Launch(t, "worker", slices.Concat([]string{"env"}, env, []string{harness.Binary, "worker", "--handlers", "--", "python3", "-B", "-c", script})...)

		m.open("#/job/" + id)
		m.until(time.Minute, "#attempts", "ZeroDivisionError")
		m.says("#logs", "Traceback")
		m.lacks("#logs", "does not upload")
	})

	m.part(t, "a live text is not read again when its job ends", func(*testing.T) {
		id := m.submitJob("client", "chat", "", "{}")
		lease := m.lease("chat", "w1")
		m.call("operator", "POST", "v1/texts", `{"parts":[{"lease":`+quoted(strings.TrimPrefix(lease, "v1/leases/"))+`,"text":"Once upon"}]}`, "Content-Type", "application/json")
		m.open("#/job/" + id)
		m.says("#text", "Once upon")

		m.script(`performance.clearResourceTimings()`)
		m.call("operator", "PUT", lease, "done")
		m.says("#output", "done")
		m.says("#text", "Once upon", "The end may be missing.")
		m.check("no read begins at the start", `!performance.getEntriesByType("resource").some((r) => r.name.endsWith("/text?after="))`)
	})

	m.part(t, "a sorted list counts only what it shows", func(*testing.T) {
		m.enqueue("client", "iterations=1000000", "sorted")
		m.open("#/jobs?state=queued&sort=time")
		m.says("#list tbody", "export")
		m.holds(30*time.Second, `parseInt(document.querySelector("#list-title").innerText) === document.querySelectorAll("#list tbody tr").length`)
	})

	m.part(t, "a sorted list offers Select all unless hash jobs may match", func(*testing.T) {
		for range 2 {
			id := m.submitJob("client", "later", "delay=1h", "{}")
			defer m.call("client", "DELETE", "v1/jobs/"+id, "")
		}

		m.open("#/jobs?state=queued&sort=time")
		m.says("#list tbody", "later")
		m.do(chromedp.Click("#list tbody input"))
		m.says("#bulk", "1 selected")
		m.lacks("#bulk", "Select all")

		m.open("#/jobs?state=scheduled&sort=time")
		m.says("#list-title", "2 scheduled jobs")
		m.do(chromedp.Click("#list tbody input"))
		m.says("#bulk", "Select all 2")
	})

	m.part(t, "the next login has its own hash jobs, and is not alarmed by another's stall", func(*testing.T) {
		m.open("#/")
		m.holds(30*time.Second, `document.querySelector("#submit")`)
		m.submit(inputFile(m.t, "mine.bin", "mine"), "1000")
		m.says("#mine", "Hash jobs from this browser")

		m.submitJob("jonas", "report", "", "{}")
		m.submitJob("jonas", "report", "", "{}")
		lease := "v1/leases/" + m.call("jonas", "POST", "v1/work/report?worker=own&wait=25s", "").Header.Get(api.HeaderLease)
		defer m.call("jonas", "PUT", lease, "")
		m.login("jonas")
		m.says("#kinds", "report")
		m.lacks("#main", "Hash jobs from this browser")
		m.says(".tiles a", "oldest") // although the oldest job is running
		m.says("#forecast.good", "You have 2 open jobs.", "All clients: ")
	})

	m.login("operator")
	m.call("operator", "POST", "v1/jobs/actions", `{"do":"cancel","filter":{"state":"queued"}}`, "Content-Type", "application/json")

	m.part(t, "a paused kind is named, and can be resumed from the list", func(t *testing.T) {
		id := m.submitJob("client", "mail", "", "{}")
		defer m.call("operator", "DELETE", "v1/jobs/"+id, "")
		m.call("operator", "POST", "v1/queue", `{"pause":true,"kind":"mail"}`, "Content-Type", "application/json")
		m.open("#/jobs")
		m.says("#forecast-text", "Kind mail is paused")
		m.press("Resume mail")
		m.holds(30*time.Second, `!document.querySelector("#forecast")`)
	})

	m.part(t, "a snoozed kind is resumed from the job that its page names", func(*testing.T) {
		var leases []string
		for range jobs.MinSnoozers + 2 {
			m.submitJob("client", "llm", "", "{}")
			leases = append(leases, m.lease("llm", "w1"))
		}
		for _, lease := range leases {
			m.call("operator", "DELETE", lease+"?back=true&retry_after=1h&scope=kind", "")
		}

		m.open("#/kind/llm")
		m.says("#blocked", "Snoozed until", "Resume llm…")
		m.do(chromedp.Click("#blocked a"))
		m.says("#job", "Other snoozed jobs")
		m.click("Resume llm…")
		m.click(fmt.Sprintf("Run %d jobs now", len(leases)))
		m.says("#notice", "due now")
		m.call("operator", "PUT", m.lease("llm", "w1"), "")
	})

	m.part(t, "a path of the manual is a link", func(*testing.T) {
		m.open("#/job/" + m.submitJob("client", "unknown", "", "{}"))
		m.says(`#job a[href="docs/workers"]`, "/docs/workers")
	})
}
