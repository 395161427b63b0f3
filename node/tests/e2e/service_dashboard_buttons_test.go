//go:build linux

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// These tests check that a button does what it says, once, and that the page describes the state of its reader.

// loseNextResponse makes the next POST reach the node, and fail in the page.
const loseNextResponse = `{
	const working = fetch;
	window.fetch = async (url, options) => {
		const response = await working(url, options);
		if (options?.method !== "POST") return response;
		window.fetch = working;
		throw new TypeError("the response is lost");
	};
}`

// failJobs submits n jobs of a kind that has no other due job, and fails them for good.
func (m *team) failJobs(n int, kind, reason string) {
	m.t.Helper()
	for range n {
		m.submitJob("mara", kind, "retries=0", "{}")
		m.failNext(kind, reason)
	}
}

// tickAll opens the list of a kind, and ticks its n jobs.
func (m *team) tickAll(kind string, n int) {
	m.t.Helper()
	m.open("#/jobs?kind=" + kind)
	m.says("#list", jobs.Plural(n, "job"), "--kind "+kind)
	m.do(chromedp.Click(`input[aria-label="Select all shown"]`))
}

func TestDashboard_buttonsDoWhatTheySay(t *testing.T) {
	m := newTeam(t)
	m.login("operator")
	m.script(watchRequests)

	m.part(t, "a client without jobs does not take another's delayed jobs for its own", func(*testing.T) {
		for range 2 {
			id := m.submitJob("operator", "remind", "delay=1h", "{}")
			defer m.call("operator", "DELETE", "v1/jobs/"+id, "")
		}
		defer m.script(watchRequests)
		defer m.login("operator")
		m.login("jonas")
		m.says("#forecast", "2 jobs delayed")
		m.check("the headline is the client's own", `document.querySelector("#forecast-text").innerText === "You have no open jobs."`)

		id := m.submitJob("jonas", "remind", "delay=1h", "{}")
		defer m.call("operator", "DELETE", "v1/jobs/"+id, "")
		m.says("#forecast-text", "All clients: Nothing due, 3 jobs delayed")
	})

	m.part(t, "an old list of kinds does not deny a worker that has come", func(*testing.T) {
		m.submitJob("mara", "resize", "", "{}")
		m.open("#/")
		m.says("#forecast", "No worker offers resize")
		m.script(`window.unfrozen = fetch; window.fetch = (url, options) => url.startsWith("v1/kinds") ? new Promise(() => {}) : unfrozen(url, options)`)
		defer m.script(`window.fetch = unfrozen`)

		lease := m.lease("resize", "w1")
		defer m.call("operator", "PUT", lease, "")
		m.says("#forecast-text", "1 resize job running")
		m.lacks("#main", "No worker offers", "no worker")
	})

	m.part(t, "a new cause is shown before older and more frequent ones", func(*testing.T) {
		for _, cause := range []string{"exit 1", "exit 2", "exit 3"} {
			m.failJobs(2, "sync", cause)
		}
		m.failJobs(1, "sync", "token revoked")
		m.open("#/jobs?state=failed&kind=sync")
		m.says("#failures", "Show 1 more cause", "token revoked")
	})

	m.part(t, "an action says what it does to a family", func(*testing.T) {
		parent := m.submitJob("mara", "agent", "", "{}")
		defer m.call("mara", "DELETE", "v1/jobs/"+parent, "")
		lease := m.lease("agent", "w1")
		m.call("mara", "POST", "v1/kinds/dig/jobs?parent="+parent, "{}", api.HeaderIdempotencyKey, "k/0")
		m.call("mara", "PUT", "v1/jobs/"+parent+"/waits/1", `{"children":{"k":1}}`, "Content-Type", "application/json")
		m.call("operator", "DELETE", lease+"?back=true&retry_after=24h", "")

		const ofParent, ofChild = "Any child jobs are cancelled too.", "Cancelling a child fails its parent."
		for _, c := range []struct{ kind, said, omitted string }{{"dig", ofChild, ofParent}, {"agent", ofParent, ofChild}} {
			m.tickAll(c.kind, 1)
			m.click("Cancel 1…")
			m.says("dialog[open]", "Cancel 1 job?", c.said)
			m.lacks("dialog[open]", c.omitted)
			m.click("Go back")
		}
		m.click("Run 1 now…")
		m.says("#notice", "Nothing to do", "waits for 1 child job")

		for page, link := range map[string]string{"#/": "#/jobs?state=unanswered", "#/kind/agent": "#/jobs?state=unanswered&kind=agent"} {
			m.open(page)
			m.holds(time.Minute, `document.querySelector('#main a[href="`+link+`"]')`)
		}
	})

	m.part(t, "a held Enter does not confirm a dialog", func(*testing.T) {
		m.open("#/")
		m.click("Pause the queue")
		m.says("dialog[open]", "Pause the queue?")
		m.check("the key is ignored", `!document.querySelector("#ask-field").dispatchEvent(
			new KeyboardEvent("keydown", { key: "Enter", repeat: true, bubbles: true, cancelable: true }))`)
		m.click("Go back")
		m.lacks("#forecast", "Paused")
	})

	m.part(t, "a cause lists its exact errors, and each is retried alone", func(t *testing.T) {
		const h5py, psycopg2 = "No module named 'h5py'", "No module named 'psycopg2'"
		m.failJobs(12, "etl", h5py)
		m.failJobs(10, "etl", psycopg2)
		m.failJobs(1, "etl", "No module named 'urllib3'")

		m.open("#/jobs?state=failed&kind=etl")
		m.says("#failures .texts", "12", h5py, "10", psycopg2)
		m.lacks("#failures .texts", "urllib3")
		m.checkPage(t, "a cause with exact errors")
		table := m.runScript("operator", "workmanager job ls --by error -o wide --node "+m.url)
		if !strings.Contains(table, "12  etl   "+h5py) || !strings.Contains(table, "10  etl   "+psycopg2) {
			t.Errorf("job ls --by error lacks the exact errors:\n%s", table)
		}

		m.do(chromedp.Click(`a[aria-label="Show: ` + h5py + ` in etl"]`))
		m.says("#list", "12 failed jobs", "--error-text")
		if ids := strings.Fields(m.runSnippet("operator", ".same .line")); len(ids) != 12 {
			t.Errorf("the list's command prints %d jobs, want 12", len(ids))
		}

		m.open("#/jobs?state=failed&kind=etl")
		m.click("Retry 10…")
		m.says("dialog[open]", "Retry 10 jobs?", "Exact error: "+psycopg2)
		m.tap("Retry 10 jobs", 1)
		m.says("#notice", "10 jobs queued again.")
		m.awaitTotals("kind=etl", api.Totals{Queued: 10, Failed: 13})
	})

	m.part(t, "a double click submits one job", func(t *testing.T) {
		m.open("#/")
		m.holds(30*time.Second, `document.querySelector("#submit")`)
		m.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "a", "1")}))
		m.tap("Program job", 1)
		m.fill("#command", "upload")

		// The second click comes after the response, as it does with a small file.
		m.tap("Run", 1)
		m.says("#submit-sent", "1 job")
		m.holds(30*time.Second, `!document.querySelector("#enqueue").disabled`)
		m.script(`document.querySelector("#enqueue").dispatchEvent(new MouseEvent("click", { detail: 2, bubbles: true, cancelable: true }))`)
		m.holds(30*time.Second, `!document.querySelector("#enqueue").disabled`)
		m.lacks("#submit-error", "Choose a file")
		m.says("#submit-sent", "1 job")
		m.awaitTotals("kind=upload", api.Totals{Queued: 1})

		m.tap("Run", 1)
		m.says("#submit-error", "Choose a file")
	})

	m.part(t, "iterations are not rounded", func(t *testing.T) {
		m.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "a", "1")}))
		m.tap("Hash job", 1)
		m.fill("#iterations", "9007199254740993")
		m.tap("Enqueue", 1)
		m.says("#submit-error", `"9007199254740993" is not a whole number from 1 to 9007199254740992`)
	})

	m.part(t, "a ticked job that has started is skipped beside one that was running", func(*testing.T) {
		m.submitJob("mara", "render", "", "{}")
		m.lease("render", "w1")
		scheduled := m.submitJob("mara", "render", "delay=1h", "{}")
		m.submitJob("mara", "render", "delay=1h", "{}")
		m.tickAll("render", 3)
		m.tap("Cancel 3…", 1)
		m.says("dialog[open]", "Cancel 3 jobs?")

		m.call("mara", "POST", "v1/jobs/"+scheduled+"/reschedule", "")
		m.lease("render", "w1")
		m.tap("Cancel 3 jobs", 1)
		m.says("#notice", "2 jobs cancelled. 1 skipped", scheduled)
		m.awaitTotals("kind=render", api.Totals{Leased: 1, Cancelled: 2})
	})

	m.part(t, "a cancel that is confirmed again says that it was done", func(*testing.T) {
		for range 4 {
			m.submitJob("mara", "print", "", "{}")
		}
		m.tickAll("print", 4)
		m.tap("Cancel 4…", 1)
		m.says("dialog[open]", "Cancel 4 jobs?")
		m.script(loseNextResponse)
		m.tap("Cancel 4 jobs", 1)
		m.says("dialog[open]", "The node did not answer.")
		m.tap("Cancel 4 jobs", 1)
		m.says("#notice", "4 already cancelled.")
		m.lacks("#notice", "0 jobs", "skipped")
	})

	m.part(t, "the job of a plain Python worker says where its log is", func(t *testing.T) {
		harness.Need(t, false, "python3")
		id := m.submitJob("mara", "greet", "", "{}")
		const script = `import workmanager; workmanager.Client().work("greet", lambda job: print("hello"), name="app-1")`
		env := append(m.shellEnv("mara"), "WORKMANAGER_NODE=https://"+m.node.Addr, "PYTHONPATH="+jobstest.Path("web/clients"))
		harness.Launch(t, "worker", slices.Concat([]string{"env"}, env, []string{"python3", "-B", "-c", script})...)

		m.open("#/job/" + id)
		m.says("#job .status", "completed")
		m.says("#logs", "own log", "app-1")
	})

	m.part(t, "a preview shows the characters of JSON escapes", func(*testing.T) {
		const want = `"Ünï 😀 \\u00dc \u202e"` // an invisible character stays escaped
		id := m.submitJob("mara", "letter", "", `{"to":"\u00dcn\u00ef \ud83d\ude00 \\u00dc \u202e"}`)
		m.open("#/job/" + id)
		m.says("#input", want)
		m.open("#/jobs?kind=letter")
		m.says("#list", want)
	})

	m.part(t, "an invalid default is refused with its range", func(*testing.T) {
		m.open("#/kind/letter")
		m.holds(30*time.Second, `document.querySelector("#default_retries")`)
		m.fill("#default_retries", "-1")
		m.fill("#default_max_backoff", "soon")
		m.fill("#default_timeout", "-5s")
		m.tap("Save", 1)
		m.says("#limits .error", "from 0 to 100", "from 1ms to 1d", "from 0 to 30d")
	})

	m.part(t, "a worker that is set aside is linked to its row", func(t *testing.T) {
		harness.Poll(t, fleetTimeout, "the worker is set aside", func() string {
			m.submitJob("mara", "mail", "retries=0", "{}")
			if r := m.call("operator", "POST", "v1/work/mail?wait=1s&worker=broken", ""); r.Status == http.StatusOK {
				m.call("operator", "DELETE", "v1/leases/"+r.Header.Get(api.HeaderLease)+"?reason="+url.QueryEscape("no route"), "")
				m.submitJob("mara", "mail", "retries=0", "{}")
			}
			m.call("operator", "PUT", m.lease("mail", "healthy"), "sent")

			var s api.Status
			if harness.Decode(t, m.call("operator", "GET", "v1/status", ""), &s); s.AllKinds.SetAside == 0 {
				return "not yet"
			}
			return ""
		})

		m.open("#/")
		m.click("See broken")
		m.says("#offers tr.on", "broken", "set aside")
	})

	m.part(t, "a client without open jobs sees its own state", func(*testing.T) {
		m.submitJob("mara", "backlog", "", "{}")
		m.open("#/")
		m.login("jonas")
		m.says("#forecast.good", "You have no open jobs.", "All clients: ")

		m.submitJob("jonas", "etl", "", "{}")
		m.says("#forecast-text", "All clients: ")
	})
}

func TestDashboard_pairWithoutItsPeer(t *testing.T) {
	tier.Long(t)
	chromium(t)
	p := newClosedPair(t, "--workers", "0", "--fleet", "process", "--max-workers", "3")
	m := &team{node: p.a, keys: p.keys, tokens: p.made.Tokens, tab: browse(t, "https://"+p.a.Addr+"/", chromedp.IgnoreCertErrors)}
	defer func() { p.a.Stop() }() // also stops its workers
	for range 3 {
		m.submitJob("client", "mail", "", "{}")
	}
	m.call("operator", "PUT", "v1/kinds/mail/limit", `{"concurrency":2}`, "Content-Type", "application/json")
	m.call("client", "PUT", "v1/schedules/annual", `{"cron":"30 2 1 1 *","kind":"archive"}`, "Content-Type", "application/json")

	p.a.Stop()
	p.b.Stop()
	p.a = p.up("a")
	m.node = p.a
	m.do(chromedp.Navigate(m.url))
	m.login("operator")

	m.part(t, "a node that waits for its peer says so", func(t *testing.T) {
		const waits = "Node a waits for node b, and its figures may be old."
		m.says("#forecast-text", waits)
		m.says("#kinds", "mail")
		m.lacks("#main", "Start a worker", "No worker offers", "0 workers", "disk only")
		m.open("#/machines")
		m.says("#fleet", "of at most 3")
		m.says("#nodes-table", "Unreplicated\tunknown\tunknown")
		m.lacks("#main", "disk only")

		status := m.runScript("operator", "workmanager status -o table --node "+m.url)
		if !strings.Contains(status, waits) || strings.Contains(status, "disk only") || strings.Contains(status, "no worker is") {
			t.Errorf("status does not describe the wait:\n%s", status)
		}
		p.a.AwaitText("waiting for the peer")
	})

	p.b = p.up("b")
	p.inStep()
	p.b.Kill()
	m.open("#/")
	m.login("client")
	m.script(watchRequests)
	m.until(time.Minute, "#forecast-text", "Node b has been down")

	m.part(t, "a client cancels its ticked jobs", func(*testing.T) {
		m.tickAll("mail", 3)
		m.tap("Cancel 3…", 1)
		m.tap("Cancel 3 jobs", 1)
		m.says("#notice", "3 jobs cancelled.")
		m.awaitTotals("kind=mail", api.Totals{Cancelled: 3})
	})

	m.part(t, "a client sees a limit, and cannot change it", func(*testing.T) {
		m.open("#/kind/mail")
		m.says("#limits", "Limited to 2 at once.", "An operator sets the limits.")
		m.check("there is no form", `!document.querySelector("#limits form")`)
	})

	m.part(t, "a client runs a schedule, whose row then has the job", func(*testing.T) {
		m.open("#/kind/archive")
		m.tap("Run now…", 1)
		m.tap("Run now", 1)
		m.says("#job", "schedule run annual")
		m.call("operator", "PUT", m.lease("archive", "w1"), "")

		m.open("#/kind/archive")
		m.says("#schedules .last", "no job yet", "run now", "completed")
	})
}

// missPauseOnce answers the next read of the fleet as the peer would behind a load balancer, before it learns of a pause.
const missPauseOnce = `{
	const working = window.fetch;
	window.fetch = async (url, options) => {
		const response = await working(url, options);
		if (url !== "v1/fleet") return response;
		window.fetch = working;
		return Response.json({ ...await response.json(), pause_asked: false });
	};
}`

func TestDashboard_stopAllDrainsLateInstances(t *testing.T) {
	tier.Soak(t)
	fake := ec2test.New(ec2test.Options{Zones: map[string]string{"subnet-a": "zone-1", "subnet-b": "zone-2"}, Shutdown: time.Second})
	var isHolding, hasHeld atomic.Bool
	holding, release := context.WithCancel(t.Context())
	defer release()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isHolding.Load() && r.FormValue("Action") == "RunInstances" {
			hasHeld.Store(true)
			<-holding.Done()
		}
		fake.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	asClientOf(t, server.URL)

	m := newTeam(t, slices.Concat(ec2Flags, []string{"--fleet-hurry", "1", "--min-workers", "1", "--max-workers", "2"})...)
	awaitDrained := func(launched int) {
		m.t.Helper()
		harness.Poll(m.t, 30*time.Second, "all instances are drained", func() string {
			var f api.FleetStatus
			harness.Decode(m.t, m.call("operator", "GET", "v1/fleet", ""), &f)
			isKept := func(i api.Instance) bool { return i.State != "draining" && i.State != "ending" }
			if int(f.Launched) < launched || slices.ContainsFunc(f.Instances, isKept) {
				return fmt.Sprintf("%d launched: %+v", f.Launched, f.Instances)
			}
			return ""
		})
	}
	confirm := func(button string) { // unlike tap, click cannot miss a button that a new status moves
		m.t.Helper()
		m.click(button)
		m.says("dialog[open]", button)
		m.click(button)
	}
	m.login("operator")
	m.script(`window.time = Date.now(); Date.now = () => time`) // the test decides when the page's 30 s end
	m.open("#/machines")

	// An instance is launched while the question is open.
	m.click("Stop all")
	m.says("dialog[open]", "Stop all 1?")
	for i := range 48 { // more than the lanes of one instance
		m.enqueue("mara", fmt.Sprint("iterations=", endless), fmt.Sprint(i))
	}
	m.until(fleetTimeout, "#fleet", "2 booting")
	m.script(missPauseOnce)
	m.click("Stop all")
	awaitDrained(2)

	confirm("Resume launches")
	m.says("#notice", "Launches are resumed, so no more workers are drained.")

	// A replacement is being launched when the operator confirms.
	isHolding.Store(true)
	m.call("operator", "POST", "v1/fleet?do=terminate&instance="+fake.All()[0].ID, "")
	harness.Poll(t, fleetTimeout, "a launch begins", func() string {
		if !hasHeld.Load() {
			return m.text("#decisions")
		}
		return ""
	})
	confirm("Stop all")
	m.says("#notice", "Keep this tab open")
	release()
	awaitDrained(3)

	// The instances have no workers that would obey the order.
	m.script(`time += 30_000; performance.clearResourceTimings()`)
	m.holds(time.Minute, `performance.getEntriesByName(new URL("v1/fleet", location).href).length >= 2 || document.querySelector("#notice .good")`)
	m.lacks("#notice", "All workers")
	for _, i := range fake.Alive() {
		fake.Shutdown(i.ID)
	}
	m.until(fleetTimeout, "#notice", "All workers were drained")

	m.call("operator", "POST", "v1/fleet?do=resume", "")
	m.says("#fleet", "Pause launches")
	m.lacks("#notice", "All workers")
}
