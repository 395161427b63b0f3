package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/web/api"
)

// member is an option of a job, with its value as JSON.
type member struct{ name, value string }

// asJSON returns the members of a JSON object, each with a leading comma.
func asJSON(members []member) (text string) {
	for _, m := range members {
		text += fmt.Sprintf(",%q:%s", m.name, m.value)
	}
	return text
}

// asQuery returns the parameters of a query, each with a leading ampersand.
func asQuery(members []member) (query string) {
	for _, m := range members {
		text := m.value
		if strings.HasPrefix(text, `"`) {
			_ = json.Unmarshal([]byte(m.value), &text) // the tests' values are valid
		}
		query += "&" + strings.Replace(m.name, "args", "arg", 1) + "=" + url.QueryEscape(text)
	}
	return query
}

// optionPlace is a way to send options. QUERY and JSON in the request stand for them.
type optionPlace struct{ name, request, body string }

var (
	programPlaces = []optionPlace{
		{"enqueue", "PUT /enqueue?kind=kQUERY", "x"},
		{"query", "POST /v1/jobs?kind=kQUERY", "x"},
		{"mixed", "POST /v1/jobs?QUERY", `{"kind":"k"}`},
		{"run", "PUT /v1/run/k?wait=0QUERY", "x"},
		{"kind", "POST /v1/kinds/k/jobs?QUERY", "x"},
		{"json", "POST /v1/jobs", `{"kind":"k"JSON}`},
		{"raw", "POST /v1/jobs/raw", `{"kind":"k"JSON}`},
		{"batch", "POST /v1/jobs/batch", `{"kind":"k"JSON}`},
		{"schedule", "PUT /v1/schedules/s", `{"cron":"@yearly","kind":"k"JSON}`},
	}
	hashPlaces = []optionPlace{
		{"hash-enqueue", "PUT /enqueue?iterations=1QUERY", "x"},
		{"hash-query", "POST /v1/jobs?iterations=1QUERY", "x"},
		{"hash-json", "POST /v1/jobs", `{"data":"eA==","iterations":1JSON}`},
		{"hash-batch", "POST /v1/jobs/batch", `{"data":"eA==","iterations":1JSON}`},
	}
)

func (p optionPlace) send(s *service, members []member) answer {
	method, path, _ := strings.Cut(strings.Replace(p.request, "QUERY", asQuery(members), 1), " ")
	media := "application/octet-stream"
	switch {
	case strings.HasSuffix(path, "/batch"):
		media = api.MediaNDJSON
	case p.body != "x" && !strings.HasSuffix(path, "/raw"):
		media = "application/json"
	}
	return s.do(method, path, strings.NewReader(strings.Replace(p.body, "JSON", asJSON(members), 1)), "Content-Type: "+media)
}

var exampleTime = regexp.MustCompile(`example: \d{4}-\S+Z`)

// complaintsOf returns the warnings and errors of a response, or "". It leaves out the parts of a
// problem that follow from the others.
func complaintsOf(t *testing.T, a answer) string {
	var parts []string
	for _, text := range a.header.Values(api.HeaderWarning) {
		parts = append(parts, "warning: "+text)
	}
	var problem api.Problem
	if a.status < 300 {
		if line := decodeAnswer[api.BatchLine](t, a); line.Error != nil {
			problem = *line.Error
		}
	} else if a.status != http.StatusGatewayTimeout { // the job was accepted, and has no worker
		problem = decodeAnswer[api.Problem](t, a)
	}
	if problem.Status != 0 && problem.Title != "invalid value" {
		parts = append(parts, fmt.Sprint(problem.Status, " ", problem.Code))
	}
	var texts, names, details []string
	for _, e := range problem.Errors {
		name := e.Loc[len(e.Loc)-1]
		texts = append(texts, fmt.Sprintf("%s %s: %s", strings.Join(e.Loc, "."), e.Type, e.Msg))
		names = append(names, name)
		details = append(details, name+": "+e.Msg)
	}
	if len(texts) > 2 { // other requests show each text
		texts = []string{"errors in this order: " + strings.Join(names, " ")}
	}
	parts = append(parts, texts...)
	if rest := strings.TrimPrefix(problem.Detail, strings.Join(details, "; ")); rest != "" {
		parts = append(parts, "detail: "+rest)
	}
	return exampleTime.ReplaceAllString(strings.Join(parts, "\n+ "), "example: TIME")
}

// complaintLog groups requests by their complaints, and then by the places that gave these.
type complaintLog map[string]map[string][]string

// record sends the members to each place. The name of the first is written as NAME in complaints.
func (l complaintLog) record(t *testing.T, s *service, label string, places []optionPlace, members ...member) {
	name := regexp.MustCompile(`(body\.|query\.|query: )` + members[0].name + `\b`)
	placesOf := map[string][]string{}
	for _, p := range places {
		if text := complaintsOf(t, p.send(s, members)); text != "" {
			text = name.ReplaceAllString(text, "${1}NAME")
			placesOf[text] = append(placesOf[text], p.name)
		}
	}
	for text, names := range placesOf {
		if l[text] == nil {
			l[text] = map[string][]string{}
		}
		at := strings.Join(names, " ")
		l[text][at] = append(l[text][at], label)
	}
}

func (l complaintLog) String() string {
	var b strings.Builder
	for _, text := range slices.Sorted(maps.Keys(l)) {
		fmt.Fprintln(&b, text)
		for _, at := range slices.Sorted(maps.Keys(l[text])) {
			fmt.Fprintf(&b, "\t%s: %s\n", at, strings.Join(l[text][at], " "))
		}
	}
	return b.String()
}

var tooLong = `"` + strings.Repeat("x", 256) + `"`

// wrongOptions has values that are out of range or of the wrong type, and unusual spellings.
var wrongOptions = []struct {
	name   string
	values []string
}{
	{"iterations", []string{"0", "1.5", "99999999999999999999", "null"}},
	{"key", []string{`"a b"`, tooLong}},
	{"priority", []string{"10", "-1", `"5"`}},
	{"checkpoints", []string{"1001", "-1"}},
	{"kind", []string{`"a b"`, `""`, "null"}},
	{"name", []string{tooLong, "1"}},
	{"args", []string{`"\u0000"`, `["\u0000"]`}},
	{"env", []string{`{"a=":""}`, "1"}},
	{"retries", []string{"101", "-1", "null"}},
	{"program", []string{"1"}},
	{"files", []string{`[{"path":"a","sha512":"b"}]`}},
	{"cores", []string{"4097", "0"}},
	{"memory", []string{"-1", `"1G"`}},
	{"timeout", []string{"-5", "1e9", `"-5s"`, `"1d"`, `"90s"`, `""`}},
	{"arch", []string{`"x86_64"`}},
	{"run", []string{tooLong}},
	{"label", []string{tooLong}},
	{"output_name", []string{tooLong}},
	{"delay", []string{"-1", `"367d"`, "null"}},
	{"run_at", []string{`"2020-01-31T09:00"`, `"2999-01-31T09:00Z"`, `""`}},
	{"max_backoff", []string{"0", `"2d"`}},
	{"group", []string{tooLong, `"a\n"`, `""`}},
	{"unique", []string{"2", "true"}},
	{"parallel", []string{"2", "true"}},
}

// The texts, types and order of these errors are released. A new option adds only its name to lists.
func TestOptions_errorsStayAsReleased(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	allPlaces := slices.Concat(programPlaces, hashPlaces)
	log := complaintLog{}
	var all []member
	for _, o := range wrongOptions {
		first := member{o.name, o.values[0]}
		for i, value := range o.values {
			places := programPlaces
			switch {
			case i == 0 || o.name == "priority":
				places = allPlaces
			case o.name == "iterations" || o.name == "checkpoints":
				places = hashPlaces
			}
			log.record(t, s, o.name+"="+strings.Replace(value, tooLong, "LONG", 1), places, member{o.name, value})
		}
		if o.name != "kind" {
			all = append(all, first)
		}
	}
	somePlaces := slices.DeleteFunc(slices.Clone(allPlaces), func(p optionPlace) bool {
		return !slices.Contains([]string{"query", "kind", "json", "schedule", "hash-json"}, p.name)
	})
	log.record(t, s, "all", somePlaces, all...)
	log.record(t, s, "known-to-kind", programPlaces[4:5], slices.DeleteFunc(all, func(m member) bool {
		return slices.Contains([]string{"iterations", "checkpoints", "key", "env", "program", "files"}, m.name)
	})...)
	log.record(t, s, "unknown", allPlaces, member{"colour", "1"})
	log.record(t, s, "repeated", programPlaces, member{"retries", "101"}, member{"retries", "1"})
	log.record(t, s, "delay+run_at", programPlaces[4:8], member{"delay", "1"}, member{"run_at", `"2020-01-31T09:00Z"`})
	log.record(t, s, "unique+parallel", programPlaces[4:8], member{"unique", "true"}, member{"parallel", "true"}, member{"group", `"g"`})
	log.record(t, s, "unique+key", programPlaces[5:8], member{"unique", "true"}, member{"key", `"k"`}, member{"group", `"g"`})

	const golden = "testdata/option_errors.golden"
	got := log.String()
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want := string(readFile(t, golden))
	if got == want {
		return
	}
	t.Errorf("the errors differ from %s; if that is intended, run this test with -update", golden)
	for line := range strings.Lines(got) {
		if !strings.Contains(want, line) {
			t.Log("new:", strings.TrimSpace(line))
		}
	}
}

func TestDurations_haveTheSameSpellingsEverywhere(t *testing.T) {
	s := startNode(t)
	for _, spelling := range []string{"43200", "4.32e4", "12h", "0.5d"} {
		s.mustDo("POST /v1/kinds/k/jobs?timeout="+spelling, "")
		s.mustDo("POST /v1/jobs", `{"kind":"k","timeout":"`+spelling+`"}`, "Content-Type: application/json")
		for range 2 {
			h := s.mustDo("POST /v1/work/k?lease="+spelling+"&wait="+spelling, "").header
			if timeout := h.Get(api.HeaderTimeout); timeout != "43200" {
				t.Errorf("%s: the timeout is %s seconds", spelling, timeout)
			}
		}
	}
}
