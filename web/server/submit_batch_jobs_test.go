package server_test

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/node"
	"workmanager/web/api"
)

const jobsBatch = "/v1/jobs/batch?jobs=true"

func (s *service) submitLines(lines ...string) (replies []api.BatchLine) {
	s.t.Helper()
	a := s.mustDo("POST "+jobsBatch, strings.Join(lines, "\n"), "Content-Type: application/x-ndjson")
	for text := range strings.Lines(a.body) {
		var l api.BatchLine
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			s.t.Fatal(err)
		}
		replies = append(replies, l)
	}
	if len(replies) != len(lines) || a.header.Get(api.HeaderBatch) != "jobs" {
		s.t.Fatalf("the response to %d lines is %v %s", len(lines), a.header, a.body)
	}
	return replies
}

// withoutIdentity returns a job's JSON members, with placeholders for its ID and times.
func withoutIdentity(t *testing.T, job api.Job) map[string]any {
	t.Helper()
	text, err := json.Marshal(job)
	if err != nil {
		t.Fatal(err)
	}
	members := decodeAnswer[map[string]any](t, answer{body: string(text)})
	for name := range members {
		if name == "id" || strings.HasSuffix(name, "_at") || strings.HasSuffix(name, "_seconds") {
			members[name] = "set"
		}
	}
	return members
}

func TestBatchJobs_lineEqualsSingleSubmission(t *testing.T) {
	long := strings.Repeat("n", jobs.MaxNameBytes+1)
	cases := []struct{ key, query, members string }{
		{key: "same"},
		{key: "same"},
		{key: "same", query: "arg=other", members: `,"args":["other"]`},
		{key: "with space"},
		{query: "name=%C5%BC&label=l&arg=a+b&arg=", members: `,"name":"ż","label":"l","args":["a b",""]`},
		{query: "name=&label=", members: `,"name":"","label":""`},
		{query: "name=" + long, members: `,"name":"` + long + `"`},
		{query: "label=" + long, members: `,"label":"` + long + `"`},
		{query: "arg=%00", members: `,"args":["\u0000"]`},
		{query: "priority=9&retries=0", members: `,"priority":9,"retries":0`},
		{query: "priority=10", members: `,"priority":10`},
		{query: "priority=-1", members: `,"priority":-1`},
		{query: "priority=1.5", members: `,"priority":1.5`},
		{query: "retries=101", members: `,"retries":101`},
		{query: "timeout=1.001s", members: `,"timeout":1.001`},
		{query: "timeout=0s", members: `,"timeout":0`},
		{query: "timeout=-1s", members: `,"timeout":-1`},
		{query: "delay=1h&max_backoff=1m", members: `,"delay":"1h","max_backoff":"1m"`},
		{query: "delay=", members: `,"delay":""`},
		{query: "max_backoff=0", members: `,"max_backoff":0`},
		{query: "run_at=2020-01-01T09:00:00Z", members: `,"run_at":"2020-01-01T09:00:00Z"`},
		{query: "run_at=2020-01-01T09:00:00", members: `,"run_at":"2020-01-01T09:00:00"`},
		{query: "run_at=2020-01-01T09:00:00Z&delay=1", members: `,"run_at":"2020-01-01T09:00:00Z","delay":1`},
		{},
		{}, // exceeds OpenJobs
	}
	var lines []string
	for i := range cases {
		tc := &cases[i]
		if tc.key == "" {
			tc.key = strconv.Itoa(i)
		}
		lines = append(lines, `{"kind":"k","data":"eA==","key":"`+tc.key+`"`+tc.members+`}`)
	}
	limit := func(c *node.Config) { c.Limits.OpenJobs = 9 }
	single, batched := startNode(t, limit), startNode(t, limit)
	replies := batched.submitLines(lines...)
	for i, tc := range cases {
		submit := func(s *service) answer {
			return s.do("POST", "/v1/kinds/k/jobs?"+tc.query, strings.NewReader("x"), "Idempotency-Key: "+tc.key)
		}
		a, line := submit(single), replies[i]
		if line.Error != nil {
			if line.Job != nil || line.Error.Status != a.status {
				t.Errorf("%s: got %+v, but alone %s", lines[i], line.Error, a.body)
			}
			continue
		}
		if a.header.Get(api.HeaderBatch) != "jobs" || line.Existed != (a.status == http.StatusOK) {
			t.Fatalf("%s: got %+v, but alone %d %v %s", lines[i], line, a.status, a.header, a.body)
		}
		got, want := withoutIdentity(t, *line.Job), withoutIdentity(t, decodeAnswer[api.Job](t, a))
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %v\nwant %v", lines[i], got, want)
		}
		if again := submit(batched); again.status != http.StatusOK || !strings.Contains(again.body, line.ID) {
			t.Errorf("%s: repeated alone, it gives %d %s; want job %s", lines[i], again.status, again.body, line.ID)
		}
	}
	if replies[len(replies)-1].Error == nil {
		t.Error("no line exceeded the limit on open jobs")
	}
}

// oldPeerTasks refuses a list with a delayed job, as a node does whose peer lacks delays.
type oldPeerTasks struct{ *taskQueue }

func (k oldPeerTasks) Submit(ctx context.Context, orders []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error) {
	if slices.ContainsFunc(orders, func(o jobs.TaskSpec) bool { return !o.RunAt.IsZero() }) {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "upgrade the peer first")
	}
	return k.taskQueue.Submit(ctx, orders, ack)
}

func TestBatchJobs_unschedulableLineFailsAlone(t *testing.T) {
	s, _ := startTasks(t, func(f *fake) { f.tasks = oldPeerTasks{f.tasks.(*taskQueue)} })
	const plain, delayed = `{"kind":"k","data":"eA=="}`, `{"kind":"k","data":"eA==","delay":60}`
	lines := []string{plain, delayed, plain, plain, delayed}
	for i, reply := range s.submitLines(lines...) {
		if isAccepted := reply.Job != nil; isAccepted != (lines[i] == plain) {
			t.Errorf("%s: %+v", lines[i], reply)
		}
	}
}

func TestBatchJobs_takesBothTypesUpToItsLimit(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	replies := s.submitLines(`{"data":"eA==","iterations":5}`, `{"kind":"k"}`)
	if replies[0].Job.Iterations != 5 || replies[1].Job.Kind != "k" {
		t.Errorf("the jobs are %+v and %+v", replies[0].Job, replies[1].Job)
	}
	for lines, want := range map[int]int{1000: http.StatusOK, 1001: http.StatusRequestEntityTooLarge} {
		if a := s.do("POST", jobsBatch, strings.NewReader(strings.Repeat("\n", lines))); a.status != want {
			t.Errorf("%d lines: status %d, want %d", lines, a.status, want)
		}
	}
}

func TestBatchJobs_isServedWhileStreamsAreAtTheirLimit(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h }, func(c *node.Config) { c.Limits.Waiters = jobs.CallerShare })
	for range jobs.CallerShare {
		stream, err := s.Client().Get(s.URL + "/v1/events")
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Body.Close()
	}
	const line = `{"kind":"k"}`
	if a := s.do("POST", "/v1/jobs/batch", strings.NewReader(line)); a.status != http.StatusServiceUnavailable {
		t.Fatalf("a streamed batch got %d %s, want 503", a.status, a.body)
	}
	s.submitLines(line)
}

func TestBatchJobs_partialLineCompletesToTheFullLine(t *testing.T) {
	cases := []struct {
		members   string
		isPartial bool
	}{
		{`"kind":"k","key":"a"`, true},
		{`"kind":"k","key":"a"`, false},
		{`"kind":"k","name":"<ż>","run":"r","label":"l","priority":9,"retries":0`, true},
		{`"kind":"k","args":["a"],"timeout":5,"max_backoff":"1m","cores":2,"output_name":"o"`, true},
		{`"kind":"k","run_at":"2020-01-01T09:00:00Z"`, true},
		{`"kind":"k","delay":"1h"`, false},
		{`"kind":"k","group":"g"`, false},
		{`"kind":"k","group":"h","parallel":true`, false},
		{`"kind":"k","arch":"` + jobs.NoArch + `"`, false},
		{`"iterations":1`, false},
	}
	submit := func(s *service, members, prefer string) map[string]any {
		line := decodeAnswer[map[string]any](t, s.mustDo("POST "+jobsBatch, `{"data":"eA==",`+members+`}`, "Content-Type: application/x-ndjson", "Prefer: "+prefer))
		job := line["job"].(map[string]any)
		if line["partial"] == true {
			whole := map[string]any{
				"id": line["id"], "state": line["state"], "durability": line["durability"], "replicated": line["durability"] == "both",
				"iterations": 1.0, "done": 0.0, "priority": 0.0, "attempts": 0.0, "kind": "k", "input_bytes": 1.0,
			}
			maps.Copy(whole, job)
			job = whole
		}
		for name := range job {
			if name == "id" || strings.HasSuffix(name, "_at") {
				job[name] = "set"
			}
		}
		line["id"], line["job"] = "set", job
		return line
	}
	short, full := startNode(t), startNode(t)
	for _, c := range cases {
		got, want := submit(short, c.members, `wait=5, Return = "minimal"; x`), submit(full, c.members, "return=representation, return=minimal")
		if isPartial := got["partial"] == true; isPartial != c.isPartial {
			t.Errorf("%s: partial is %t", c.members, isPartial)
		}
		delete(got, "partial")
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %v\nwant %v", c.members, got, want)
		}
	}
	leased := short.mustDo("POST "+jobsBatch+"&lease=1m", `{"kind":"k"}`, "Content-Type: application/x-ndjson", "Prefer: return=minimal")
	if line := decodeAnswer[api.BatchLine](t, leased); line.Partial || line.Lease == "" {
		t.Errorf("the line of a leased job is %s", leased.body)
	}
}

// orderedStatuses submits an ordered batch, and returns the status of each line.
func (s *service) orderedStatuses(lines ...string) (statuses []int) {
	s.t.Helper()
	a := s.mustDo("POST "+jobsBatch+"&ordered=true", strings.Join(lines, "\n"), "Content-Type: application/x-ndjson")
	for text := range strings.Lines(a.body) {
		var l api.BatchLine
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			s.t.Fatal(err)
		}
		status := http.StatusOK
		if l.Job == nil {
			status = l.Error.Status
		}
		statuses = append(statuses, status)
	}
	return statuses
}

// Guarantee: groups.
func TestBatchJobs_orderedBatchRefusesTheRestOfAGroup(t *testing.T) {
	t.Parallel()
	const g, h = `{"group":"g","kind":"k"`, `{"group":"h","kind":"k"`
	s := startNode(t)
	for middle, status := range map[string]int{g + `,"priority":99}`: 422, g + `,"name":5}`: 422, g + `,"key":"a","data":"eA=="}`: 409} {
		got := s.orderedStatuses(g+`,"key":"a"}`, middle, h+"}", g+"}")
		if want := []int{200, status, 200, 409}; !slices.Equal(got, want) {
			t.Errorf("with %s: got %v, want %v", middle, got, want)
		}
	}

	s, _ = startTasks(t, func(f *fake) { f.tasks = oldPeerTasks{f.tasks.(*taskQueue)} })
	if got, want := s.orderedStatuses(g+`,"delay":60}`, g+"}"), []int{503, 503}; !slices.Equal(got, want) {
		t.Errorf("with a refused commit: got %v, want %v", got, want)
	}
}
