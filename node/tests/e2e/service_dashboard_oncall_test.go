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
	"github.com/chromedp/chromedp/kb"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// submitJob submits a job of a kind and returns its ID.
func (m *team) submitJob(who, kind, query, input string) string {
	m.t.Helper()
	var j api.Job
	harness.Decode(m.t, m.call(who, "POST", "v1/kinds/"+kind+"/jobs?"+query, input), &j)
	return j.ID
}

// failNext fails the attempt of a kind's next job. If the job has a retry left, it waits an hour.
func (m *team) failNext(kind, reason string) {
	m.t.Helper()
	m.call("operator", "DELETE", m.lease(kind, "w1")+"?retry_after=1h&reason="+url.QueryEscape(reason), "")
}

// lacks fails the test if the text of an element has one of the words.
func (b *tab) lacks(selector string, words ...string) {
	b.t.Helper()
	text := b.text(selector)
	for _, word := range words {
		if strings.Contains(text, word) {
			b.t.Errorf("%s has %q:\n%s", selector, word, text)
		}
	}
}

// Errors in two kinds have the same key. Each button changes the jobs of one kind, and leaves the scheduled jobs alone.
func TestDashboard_actsOnOneCause(t *testing.T) {
	m := newTeam(t)
	for _, query := range []string{"retries=0", "retries=0", "retries=3", "retries=3", "retries=3"} {
		m.submitJob("mara", "mail", query, "{}")
		m.failNext("mail", "cannot read 'locale'")
	}
	for _, query := range []string{"retries=0", "retries=3"} {
		m.submitJob("mara", "charge", query, "{}")
		m.failNext("charge", "cannot read 'token'")
	}
	for _, name := range []string{"reminder-1", "reminder-2"} {
		m.submitJob("mara", "mail", "delay=100h&name="+name, "{}")
	}

	m.login("operator")
	m.says("#failures", "'locale'", "'token'", "Kind mail", "Kind charge")
	m.says("#retries", "'locale'", "'token'")
	m.holds(time.Minute, `document.querySelector("details#submit")?.open === false`)
	m.checkPage(t, "the overview of an application")

	m.click("3 jobs retrying after 3 failed attempts")
	m.says("#list", "3 retrying jobs", "cannot read 'locale'", "--state retrying")
	m.lacks("#list", "reminder", "token")
	m.open("#/jobs?state=retrying")
	m.says(".tabs", "Queued 6", "Retrying 4", "Snoozed 0", "Scheduled 2", "Held 0", "Failed 3")
	m.checkPage(t, "the retrying jobs")
	m.click("Run 3 now…")
	m.says("dialog[open]", "Run 3 jobs now?", "Kind: mail")
	m.click("Run 3 jobs now")
	m.says("#notice", "3 jobs due now.")
	m.says(".tabs", "Queued 6", "Retrying 1", "Scheduled 2")
	m.click("Close")

	// A job that starts to retry while the question is open is not run unseen.
	m.click("Run all now…")
	m.says("dialog[open]", "Run 1 job now?")
	m.failNext("mail", "timeout")
	m.click("Run 1 job now")
	m.says("dialog[open]", "2 jobs now", "nothing was changed")
	m.click("Go back")

	m.click("Scheduled 2")
	m.says("#list", "2 scheduled jobs")
	m.lacks("#list thead", "Duration", "Attempts")
	m.do(chromedp.Click(`input[aria-label="Select reminder-2"]`))
	m.click("Run 1 now…")
	m.click("Run 1 job now")
	m.says("#list", "1 scheduled job", "reminder-1")
	m.click("Close")

	m.click("Failed 3")
	m.click("Retry 2…")
	m.says("dialog[open]", "Retry 2 jobs?", "Kind: mail", "mara")
	m.awaitTotals("kind=mail", api.Totals{Queued: 5, Failed: 2})
	m.click("Retry 2 jobs")
	m.says("#notice", "2 jobs queued again.")
	m.awaitTotals("kind=mail", api.Totals{Queued: 7})
	m.awaitTotals("kind=charge", api.Totals{Queued: 1, Failed: 1})
}

// After a deploy, the causes and their buttons cover only the jobs that were submitted since.
func TestDashboard_showsCausesSinceATime(t *testing.T) {
	m := newTeam(t)
	fail := func(reason string) {
		for _, query := range []string{"retries=0", "retries=3"} {
			m.submitJob("mara", "charge", query, "{}")
			m.failNext("charge", reason)
		}
	}
	fail(`{"error":{"message":"card expired"}}`)
	deployed := time.Now().UTC().Format(time.RFC3339Nano)
	fail(`{"error":{"message":"invalid API key"}}`)
	fail(`{"error":{"message":"invalid API key"}}`)
	fail("Invalid prisma.order.update() invocation: " + strings.Repeat(`const order = await tx.order.update({ where: { id }, data: { state: "paid" } }) `, 8) + "Record to update not found.")

	m.login("operator")
	for state, card := range map[string]string{"failed": "#failures", "retrying": "#retries"} {
		m.open("#/jobs?state=" + state + "&since=" + deployed)
		m.says(card, `{"error":{"message":"invalid API key"}}`, "Record to update not found.")
		m.checkPage(t, "the causes of the "+state+" jobs")
		m.click("Show")
		m.says("#list", "2 "+state+" jobs", "--since")
		m.lacks("#list", "card expired")
		m.says(".tabs", "Failed 2", "Retrying 2")
		m.lacks(".tabs", "All", "Queued")

		table := m.runScript("operator", "workmanager job ls --node "+m.url+" --by error -o wide --state "+state+" --since "+deployed)
		if !strings.Contains(table, `{"error":{"message":"invalid API key"}}`) || !strings.Contains(table, " 2  charge") {
			t.Errorf("the command line lacks 2 %s jobs with an example:\n%s", state, table)
		}
	}
}

// Two owners use the same key. An operator finds the job that blocks one of the groups, and cancels the jobs behind it.
func TestDashboard_findsWhatBlocksAGroup(t *testing.T) {
	m := newTeam(t)
	const key = "acct 7&x"
	group := "group=" + url.QueryEscape(key)
	m.submitJob("mara", "hook", group+"&name=paid", "{}")
	m.failNext("hook", "503")
	shipped := m.submitJob("mara", "hook", group+"&name=shipped", "{}")
	returned := m.submitJob("mara", "hook", group+"&name=returned", "{}")
	m.submitJob("jonas", "sync", group+"&name=import", "{}")
	m.submitJob("mara", "sync", "name=ungrouped", "{}")

	m.login("operator")
	m.open("#/jobs")
	m.says("#list", "5 jobs")
	m.fill("#group", key+kb.Enter)
	m.says("#list", "4 jobs", "import")
	m.click("paid")
	m.says("#behind", "2 jobs")
	m.checkPage(t, "a job that blocks its group")
	m.click(key)
	m.says("#list", "3 jobs", "--owner mara")
	m.says(".tabs", "Retrying 1", "Held 2")
	m.click("paid")
	m.click("2 jobs of its group")
	m.says("#list", "2 held jobs", "shipped", "returned")
	m.lacks("#list", "Run all now")
	listed := strings.Fields(m.runSnippet("operator", ".same .line"))
	if len(listed) != 2 || !slices.Contains(listed, shipped) || !slices.Contains(listed, returned) {
		t.Errorf("the list's command prints %v, want %s and %s", listed, shipped, returned)
	}
	m.do(chromedp.Click("thead input"))
	m.click("Cancel 2…")
	m.click("Cancel 2 jobs")
	m.says("#notice", "2 jobs cancelled.")
	m.awaitTotals("order=newest", api.Totals{Queued: 3, Cancelled: 2})
}

func TestDashboard_showsAndRunsAFailingSchedule(t *testing.T) {
	m := newTeam(t)
	m.call("mara", "PUT", "v1/schedules/annual", `{"cron":"30 2 1 1 *","kind":"archive"}`, "Content-Type", "application/json")
	m.call("mara", "PUT", "v1/schedules/stock", `{"cron":"* * * * *","kind":"report","retries":0}`, "Content-Type", "application/json")
	m.login("operator")
	m.open("#/kinds")
	m.says("#schedules", "annual", "no job yet")
	m.press("Run now: annual")
	m.says("dialog[open]", "Run annual now?")
	m.click("Run now")
	m.says("#job", "schedule run annual", "archive", "mara")

	m.open("#/")
	m.until(2*time.Minute, `#schedules tr:has([aria-label="Run now: stock"])`, "queued") // the first slot
	m.failNext("report", "no such table")
	m.says("#schedules", "1 failing")
	m.says("#schedules tbody tr", "stock", "failed", "no such table")
	m.says("#forecast", "; 1 schedule failing.", "1 schedule failing: stock")
	m.holds(time.Minute, `!document.querySelector("#forecast.good")`)
	m.checkPage(t, "a failing schedule")
}

// Lists omit what is empty and shorten IDs. A job's page shows a kept input.
func TestDashboard_completedJobs(t *testing.T) {
	m := newTeam(t, "--keep-inputs")
	id := m.submitJob("mara", "ping", "", "")
	m.call("operator", "PUT", m.lease("ping", "w1"), "")
	m.login("mara")
	m.open("#/jobs")
	m.says("#list tbody", "…"+id[len(id)-8:], "completed")
	m.lacks("#list table", id, "0 B", "download", "CPU", "Memory", "Host")
	m.click("…" + id[len(id)-8:])
	m.says("#job", id)

	for input, want := range map[string]string{`{"to":"ann"}`: `"to": "ann"`, strings.Repeat("x", 4097): "deleted on completion"} {
		id := m.submitJob("mara", "mail", "", input)
		m.call("operator", "PUT", m.lease("mail", "w1"), "")
		m.open("#/job/" + id)
		m.says("#main", id, "completed", want)
	}
	m.checkCrowdedList(t)
}

// checkCrowdedList checks that a job takes one line, and that the first jobs are on the screen below many causes.
func (m *team) checkCrowdedList(t *testing.T) {
	input := `{"text":"` + strings.Repeat("long ", 50) + `"}`
	for i := range 13 {
		kind := fmt.Sprint("reports.rebuild_all_documents_", i)
		m.submitJob("mara", kind, fmt.Sprint("retries=0&group=customer-1234567&label=tenant-", i%2), input)
		m.failNext(kind, fmt.Sprintf("error %c", 'a'+i))
	}
	m.phone(false)
	m.open("#/jobs?state=failed")
	m.says("#list", "13 failed jobs", `{"text":"long`)
	m.says("#failures", "Show 10 more causes")
	m.holds(time.Minute, `[...document.querySelectorAll("#list tbody tr")].every((row, i) =>
		row.offsetHeight < 40 && (i >= 5 || row.getBoundingClientRect().bottom < innerHeight))`)
	m.checkPage(t, "a crowded list")
	m.click("Show 10 more causes")
	m.says("#failures", "error a", "error m")
	m.fill("#label", "tenant-1"+kb.Enter)
	m.says("#list", "6 failed jobs", "--label tenant-1")
}
