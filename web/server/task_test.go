package server_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

func TestTask_submitLeaseCompleteDownload(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	id := s.do("PUT", "/enqueue?kind=upper&name=a.txt&arg=-x&arg=a+b", strings.NewReader("hello")).id(t)
	got := s.do("POST", "/v1/work/upper?lease=10m&worker=w1", nil)
	if got.status != 200 || got.body != "hello" || got.header.Get(api.HeaderJob) != id || got.header.Get(api.HeaderName) != "a.txt" ||
		got.header.Get(api.HeaderAttempt) != "1" || got.header.Get(api.HeaderLeaseSeconds) != "600" || got.header.Get("Content-Length") != "5" {
		t.Fatalf("the lease: %d %q %v", got.status, got.body, got.header)
	}
	lease := "/v1/leases/" + got.header.Get(api.HeaderLease)
	var l api.LeasedJob
	s.do("GET", lease, nil).into(t, &l)
	if a, err := jobs.DecodeAction(l.Action); err != nil || a.Kind != "upper" || len(a.Args) != 2 || a.Args[1] != "a b" || l.Job.Worker != "w1" || l.Job.State != "leased" || l.LeaseSeconds <= 0 {
		t.Errorf("the leased job: %+v, %v", l, err)
	}
	var j api.Job
	s.do("POST", lease+"?lease=20m", strings.NewReader(`{"done":0.4}`)).into(t, &j)
	if j.Progress != 0.4 || j.Done != 0 {
		t.Errorf("the job after a renewal: %+v, want progress 0.4", j)
	}
	s.do("PUT", lease, strings.NewReader("HELLO"), "Content-Type: text/plain").into(t, &j)
	if j.State != "completed" || j.Value != valueOf("HELLO") || *j.OutputBytes != 5 || j.OutputType != "text/plain" || j.Progress != 1 || len(j.Tries) != 1 || j.Tries[0].Worker != "w1" {
		t.Errorf("the job after its output: %+v", j)
	}
	if got := s.do("GET", "/v1/jobs/"+id+"/output", nil); got.body != "HELLO" {
		t.Errorf("the output is %d %q", got.status, got.body)
	}
}

// A worker gets the job's attached files and requirements. Workers that lack the resources do
// not get the job.
func TestTask_workerGetsFilesAndNeeds(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	const program = "#!/bin/sh\necho hello\n"
	path := "/v1/contents/" + valueOf(program)
	if got := s.do("HEAD", path, nil); got.status != http.StatusNotFound {
		t.Errorf("HEAD before the upload: %d", got.status)
	}
	for range 2 {
		if got := s.do("PUT", path, strings.NewReader(program)); got.status != http.StatusNoContent {
			t.Fatalf("PUT: %d %s", got.status, got.body)
		}
	}
	if got := s.do("HEAD", path, nil); got.status != http.StatusOK || got.header.Get("Content-Length") != "21" {
		t.Errorf("HEAD after the upload: %d %v", got.status, got.header)
	}
	job := fmt.Sprintf(`{"kind":"k","program":"bin/hi","files":[{"path":"z","sha512":%q},{"path":"bin/hi","sha512":%[1]q,"executable":true}],"cores":2,"memory":1000,"timeout":1.5}`, valueOf(program))
	if got := s.do("POST", "/v1/jobs?arch=arm64&cores=7", strings.NewReader(job), "Content-Type: application/json"); got.status != http.StatusCreated {
		t.Fatalf("submit: %d %s", got.status, got.body)
	}
	for _, lacks := range []string{"cores=1", "arch=amd64"} {
		if got := s.do("POST", "/v1/work/k?"+lacks, nil); got.status != http.StatusNoContent {
			t.Errorf("a worker of %s: %d", lacks, got.status)
		}
	}
	got := s.do("POST", "/v1/work/k?cores=2&memory=1000&arch=arm64", nil)
	lease := "/v1/leases/" + got.header.Get(api.HeaderLease)
	var l api.LeasedJob
	s.do("GET", lease, nil).into(t, &l)
	a, err := jobs.DecodeAction(l.Action)
	if err != nil || a.Program != "bin/hi" || len(a.Files) != 2 || a.Files[0] != (jobs.ActionFile{Path: "bin/hi", Sum: valueOf(program), Size: 21, Executable: true}) {
		t.Errorf("the action: %+v, %v", a, err)
	}
	if want := (api.Needs{Cores: 2, Memory: 1000, Timeout: 1.5, Arch: "arm64"}); l.Needs != want {
		t.Errorf("its needs: %+v, want %+v", l.Needs, want)
	}
	if got := s.do("GET", lease+"/files/"+a.Files[0].Sum, nil, "Range: bytes=2-8"); got.status != http.StatusPartialContent || got.body != "/bin/sh" || got.header.Get("ETag") != `"`+valueOf(program)+`"` {
		t.Errorf("a part of the file: %d %q %v", got.status, got.body, got.header)
	}
}

// submitAndLease submits and leases a program job, and returns its ID and the lease's path.
func (s *service) submitAndLease(kind, query, input string) (id, lease string) {
	s.t.Helper()
	id = s.do("PUT", "/enqueue?kind="+kind+query, strings.NewReader(input)).id(s.t)
	got := s.do("POST", "/v1/work/"+kind+"?lease=10m&worker=w1", nil)
	if got.status != http.StatusOK || got.header.Get(api.HeaderJob) != id {
		s.t.Fatalf("lease job %s: %d %q %v", id, got.status, got.body, got.header)
	}
	return id, "/v1/leases/" + got.header.Get(api.HeaderLease)
}

// An invalid line does not affect the other reports.
func TestTask_batchOfReportsIsAppliedPerLine(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	lines := func(method, path, body string) (out []api.BatchLine) {
		got := s.do(method, path, strings.NewReader(body), "Content-Type: application/x-ndjson")
		for text := range strings.Lines(got.body) {
			var l api.BatchLine
			if err := json.Unmarshal([]byte(text), &l); err != nil || got.status != http.StatusOK {
				t.Fatalf("%s %s: %d %q: %v", method, path, got.status, text, err)
			}
			out = append(out, l)
		}
		return out
	}
	jobs := lines("POST", "/v1/jobs/batch?lease=1m&worker=w1", strings.Repeat(`{"kind":"k"}`+"\n", 4)+`{"data":"aGVsbG8=","iterations":5}`)
	if len(jobs) != 5 || jobs[0].Lease == "" || jobs[3].Lease == "" || jobs[4].Lease != "" {
		t.Fatalf("submitted %+v, want four leases", jobs)
	}
	got := lines("POST", "/v1/leases", fmt.Sprintf(`{"lease":%q,"output":"SEVMTE8=","type":"text/plain"}
{"lease":%q,"output":""}
{"lease":"foreign","output":""}
{"lease":%q,"error":"exit 1","final":true,"stderr":"bm8="}

{"lease":%q,"back":true}
{"lease":%[4]q,"back":true,"start":true}
{"lease":%[4]q,"start":true,"output":""}
{"lease":%[4]q,"start":true,"retry_after":1}
{"lease":`, jobs[0].Lease, jobs[1].Lease, jobs[2].Lease, jobs[3].Lease))
	want := []string{"completed", "completed", "not_found", "failed", "" /* blank */, "queued", "invalid", "invalid", "invalid", "malformed"}
	got = slices.Insert(got, 4, api.BatchLine{Line: 5})
	if len(got) != len(want) {
		t.Fatalf("%d answers, want %d: %+v", len(got), len(want), got)
	}
	for i, l := range got {
		state := l.State
		if l.Error != nil {
			state = l.Error.Code
		}
		if state != want[i] || l.Line != int64(i+1) {
			t.Errorf("answer %d: line %d, %q, want %q: %+v", i+1, l.Line, state, want[i], l.Error)
		}
	}
	if got := s.do("GET", "/v1/jobs/"+jobs[0].ID+"/output", nil); got.body != "HELLO" || got.header.Get("Content-Type") != "text/plain" {
		t.Errorf("the output is %d %q %v", got.status, got.body, got.header)
	}
	if got := s.do("GET", "/v1/jobs/"+jobs[2].ID+"/stderr", nil); got.body != "no" {
		t.Errorf("stderr is %d %q", got.status, got.body)
	}
	// The released job can be leased again, by one worker.
	for i, leased := range []bool{true, false} {
		got := s.do("POST", fmt.Sprintf("/v1/jobs/%s/lease?worker=w%d", jobs[3].ID, i+2), nil)
		if got.status != http.StatusOK || (got.header.Get(api.HeaderLease) != "") != leased {
			t.Errorf("call %d for the lease of a job: %d %v, want a lease: %v", i+1, got.status, got.header, leased)
		}
	}
	if got := s.do("POST", "/v1/leases", strings.NewReader(strings.Repeat(`{"lease":"x","back":true}`+"\n", 1001))); got.status != http.StatusRequestEntityTooLarge {
		t.Errorf("1,001 reports: %d %q", got.status, got.body)
	}
}

func TestTask_inputIsIntactInEveryEncoding(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	for _, data := range []string{"", "x", "a&b=%41;+\r\n\x00\xff", strings.Repeat("\xa5\"&\n", 50_000)} {
		for _, f := range forms {
			for _, chunked := range []bool{false, true} {
				ct, text := f.body(data)
				var body io.Reader = strings.NewReader(text)
				if chunked {
					body = slowly(body)
				}
				id := s.do("PUT", "/enqueue?kind=k", body, "Content-Type: "+ct).id(t)
				if got := k.input(t, id); got != data {
					t.Errorf("%d bytes as %s, chunked %v: the input is %.20q of %d bytes", len(data), f.name, chunked, got, len(got))
				}
			}
		}
	}
	for _, c := range []struct{ disposition, query, name string }{
		{`form-data; name="file"; filename="a b.wav"`, "", "a b.wav"},
		{`form-data; name="data"; filename="../../x/ü.txt"`, "", "ü.txt"},
		{`form-data; name="file"; filename="a.wav"`, "&name=other", "other"},
		{`form-data; name="file"; filename="a.wav"`, "&name=", ""},
		{`form-data; name="file"`, "", ""},
	} {
		ct, body := part(c.disposition, "bytes")
		got := k.find(t, s.do("PUT", "/enqueue?kind=k"+c.query, strings.NewReader(body), "Content-Type: "+ct).id(t))
		if got.Name != c.name || k.input(t, got.ID.String()) != "bytes" {
			t.Errorf("%s%s: the job is called %q with input %q, want %q", c.disposition, c.query, got.Name, k.input(t, got.ID.String()), c.name)
		}
	}
}

func TestTask_acceptsJSONMembersInAnyOrder(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	long := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{'x'}, 200_000))
	for _, c := range []struct{ query, body, input, kind string }{
		{"", `{"kind":"k","data":"aGVsbG8="}`, "hello", "k"},
		{"", `{"data":"aGVsbG8=","kind":"k"}`, "hello", "k"},
		{"", `{"kind":"k"}`, "", "k"},
		{"", `{"kind":"k","data":"` + long + `"}`, strings.Repeat("x", 200_000), "k"},
		{"?kind=q", `{"data":"` + long + `"}`, strings.Repeat("x", 200_000), "q"},
		{"?kind=q", `{"data":"aGVsbG8=","kind":"k"}`, "hello", "k"},
	} {
		var j api.Job
		a := s.do("POST", "/v1/jobs"+c.query, strings.NewReader(c.body), "Content-Type: application/json")
		if a.into(t, &j); a.status != http.StatusCreated || j.Kind != c.kind || *j.InputBytes != int64(len(c.input)) {
			t.Errorf("%s %.60s: %d %s", c.query, c.body, a.status, a.body)
			continue
		}
		if got := k.input(t, j.ID); got != c.input {
			t.Errorf("%s %.60s: the input has %d bytes, want %d", c.query, c.body, len(got), len(c.input))
		}
	}
	var j api.Job
	s.do("POST", "/v1/jobs", strings.NewReader(`{"data":"aGVsbG8=","args":["-b","\u00fc",{"base64":"/w=="}],"env":{"LANG":"C"},"retries":0,"priority":3,"name":"n","key":"one","kind":"k"}`), "Content-Type: application/json").into(t, &j)
	got := k.find(t, j.ID)
	a, err := jobs.DecodeAction(k.action(t, got.ID))
	if err != nil || !slices.Equal(a.Args, []jobs.Arg{"-b", "ü", "\xff"}) || a.Env["LANG"] != "C" || got.Task.Retries != 0 || got.Job.Priority != 3 || got.Name != "n" {
		t.Errorf("the job is %+v with %+v, %v", got, a, err)
	}
	if again := s.do("POST", "/v1/jobs?kind=k&arg=-b&arg=%C3%BC&arg=%FF&retries=0", strings.NewReader("hello"), "Idempotency-Key: one"); again.status != http.StatusConflict {
		t.Errorf("the key with another action: %d %s, want 409", again.status, again.body) // it has no env
	}
	if again := s.do("POST", "/v1/jobs?kind=k", strings.NewReader(`{"args":["-b","ü",{"base64":"/w=="}],"env":{"LANG":"C"},"data":"aGVsbG8="}`), "Idempotency-Key: one", "Content-Type: application/json"); again.status != http.StatusOK || !strings.Contains(again.body, j.ID) {
		t.Errorf("the same job again: %d %s, want 200 and it", again.status, again.body)
	}
}

// Each error names the problem, and nothing is stored.
func TestTask_invalidRequestsAreRejected(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t, func(f *fake) {
		f.limits = func(l *jobs.Limits) { l.InputBytes = 100_000 }
	})
	_, lease := s.submitAndLease("done", "", "in")
	if a := s.do("PUT", lease, strings.NewReader("y")); a.status != http.StatusOK {
		t.Fatal(a.status, a.body)
	}
	before := k.countJobs(t)
	const asJSON = "Content-Type: application/json"
	long := strings.Repeat("QUJD", 25_000) // 75,000 bytes
	for _, c := range []struct {
		method, path, body, header string
		status                     int
		words                      string
	}{
		{"PUT", "/enqueue?kind=", "x", "", 422, "is empty; a kind has 1 to 63"},
		{"PUT", "/enqueue?kind=a/b", "x", "", 422, "'/'"},
		{"PUT", "/enqueue?kind=" + strings.Repeat("k", 64), "x", "", 422, "at most 63"},
		{"PUT", "/enqueue?kind=k&iterations=5", "x", "", 422, "iterations: allowed for hash jobs only"},
		{"POST", "/v1/jobs?kind=k&checkpoints=5", "x", "", 422, "checkpoints: allowed for hash jobs only"},
		{"PUT", "/enqueue?kind=k&retries=101&priority=10", "x", "", 422, "101 is not from 0 to 100"},
		{"PUT", "/enqueue?kind=k&arg=a&arg=b%00c", "x", "", 422, "argument 2 has a zero byte"},
		{"PUT", "/enqueue?kind=k&name=" + strings.Repeat("n", 256), "x", "", 422, "at most 255"},
		{"PUT", "/enqueue?kind=k", `{"data":"?"}`, asJSON, 422, "base64"},
		{"PUT", "/enqueue?kind=k", `{"data":`, asJSON, 422, "not a JSON object"},
		{"PUT", "/enqueue?kind=k", "--b\r\n", "Content-Type: multipart/form-data; boundary=b", 422, "the body has no field named data"},
		{"PUT", "/enqueue?kind=k", "--b\r\nContent-Disposition: form-data; name=file\r\n\r\nhello", "Content-Type: multipart/form-data; boundary=b", 400, "malformed"},
		{"PUT", "/enqueue?kind=k", `{"a":1}`, asJSON, 422, "send it as application/octet-stream"},
		{"PUT", "/enqueue?kind=k", "x", "Content-Encoding: gzip", 415, "gzip"},
		{"POST", "/v1/jobs", `{"kind":"k","iterations":5}`, asJSON, 422, "iterations: allowed for hash jobs only"},
		{"POST", "/v1/jobs?iterations=5", `{"kind":"k"}`, asJSON, 422, "iterations: allowed for hash jobs only"},
		{"POST", "/v1/jobs", `{"kind":"k","size":5}`, asJSON, 422, "size: no such field"},
		{"POST", "/v1/jobs", `{"kind":"a b"}`, asJSON, 422, "kind: "},
		{"POST", "/v1/jobs", `{"kind":7}`, asJSON, 422, "kind: a JSON number is not a string"},
		{"POST", "/v1/jobs", `{"iterations":5,"data":"QQ==","args":["x"]}`, asJSON, 422, "args: allowed for program jobs only"},
		{"POST", "/v1/jobs", `{"kind":"k","args":"x"}`, asJSON, 422, "args: is not a list of strings"},
		{"POST", "/v1/jobs", `{"kind":"k","args":["\u0000"]}`, asJSON, 422, "zero byte"},
		{"POST", "/v1/jobs", `{"kind":"k","env":{"A=B":"x"}}`, asJSON, 422, `"A=B" cannot be a variable`},
		{"POST", "/v1/jobs", `{"kind":"k","retries":-1}`, asJSON, 422, "retries: -1 is not from 0 to 100"},
		{"POST", "/v1/jobs", `{"kind":"k","args":["` + strings.Repeat("x", 70_000) + `"]}`, asJSON, 422, "send large data as the input"},
		{"POST", "/v1/jobs", `{"kind":"k","args":["` + strings.Repeat("x", 200_000) + `"]}`, asJSON, 422, "args: has more than"},
		{"POST", "/v1/jobs", `{"data":"` + long + `","kind":"k"}`, asJSON, 422, "write kind before data"},
		{"PUT", "/enqueue?kind=k", strings.Repeat("x", 100_001), "", 413, "--max-input-bytes"},
		{"POST", "/v1/jobs", `{"kind":"k","data":"` + long + long + `"}`, asJSON, 413, "--max-input-bytes"},
		{"PUT", "/v1/run/k", strings.Repeat("x", 100_001), "", 413, "--max-input-bytes"},
		{"PUT", "/v1/run/a%20b", "x", "", 422, "' '"},
		{"PUT", "/v1/run/k?wait=soon", "x", "", 422, "wait: "},
		{"PUT", "/v1/run/k?iterations=5", "x", "", 422, "iterations: no such parameter"},
		{"POST", "/v1/work/a%2Fb", "", "", 422, "'/'"},
		{"POST", "/v1/jobs", `{"kind":"k","files":[{"path":"../x","sha512":"` + valueOf("x") + `"}]}`, asJSON, 422, "does not name a file inside the program's working directory"},
		{"POST", "/v1/jobs", `{"kind":"k","files":[{"path":"/etc/passwd","sha512":"` + valueOf("x") + `"}]}`, asJSON, 422, "is absolute"},
		{"POST", "/v1/jobs", `{"kind":"k","files":[{"path":"x","sha512":"` + valueOf("x") + `"}]}`, asJSON, 422, "upload it first"},
		{"POST", "/v1/jobs", `{"kind":"k","files":[{"path":"x","sha512":"12"}]}`, asJSON, 422, "not 128 hexadecimal digits"},
		{"POST", "/v1/jobs", `{"kind":"k","files":"x"}`, asJSON, 422, "files: a JSON string is not a list"},
		{"POST", "/v1/jobs", `{"kind":"k","program":"/bin/sh"}`, asJSON, 422, "attach the program"},
		{"POST", "/v1/jobs", `{"kind":"k","cores":5000}`, asJSON, 422, "cores: 5000 is not from 1 to 4096"},
		{"POST", "/v1/jobs", `{"kind":"k","memory":-1}`, asJSON, 422, "memory: -1 is not from 0"},
		{"POST", "/v1/jobs", `{"kind":"k","timeout":1e300}`, asJSON, 422, "timeout: 1440h0m0s is not from 0 to 720h"},
		{"POST", "/v1/jobs", `{"kind":"k","arch":"x86_64"}`, asJSON, 422, "write amd64"},
		{"POST", "/v1/jobs", `{"iterations":5,"data":"QQ==","cores":2}`, asJSON, 422, "cores: allowed for program jobs only"},
		{"PUT", "/enqueue?kind=k&cores=0", "x", "", 422, "cores: 0 is not from 1 to 4096"},
		{"PUT", "/enqueue?kind=k&timeout=soon", "x", "", 422, "timeout: value is not a duration"},
		{"PUT", "/enqueue?kind=k&memory=4G", "x", "", 422, "memory: value is not a number of bytes"},
		{"POST", "/v1/work/k?arch=pdp11", "", "", 422, "arch: "},
		{"POST", "/v1/work", "", "", 403, "start the node with --keys"},
		{"PUT", "/v1/contents/12", "x", "", 422, "128 hexadecimal digits"},
		{"PUT", "/v1/contents/" + valueOf("x"), "y", "", 422, "SHA-512 mismatch"},
		{"PUT", "/v1/contents/" + valueOf("x"), strings.Repeat("x", 100_001), "", 413, "--max-input-bytes"},
		{"PUT", "/v1/contents/" + valueOf("x"), "x", "Content-Encoding: gzip", 415, "gzip"},
		{"GET", "/v1/contents/" + valueOf("x"), "", "", 405, "takes HEAD, PUT"},
		{"GET", "/v1/leases/none/files/" + valueOf("x"), "", "", 404, "no such lease"},
		{"POST", "/v1/work/k?lease=25h", "", "", 422, "not from 1s to 24h"},
		{"POST", "/v1/work/k?lease=1ms", "", "", 422, "not from 1s to 24h"},
		{"POST", "/v1/work/k?lease=NaN", "", "", 422, "not a duration"},
		{"POST", "/v1/work/k?worker=a%0Ab", "", "", 422, "visible ASCII"},
		{"POST", "/pullCompleted?top=1&kind=k", "", "", 422, "GET /v1/results?kind="},
		{"GET", "/v1/results?kind=", "", "", 422, "kind: is empty"},
		{"GET", "/v1/leases/none", "", "", 404, "no such lease"},
		{"PUT", "/v1/leases/none", "x", "", 404, "no such lease"},
		{"POST", "/v1/leases/none", "", "", 404, "no such lease"},
		{"DELETE", "/v1/leases/none", "x", "", 404, "no such lease"},
		{"PUT", "/v1/leases/none/stderr", "x", "", 404, "no such lease"},
		{"PUT", lease, strings.Repeat("x", 100_001), "", 413, "--max-input-bytes"},
		{"PUT", lease, "x", "Content-Encoding: gzip", 415, "gzip"},
		{"POST", lease, "", "", 410, "already completed"},
		{"POST", lease + "?lease=0", "", "", 422, "not from 1s to 24h"},
		{"POST", lease, `{"done":1.5}`, "", 422, "done: 1.5 is more than 1"},
		{"POST", lease, `{"part":1}`, "", 422, "part: no such field"},
		{"POST", lease, `40%`, "", 400, "not a JSON object"},
		{"DELETE", lease + "?final=true&back=true", "", "", 422, "not both"},
		{"DELETE", lease + "?final=yes", "", "", 422, "final: "},
		{"GET", "/v1/jobs/x/output", "", "", 404, "not a job ID"},
		{"GET", "/v1/jobs/0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801/output", "", "", 404, "never existed"},
	} {
		var headers []string
		if c.header != "" {
			headers = append(headers, c.header)
		}
		a := s.do(c.method, c.path, strings.NewReader(c.body), headers...)
		if a.status != c.status || !strings.Contains(a.body, strings.ReplaceAll(c.words, `"`, `\"`)) {
			t.Errorf("%s %.80s %.60s: %d %s, want %d and %q", c.method, c.path, c.body, a.status, a.body, c.status, c.words)
		}
	}
	if now := k.countJobs(t); now != before {
		t.Errorf("%d jobs, %d before the bad requests", now, before)
	}
}

func TestTask_mixedBatchKeepsResponseOrder(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	var body strings.Builder
	for i := range 500 {
		fmt.Fprintf(&body, `{"data":"aGVsbG8=","iterations":5}`+"\n"+`{"data":"%s","kind":"k","name":"n%d","key":"k%d"}`+"\n"+`{"kind":"k","iterations":%d}`+"\n",
			base64.StdEncoding.EncodeToString(fmt.Append(nil, i)), i, i, i)
	}
	got := replies(t, s.do("POST", "/v1/jobs/batch", strings.NewReader(body.String())).body)
	if len(got) != 1500 {
		t.Fatalf("%d replies to 1500 lines", len(got))
	}
	for i := range 500 {
		chain, task, wrong := got[3*i], got[3*i+1], got[3*i+2]
		if chain.Error != nil || task.Error != nil || wrong.Error == nil || task.Line != int64(3*i+2) {
			t.Fatalf("lines %d to %d: %+v %+v %+v", 3*i+1, 3*i+3, chain, task, wrong)
		}
		if j := k.find(t, task.ID); k.input(t, task.ID) != fmt.Sprint(i) || j.Name != fmt.Sprintf("n%d", i) {
			t.Errorf("line %d is job %q with input %q", task.Line, j.Name, k.input(t, task.ID))
		}
	}
}

func TestRunRoute_returnsOutputOrJobError(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	work := func(kind string) (lease string) {
		got := s.do("POST", "/v1/work/"+kind+"?wait=50s&worker=w", nil)
		if got.status != http.StatusOK {
			t.Errorf("lease %s: %d %s", kind, got.status, got.body)
		}
		return "/v1/leases/" + got.header.Get(api.HeaderLease)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.do("PUT", work("good"), strings.NewReader("out"), "Content-Type: text/html")
		s.do("DELETE", work("bad")+"?reason=exit+1&final=true", strings.NewReader("first\nno such codec\n"))
	}()
	got := s.do("PUT", "/v1/run/good", strings.NewReader("in"))
	if got.status != 200 || got.body != "out" || got.header.Get("Content-Type") != "application/octet-stream" || got.header.Get(api.HeaderJob) == "" || got.header.Get("Content-Length") != "3" {
		t.Errorf("a job that is done: %d %q %v", got.status, got.body, got.header)
	}
	got = s.do("PUT", "/v1/run/bad?wait=40s", strings.NewReader("in"))
	got.refused(t, 422, jobs.CodeFailed, "has failed: exit 1\n", "no such codec")
	if got.header.Get(api.HeaderJob) == "" {
		t.Error("a failure without Workmanager-Job")
	}
	<-done
	late := s.do("PUT", "/v1/run/late?wait=1ms", strings.NewReader("in"), "Idempotency-Key: once")
	late.refused(t, 504, jobs.CodeNotYet, "is queued")
	id := late.header.Get(api.HeaderJob)
	if to := late.header.Get("Location"); to != "/v1/jobs/"+id {
		t.Errorf("Location %q, want that of job %s", to, id)
	}
	s.do("PUT", work("late"), strings.NewReader(""))
	if again := s.do("PUT", "/v1/run/late?wait=1ms", strings.NewReader("in"), "Idempotency-Key: once"); again.status != 200 || again.body != "" || again.header.Get(api.HeaderJob) != id {
		t.Errorf("the same key again: %d %q %v, want the empty output of job %s", again.status, again.body, again.header, id)
	}
	s.do("PUT", "/v1/run/late?wait=1ms", strings.NewReader("other"), "Idempotency-Key: once").refused(t, 409, jobs.CodeConflict, "another kind, command or input")
	gone := s.do("PUT", "/v1/run/gone?wait=0", strings.NewReader("in"), "Idempotency-Key: gone")
	k.cancel(t, gone.header.Get(api.HeaderJob))
	s.do("PUT", "/v1/run/gone?wait=0", strings.NewReader("in"), "Idempotency-Key: gone").refused(t, 422, jobs.CodeFailed, "was cancelled")
}

func TestLease_acceptsReportsUntilJobEnds(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	if a := s.do("POST", "/v1/work/none?wait=1ms", nil); a.status != http.StatusNoContent || a.body != "" {
		t.Errorf("no job: %d %q, want 204", a.status, a.body)
	}
	for _, c := range []struct{ name, header string }{
		{"a.wav", "a.wav"}, {`say "hi"`, "say%20%22hi%22"}, {"ünï😀", "%C3%BCn%C3%AF%F0%9F%98%80"}, {"a\r\nSet-Cookie: x", "a%0D%0ASet-Cookie%3A%20x"}, {"100%", "100%25"}, {"../x", "../x"},
	} {
		s.do("PUT", "/enqueue?kind=named&name="+url.QueryEscape(c.name), nil).id(t)
		a := s.do("POST", "/v1/work/named", nil)
		if got := a.header.Get(api.HeaderName); got != c.header || a.header.Get("Set-Cookie") != "" {
			t.Errorf("the name %q in a header: %q, want %q", c.name, got, c.header)
		}
		if got, err := url.PathUnescape(c.header); err != nil || got != c.name {
			t.Errorf("%q decodes to %q, %v, want %q", c.header, got, err, c.name)
		}
	}
	// A failed job is retried after a delay; a released job is requeued immediately and does not
	// count as a failure.
	id, lease := s.submitAndLease("k", "", "in")
	var j api.Job
	s.do("DELETE", lease+"?back=true", nil).into(t, &j)
	if j.State != "queued" || len(j.Tries) != 0 {
		t.Errorf("handed back: %+v", j)
	}
	s.do("PUT", lease, strings.NewReader("late")).refused(t, 410, jobs.CodeLeaseEnded, "given back")
	a := s.do("POST", "/v1/work/k?worker=w2", nil)
	if a.header.Get(api.HeaderJob) != id || a.header.Get(api.HeaderAttempt) != "2" || a.header.Get(api.HeaderLeaseSeconds) != "60" {
		t.Errorf("the second worker: %d %v", a.status, a.header)
	}
	lease = "/v1/leases/" + a.header.Get(api.HeaderLease)
	var said strings.Builder
	for i := range 50_000 {
		fmt.Fprintln(&said, "step", i)
	}
	stderr := said.String() + "\n the last line \n"
	s.do("DELETE", lease, strings.NewReader(stderr)).into(t, &j)
	if j.State != "queued" || len(j.Tries) != 1 || j.Tries[0].Error != "the last line" || j.Tries[0].Worker != "w2" {
		t.Errorf("failed once: %+v", j)
	}
	if got := s.do("GET", "/v1/jobs/"+id+"/stderr", nil).body; got != stderr[len(stderr)-jobs.MaxStderrBytes:] {
		t.Errorf("%d bytes of stderr are kept, want the last %d of %d", len(got), jobs.MaxStderrBytes, len(stderr))
	}
	// The first output wins. After a cancel, every report is rejected.
	id, lease = s.submitAndLease("out", "", "in")
	if a := s.do("PUT", lease+"/stderr", strings.NewReader("a warning")); a.status != http.StatusNoContent {
		t.Errorf("stderr: %d %s", a.status, a.body)
	}
	for _, output := range []string{"", "", "other"} {
		s.do("PUT", lease, strings.NewReader(output)).into(t, &j)
		if j.ID != id || j.State != "completed" || j.OutputBytes == nil || *j.OutputBytes != 0 || j.Value != valueOf("") {
			t.Errorf("an empty output: %+v", j)
		}
	}
	if a := s.do("GET", "/v1/jobs/"+id+"/stderr", nil); a.body != "a warning" || a.header.Get("Content-Type") != "text/plain" {
		t.Errorf("stderr: %d %q %v", a.status, a.body, a.header)
	}
	id, lease = s.submitAndLease("late", "", "in")
	k.cancel(t, id)
	for _, method := range []string{"GET", "PUT", "POST", "DELETE"} {
		s.do(method, lease, strings.NewReader("")).refused(t, 410, jobs.CodeLeaseEnded, "was cancelled")
	}
	s.do("GET", "/v1/jobs/"+id+"/output", nil).refused(t, 409, jobs.CodeNotCompleted, "cancelled")
}

func TestLease_isReleasedWhenWorkerDisconnects(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	id := s.do("PUT", "/enqueue?kind=k", strings.NewReader(strings.Repeat("x", 20<<20))).id(t)
	conn := raw(t, s.Server, "POST /v1/work/k?lease=24h HTTP/1.1\r\nHost: localhost\r\n\r\n")
	if _, err := io.ReadFull(conn, make([]byte, 4096)); err != nil {
		t.Fatal(err)
	}
	if phase := k.find(t, id).Phase; phase != jobs.Leased {
		t.Fatalf("phase %d while the input is sent, want leased", phase)
	}
	conn.Close() //nolint:errcheck // test code
	jobstest.Await(t, func() jobs.Phase { return k.find(t, id).Phase }, func(p jobs.Phase) bool { return p == jobs.Ready })
	if got := k.find(t, id); len(got.Tries) != 0 {
		t.Errorf("the try counts: %+v", got.Tries)
	}
}

// The cleanup in startTasks checks that no upload leaks.
func TestUpload_interruptedBodyIsDiscarded(t *testing.T) {
	t.Parallel()
	s, k := startTasks(t)
	id, lease := s.submitAndLease("k", "", "in")
	for _, head := range []string{
		"PUT /enqueue?kind=k HTTP/1.1\r\nContent-Length: 100\r\n", "PUT /v1/run/k HTTP/1.1\r\nContent-Length: 100000\r\n", "PUT " + lease + " HTTP/1.1\r\nContent-Length: 100\r\n",
		"PUT /enqueue?kind=k HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n", "PUT /enqueue?kind=k HTTP/1.1\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 1000\r\n",
	} {
		conn := raw(t, s.Server, head+"Host: localhost\r\n\r\ndata=hello")
		if strings.Contains(head, "json") {
			conn = raw(t, s.Server, head+"Host: localhost\r\n\r\n{\"data\":\"QUJD")
		}
		if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		resp := readResponse(t, conn)
		body, _ := io.ReadAll(resp.Body)
		answer{resp.StatusCode, resp.Header, string(body)}.refused(t, 400, jobs.CodeMalformed, "bytes")
	}
	if k.countJobs(t) != 1 || k.find(t, id).Phase != jobs.Leased {
		t.Errorf("%d jobs, want the first one only, leased", k.countJobs(t))
	}
}

func TestOutput_isServedAsSafeAttachment(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	for _, c := range []struct{ name, said, media, disposition string }{
		{"a.mp3", "audio/mpeg", "audio/mpeg", `attachment; filename="a.mp3"`},
		{"page.html", "text/html; charset=utf-8", "application/octet-stream", `attachment; filename="page.html"`},
		{"x.svg", "image/svg+xml", "application/octet-stream", `attachment; filename="x.svg"`},
		{"x.js", "text/javascript", "application/octet-stream", `attachment; filename="x.js"`},
		{"x.txt", "TEXT/plain; charset=UTF-8; x=y", "text/plain; charset=utf-8", `attachment; filename="x.txt"`},
		{"x.txt", "text/plain; charset=utf-7", "text/plain", `attachment; filename="x.txt"`},
		{"x", "application/x-www-form-urlencoded", "application/octet-stream", `attachment; filename="x"`},
		{"x", "no type", "application/octet-stream", `attachment; filename="x"`},
		{`a "b" \c%41`, "", "application/octet-stream", `attachment; filename="c_41"; filename*=UTF-8''c%2541`},
		{`say "hi"`, "", "application/octet-stream", `attachment; filename="say _hi_"; filename*=UTF-8''say%20%22hi%22`},
		{"ü😀.txt", "", "application/octet-stream", `attachment; filename="__.txt"; filename*=UTF-8''%C3%BC%F0%9F%98%80.txt`},
		{"a\r\nSet-Cookie: x=y", "", "application/octet-stream", `attachment; filename="a__Set-Cookie: x=y"`},
		{"../../etc/passwd", "", "application/octet-stream", `attachment; filename="passwd"`},
		{"../..", "", "application/octet-stream", `attachment`},
		{"", "", "application/octet-stream", `attachment`},
	} {
		id, lease := s.submitAndLease("k", "&name="+url.QueryEscape(c.name), "in")
		s.do("PUT", lease, strings.NewReader("<script>"), "Content-Type: "+c.said)
		a := s.do("GET", "/v1/jobs/"+id+"/output", nil)
		h := a.header
		if a.body != "<script>" || h.Get("Content-Type") != c.media || h.Get("Content-Disposition") != c.disposition {
			t.Errorf("%q, %q: %q %q, want %q %q", c.name, c.said, h.Get("Content-Type"), h.Get("Content-Disposition"), c.media, c.disposition)
		}
		if h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Content-Security-Policy") != "sandbox; default-src 'none'" || h.Get("Set-Cookie") != "" || h.Get("Etag") != `"`+valueOf("<script>")+`"` {
			t.Errorf("%q: headers %v", c.name, h)
		}
	}
	id, lease := s.submitAndLease("k", "", "the input")
	s.do("PUT", lease, strings.NewReader("0123456789"))
	path := "/v1/jobs/" + id + "/output"
	for _, c := range []struct {
		method, header string
		status         int
		body, length   string
	}{
		{"HEAD", "", 200, "", "10"},
		{"GET", "Range: bytes=2-4", 206, "234", "3"},
		{"GET", "Range: bytes=8-", 206, "89", "2"},
		{"GET", "Range: bytes=-3", 206, "789", "3"},
		{"GET", "Range: bytes=0-1,4-5", 200, "0123456789", "10"}, // may be ignored
		{"GET", "Range: bytes=99-", 200, "0123456789", "10"},
		{"GET", `If-None-Match: "` + valueOf("0123456789") + `"`, 304, "", ""},
		{"GET", `If-None-Match: "1"`, 200, "0123456789", "10"},
	} {
		var headers []string
		if c.header != "" {
			headers = append(headers, c.header)
		}
		a := s.do(c.method, path, nil, headers...)
		if a.status != c.status || a.body != c.body || a.header.Get("Content-Length") != c.length {
			t.Errorf("%s with %q: %d %q, length %q, want %d %q", c.method, c.header, a.status, a.body, a.header.Get("Content-Length"), c.status, c.body)
		}
	}
	if a := s.do("GET", "/v1/jobs/"+id+"/input", nil); a.body != "the input" {
		t.Errorf("the input: %d %q", a.status, a.body)
	}
}

func TestOutput_hashJobErrorPointsToValue(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t, func(f *fake) {
		f.job = func(_ context.Context, id jobs.ID, _ time.Duration) (jobs.View, error) {
			return jobs.View{Job: jobs.Job{ID: id, Iterations: 5}}, nil
		}
	})
	s.do("GET", "/v1/jobs/0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801/output", nil).refused(t, 404, jobs.CodeNoRoute, "hash job", "returns its value")
}

func TestResults_filterByKind(t *testing.T) {
	t.Parallel()
	var asked jobs.ResultsQuery
	s, _ := startTasks(t, func(f *fake) {
		f.results = func(_ context.Context, q jobs.ResultsQuery) (jobs.Results, error) {
			asked = q
			return jobs.Results{Cursor: "c"}, nil
		}
	})
	for _, kind := range []string{"", "mp3"} {
		path := "/v1/results"
		if kind != "" {
			path += "?kind=" + kind
		}
		if a := s.do("GET", path, nil); a.status != 200 || asked.Kind != kind {
			t.Errorf("GET %s: %d, asked for kind %q", path, a.status, asked.Kind)
		}
	}
}

// A transfer in either direction may take any time while it makes progress. A stalled transfer
// times out.
func TestTask_onlyStalledTransfersTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newTasks(t)
		dial := bubble(t, (&fake{tasks: k, job: k.view}).server(t))
		const seconds, piece = 600, 64 << 10
		in := dial()
		began := time.Now()
		go func() {
			fmt.Fprintf(in, "PUT /v1/run/k?wait=0 HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: k\r\nContent-Length: %d\r\n\r\n", seconds*piece) //nolint:errcheck // test code
			for range seconds {
				time.Sleep(time.Second)
				in.Write(make([]byte, piece)) //nolint:errcheck // test code
			}
		}()
		resp, err := http.ReadResponse(bufio.NewReader(in), nil)
		if err != nil || resp.StatusCode != http.StatusGatewayTimeout || time.Since(began) < seconds*time.Second {
			t.Fatalf("an input of %d s: %v, %v after %v, want 504", seconds, resp, err, time.Since(began))
		}
		_ = in.Close()
		out := dial()
		go fmt.Fprint(out, "POST /v1/work/k HTTP/1.1\r\nHost: localhost\r\n\r\n") //nolint:errcheck // test code
		resp, err = http.ReadResponse(bufio.NewReaderSize(out, 4<<10), nil)
		if err != nil || resp.ContentLength != seconds*piece {
			t.Fatalf("%v, %v: want the input", resp, err)
		}
		got := 0
		for buf := make([]byte, piece); ; {
			n, err := io.ReadFull(resp.Body, buf)
			if got += n; err != nil {
				break
			}
			time.Sleep(time.Second)
		}
		if got != seconds*piece {
			t.Errorf("%d of %d bytes came", got, seconds*piece)
		}
		_ = out.Close()
		silent := dial()
		go fmt.Fprint(silent, "PUT /enqueue?kind=k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\nx") //nolint:errcheck // test code
		resp, err = http.ReadResponse(bufio.NewReader(silent), nil)
		if err != nil || resp.StatusCode != http.StatusRequestTimeout {
			t.Errorf("a stalled body: %v, %v, want 408", resp, err)
		}
		_ = silent.Close()
	})
}
