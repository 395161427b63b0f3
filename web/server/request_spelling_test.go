package server_test

import (
	"encoding/json"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

const urlencoded = "application/x-www-form-urlencoded"

func TestEnqueue_formSuppliesIterations(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	multipart := "--b\r\nContent-Disposition: form-data; name=\"data\"\r\n\r\nhello\r\n--b\r\nContent-Disposition: form-data; name=\"iterations\"\r\n\r\n5\r\n--b--\r\n"
	for _, c := range [][3]string{
		{"", urlencoded, "iterations=5&data=hello"},
		{"", urlencoded, "data=hello&iterations=%35"},
		{"", "multipart/form-data; boundary=b", multipart},
		{"?iterations=5", urlencoded, "iterations=3&data=hello"},
	} {
		if got := s.value(s.do("PUT", "/enqueue"+c[0], strings.NewReader(c[2]), "Content-Type: "+c[1]).id(t)); got != golden[2].value {
			t.Errorf("%q: value %s, want that of hello after 5 iterations", c, got)
		}
	}
	s.do("PUT", "/enqueue", strings.NewReader("data=hello"), "Content-Type: "+urlencoded).refused(t, 422, jobs.CodeInvalid, "(2^53); give it in the query")
}

func TestSubmit_refusesAHashJobInJSONWithoutItsMediaType(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	long := strings.Repeat("QUJD", 50_000)
	for _, contentType := range []string{urlencoded, "text/plain", ""} {
		send := func(request, body string) answer {
			method, target, _ := strings.Cut(request, " ")
			return s.do(method, target, strings.NewReader(body), "Content-Type: "+contentType)
		}

		for _, body := range []string{
			`{"data":"hello"}`, `{"data": "hello, \"world\""}` + "\n", "\uFEFF {\n \"iterations\": 1,\n \"data\": \"aGk=\"\n}",
			`{"data":"` + long + `"}`, `{"data":"` + long + `","priority":1,"checkpoints":2}`,
		} {
			for _, request := range []string{"PUT /enqueue?iterations=1", "POST /v1/jobs?iterations=1"} {
				send(request, body).refused(t, 422, jobs.CodeInvalid, "Content-Type: application/json")
			}
			send("PUT /enqueue?kind=k", body).id(t) // it may be a program's input

			declared := s.do("PUT", "/enqueue?iterations=1", strings.NewReader(body), "Content-Type: application/octet-stream")
			if s.value(declared.id(t)) != valueOf(body) {
				t.Errorf("%.40s as raw bytes: the body was not hashed", body)
			}
		}

		for _, body := range []string{
			`{"data":"` + long + `","id":7}`, `{"data":"` + long, `{"data":"aGk="}{"data":"aGk="}`, `{"id":7,"data":"aGk="}`,
			`{"data":["aGk="]}`, `{"data":{"data":"aGk="}}`, `{"data":7}`, `{"iterations":1}`, `{}`, `[{"data":"aGk="}]`,
		} {
			if got := s.value(send("PUT /enqueue?iterations=1", body).id(t)); got != valueOf(body) {
				t.Errorf("%.40s as %q: the body was not hashed", body, contentType)
			}
		}
	}
}

func TestSubmit_warnsOfMisreadBody(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	const envelope, document = `{"data":"aGk="}`, `{"data":"aGk=","id":7}`
	for _, c := range []struct{ contentType, body, data, warning string }{
		{urlencoded, document, document, "Content-Type: application/json"},
		{"text/plain", "{\n \"key\": \"k\",\n \"data\": \"aGk=\"\n}", "", "Content-Type: application/json"},
		{urlencoded, "x=1&data=2", "x=1&data=2", "data as the first field"},
		{"application/json", envelope, "hi", ""},
		{"application/octet-stream", envelope, envelope, ""},
		{urlencoded, `{"data":"not base64!","id":7}`, "", ""},
		{urlencoded, "data=hi", "hi", ""},
	} {
		for _, target := range []string{"/enqueue?iterations=1", "/enqueue?kind=k"} {
			a := s.do("PUT", target, strings.NewReader(c.body), "Content-Type: "+c.contentType)
			id, got := a.id(t), a.header.Get(api.HeaderWarning)
			if !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
				t.Errorf("%s, %q as %s: warning %q, want %q", target, c.body, c.contentType, got, c.warning)
			}
			if c.data != "" && strings.Contains(target, "iterations") && s.value(id) != valueOf(c.data) {
				t.Errorf("%q as %s: the data is not %q", c.body, c.contentType, c.data)
			}
		}
	}
}

func TestRoutes_acceptOtherSpellings(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	for _, c := range [][4]string{
		{"POST", "/v1/jobs", `{"data":"aGk=","iterations":1000.0,"priority":2.0,"key":"1.0"}`, `"iterations":1000,`},
		{"POST", "/v1/jobs", `{"kind":"k","retries":1e1,"cores":2.0,"memory":1.5e9}`, `"retries":10`},
		{"POST", "/v1/jobs/batch", `{"data":"aGk=","iterations":1E+3}`, `"state":`},
		{"POST", "/v1/jobs/actions", `{"do":"cancel","filter":{},"expect":100.0,"dry_run":true}`, `"ended":true`},
		{"PUT", "/enqueue?kind=k&memory=1e9&priority=1.0", `{"data":"aGk="}`, `Work ID`},
		{"POST", "/pullCompleted?top=10.0&consume=True", "", "["},
		{"POST", "/pullCompleted?top=1&consume=FALSE", "", "["},
		{"GET", "/v1/jobs?limit=1.0", "", `"more":true`},
	} {
		a := s.do(c[0], c[1], strings.NewReader(c[2]), "Content-Type: application/json")
		if a.status >= 300 || !strings.Contains(string(a.body), c[3]) {
			t.Errorf("%s %s %s: %d %s, want %s", c[0], c[1], c[2], a.status, a.body, c[3])
		}
	}
}

func TestLineRoutes_nameTheMistake(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	const job = `{"data":"aGk=","iterations":1}`
	for _, path := range []string{"/v1/jobs/batch", "/v1/leases"} {
		for body, want := range map[string]string{
			"[" + job + "," + job + "]":       "jq -c '.[]' FILE | curl --data-binary",
			"[\n" + job + ",\n" + job + "\n]": "jq -c '.[]' FILE | curl --data-binary",
			"{}{}":                            "--data-binary @FILE, because -d removes line breaks",
			"{\n}":                            "on a single line",
		} {
			a := s.do("POST", path, strings.NewReader(body), "Content-Type: "+urlencoded)
			var first api.BatchLine
			if err := json.NewDecoder(strings.NewReader(string(a.body))).Decode(&first); err != nil || first.Error == nil || !strings.Contains(first.Error.Detail, want) {
				t.Errorf("%s %q: %s, want %q", path, body, a.body, want)
			}
			if strings.Contains(string(a.body), `"id"`) {
				t.Errorf("%s %q: a job was accepted: %s", path, body, a.body)
			}
		}
		contentType, form := part(`form-data; name="file"; filename="jobs"`, job)
		s.do("POST", path, strings.NewReader(form), "Content-Type: "+contentType).refused(t, 415, jobs.CodeUnsupported, "--data-binary")
	}
}

func TestInvalidBase64_errorShowsWhatToSend(t *testing.T) {
	t.Parallel()
	s := startNode(t)
	for request, body := range map[string]string{
		"PUT /enqueue?iterations=1": `{"data":"hello"}`,
		"PUT /enqueue?kind=k":       `{"data":"hello"}`,
		"PUT /v1/run/k":             `{"data":"hello"}`,
		"POST /v1/jobs":             `{"kind":"k","data":"hello"}`,
		"POST /v1/jobs/batch":       `{"iterations":1,"data":"hello"}`,
		"PUT /v1/schedules/s":       `{"kind":"k","cron":"@daily","data":"hello"}`,
		"POST /v1/leases":           `{"lease":"x","output":"hello"}`,
	} {
		method, path, _ := strings.Cut(request, " ")
		if a := s.do(method, path, strings.NewReader(body), "Content-Type: application/json"); !strings.Contains(a.body, "aGVsbG8=") {
			t.Errorf("%s: %d %s, want an example of base64", request, a.status, a.body)
		}
	}
}
