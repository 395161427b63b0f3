//go:build linux

package e2e

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// These tests check that the dashboard acts on what it shows, however fast the user and however slow a response.

// watchRequests wraps fetch. The page's variable pending counts the open requests. While holding is a pattern, the
// responses to the matching "METHOD URL" wait in held. A page that has only changed its fragment keeps its count.
const watchRequests = `if (!("pending" in window)) {
	const plainFetch = fetch;
	Object.assign(window, { pending: 0, holding: null, held: [] });
	window.fetch = async (url, options) => {
		pending++;
		const response = await plainFetch(url, options).finally(() => pending--);
		if (holding?.test(options?.method + " " + url)) await new Promise((release) => held.push(release));
		return response;
	};
}`

// script runs statements in the page.
func (b *tab) script(statements string) {
	b.t.Helper()
	b.do(chromedp.Evaluate[chromedp.Void](statements))
}

// overtake holds back the response to a request of act until meanwhile has returned. It needs watchRequests.
func (b *tab) overtake(pattern string, act, meanwhile func()) {
	b.t.Helper()
	b.script(`holding = new RegExp(` + quoted(pattern) + `)`)
	act()
	b.holds(30*time.Second, `held.length > 0`)
	b.script(`holding = null`)
	meanwhile()

	b.script(`held.splice(0).forEach((release) => release()); window.isHandled = false; setTimeout(() => { isHandled = true; }, 200)`)
	b.holds(30*time.Second, `isHandled && pending === 0`)
}

// tap presses a button or link with this text for 20 ms, with real events: one tap, or two for a double click. It
// waits until no response can move the element, and so needs watchRequests.
func (b *tab) tap(text string, taps int64) {
	b.t.Helper()
	b.holds(30*time.Second, `(() => {
		const el = [...document.querySelectorAll("a, button:enabled")].findLast((el) => el.innerText === `+quoted(text)+`);
		el?.scrollIntoView({ block: "center" });
		const r = el?.getClientRects()[0], before = String(window.point);
		window.point = r && [r.x + r.width / 2, r.y + r.height / 2];
		return r && pending === 0 && String(point) === before && el.contains(document.elementFromPoint(...point));
	})()`)
	point := ask[[2]float64](b, `point`)
	b.script(`point = null`)

	send := func(event input.DispatchMouseEventType, count int64) {
		b.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Call(ctx, input.DispatchMouseEvent, input.DispatchMouseEventParams{
				Type: event, X: point[0], Y: point[1], Button: input.MouseButtonLeft, ClickCount: count,
			})
			return err
		}))
	}
	for i := range taps {
		send(input.DispatchMouseEventTypeMousePressed, i+1)
		harness.Pause(20 * time.Millisecond)
		send(input.DispatchMouseEventTypeMouseReleased, i+1)
	}
}

// part runs a subtest in which the tab reports its failures.
func (b *tab) part(t *testing.T, name string, f func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		b.t = t
		defer func() { b.t = b.parent }()
		f(t)
	})
}

func TestDashboard_actsOnWhatItShows(t *testing.T) {
	m := newTeam(t)
	m.login("operator")
	m.script(watchRequests)

	m.part(t, "a filter applies without Enter", func(*testing.T) {
		kinds := map[string]string{"label": "mail", "group": "sync"}
		for _, field := range []string{"label", "group"} {
			kind := kinds[field]
			for _, customer := range []string{"acme", "acme", "other", "other", "other"} {
				m.submitJob("mara", kind, field+"="+customer, "{}")
			}
			m.open("#/jobs?kind=" + kind)
			m.says("#list-title", "5 jobs")
			m.fill("#"+field, "acme")
			m.check("every tab has the typed text at once", `[...document.querySelectorAll(".tabs a")].every((a) => a.href.includes("`+field+`=acme"))`)
			m.tap("Queued 2", 1)
			m.says("#list-title", "2 queued jobs")
			m.do(chromedp.Click(`input[aria-label="Select all shown"]`))
			m.tap("Cancel 2…", 1)
			m.tap("Cancel 2 jobs", 1)
			m.says("#notice", "2 jobs cancelled.")
			m.awaitTotals("kind="+kind, api.Totals{Queued: 3, Cancelled: 2})
			m.tap("Close", 1)
		}

		// The edits of a field are one step of the history.
		m.fill("#label", "nobody")
		m.script(`history.back()`)
		m.holds(30*time.Second, `document.querySelector("#label").value === ""`)
	})

	m.part(t, "causes are named, and retried under the typed filters", func(t *testing.T) {
		fail := func(label, reason string) string {
			id := m.submitJob("mara", "bill", "retries=0&label="+label, "{}")
			m.failNext("bill", reason)
			return id
		}
		var id string
		for i, user := range strings.Fields("ann bob cem dee eve fay") {
			fail([]string{"acme", "other", "other"}[i%3], "KeyError: 'tax_rate'")
			id = fail("acme", "no user '"+user+"'")
		}
		fail("acme", "KeyError: 'STRIPE_KEY'")

		m.open("#/job/" + id)
		m.tap("5 more with a similar error", 1)
		m.says("#list-title", "6 failed jobs")

		m.open("#/jobs?kind=bill")
		m.says("#list-title", "13 jobs")
		m.fill("#error", "keyerror")
		m.says("#list", "7 failed jobs", "--error keyerror")
		m.says("#failures", "'tax_rate'", "'STRIPE_KEY'")
		m.fill("#label", "acme")
		m.says("#list-title", "3 failed jobs")
		m.checkPage(t, "a list by error text")
		m.tap("Retry 2…", 1)
		m.says("dialog[open]", "State: failed. Kind: bill. Label: acme. Error contains: keyerror. Error: KeyError: 'tax_rate'.")
		m.tap("Retry 2 jobs", 1)
		m.says("#notice", "2 jobs queued again.")
		m.awaitTotals("kind=bill", api.Totals{Queued: 2, Failed: 11})
		m.holds(30*time.Second, `!document.querySelector("#main").innerText.includes("tax_rate")`) // the next row moves up then
	})

	m.part(t, "a late dry run asks nothing on another list", func(*testing.T) {
		m.overtake("POST v1/jobs/actions", func() { m.tap("Retry 1…", 1) }, func() { m.open("#/jobs?kind=mail") })
		m.check("no dialog is open", `!document.querySelector("dialog[open]")`)
	})

	m.part(t, "ticked jobs that have started are not cancelled", func(*testing.T) {
		for range 5 {
			m.submitJob("mara", "render", "", "{}")
		}
		m.open("#/jobs?kind=render")
		m.says("#list", "5 jobs", "--kind render")
		m.do(chromedp.Click(`input[aria-label="Select all shown"]`))
		m.lease("render", "w1")
		m.tap("Cancel 5…", 1)
		m.says("dialog[open]", "Cancel 4 jobs?", "State: queued.", "1 of the 5 selected jobs will be skipped")
		m.lease("render", "w1")
		m.tap("Cancel 4 jobs", 1)
		m.says("#notice", "3 jobs cancelled. 2 skipped")
		m.awaitTotals("kind=render", api.Totals{Leased: 2, Cancelled: 3})
	})

	m.part(t, "a job that ends at once shows its last state and log", func(*testing.T) {
		id := m.submitJob("mara", "fast", "retries=0&delay=1h", "{}")
		m.open("#/job/" + id)
		m.overtake("POST .*/reschedule", func() { m.tap("Run now", 2) }, func() {
			m.call("operator", "DELETE", m.lease("fast", "w1")+"?reason=boom", "the old traceback")
			m.says("#job .status", "failed")
		})
		m.says("#job .status", "failed")
		m.check("the second click did nothing", `!document.querySelector("#notice p")`)
		m.says("#logs", "the old traceback")

		// The page misses the job's open states, as it does if they fall between two events.
		m.script(`import("./assets/store.js").then(({ state }) => {
			const set = state.jobs.set.bind(state.jobs);
			state.jobs.set = (id, j) => j?.finished_at ? set(id, j) : state.jobs;
			window.restore = () => delete state.jobs.set;
		}); 0`)
		m.holds(30*time.Second, `window.restore`)
		m.tap("Retry", 1)
		m.call("operator", "PUT", m.lease("fast", "w1"), "the new output")
		m.says("#job .status", "completed")
		m.holds(30*time.Second, `!document.querySelector("main").innerText.includes("the old traceback")`)
		m.script(`restore()`)
	})

	m.part(t, "an invalid limit is not shown as saved", func(*testing.T) {
		m.open("#/kind/mail")
		m.holds(30*time.Second, `document.querySelector("#rate")`)
		m.fill("#rate", "5/s")
		m.tap("Save", 1)
		m.says("#notice", "is saved")
		m.says("#limits", "now 5/1s")
		m.fill("#rate", "often")
		m.tap("Save", 1)
		m.says("#limits .error", "often")
		m.lacks("main", "is saved")
	})

	m.part(t, "a submit whose response is lost makes one job", func(t *testing.T) {
		m.open("#/")
		m.holds(30*time.Second, `document.querySelector("#submit")`)
		m.script(`document.querySelector("#submit").open = true; {
			const send = XMLHttpRequest.prototype.send;
			let requests = 0;
			XMLHttpRequest.prototype.send = function (body) {
				if (++requests === 2) Object.defineProperties(this, { status: { value: 0 }, responseText: { value: "" } });
				send.call(this, body);
			};
		}`)
		m.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "a", "1"), inputFile(t, "b", "2"), inputFile(t, "c", "3")}))
		m.says("#file-name", "3 files")
		m.tap("Program job", 1)
		m.fill("#command", "upload")
		m.tap("Run", 1)
		m.says("#submit-error", "b: The node did not answer.")
		m.tap("Run", 1)
		m.says("#submit-sent", "3 jobs")
		m.awaitTotals("kind=upload", api.Totals{Queued: 3})

		m.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "d", "4")}))
		m.fill("#command", "sha512")
		m.tap("Run", 1)
		m.says("#submit-error", "sha512 stands for hash jobs")
		m.tap("Hash job", 1)
		m.fill("#iterations", "1,5")
		m.tap("Enqueue", 1)
		m.says("#submit-error", `"1,5" is not a whole number`)
	})

	m.part(t, "a schedule's times are in its zone", func(*testing.T) {
		m.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
			_, err := chromedp.Call(ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "America/Los_Angeles"})
			return err
		}))
		m.call("mara", "PUT", "v1/schedules/night", `{"cron":"30 2 1 1 *","zone":"Asia/Tokyo","kind":"mail"}`, "Content-Type", "application/json")
		m.open("#/kinds")
		m.says("#schedules", "Asia/Tokyo", "Jan 1, 02:30 GMT+9")
	})

	m.part(t, "a schedule's run whose response is lost makes one job", func(*testing.T) {
		m.call("mara", "PUT", "v1/schedules/annual", `{"cron":"30 2 1 1 *","kind":"archive"}`, "Content-Type", "application/json")
		m.script(loseNextResponse)
		m.open("#/kind/archive")
		m.tap("Run now…", 1)
		m.tap("Run now", 1)
		m.says("dialog[open]", "The node did not answer.")
		m.tap("Run now", 1)
		m.says("#job", "archive")
		m.awaitTotals("kind=archive", api.Totals{Queued: 1})

		// Another question makes another job.
		m.open("#/kind/archive")
		m.tap("Run now…", 1)
		m.tap("Run now", 1)
		m.says("#job", "archive")
		m.awaitTotals("kind=archive", api.Totals{Queued: 2})
	})

	m.part(t, "the question before a kind's pause names the kind", func(*testing.T) {
		m.open("#/kind/archive")
		m.tap("Pause", 1)
		m.says("dialog[open]", "No archive job is started")
		m.tap("Go back", 1)
	})

	m.part(t, "other pages have the theme, and say why they refuse", func(*testing.T) {
		m.script(`localStorage.setItem("workmanager.theme", '"dark"')`)
		for _, page := range []string{"docs/index", "docs", "login", "docs/search?q=" + url.QueryEscape(strings.Repeat("ä", 150))} {
			m.do(chromedp.Navigate(m.url + page))
			m.check(page+" is dark", `getComputedStyle(document.documentElement).colorScheme === "dark"`)
		}
		m.says("main .error", "search for fewer words")

		harness.Poll(m.t, 2*time.Minute, "too many logins are refused with a page", func() string {
			r, err := m.node.AskAt(m.url+"login", "POST", strings.NewReader("token=wrong"), "Content-Type", "application/x-www-form-urlencoded", "Accept", "text/html")
			if err == nil && r.Status == http.StatusTooManyRequests && strings.HasPrefix(r.Header.Get("Content-Type"), "text/html") {
				return ""
			}
			return r.String()
		})
	})
}

func TestDashboard_actsThroughEitherNode(t *testing.T) {
	tier.Soak(t)
	p := newPair(t, "--workers", "0")
	b := browse(t, p.a.URL("/"))

	for _, n := range []*pairNode{p.a, p.b} {
		kind := "mail-" + n.label
		for _, label := range []string{"acme", "other"} {
			p.a.SubmitWith(kind, "label="+label, "{}")
			p.b.SubmitWith(kind, "label="+label, "{}")
		}

		b.do(chromedp.Navigate(n.URL("/#/jobs?kind=" + kind)))
		b.script(watchRequests)
		b.says("#list-title", "4 jobs")
		b.fill("#label", "acme")
		b.says("#list-title", "2 jobs")
		b.do(chromedp.Click(`input[aria-label="Select all shown"]`))
		b.tap("Cancel 2…", 1)
		b.tap("Cancel 2 jobs", 1)
		b.says("#notice", "2 jobs cancelled.")

		b.open("#/kind/" + kind)
		b.tap("Pause", 1)
		b.says("dialog[open]", "Pause "+kind+"?")
		b.tap("Pause", 1)
		b.says("#kind", "paused")

		b.do(chromedp.Navigate(n.other().URL("/#/kind/" + kind)))
		b.script(watchRequests)
		b.says("#kind", "paused")
		b.says(".tiles", "2 cancelled")
		n.other().Must(http.StatusNoContent, "POST", "/v1/work/"+kind+"?wait=0s", nil)
		b.tap("Resume", 1)
		n.Take(kind, "")
	}
}
