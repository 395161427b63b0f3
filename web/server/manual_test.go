package server_test

import (
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
)

func TestManual_linksEveryScreenshot(t *testing.T) {
	text := string(readFile(t, jobstest.Path("README.md")))
	for _, page := range manualPages(t) {
		text += string(readFile(t, page))
	}
	screenshots, err := filepath.Glob(jobstest.Path("web/screenshots/*"))
	if err != nil || len(screenshots) == 0 {
		t.Fatalf("no screenshots: %v", err)
	}
	for _, file := range screenshots {
		if !strings.Contains(text, "screenshots/"+filepath.Base(file)) {
			t.Errorf("no page links to %s: add a link, or delete the file", file)
		}
	}
}

func manualPages(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob(jobstest.Path("web/docs/*.md"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	return files
}

// A node builds the navigation from index.md, so this also checks that the index lists every page.
func TestManual_navigationListsEveryPageOnce(t *testing.T) {
	h := pageServer(t, fixedStatus{})
	for _, file := range manualPages(t) {
		name := strings.TrimSuffix(filepath.Base(file), ".md")
		if name == "index" {
			continue
		}
		_, nav, _ := strings.Cut(body(t, get(h, "GET", "/docs/"+name)), `<nav aria-label="Manual"`)
		if n := strings.Count(nav, `<a href="`+name+`" aria-current="page">`); n != 1 {
			t.Errorf("the navigation links to %s %d times: start one list item of docs/index.md with that link", file, n)
		}
	}
}

func TestManual_navigationHasHeadingsAndTitles(t *testing.T) {
	page := body(t, get(pageServer(t, fixedStatus{}), "GET", "/docs/index"))
	want := "<h2>Shell users</h2><ul>\n" + `<li><a href="run">Run a command</a></li>`
	if !strings.Contains(page, want) {
		t.Errorf("the navigation lacks %s", want)
	}
}

func TestManual_opensAtTheIndex(t *testing.T) {
	h := pageServer(t, fixedStatus{})
	for target, link := range map[string]string{
		"/assets/app.js": `["docs/index", "Manual"]`,
		"/docs":          `<a href="docs/index">Manual</a>`,
		"/docs/run":      `<a href="index" aria-current="true">Manual</a>`,
	} {
		if !strings.Contains(body(t, get(h, "GET", target)), link) {
			t.Errorf("%s lacks %s", target, link)
		}
	}
	if !strings.Contains(string(readFile(t, jobstest.Path("README.md"))), "](web/docs/index.md)") {
		t.Error("README.md has no link to the index")
	}
}

// The last release's alerts, messages and dashboard refer to these headings. An empty list stands for the page itself.
func TestManual_keepsReleasedAnchors(t *testing.T) {
	const alerts = `backupold blobslost certificateends clocksdiffer commitsslow diskfillsup fleetatmax fleetidle
		fleetpaused historyoutgrowsdisk internalerrors joblimitreached jobsfail kindunserved launchesrefused leaseslost nodata nodedown
		notwritable overloaded pairnotinstep queuedown queueold replicationlags rowsdamaged schedulefailing stalled
		valuesdisagree versionsdiffer workerwrong`
	released := map[string][]string{
		"aws":        {"restore-a-pair"},
		"celery":     {},
		"clients":    {"workers"},
		"dashboard":  {"the-page-of-a-job"},
		"operations": {"return-to-one-node"},
		"protocol":   {},
		"upgrading":  {"before-you-upgrade", "upgrade-a-pair", "upgrade-on-aws", "roll-back", "roll-back-on-aws", "releases"},
		"workers":    {"offer-a-command-over-http"},
	}
	for name := range strings.FieldsSeq(alerts) {
		released["alerts"] = append(released["alerts"], "workmanager"+name)
	}

	h := pageServer(t, fixedStatus{})
	for name, anchors := range released {
		got := get(h, "GET", "/docs/"+name)
		if got.StatusCode != 200 {
			t.Errorf("GET /docs/%s = %d, want 200", name, got.StatusCode)
		}
		page := body(t, got)
		for _, anchor := range anchors {
			if !strings.Contains(page, `id="`+anchor+`"`) {
				t.Errorf("/docs/%s has no heading #%s", name, anchor)
			}
		}
	}
}

func TestManual_servesImagesWithTheirTypes(t *testing.T) {
	h := pageServer(t, fixedStatus{})
	for name, want := range map[string]string{"approval.png": "image/png", "dashboard.png": "image/png", "design.svg": "image/svg+xml"} {
		if got := get(h, "GET", "/docs/"+name).Header.Get("Content-Type"); got != want {
			t.Errorf("%s has the type %q, want %q", name, got, want)
		}
	}
}

// A worker that starts during an outage exits after its --cutoff-timeout, so something must start it again.
func TestManual_restartsEveryWorker(t *testing.T) {
	for file, want := range map[string]string{
		"scripts/container/compose.yaml":           "restart: unless-stopped",
		"scripts/container/kubernetes-worker.yaml": "kind: Deployment",
	} {
		if !strings.Contains(readSource(t, file), want) {
			t.Errorf("%s lacks %q", file, want)
		}
	}

	unit := regexp.MustCompile("\\[Service\\]\n[^`]*workmanager worker[^`]*")
	count := 0
	for _, page := range manualPages(t) {
		for _, text := range unit.FindAllString(string(readFile(t, page)), -1) {
			count++
			if !strings.Contains(text, "\nRestart=on-failure\n") {
				t.Errorf("%s has a unit without Restart=on-failure:\n%s", page, text)
			}
		}
	}
	if count == 0 {
		t.Error("no page has a unit for a worker")
	}
}

// TestManual follows every link of every page as a node serves it, anchors included.
// A command can restrict only a file that is its own stdout, and not one behind a pipe, ssh or exec.
func TestManual_storesNoStreamedBackupReadableByOthers(t *testing.T) {
	indirect := regexp.MustCompile(`backup .*--out - \|.*>|exec .*backup .*--out - >`)
	found := 0
	for _, page := range manualPages(t) {
		for block := range strings.SplitSeq(string(readFile(t, page)), "```") {
			at := indirect.FindStringIndex(block)
			if at == nil {
				continue
			}

			found++
			if !strings.Contains(block[:at[0]], "umask 077") {
				t.Errorf("%s: no umask 077 before %q", page, block[at[0]:at[1]])
			}
		}
	}
	if found == 0 {
		t.Error("the manual has no such recipe")
	}
}

func TestManual(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	h := pageServer(t, fixedStatus{})
	link := regexp.MustCompile(`(?:href|src)="([^"]+)"`)
	unrendered := regexp.MustCompile("```|\\|---|&lt;!--|\\]\\([a-z#][^ )]*\\)|(?m)^(<p>)?\\| |<script>|<style| style=")
	for _, file := range manualPages(t) {
		name := strings.TrimSuffix(filepath.Base(file), ".md")
		base := &url.URL{Path: "/docs/" + name}
		got := get(h, "GET", base.Path)
		page, policy := body(t, got), got.Header.Get("Content-Security-Policy")
		if got.StatusCode != 200 || !strings.Contains(page, "<h1 ") || !strings.HasPrefix(policy, "default-src 'none'") {
			t.Errorf("GET %s = %d with policy %q, want a page with a heading and a strict policy", base, got.StatusCode, policy)
		}
		if at := unrendered.FindStringIndex(page); at != nil {
			t.Errorf("%s is not rendered at %.80q", base, page[at[0]:])
		}
		for _, m := range link.FindAllStringSubmatch(page, -1) {
			to, err := base.Parse(m[1])
			if err != nil {
				t.Fatal(err)
			}
			if to.IsAbs() {
				continue
			}
			got := get(h, "GET", to.Path)
			if got.StatusCode != 200 || to.Fragment != "" && !strings.Contains(body(t, got), `id="`+to.Fragment+`"`) {
				t.Errorf("%s has a broken link to %s (status %d)", base, to, got.StatusCode)
			}
		}
	}
	for _, target := range []string{"/docs/nothing", "/docs/..%2fopenapi.yaml", "/docs/.md"} {
		if got := get(h, "GET", target); got.StatusCode != 404 {
			t.Errorf("GET %s = %d, want 404", target, got.StatusCode)
		}
	}
}
