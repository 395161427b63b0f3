//go:build linux

package e2e

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"workmanager/node/tests/e2e/harness"
)

// check reports an error unless an expression is true in the page now.
func (b *tab) check(what, expression string) {
	b.t.Helper()
	if !ask[bool](b, "Boolean("+expression+")") {
		b.t.Errorf("not true: %s; the page says:\n%s", what, harness.Tail(b.all(), 1500))
	}
}

// checkKinds waits until the list of kinds includes want, and checks that these kinds are in that order.
func (b *tab) checkKinds(rows int, want ...string) {
	b.t.Helper()
	b.says("#kinds", want...)
	all := ask[[]string](b, `[...document.querySelectorAll("#kinds h3")].map((h) => h.innerText)`)
	got := slices.DeleteFunc(slices.Clone(all), func(kind string) bool { return !slices.Contains(want, kind) })
	if len(all) != rows || !slices.Equal(got, want) {
		b.t.Errorf("kinds: got %v, want %d rows that include %v in this order", all, rows, want)
	}
}

// The kinds that need attention are the smallest, and so the last that the node lists.
func TestDashboard_showsTroubleFirst(t *testing.T) {
	m := newTeam(t)
	addIdleKinds := func(from, to int) {
		for i := from; i < to; i++ {
			for range 2 {
				m.submitJob("mara", fmt.Sprint("idle", i), "delay=100h", "")
			}
		}
	}
	addIdleKinds(0, 20)
	for _, kind := range []string{"old1", "old2", "old3", "old4", "old5", "old6", "old7", "worst", "worst"} {
		m.submitJob("mara", kind, "retries=0", "")
		m.failNext(kind, "refused")
	}
	m.submitJob("mara", "running", "", "")
	m.call("operator", "POST", "v1/work/running?worker=w1&lease=1h", "")
	m.submitJob("mara", "unserved", "", "")

	m.login("mara")
	m.checkKinds(6, "unserved", "worst", "old1", "running")
	m.lacks("#kinds", "delayed")
	m.click("All 30 kinds")
	m.says("#kinds", "idle19")
	m.checkKinds(30, "unserved", "worst", "old7", "running", "idle0")

	addIdleKinds(20, 200)
	m.login("operator")
	m.open("#/")
	m.says("#kinds", "All kinds")
	m.checkKinds(6, "unserved", "worst", "old1", "running")
}

func TestDashboard_alertOffersToStartAWorker(t *testing.T) {
	m := newTeam(t)
	m.login("operator")
	m.says("#kinds", "No jobs yet")
	m.runSnippet("operator", "#kinds .line")
	m.says("#forecast.bad", "No worker offers greet")
	m.check("the alert's first button starts a worker", `document.querySelector("#forecast :is(.button, button)").innerText === "Start a worker"`)
	m.click("Start a worker")
	m.says("#kinds", "No worker offers greet", "your application's worker")

	m.call("operator", "PUT", m.lease("greet", "w1"), "")
	m.open("#/")
	m.says("#forecast.good", "Pause the queue")
	m.holds(time.Minute, `!document.querySelector("#forecast .primary")`)

	m.enqueue("mara", "iterations=1000", "data")
	m.says("#forecast.bad .primary", "Start a worker")
	m.click("Start a worker")
	m.says("#workers", "workmanager worker --node")
}

// jsNames defines two predicates for an element that holds a name.
const jsNames = `
	const isCut = (el) => el.scrollWidth > el.clientWidth || el.scrollHeight > el.clientHeight;
	const showsEnd = (el) => {
		const name = el.querySelector("bdi").firstChild, last = new Range();
		last.setStart(name, name.length - 1);
		last.setEnd(name, name.length);
		const char = last.getBoundingClientRect(), box = el.getBoundingClientRect();
		return char.left >= box.left && char.right <= box.right + 1 && char.bottom <= box.bottom;
	};`

// checkNames checks a predicate of jsNames for all elements that show a name.
func (b *tab) checkNames(within, predicate string) {
	b.t.Helper()
	b.check(predicate+" in "+within, `(() => {`+jsNames+`
		const names = [...document.querySelectorAll(`+quoted(within+" [title]:has(> bdi)")+`)];
		return names.length > 0 && names.every((el) => `+predicate+`);
	})()`)
}

// checkFits checks that nothing is wider than its card or the window, on a phone and on a desk.
func (b *tab) checkFits(what string) {
	b.t.Helper()
	for _, width := range []int64{360, 1010} {
		b.do(chromedp.EmulateViewport(width, 900))
		wide := ask[[]string](b, `[...document.querySelectorAll("html, .card, dialog")].filter((el) => el.scrollWidth > el.clientWidth).map((el) => el.id || el.tagName)`)
		if len(wide) > 0 {
			b.t.Errorf("%s overflows %v at %d px", what, wide, width)
		}
	}
	b.phone(false)
}

func TestDashboard_longNamesFit(t *testing.T) {
	m := newTeam(t)
	const dotted = "wagtail.tasks.update_reference_index_task"
	m.submitJob("mara", dotted, "label=customer-1234567890&name=pages.LandingPage", "")
	m.call("operator", "PUT", m.lease(dotted, "w1"), "")
	m.submitJob("mara", dotted, "delay=1h&name="+dotted, "")
	m.login("operator")
	m.phone(false)
	m.open("#/kind/..")
	m.says("#dot-kind", "queue limit --kind ..")
	m.open("#/kind/" + dotted)
	m.says("#scheduled", dotted)
	m.checkNames("#scheduled", "!isCut(el)")
	m.open("#/jobs?state=completed")
	m.says("#list", "1 completed job")
	m.checkNames("#list", "!isCut(el)")
	m.check("a completed job has a duration", `/\d m?s$/.test(document.querySelector("#list [data-word=duration]")?.innerText)`)

	// Each name has the greatest length that the node accepts, and no place to break a line.
	kind, worker, name := strings.Repeat("W", 63), strings.Repeat("W", 100), strings.Repeat("W", 255)
	schedule := strings.Repeat("W", 100)
	tags := fmt.Sprintf("name=%[1]s&label=%[1]s&run=%[1]s&group=%[1]s", name)
	failed := m.submitJob("mara", kind, tags+"&retries=0", "")
	m.call("operator", "DELETE", m.lease(kind, worker)+"?reason="+name, "")
	retrying := m.submitJob("mara", kind, tags, "")
	m.call("operator", "DELETE", m.lease(kind, worker)+"?retry_after=1h&reason="+name, "")
	held := m.submitJob("mara", kind, tags, "")
	m.submitJob("mara", kind, "name="+name, "")
	m.call("operator", "POST", "v1/work/"+kind+"?lease=1h&worker="+worker, "")
	m.call("mara", "PUT", "v1/schedules/"+schedule, `{"cron":"30 2 1 1 *","kind":"`+kind+`"}`, "Content-Type", "application/json")
	unservedKind := strings.Repeat("M", 63)
	unserved := m.submitJob("mara", unservedKind, "", "")
	for _, page := range []struct {
		path  string
		words []string
	}{
		{"machines", []string{worker, "No worker offers"}},
		{"", []string{"Kind " + kind, schedule, "No worker offers", "Started"}},
		{"kinds", []string{schedule, "No worker offers"}},
		{"kind/" + kind, []string{"Kind " + kind, schedule, "Held by"}},
		{"kind/" + unservedKind, []string{"No worker offers"}},
		{"run/" + name, []string{"Kind " + kind, "Started"}},
		{"job/" + failed, []string{failed, "Attempts"}},
		{"job/" + retrying, []string{retrying, "Last error"}},
		{"job/" + held, []string{held, "group"}},
		{"job/" + unserved, []string{unserved, "worker"}},
		{"jobs?state=failed&kind=" + kind + "&label=" + name + "&group=" + name + "&q=" + name, []string{"1 failed job"}},
		{"jobs", []string{"7 jobs"}},
	} {
		m.open("#/" + page.path)
		m.says("#main", page.words...)
		m.checkFits(fmt.Sprintf("#/%.20s", page.path))
	}
	for _, isPhone := range []bool{true, false} {
		m.phone(isPhone)
		m.checkNames("#list", "showsEnd(el)")
	}
	m.open("#/")
	m.says("#main", "Completed")
	m.phone(true)
	m.check("a large count stays on one line, within its tile", `[...document.querySelectorAll(".tiles strong")].every((el) => {
		const height = el.offsetHeight;
		el.firstChild.data = "12,345,678";
		return el.offsetHeight === height && el.scrollWidth <= el.parentNode.clientWidth;
	})`)
	m.open("#/kinds")
	m.press("Pause " + kind)
	m.says("dialog[open]", kind)
	m.checkFits("the question before a pause")
}

// The command below a list selects the same jobs, whatever the label.
func TestDashboard_listCommandQuotesAnyLabel(t *testing.T) {
	m := newTeam(t)
	m.login("mara")
	for i, label := range []string{"two  spaces", " -it's $HOME, \\ *! ", "tab\t\u200fשלום  '", "nul\x00"} {
		name := fmt.Sprint("job-", i)
		id := m.submitJob("mara", "mail", "name="+name+"&label="+url.QueryEscape(label), "")
		m.open("#/jobs?label=" + url.QueryEscape(label))
		m.says("#list", "1 job", name)
		if strings.Contains(label, "\x00") {
			m.lacks("#list", "job ls")
		} else if got := strings.TrimSpace(m.runSnippet("mara", ".same .line")); got != id {
			t.Errorf("label %q: the list's command prints %q, want %s", label, got, id)
		}
	}
}
