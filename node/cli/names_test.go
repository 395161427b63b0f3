package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/internal/display"
	"workmanager/web/api"
)

// oddTexts are tried in every place where a node stores a text. None is a part of another.
var oddTexts = []string{
	"tab\tbed", "mark\u200fed", "zero\u200bwidth", "\uFEFFbom", "esc\x1b[31m", "two\nlines", "c1\u009b", "byte\xff",
	" padded ", "-dash", "~/home", "a,b;c", `it's"so"`, "%41+&=#?", "_x.y+z@h:1", "mail+v2@x",
	"order 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801",
}

// send sends a request, and returns false if the node finds it invalid. It decodes the response into out, if that is not nil.
func (n liveNode) send(t *testing.T, method, path, body string, out any) (header http.Header, isValid bool) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+string(n)+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusUnprocessableEntity {
		return nil, false
	}
	text, err := io.ReadAll(resp.Body)
	if err == nil && out != nil {
		err = json.Unmarshal(text, out)
	}
	if err != nil || resp.StatusCode/100 != 2 {
		t.Fatalf("%s %s: %d %s, %v", method, path, resp.StatusCode, text, err)
	}
	return resp.Header, true
}

// expect runs a command, which must succeed and print want. Only JSON may have unescaped control characters.
func (n liveNode) expect(t *testing.T, want string, args ...string) {
	t.Helper()
	code, stdout, stderr := n.run(t, args...)
	if code != 0 || !strings.Contains(stdout, want) {
		t.Errorf("%q: exit code %d, want %q in %q %q", args, code, want, stdout, stderr)
	}
	text := stderr
	if !strings.HasPrefix(stdout, "{") {
		text += stdout
	}
	if text = strings.ReplaceAll(text, "\n", ""); display.Printable(text) != text {
		t.Errorf("%q prints a control character: %q", args, text)
	}
}

// failJobWith submits a job that has text in every field that accepts it, and fails it with that text. It returns the
// job's ID, and the values of the filter flags that select only this job.
func (n liveNode) failJobWith(t *testing.T, text string) (id string, filters map[string]string) {
	t.Helper()
	kind, query := "k", url.Values{"retries": {"0"}, "name": {text}, "label": {text}, "run": {text}}
	filters = map[string]string{"--label": text, "--run": text}
	if jobs.CheckKind("", text) == nil {
		kind, filters["--kind"] = text, text
	}
	if (jobs.Group{Key: text}).Check("") == nil {
		query.Set("group", text)
		filters["--group"] = text
	}
	var job api.Job
	n.send(t, "POST", "/v1/kinds/"+kind+"/jobs?"+query.Encode(), "", &job)
	header, _ := n.send(t, "POST", "/v1/work/"+kind+"?wait=25s&lease=1h", "", nil)
	n.send(t, "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?reason="+url.QueryEscape(text), "", nil)
	n.send(t, "GET", "/v1/jobs/"+job.ID, "", &job)
	filters["--search"], filters["--error"] = job.Name, job.Error // as stored, in valid UTF-8
	var named api.JobList
	n.send(t, "GET", "/v1/jobs?name="+url.QueryEscape(text), "", &named)
	if len(named.Jobs) != 1 {
		t.Errorf("%d jobs have the name %q, want 1", len(named.Jobs), text)
	}
	return job.ID, filters
}

func TestText_acceptedByTheNodeSelectsItsJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	n := startLiveNode(t)
	// For each command with a filter: its other arguments, and what it prints if the filter selects one job.
	commands := map[string]struct{ args, want string }{
		"job ls":         {"-o wide", "NAME"},
		"job cancel":     {"--dry-run --purge", `"matched":1,`},
		"job retry":      {"--dry-run", `"matched":1,`},
		"job reschedule": {"--dry-run --state retrying", ""},
		"results":        {"--ended", ""},
		"queue pause":    {},
		"queue resume":   {},
		"queue limit":    {"--concurrency 1", ""},
	}
	var uses [][2]string
	forEachFilter(func(command, flag string) { uses = append(uses, [2]string{command, flag}) })
	for _, text := range oddTexts {
		id, filters := n.failJobWith(t, text)
		for _, use := range uses {
			command, flag := use[0], use[1]
			value, isText := filters[flag]
			if !isText {
				continue
			}
			c, ok := commands[command]
			if !ok {
				t.Fatalf("%s takes %s and is not tried here", command, flag)
			}
			n.expect(t, c.want, slices.Concat(strings.Fields(command+" "+c.args), []string{flag, value})...)
		}
		n.expect(t, id, "job", "get", "-o", "table", "--", text)
		n.expect(t, "", "job", "retry", "-o", "table", "--dry-run", "--state", "retrying", "--label", text) // its hint repeats the filter
	}
}

func TestText_acceptedByTheNodeIsAcceptedByCommands(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	n := startLiveNode(t)
	n.send(t, "POST", "/v1/kinds/k/jobs?delay=1h", "", nil) // lists the kind with its workers
	for _, text := range oddTexts {
		escaped := url.QueryEscape(text)
		for _, param := range []string{"name", "label", "group"} {
			if _, isValid := n.send(t, "POST", "/v1/kinds/k/jobs?delay=1h&"+param+"="+escaped, "", nil); isValid {
				n.expect(t, "", "enqueue", "-", "--kind", "k", "--delay", "1h", "--"+param, text)
			}
		}
		n.expect(t, "", "schedule", "set", "labelled", "--cron", "@yearly", "--kind", "k", "--label", text)
		if _, isValid := n.send(t, "PUT", "/v1/schedules/"+url.PathEscape(text), `{"cron":"@yearly","kind":"other"}`, nil); isValid {
			n.expect(t, "", "schedule", "run", "--", text)
			n.expect(t, "", "schedule", "rm", "--", text)
		}
		_, isWorker := n.send(t, "POST", "/v1/work/k?wait=0&worker="+escaped, "", nil)
		if isWorker && !strings.Contains(text, "/") { // a node refuses to quarantine such a name
			n.expect(t, text+" ", "quarantine", "add", "-o", "table", "--", text)
			n.expect(t, text+" ", "quarantine", "lift", "-o", "table", "--", text)
		}
	}
}
