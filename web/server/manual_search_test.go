package server_test

import (
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
)

var resultLink = regexp.MustCompile(`<li><a href="([^"]+#[^"]*)">`)

// searchManual returns the page of results, and their links.
func searchManual(t *testing.T, h http.Handler, query string) (page string, links []string) {
	t.Helper()
	got := get(h, "GET", "/docs/search?q="+url.QueryEscape(query))
	page = body(t, got)
	if got.StatusCode != http.StatusOK {
		t.Fatalf("search for %q: got status %d, want 200", query, got.StatusCode)
	}
	for _, m := range resultLink.FindAllStringSubmatch(page, -1) {
		links = append(links, m[1])
	}
	return page, links
}

func isReference(link string) bool {
	page, _, _ := strings.Cut(link, "#")
	return page == "api" || page == "cli" || page == "metrics"
}

func TestSearch(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	h := pageServer(t, fixedStatus{})

	t.Run("a heading comes first, in any case and inflection", func(t *testing.T) {
		for want, queries := range map[string][]string{
			"jobs#retries":                   {"Retries", "RETRY", "retried", "retrying"},
			"guarantees#can-a-job-run-twice": {"can my jobs run twice?", "job running twice"},
			"guarantees#planned-restarts":    {"plan a restart"},
			"operations#backup-and-restore":  {"back up"},
			"approvals#human-in-the-loop":    {"human in the loop", "human-in-the-loop"},

			"troubleshooting#a-job-waits":      {"job stays queued"},
			"troubleshooting#the-disk-is-full": {"my disk is full", "data directory keeps growing"},
		} {
			for _, query := range queries {
				if _, links := searchManual(t, h, query); !slices.Contains(links[:min(len(links), 3)], want) {
					t.Errorf("%q: got %q, want %s among the first three", query, links, want)
				}
			}
		}
	})

	t.Run("the forms of a word have the same results", func(t *testing.T) {
		for _, forms := range []string{
			"retry retries retried retrying", "lease leases leased leasing", "stop stops stopped stopping", "queue queues queued",
			"cancel cancels cancelled canceled", "status statuses", "process processes", "key keys", "copy copies copied", "need needs needed",
		} {
			words := strings.Fields(forms)
			_, want := searchManual(t, h, words[0])
			for _, word := range words[1:] {
				if _, got := searchManual(t, h, word); len(got) == 0 || !slices.Equal(got, want) {
					t.Errorf("%s: got %q, want the results of %s", word, got, words[0])
				}
			}
		}
	})

	t.Run("the words of other queues find ours", func(t *testing.T) {
		for query, want := range map[string]string{
			"graceful shutdown":       "workers#deploy-without-interrupting-jobs",
			"purge a queue":           "jobs#empty-a-queue",
			"dead letter queue":       "jobs#dead-letters",
			"recurring tasks":         "scheduling#cron",
			"cap on monthly spending": "fleet#limits-on-cost",
		} {
			if _, links := searchManual(t, h, query); !slices.Contains(links[:min(len(links), 3)], want) {
				t.Errorf("%q: got %q, want %s among the first three", query, links, want)
			}
		}
	})

	t.Run("sections with one of the words follow the others", func(t *testing.T) {
		_, gpus := searchManual(t, h, "GPUs")
		_, airflow := searchManual(t, h, "Airflow")
		_, links := searchManual(t, h, "GPUs Airflow")
		if len(gpus) == 0 || len(airflow) == 0 || !slices.Contains(links, gpus[0]) || !slices.Contains(links, airflow[0]) {
			t.Errorf("got %q, want the best of %q and of %q", links, gpus, airflow)
		}

		// A heading counts for more than the text, but only the section on GPUs has two of the words.
		_, links = searchManual(t, h, "Airflow, nvidia CUDA_VISIBLE_DEVICES")
		one, both := slices.Index(links, "celery#airflow"), slices.Index(links, "run-rules#cores-memory-and-gpus")
		if both < 0 || one < both {
			t.Errorf("got %q, want the section on GPUs before that on Airflow", links)
		}
	})

	t.Run("a section that only points elsewhere is not listed", func(t *testing.T) {
		const stub = "performance#headline-figures"
		if _, links := searchManual(t, h, "headline figures"); len(links) == 0 || slices.Contains(links, stub) {
			t.Errorf("got %q, want results without %s", links, stub)
		}
	})

	t.Run("excerpts are escaped", func(t *testing.T) {
		excerpt, mark := regexp.MustCompile(`</small><p>(.*)</p></li>`), strings.NewReplacer("<mark>", "", "</mark>", "")
		var all string
		for _, query := range []string{"ops.token", "worker.py", "client.env", "curl"} {
			page, _ := searchManual(t, h, query)
			for _, m := range excerpt.FindAllStringSubmatch(page, -1) {
				if text := mark.Replace(m[1]); text != html.EscapeString(html.UnescapeString(text)) {
					t.Errorf("%q: the excerpt %q is not escaped", query, m[1])
				}
				all += m[1]
			}
		}

		for _, pattern := range []string{`<mark>[^<]*&gt;`, `</mark>[^<]*&gt;`} {
			if !regexp.MustCompile(pattern).MatchString(all) {
				t.Errorf("no excerpt matches %s; choose queries whose results have a >", pattern)
			}
		}
	})

	t.Run("guides precede the reference", func(t *testing.T) {
		_, links := searchManual(t, h, "Idempotency-Key")
		first := slices.IndexFunc(links, isReference)
		if first < 1 || slices.ContainsFunc(links[first:], func(link string) bool { return !isReference(link) }) {
			t.Errorf("got %q, want guides and then the reference", links)
		}
	})

	t.Run("each name finds the reference", func(t *testing.T) {
		for _, c := range []struct{ page, pattern string }{
			{"cli", "(?m)^\\| `(--[a-z0-9-]+)"},
			{"metrics", "(?m)^\\| `(workmanager_\\w+)"},
			{"api", "`(Workmanager-[A-Za-z-]+)`"},
			{"api", "(?m)^\\| (?:\\d+ \\| )?`([a-z]+_[a-z_]+)` \\| (?:\\d+ )?"},
		} {
			var names []string
			for _, m := range regexp.MustCompile(c.pattern).FindAllSubmatch(readFile(t, jobstest.Path("web/docs/"+c.page+".md")), -1) {
				names = append(names, string(m[1]))
			}
			if len(names) < 10 {
				t.Fatalf("%s matches only %q in %s.md", c.pattern, names, c.page)
			}

			for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
				page, links := searchManual(t, h, name)
				isInPage := slices.ContainsFunc(links, func(link string) bool { return strings.HasPrefix(link, c.page+"#") })
				if !isInPage || !regexp.MustCompile(`<mark>[^<]*`+name).MatchString(page) {
					t.Errorf("%s: got %q, want a section of %s that shows it", name, links, c.page)
				}
			}
		}
	})

	t.Run("results link to anchors that exist", func(t *testing.T) {
		for _, query := range []string{"job", "example", "GET /v1/jobs/{id}"} {
			_, links := searchManual(t, h, query)
			if len(links) == 0 {
				t.Errorf("%q has no results", query)
			}
			for _, link := range links {
				page, anchor, _ := strings.Cut(link, "#")
				if !strings.Contains(body(t, get(h, "GET", "/docs/"+page)), `id="`+anchor+`"`) {
					t.Errorf("%q: the link %s is broken", query, link)
				}
			}
		}
	})

	t.Run("the query stays text", func(t *testing.T) {
		for _, query := range []string{`"><script>alert(1)</script> job`, "%s%d", `(\`, "", " -- ", "xyzzy", "Größe", strings.Repeat("x", 200)} {
			page, _ := searchManual(t, h, query)
			if !strings.Contains(page, `value="`+html.EscapeString(query)+`"`) || strings.Contains(page, "<script>") {
				t.Errorf("%q is not shown as text", query)
			}
		}
		if page, links := searchManual(t, h, "xyzzy\xff"); len(links) > 0 || !strings.Contains(page, "No section matches") {
			t.Errorf("got %q for an unknown word, want a message", links)
		}
	})

	t.Run("a long query is refused", func(t *testing.T) {
		got := get(h, "GET", "/docs/search?q="+strings.Repeat("x", 201))
		if text := body(t, got); got.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(text, "200") {
			t.Errorf("got %d %s, want 422 with the limit", got.StatusCode, text)
		}
	})

	t.Run("each page has the box", func(t *testing.T) {
		for _, file := range manualPages(t) {
			if !strings.Contains(body(t, get(h, "GET", "/docs/"+filepath.Base(file))), `role="search" action="search"`) {
				t.Errorf("%s has no search box", file)
			}
		}
	})
}

func TestRefusal_isAPageOnlyForABrowserOnAPage(t *testing.T) {
	h := pageServer(t, fixedStatus{})
	for _, c := range []struct{ path, accept, want string }{
		{"/docs/search?q=" + strings.Repeat("x", 201), "text/html,*/*", "the limit is 200"},
		{"/docs/nosuch", "text/html", `href="./../assets/style.css"`},
		{"/docs/%3Cb%3E", "text/html", "■ &lt;b&gt;: no such page"},
		{"/docs/nosuch", "*/*", `"status":404`},
		{"/v1/nosuch", "text/html", `"status":404`},
	} {
		r, w := httptest.NewRequest("GET", c.path, nil), httptest.NewRecorder()
		r.Header.Set("Accept", c.accept)
		h.ServeHTTP(w, r)

		isPage := strings.HasPrefix(w.Header().Get("Content-Type"), "text/html")
		if w.Code < 400 || !strings.Contains(w.Body.String(), c.want) || isPage == strings.Contains(c.want, "status") {
			t.Errorf("GET %.30s for %s: got %d, %s: %s; want a refusal with %q", c.path, c.accept, w.Code, w.Header().Get("Content-Type"), w.Body, c.want)
		}
	}
}
