package optiontest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/web/api"
)

var clientsDir = jobstest.Path("web/clients")

// foreignClient is a client in another language.
type foreignClient struct {
	name   string
	ext    string   // of its source files
	driver []string // the command that calls the client
	// fieldsOf returns the names of the fields that the source declares for a type of package api.
	fieldsOf func(source, typeName string) []string
}

var foreignClients = []foreignClient{
	{"python", ".py", []string{"python3", "-B", "testdata/driver.py"}, pythonFields},
	{"javascript", ".mjs", []string{"node", "testdata/driver.mjs"}, javaScriptFields},
}

// module returns the path of one of the client's source files in the repository.
func (c foreignClient) module(name string) string {
	return "web/clients/source/" + c.name + "/" + name + c.ext
}

// regenerate follows the name of a module in a message, because the drivers use the joined files.
const regenerate = " (then run go generate ./web)"

// driverRequest is a line on a driver's stdin. The driver answers each with a driverReply on stdout.
type driverRequest struct {
	// Call is submit, reschedule, schedule, gather or many. The last two submit the job in a batch with another.
	Call     string  `json:"call"`
	IsFake   bool    `json:"fake"` // use FakeClient
	Kind     string  `json:"kind"`
	Data     string  `json:"data"`
	Schedule string  `json:"schedule"` // the name of the schedule
	Options  members `json:"options"`  // the driver converts the names to its client's spelling
	// Types has the types to which the driver converts options, or the elements of a list.
	Types map[string]string `json:"types,omitempty"`
}

type driverReply struct {
	ID     string
	Error  string
	Type   string // the class of the error
	Status int
	Job    members // only if the request has Types
}

func (r driverReply) outcome() (id string, err error) {
	if r.Type != "" {
		return "", errors.New(r.Error)
	}
	return r.ID, nil
}

// newRequest returns a valid request with further options, which may replace the kind and a schedule's name.
func newRequest(call string, options members) driverRequest {
	r := driverRequest{Call: call, Kind: kind, Data: input, Schedule: "valid", Options: merged(members{}, options)}
	if call == "schedule" {
		r.Options = merged(members{"cron": yearly}, options)
	}
	for name, field := range map[string]*string{"kind": &r.Kind, "data": &r.Data, "schedule": &r.Schedule} {
		if value, isGiven := r.Options[name].(string); isGiven {
			*field = value
			delete(r.Options, name)
		}
	}
	return r
}

// driver is a running process that calls a foreign client.
type driver struct {
	requests *json.Encoder
	replies  *json.Decoder
}

func (c foreignClient) start(t *testing.T, nodeURL string) driver {
	t.Helper()
	if _, err := exec.LookPath(c.driver[0]); err != nil {
		t.Skipf("needs %s, which is not installed", c.driver[0])
	}
	cmd := exec.CommandContext(t.Context(), c.driver[0], c.driver[1:]...)
	cmd.Env = append(os.Environ(), "WORKMANAGER_NODE="+nodeURL, "WORKMANAGER_TOKEN=", "PYTHONPATH="+clientsDir)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	jobstest.Check(t, err)
	stdout, err := cmd.StdoutPipe()
	jobstest.Check(t, err)
	jobstest.Check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed it
	return driver{json.NewEncoder(stdin), json.NewDecoder(stdout)}
}

func (d driver) call(t *testing.T, request driverRequest) (reply driverReply) {
	t.Helper()
	jobstest.Check(t, d.requests.Encode(request))
	jobstest.Check(t, d.replies.Decode(&reply))
	return reply
}

// startBatchCounter starts a proxy for a node, which counts the batches that have a job of the tested kind.
func startBatchCounter(t *testing.T, nodeURL string) (proxyURL string, batches *atomic.Int64) {
	t.Helper()
	target, err := url.Parse(nodeURL)
	jobstest.Check(t, err)
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}
	batches = new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the node refuses a truncated body
		if r.URL.Path == "/v1/jobs/batch" && bytes.Contains(body, []byte(`"kind":"`+kind+`"`)) {
			batches.Add(1)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s.URL, batches
}

// Guarantee: applications.
func TestOptions_ofForeignClientsArriveOrAreRefused(t *testing.T) {
	tier.Slow(t)
	p := startPair(t)
	proxyURL, batches := startBatchCounter(t, p.here.url)
	for _, c := range foreignClients {
		t.Run(c.name, func(t *testing.T) {
			d := c.start(t, proxyURL)
			calls := c.module("client") + " and options" + c.ext + regenerate
			batchLine := "the batch line in " + c.module("batching") + regenerate
			p.checkSender(t, sender{c.name + " alone", "submit in " + calls, input, func(t *testing.T, _ string, options members) (string, error) {
				return d.call(t, newRequest("submit", options)).outcome()
			}})
			for _, call := range []string{"gather", "many"} {
				p.checkSender(t, sender{c.name + " " + call, "submit and " + batchLine, input, func(t *testing.T, _ string, options members) (string, error) {
					before := batches.Load()
					id, err := d.call(t, newRequest(call, options)).outcome()
					if err == nil && batches.Load() == before {
						t.Errorf("the job was sent alone; see %s", batchLine)
					}
					return id, err
				}})
			}
			p.checkSender(t, sender{c.name + " schedule", "the schedule call in " + calls, input, func(t *testing.T, schedule string, options members) (string, error) {
				return d.call(t, newRequest("schedule", merged(options, members{"schedule": schedule}))).outcome()
			}})
		})
	}
}

// forEachFake runs a subtest for each foreign client. call makes a request twice: at a node, and at a FakeClient.
func forEachFake(t *testing.T, test func(t *testing.T, call func(driverRequest) (atNode, atFake driverReply))) {
	n := startNode(t, func(*node.Config) {})
	for _, c := range foreignClients {
		t.Run(c.name, func(t *testing.T) {
			d := c.start(t, n.url)
			test(t, func(request driverRequest) (atNode, atFake driverReply) {
				atNode = d.call(t, request)
				request.IsFake = true
				return atNode, d.call(t, request)
			})
		})
	}
}

func TestFakes_refuseWhatANodeRefuses(t *testing.T) {
	tier.Slow(t)
	invalid := readExamples(t).Invalid
	tooLarge := strings.Repeat("x", cron.MaxInputBytes+1) // too long for options.json
	invalid = append(invalid,
		invalidExample{"submit", members{"headers": members{"a": strings.Repeat("é", jobs.MaxHeadersBytes/2)}}, "headers"},
		invalidExample{"schedule", members{"data": tooLarge}, "data"},
		invalidExample{"schedule", members{"args": []string{strings.Repeat("x", cron.MaxArgsBytes)}}, "args"})
	forEachFake(t, func(t *testing.T, call func(driverRequest) (atNode, atFake driverReply)) {
		for _, e := range invalid {
			what := fmt.Sprintf("%s %.80s", e.Call, jsonOf(t, e.Options))
			atNode, atFake := call(newRequest(e.Call, e.Options))
			switch {
			case !strings.Contains(folded(atNode.Error), folded(e.Names)):
				t.Errorf("%s: the client returns %+v, want an error that names %s", what, atNode, e.Names)
			case !strings.Contains(folded(atFake.Error), folded(e.Names)):
				t.Errorf("%s: FakeClient returns %+v, want an error that names %s; see _check_options and checkOptions in web/clients/source/*/options.*%s",
					what, atFake, e.Names, regenerate)
			case atFake.Type != atNode.Type || atFake.Status != atNode.Status:
				t.Errorf("%s: FakeClient returns %+v, but the client returns %+v", what, atFake, atNode)
			}
		}
	})
}

func TestFakes_acceptWhatANodeAccepts(t *testing.T) {
	tier.Slow(t)
	longest := strings.Repeat("é", 127) + "x"
	unusual := []driverRequest{ // limits and rare spellings, which a node must accept
		newRequest("submit", members{"name": longest, "label": longest, "group": longest, "priority": 9, "retries": 100, "ack": "local"}),
		newRequest("submit", members{"headers": members{"ab": strings.Repeat("é", jobs.MaxHeadersBytes/2-1)}}),
		newRequest("submit", members{"timeout": "30d", "delay": "366d", "max_backoff": "1d"}),
		newRequest("submit", members{"timeout": 0, "delay": 0, "max_backoff": "1ms"}),
		newRequest("submit", members{"timeout": "1h30m", "delay": "1w12h", "max_backoff": "1.5"}),
		newRequest("submit", members{"run_at": "2020-02-29 09:00+0530"}),
		newRequest("submit", members{"run_at": "2020-01-31t09:00:00.123456789z"}),
		newRequest("reschedule", members{"run_at": "2020-01-31T09:00:00-08"}),
		newRequest("reschedule", members{"delay": "1d"}),
		newRequest("schedule", members{"cron": " */5  1-3,7 ? JAN mon-fri ", "zone": "America/Argentina/Buenos_Aires", "catch_up": 0}),
		newRequest("schedule", members{"cron": "0 9 * * 1-5"}),
		newRequest("schedule", members{"cron": "0 9 ? * 0,6"}),
		newRequest("schedule", members{"cron": "0 9 ? * */2"}),
		newRequest("schedule", members{"cron": "@Daily", "zone": "Etc/GMT+5", "catch_up": "366d", "schedule": "_a.b+c@d:e-f"}),
		newRequest("schedule", members{"data": strings.Repeat("x", cron.MaxInputBytes), "args": []string{strings.Repeat("x", cron.MaxArgsBytes-1)}}),
	}
	options := readExamples(t).Options
	forEachFake(t, func(t *testing.T, call func(driverRequest) (atNode, atFake driverReply)) {
		for _, request := range unusual {
			if atNode, atFake := call(request); atNode.Type != "" || atFake.Type != "" {
				t.Errorf("%s %.200s: the client returns %+v, and FakeClient %+v", request.Call, jsonOf(t, request.Options), atNode, atFake)
			}
		}
		for _, e := range options {
			for _, name := range []string{"submit", "schedule"} {
				if atNode, atFake := call(newRequest(name, e.members())); atFake.Type != atNode.Type {
					t.Errorf("%s with %s: FakeClient returns %+v, but the client returns %+v", name, e.JSON, atFake, atNode)
				}
			}
		}
	})
}

func TestClients_typesHaveEveryField(t *testing.T) {
	types := map[string][]string{}
	addMembers(types, reflect.TypeFor[api.Job]())
	addMembers(types, reflect.TypeFor[api.Schedule]())
	for _, c := range foreignClients {
		source, err := os.ReadFile(clientsDir + "/workmanager" + c.ext)
		jobstest.Check(t, err)
		for typeName, sent := range types {
			declared := c.fieldsOf(string(source), typeName)
			for _, name := range sent {
				if !slices.Contains(declared, name) {
					t.Errorf("the type %s in %s has no field %s%s", typeName, c.module("models"), name, regenerate)
				}
			}
			for _, name := range declared {
				if !slices.Contains(sent, name) {
					t.Errorf("the type %s in %s has the field %s, which the API does not send%s", typeName, c.module("models"), name, regenerate)
				}
			}
		}
	}
}

// addMembers records the JSON members of a struct under its name, and those of the structs that it contains.
func addMembers(types map[string][]string, t reflect.Type) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() || types[t.Name()] != nil {
		return
	}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name != "" && name != "-" {
			types[t.Name()] = append(types[t.Name()], name)
			addMembers(types, f.Type)
		}
	}
}

// pythonFields reads the TypedDict NAME or _NAME, and _NAMEFields, which has the required fields.
func pythonFields(source, typeName string) []string {
	return fieldsIn(source, `(?m)^class _?`+typeName+`(?:Fields)?\(.*\n(?:    .*\n|\n)*`, `(?m)^    (\w+): `)
}

func javaScriptFields(source, typeName string) []string {
	return fieldsIn(source, `@typedef \{object\} `+typeName+`\n(?: \* @property .*\n)*`, `@property \{.*\} \[?(\w+)`)
}

// fieldsIn returns the first group of each match of field in the matches of declaration.
func fieldsIn(source, declaration, field string) (names []string) {
	text := strings.Join(regexp.MustCompile(declaration).FindAllString(source, -1), "")
	for _, match := range regexp.MustCompile(field).FindAllStringSubmatch(text, -1) {
		names = append(names, match[1])
	}
	return names
}
