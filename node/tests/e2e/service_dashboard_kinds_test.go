//go:build linux

package e2e

import (
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// An application's jobs have no runs. An operator follows them by kind, limits a kind and cancels a scheduled job.
func TestDashboard_screensOfKinds(t *testing.T) {
	m := newTeam(t)
	submit := func(query, input string) string {
		var j api.Job
		harness.Decode(t, m.call("mara", "POST", "v1/kinds/mail/jobs?"+query, input, "Content-Type", "application/json"), &j)
		return j.ID
	}
	scheduled := submit("delay=3h&name=reminder", `{"id":12345678901234567890,"b":[],"a":"<b>\\"}`)
	m.login("operator")
	m.says("#forecast-text", "Nothing due, 1 job delayed")
	m.says(".tiles", "1 delayed", "Running")
	m.says("#kinds", "mail", "idle", "1 delayed")
	if runs := m.text("#runs"); runs != "" {
		t.Errorf("an overview without runs has their card: %s", runs)
	}

	sent := submit("name=welcome", "{}")
	m.open("#/kinds")
	m.says("#kinds", "No worker offers mail")
	m.call("operator", "PUT", m.lease("mail", "smtp-1"), `{"accepted":true}`)
	submit("name=bounce&retries=0", "{}")
	m.call("operator", "DELETE", m.lease("mail", "smtp-1")+"?reason="+url.QueryEscape("\x1b[1;31mno such\x1b[0m mailbox"), "")
	submit("name=greylisted", "{}")
	m.call("operator", "DELETE", m.lease("mail", "smtp-1")+"?reason=busy&retry_after=1h", "")
	submit("name=slow", "{}")
	m.call("operator", "POST", "v1/work/mail?worker=smtp-1&lease=1h", "")

	m.click("mail")
	for _, span := range []string{"24 h", "1 h"} {
		m.click(span)
		m.says("#completed-chart", "1 completed", map[string]string{"24 h": "per 30 min", "1 h": "per minute"}[span])
		m.says("#failed-chart", "2 failed attempts", "1 failed jobs")
	}
	m.holds(time.Minute, `["#completed-chart .done", "#failed-chart .failed", "#wait-chart path.steps", "#duration-chart path.depth"].every(
		(s) => document.querySelector(s.replace(" ", " svg ")).getBBox().width > 0)`)
	m.says("#running", "slow", "on smtp-1")
	m.says("#retrying", "greylisted", "busy")
	m.says("#scheduled", "reminder", "in 3 h")
	m.says("#failures", "no such mailbox")
	m.says("#kind-workers", "smtp-1")
	m.check("the causes come before the limits", `["#failures", "#retries"].every((causes) =>
		document.querySelector(causes).offsetTop < document.querySelector("#limits").offsetTop)`)

	m.fill("#rate", "often"+kb.Enter)
	m.says("#limits .error", "often")
	m.fill("#concurrency", "4")
	m.holds(time.Minute, `(document.querySelector("#fair").click(), true)`)
	m.fill("#rate", "100/1m"+kb.Enter)
	m.says("#kind", "limited to 4 at once and 100/1m")
	m.says("#limits", "100/1m, fair")
	m.click("Close")
	m.click("Pause")
	m.fill("#ask-field", "maintenance"+kb.Enter)
	m.says("#kind", "paused", "maintenance")
	m.checkPage(t, "a kind")
	m.click("Resume")
	if all := m.all(); strings.Contains(strings.ToLower(all), "leased") {
		t.Errorf("the page says leased for running:\n%s", all)
	}

	m.open("#/job/" + sent)
	m.says("#output", "{\n  \"accepted\": true\n}")
	m.open("#/job/" + scheduled)
	m.says("#job", "scheduled", "Runs at", "in 3 h")
	m.says("#input", "{\n  \"id\": 12345678901234567890,\n  \"b\": [],\n  \"a\": \"<b>\\\\\"\n}")
	if here := m.text("#here"); here != "" {
		t.Errorf("a job that names no program has a command: %s", here)
	}
	m.checkPage(t, "a scheduled job")
	m.click("Cancel…")
	m.click("Cancel 1 job")
	m.says("#job", "cancelled")

	m.login("jonas")
	m.open("#/kind/mail")
	m.says("#completed-chart", "0 completed")
	m.says("#limits", "Limited to 4 at once", "Labels take turns. An operator")
	if all := m.all(); strings.Contains(all, "greylisted") || strings.Contains(all, "Pause") {
		t.Errorf("jonas sees what is mara's or an operator's:\n%s", all)
	}
}

func TestDashboard_setsTheDefaultsOfAKind(t *testing.T) {
	m := newTeam(t)
	m.call("mara", "POST", "v1/kinds/mail/jobs", "")
	m.call("operator", "PUT", "v1/kinds/mail/limit", `{"concurrency":4,"default_max_backoff":"10m","default_timeout":90}`, "Content-Type", "application/json")
	m.login("operator")
	m.open("#/kind/mail")
	m.holds(time.Minute, `document.querySelector("#default_timeout")?.value === "90s"`)

	m.fill("#default_retries", "101"+kb.Enter)
	m.says("#limits .error", "101 is not from 0 to 100")

	m.fill("#default_retries", "0")
	m.fill("#default_timeout", " "+kb.Enter)
	m.says("body", "The limit and the defaults are saved.")
	m.checkPage(t, "a kind with defaults")
	got := strings.TrimSpace(string(m.call("mara", "GET", "v1/kinds/mail/limit", "").Body))
	if want := `{"concurrency":4,"default_retries":0,"default_max_backoff":"10m"}`; got != want {
		t.Errorf("got the limit %s, want %s", got, want)
	}

	// One save removes the limit and changes a default.
	m.holds(time.Minute, `document.querySelector("#default_timeout").value === ""`)
	m.fill("#concurrency", " ")
	m.fill("#default_max_backoff", "5m"+kb.Enter)
	m.says("#limits", "none now")
	m.holds(time.Minute, `document.querySelector("#concurrency").value === ""`)

	m.login("mara")
	m.open("#/kind/mail")
	m.says("#limits", "None. Default retries: 0. Default max backoff: 5m. An operator")
}

func TestDashboard_keepsALimitThatChangedWhileItsFormWasOpen(t *testing.T) {
	tier.Soak(t)
	m := newTeam(t)
	m.call("mara", "POST", "v1/kinds/mail/jobs", "")
	m.login("operator")
	m.open("#/kind/mail")
	m.says("#limits", "Jobs at once")

	// The other change arrives just before the form's request.
	m.check("fetch is wrapped", `(window.fetch = ((send) => async (url, init) => {
		if (init?.body) await send(url, { ...init, body: '{"rate":"100/1m"}' });
		return send(url, init);
	})(window.fetch), true)`)
	m.fill("#concurrency", "4"+kb.Enter)
	m.says("#limits .sub", "4 at once", "100")
}

func TestDashboard_listsStoppedAttemptsWithTheirNumbers(t *testing.T) {
	m := newTeam(t)
	id := m.submitJob("mara", "mail", "", "{}")
	end := func(query string) {
		ticket := m.call("operator", "POST", "v1/work/mail?worker=w1&wait=1m", "").Header.Get(api.HeaderLease)
		m.call("operator", "DELETE", "v1/leases/"+ticket+"?"+query, "")
	}
	end("back=true")
	m.login("mara")
	m.open("#/job/" + id)
	m.says("#attempts", "stopped", "worker w1")

	end("back=true&retry_after=1ms")
	end("final=true&reason=refused")
	m.says("#attempts", "stopped", "refused", "1 more, snoozed")
	m.check("the numbers are 1 and 3", `[...document.querySelectorAll(".tries > li > :first-child")].map((n) => n.textContent).join() === "1,3"`)
	m.checkPage(t, "a job with a stopped attempt")

	got := m.runScript("mara", "workmanager job get -o table --node "+m.url+" "+id)
	if !regexp.MustCompile(`attempts  1 .* w1  stopped with its worker\n +3 .* w1  refused\n`).MatchString(got) {
		t.Errorf("job get lacks the attempts 1 and 3:\n%s", got)
	}
}

func TestDashboard_saysWhyTheJobsOfAKindAreBlocked(t *testing.T) {
	m := newTeam(t)
	for range 3 {
		m.submitJob("mara", "export", "label=acct-7", "{}")
	}
	m.login("operator")
	m.open("#/kind/export")
	m.says("#limits", "Jobs per label")
	m.fill("#per_label", "one"+kb.Enter)
	m.says("#limits .error", `Invalid number of jobs "one"`)
	m.fill("#per_label", "1"+kb.Enter)
	m.says("#limits", "now 1 per label, fair")
	m.call("operator", "POST", "v1/work/export?worker=w1&lease=1h", "")
	m.says("#kind", "2 blocked", "2 jobs cannot start: at most 1 of each label")

	m.call("operator", "POST", "v1/queue", `{"pause":true,"kind":"export"}`, "Content-Type", "application/json")
	m.says("#kind", "paused")
	m.holds(30*time.Second, `!/blocked|cannot start/.test(document.querySelector("#kind").innerText)`)
	m.call("operator", "POST", "v1/queue", `{"pause":false,"kind":"export"}`, "Content-Type", "application/json")

	m.check("the form is marked", `(document.querySelector("form.limits").dataset.old = "yes", true)`)
	m.fill("#concurrency", "4"+kb.Enter)
	m.says("#limits", "now 4 at once and 1 per label")
	m.holds(time.Minute, `!document.querySelector("form.limits").dataset.old`) // the saved limit has replaced the form
	m.fill("#per_label", " "+kb.Enter)
	m.holds(time.Minute, `document.querySelector("#limits .sub").textContent === "now 4 at once" && !document.querySelector("#blocked")`)

	var stopper string
	for range jobs.MinSnoozers {
		stopper = m.submitJob("mara", "chat", "", "{}")
		m.call("operator", "DELETE", m.lease("chat", "w2")+"?back=true&retry_after=1h&scope=kind", "")
	}
	waiting := m.submitJob("mara", "chat", "", "{}")
	m.login("mara")
	m.open("#/kind/chat")
	m.says("#kind", "snoozed", "1 blocked", "Snoozed until", "on worker w2")
	m.check("the snoozed job is linked", `document.querySelector("#blocked a").hash === "#/job/`+stopper+`"`)
	m.checkPage(t, "a snoozed kind")
	m.open("#/job/" + waiting)
	m.says("#job", "on worker w2 has snoozed the chat jobs")

	m.login("jonas")
	m.open("#/kind/chat")
	m.says("#completed-chart", "0 completed")
	m.lacks("#kind", "noozed", "blocked")
}

func TestDashboard_retriesGroupsAndSchedules(t *testing.T) {
	m := newTeam(t)
	var first api.Job
	harness.Decode(t, m.call("mara", "POST", "v1/kinds/hook/jobs?group=acct-7&retries=10", `{"event":"<b>paid</b>"}`), &first)
	m.call("mara", "POST", "v1/kinds/hook/jobs?group=acct-7", "second event")
	m.call("mara", "PUT", "v1/schedules/nightly", `{"cron":"30 2 1 1 *","zone":"Europe/Berlin","kind":"hook"}`, "Content-Type", "application/json")
	for i := range 7 {
		if i > 0 {
			m.call("mara", "POST", "v1/jobs/"+first.ID+"/reschedule", "")
		}
		m.call("operator", "DELETE", m.lease("hook", "w1")+"?reason=refused&retry_after=1h", "")
	}

	m.login("mara")
	m.says("#forecast", "hook: 1 job retrying after 7 failed attempts")
	m.says("#forecast.warn #forecast-text", "Nothing due, 1 job retrying.")
	m.says(".tiles a[href$=retrying] strong", "1")
	m.open("#/machines")
	m.says("#forecast.warn", "1 job retrying")
	m.says("#offers", "w1")
	m.lacks("#main", "hash", "Hash", "fleet", "Fleet")
	m.open("#/kind/hook")
	m.says("#kind", "retrying", "2 delayed (1 job retrying after 7 failed attempts)")
	m.says(".tiles", "2 delayed")
	m.says("#failed-chart", "7 failed attempts", "0 failed jobs")
	m.says("#retrying", `{"event":"<b>paid</b>"}`, "refused")
	m.says("#held", "second event", "group acct-7")
	m.says("#schedules", "nightly", "30 2 1 1 *", "Europe/Berlin")
	m.checkPage(t, "a kind with retries, groups and a schedule")
	m.open("#/jobs")
	m.says("#list", `{"event":"<b>paid</b>"}`, "acct-7", "held")
	m.open("#/job/" + first.ID)
	m.says("#job", "The last attempt failed", "Last error: refused", "acct-7")
	m.says("#attempts", "refused", "worker w1")
	m.lacks("#job", "w1", "reschedule")
	m.click("Run now")
	m.says("#job", "queued")

	replaced := m.submitJob("mara", "index", "group=page-1&unique=true&delay=1h", "{}")
	m.submitJob("mara", "index", "group=page-1&unique=true&delay=1h", "{}")
	m.open("#/job/" + replaced)
	m.says("#job", "cancelled", "Replaced by a later job.")

	m.login("jonas")
	m.open("#/kind/hook")
	m.says("#failed-chart", "0 failed attempts")
	if all := m.all(); strings.Contains(all, "acct-7") || strings.Contains(all, "nightly") {
		t.Errorf("jonas sees what is mara's:\n%s", all)
	}
}
