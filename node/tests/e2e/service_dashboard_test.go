//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestDashboard_pages drives the page of a real pair as its users do: submit, watch,
// explain, cancel, verify, find, and lose a node. Each tab ends with an empty
// console, so that nothing broke the policy of the page either.
func TestDashboard_pages(t *testing.T) {
	tier.Long(t)
	p := newPair(t, "--workers", "1")
	b := browse(t, p.a.URL("/"))
	b.until(20*time.Second, "#forecast-text", "Nothing queued")
	b.says("#kinds", "No jobs yet")
	b.click("Hash job")
	b.paints(t)
	run := func(name string, f func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			b.t = t
			defer func() { b.t = b.parent }()
			f(t)
		})
	}
	more := func(name string, f func(t *testing.T)) {
		if tier.IsLong() {
			run(name, f)
		}
	}
	more("submit by the file chooser, watch it to its end, verify it", func(t *testing.T) {
		text := "a block header"
		id := b.submit(inputFile(t, "header.bin", text), "150_000")
		b.until(time.Minute, row(id), "completed", harness.Chain(text, 150_000)[:20])
		b.press("Verify job " + id)
		b.press("Verify here the value of job " + id)
		b.until(time.Minute, row(id), "Verified: 150,000 iterations")
		b.press("Explain job " + id)
		b.until(10*time.Second, row(id), "after submission")
	})

	run("submit by drop", func(t *testing.T) {
		path := inputFile(t, "dropped.bin", "dropped")
		before := b.text("#submit-sent")
		b.drop("#drop", path)
		b.until(10*time.Second, "#file-name", "dropped.bin")
		b.fill("#iterations", "1000")
		b.do(chromedp.Click("#enqueue"))
		id := b.accepted(before)
		b.until(30*time.Second, row(id), "completed", harness.Chain("dropped", 1000)[:20])
	})

	more("submit by paste", func(t *testing.T) {
		before := b.text("#submit-sent")
		b.do(chromedp.Evaluate[chromedp.Void](`{ const d = new DataTransfer(); d.setData("text/plain", "pasted words"); document.body.dispatchEvent(new ClipboardEvent("paste", { clipboardData: d, bubbles: true, cancelable: true })); }`))
		b.until(10*time.Second, "#file-name", "pasted.txt", "12 B")
		b.do(chromedp.Click("#enqueue"))
		id := b.accepted(before)
		b.until(30*time.Second, row(id), "completed", harness.Chain("pasted words", 1000)[:20])
	})

	run("what is refused is said, with the value and the limit", func(t *testing.T) {
		b.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "next.txt", "next")}))
		b.fill("#iterations", "0")
		b.do(chromedp.Click("#enqueue"))
		b.until(10*time.Second, "#submit-error", `"0"`, "2^53")
		b.fill("#iterations", "1000000")
	})

	more("the line for a shell is the same request", func(t *testing.T) {
		b.until(10*time.Second, ".same", "workmanager enqueue next.txt -n 1000000 --wait --node "+p.a.URL(""))
		b.do(chromedp.Evaluate[chromedp.Void](`[...document.querySelectorAll(".same button")].find((x) => x.textContent === "curl").click()`))
		b.until(10*time.Second, ".same", "curl -T next.txt '"+p.a.URL("/enqueue?iterations=1000000")+"'")
	})

	// Work that lasts: each job takes hours, and one waits behind many.
	var long []string
	for i := range 60 {
		long = append(long, p.a.Enqueue(fmt.Sprint("long", i), 1<<40))
	}
	run("progress, explain, and cancel with a question", func(t *testing.T) {
		id := b.submit(inputFile(t, "late.bin", "late"), "900_000_000_000_000")
		b.until(30*time.Second, row(id), "queued", "ahead")
		b.press("Explain job " + id)
		b.until(30*time.Second, row(id), "Queued behind", "cores connected")
		b.press("Cancel job " + id)
		if q := b.until(10*time.Second, "dialog[open]", "Cancel job "+id); !strings.Contains(q, "900,000,000,000,000") {
			t.Errorf("the question does not say what would be lost: %s", q)
		}
		b.do(chromedp.KeyEvent(kb.Escape))
		b.holds(10*time.Second, `!document.querySelector("dialog")`)
		if j := p.a.Job(id); j.State != "queued" {
			t.Errorf("job %s is %s after the question was left, want queued", id, j.State)
		}
		b.press("Cancel job " + id)
		b.do(chromedp.Click("dialog[open] .danger"))
		b.until(20*time.Second, row(id), "cancelled")
		if j := p.a.Job(id); j.State != "cancelled" {
			t.Errorf("job %s is %s, want cancelled", id, j.State)
		}
	})

	more("a failed job is tried again", func(t *testing.T) {
		id := b.submit(inputFile(t, "fails.bin", "fails"), "900_000_000_000_000")
		for _, name := range []string{"x", "y", "z"} { // workers that say so
			w := api.Worker{Name: name, Instance: "1", Cores: 1}
			var got api.LeaseReply
			send := func(path string, body, to any) {
				text, err := json.Marshal(body)
				if err != nil {
					t.Fatal(err)
				}
				harness.Decode(t, p.a.Must(200, "POST", path, bytes.NewReader(text), "Content-Type", "application/json"), to)
			}
			send("/worker/lease", api.LeaseRequest{Worker: w, Jobs: 100, Iterations: 1 << 62}, &got)
			said := api.ReportRequest{Worker: w}
			for _, l := range got.Leases {
				r := api.Report{ID: l.ID, Boot: l.Boot, Fence: l.Fence, V1: l.V1, Iterations: l.Iterations, Kind: api.ReportHandBack}
				if l.ID == id {
					r.Kind, r.Error = api.ReportFailure, "no memory"
				}
				said.Reports = append(said.Reports, r)
			}
			send("/worker/report", said, &struct{ api.ReportReply }{})
		}
		b.until(20*time.Second, row(id), "failed", "no memory")
		b.says("#failures", "no memory")
		b.press("Retry job " + id)
		b.do(chromedp.Click("dialog[open] .danger"))
		b.until(20*time.Second, row(id), "queued")
		p.a.Must(200, "DELETE", "/v1/jobs/"+id, nil)
	})

	run("sentence, tiles, status and command line agree", func(t *testing.T) {
		harness.Poll(t, time.Minute, "the page and the node say the same", func() string {
			s := p.a.Status()
			cli := harness.Command(t, "status", "-o", "table", "--node", p.a.URL("")).Out.String()
			text, reason := b.text("#forecast-text"), b.text("#forecast-reason")
			for _, said := range []string{text, cli} {
				if !strings.HasPrefix(said, s.Forecast.Text) {
					return fmt.Sprintf("%q is not %q", said, s.Forecast.Text)
				}
			}
			if tile := b.text(".tiles strong"); tile != fmt.Sprint(s.Queued) || reason == "" {
				return fmt.Sprintf("tile %q, status %d, reason %q", tile, s.Queued, reason)
			}
			return ""
		})
	})

	for _, id := range long {
		p.a.Must(200, "DELETE", "/v1/jobs/"+id, nil)
	}
	more("a job's page: progress, checkpoints, receipt, verify with the data", func(t *testing.T) {
		text := "with checkpoints"
		var sent api.Job
		harness.Decode(t, p.a.Must(201, "POST", "/v1/jobs", strings.NewReader(`{"data":"d2l0aCBjaGVja3BvaW50cw==","iterations":100000,"checkpoints":9,"priority":9}`), "Content-Type", "application/json"), &sent)
		b.fill("#search", "0193a2c4")
		b.do(chromedp.KeyEvent(kb.Enter))
		b.until(10*time.Second, "#list", "No job matches")
		b.fill("#search", sent.ID)
		b.do(chromedp.KeyEvent(kb.Enter))
		b.until(time.Minute, "#job", sent.ID, "completed", harness.Chain(text, 100000))
		b.until(20*time.Second, "#checkpoints", "11 checkpoints", "50,000")
		b.until(20*time.Second, "#receipt", "node a")
		b.do(chromedp.SetUploadFiles("#verify-file", []string{inputFile(t, "other.bin", "other")}))
		b.press("Verify here the value of job " + sent.ID)
		b.until(20*time.Second, "#verify .verdict", "other.bin is not the data of this job")
		b.do(chromedp.SetUploadFiles("#verify-file", []string{inputFile(t, "right.bin", text)}))
		b.press("Verify here the value of job " + sent.ID)
		b.until(time.Minute, "#verify .verdict", "Verified: 100,000 iterations from right.bin")
		b.do(chromedp.Navigate(p.a.URL("/") + "#/job/0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"))
		b.until(20*time.Second, "#main", "Job not found")
		b.do(chromedp.Navigate(p.a.URL("/") + "#/"))
		b.until(20*time.Second, "#machines", "in sync")
	})

	more("the chart has the history", func(t *testing.T) {
		b.holds(30*time.Second, `document.querySelector("#chart svg") && document.querySelector("#chart [role=img]").getAttribute("aria-label").includes("Workers now 2")`)
		b.holds(20*time.Second, `document.querySelector("#chart .depth").getBoundingClientRect().width > 300`)
	})

	more("axe finds nothing, in light and dark", func(t *testing.T) {
		axe := axeCore(t)
		job := ask[string](b, `document.querySelector("#mine code").textContent`)
		for page, there := range map[string]string{"#/machines": "#nodes-table", "#/": "#chart svg", "#/job/" + job: "#receipt .facts, #why-text strong"} {
			b.do(chromedp.Navigate(p.a.URL("/") + page))
			b.holds(20*time.Second, `document.querySelector(`+quoted(there)+`)`) // of this page: the other one may still be there
			for _, dark := range []bool{false, true} {
				b.dark(dark)
				b.accessible(t, axe, fmt.Sprintf("%s, dark %v", page, dark))
			}
		}
		b.dark(false)
		b.do(chromedp.Navigate(p.a.URL("/") + "#/"))
	})

	more("the keyboard alone submits and asks why", func(t *testing.T) {
		b.do(chromedp.Evaluate[chromedp.Void](`document.activeElement?.blur()`))
		b.tabTo(t, "#file")
		b.do(chromedp.SetUploadFiles("#file", []string{inputFile(t, "keys.bin", "by keyboard")}))
		b.tabTo(t, "#iterations")
		b.do(chromedp.KeyEvent("a", chromedp.KeyModifiers(chromedp.ModifierCtrl)), chromedp.KeyEvent("2000"))
		before := b.text("#submit-sent")
		b.do(chromedp.KeyEvent(kb.Enter))
		id := b.accepted(before)
		b.tabTo(t, `button[aria-label="Explain job `+id+`"]`)
		b.do(chromedp.KeyEvent(kb.Enter))
		b.until(20*time.Second, row(id)+" .more strong", ".")
	})

	more("no sideways scrolling, on a desk or a phone", func(t *testing.T) {
		// On a phone, the navigation and the search each have a row of the header.
		for _, screen := range []struct{ width, headerHeight int64 }{{390, 150}, {1280, 90}} {
			b.do(chromedp.EmulateViewport(screen.width, 900))
			b.holds(10*time.Second, fmt.Sprintf(`document.documentElement.scrollWidth <= %d`, screen.width)) // the chart follows its box
			b.holds(10*time.Second, fmt.Sprintf(`document.querySelector("header").offsetHeight < %d`, screen.headerHeight))
		}
	})

	more("three tabs at once are live", func(t *testing.T) {
		for range 2 {
			other := b.another(t, p.a.URL("/"))
			other.until(20*time.Second, "#age-text", "live")
			other.until(20*time.Second, "#machines", "in sync")
		}
	})

	run("a run: its machine, the running part, failures and resources", func(t *testing.T) {
		b.open("#/machines")
		r := runner{dir: t.TempDir(), state: t.TempDir()}
		const program = `read name; case $name in
			slow) until test -e go; do sleep 0.1; done;;
			large) text=$(head -c 30000000 /dev/zero | tr '\0' x);;
			*) echo "no key \"$name\"" >&2; exit 1;;
		esac`
		cmd, _, _ := r.command("--node", p.a.URL(""), "-j", "2", "--retries", "0", "--lines", "--", "sh", "-c", program)
		cmd.Stdin = strings.NewReader("slow\nlarge\nk1\nk2\n")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cmd.Process.Kill() }() // may have exited
		host, _ := os.Hostname()
		b.says("#hosts tbody", host, "\t2\t")
		b.do(chromedp.Evaluate[chromedp.Void](`document.querySelector("#hosts tbody a").click()`)) // the columns move as jobs end
		b.says("#run", "1 of 4 completed", "2 failed", "1 running")
		b.holds(30*time.Second, `getComputedStyle(document.querySelector("#run .running")).strokeDasharray !== "none"`)
		b.says("#failures li", "2", `no key "#"`, `For example: no key "k`)
		page := ask[string](b, `location.hash`)
		b.open("#/")
		b.says("#machines", "1 program worker, 2 cores for hash jobs")
		b.says(".tiles", "1 program worker, 2 cores for hash jobs")
		b.open(page)
		if err := os.WriteFile(filepath.Join(r.dir, "go"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() // two jobs have failed
		for _, column := range []string{"Duration", "CPU", "Memory"} {
			b.click(column)
			b.says("#list [aria-sort]", column)
		}
		b.says("#list tbody tr", "large", "MiB")
		b.click("large")
		b.says("#job", "CPU time", "Peak memory", host)
		b.says("#attempts", "CPU", "peak memory", "on "+host)
		b.open("#/")
	})

	run("a lost node is said", func(t *testing.T) {
		p.b.Kill()
		b.until(30*time.Second, "#forecast-text", "Node b has been down for", "still accepts jobs")
		b.open("#/machines")
		b.says("#nodes-table tbody td:nth-child(3)", "down")
		b.holds(10*time.Second, `!document.querySelector("#nodes-table tbody td:nth-child(2) .bad")`) // the column of this node
		b.open("#/")
		id := b.submit(inputFile(t, "alone.bin", "alone"), "1")
		b.until(20*time.Second, row(id), "completed")
		p.b.up()
		b.open("#/machines")
		b.until(time.Minute, "#nodes-table", "in sync", "up to date")
		b.holds(30*time.Second, `!document.querySelector("#forecast-text").innerText.includes("has been down")`)
	})

	more("an answer that stopped coming is dimmed, and comes back", func(t *testing.T) {
		p.a.pauseProcess()
		b.until(30*time.Second, "#age-text", "old")
		b.holds(10*time.Second, `document.body.hasAttribute("data-stale")`)
		p.a.resume()
		b.until(30*time.Second, "#age-text", "live")
		b.holds(10*time.Second, `!document.body.hasAttribute("data-stale")`)
	})

	more("a cached job is marked, and a stopped node is not live", func(*testing.T) {
		for range 2 {
			p.a.AwaitJob(p.a.Enqueue("twice", 150_000), "completed", func(j api.Job) bool { return j.Value != "" })
		}
		b.open("#/jobs")
		b.says("#list tbody tr", "cached")
		b.lacks("#list tbody tr:nth-child(2)", "cached")
		p.a.Stop()
		b.says("#main", "The node did not answer")
		b.lacks("#age-text", "live")
	})
}

// paints says when the page first paints, at the best of some tries. 300 ms are
// promised on an idle machine; here only a page that waits for something fails.
func (b *tab) paints(t *testing.T) {
	t.Helper()
	best := -1.0
	for range 5 {
		b.do(chromedp.Reload())
		b.until(20*time.Second, "#age-text", "live")
		paint := ask[float64](b, `performance.getEntriesByName("first-contentful-paint")[0]?.startTime ?? -1`)
		if paint > 0 && (best < 0 || paint < best) {
			best = paint
		}
		if best > 0 && best <= 300 {
			break
		}
	}
	t.Logf("first paint after %.0f ms", best)
	if best < 0 || best > 300*float64(slack()) {
		t.Errorf("the first paint came after %.0f ms, which no load explains", best)
	}
}

// drop drags a file over an element and lets it fall, as the browser does for a
// person.
func (b *tab) drop(selector, path string) {
	b.t.Helper()
	b.do(chromedp.ScrollIntoView(selector))
	at := ask[[]float64](b, `(() => { const r = document.querySelector(`+quoted(selector)+`).getBoundingClientRect(); return [r.x + r.width / 2, r.y + r.height / 2]; })()`)
	b.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		for _, kind := range []input.DispatchDragEventType{input.DispatchDragEventTypeDragEnter, input.DispatchDragEventTypeDragOver, input.DispatchDragEventTypeDrop} {
			_, err := chromedp.Call(ctx, input.DispatchDragEvent, input.DispatchDragEventParams{
				Type: kind, X: at[0], Y: at[1], Data: &input.DragData{Items: []*input.DragDataItem{}, Files: []string{path}, DragOperationsMask: 1},
			})
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

// tabTo presses Tab until an element has the focus.
func (b *tab) tabTo(t *testing.T, selector string) {
	t.Helper()
	for range 150 {
		b.do(chromedp.KeyEvent(kb.Tab))
		if ask[bool](b, `document.activeElement?.matches(`+quoted(selector)+`) ?? false`) {
			return
		}
	}
	t.Fatalf("the Tab key never came to %s", selector)
}

// axeCore finds the script of axe-core, which is not kept here: in node_modules
// of the folder that WORKMANAGER_E2E_AXE names, where .ci/run puts it.
func axeCore(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("WORKMANAGER_E2E_AXE")
	if dir == "" {
		t.Skip("needs axe-core: npm install axe-core@4.14.2 in a folder, and WORKMANAGER_E2E_AXE for its name")
	}
	script, err := os.ReadFile(filepath.Join(dir, "node_modules", "axe-core", "axe.min.js"))
	if err != nil {
		t.Fatal(err)
	}
	return string(script)
}

// accessible fails the test for what axe finds in the page.
func (b *tab) accessible(t *testing.T, axe, what string) {
	t.Helper()
	b.do(chromedp.Evaluate[chromedp.Void](axe + "\n;void 0"))
	found, err := chromedp.Run(b.ctx, chromedp.Evaluate[[]string](`axe.run().then((r) => r.violations.map((v) => v.id + ": " + v.help + "\n" + v.nodes.map((n) => "  " + n.html.slice(0, 200) + "\n  " + n.failureSummary).join("\n")))`, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range found {
		t.Errorf("axe, %s: %s", what, v)
	}
}
