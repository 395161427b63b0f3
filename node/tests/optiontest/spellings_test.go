package optiontest

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
)

// driverTypes has the types to which each driver can convert a value. The type json leaves it unchanged.
var driverTypes = map[string][]string{
	"python":     {"json", "str", "float", "bytes", "Decimal", "Enum", "IntEnum", "UUID", "Path", "timedelta", "datetime"},
	"javascript": {"json", "String", "BigInt", "Buffer", "Date", "object"},
}

// spelling is a value, and the type in which an application passes it.
type spelling struct {
	typeName string
	value    any
}

func (e example) spellings(language string) (all []spelling) {
	for _, typeName := range driverTypes[language] {
		all = append(all, spelling{typeName, e.Value}, spelling{typeName, 7})
	}
	for _, value := range []any{nil, 0, true, "", " 3 ", "3.0", "3.000", "1e0", "0x3", "1d", ".5d", "1h30m", "1h1d", "한😀", `C:\udir`} {
		all = append(all, spelling{"json", value})
	}
	return all
}

func (s spelling) request(call string, e example) driverRequest {
	e.Value = s.value
	if _, isList := s.value.([]any); e.JSON == "args" && !isList {
		e.Value = []any{s.value}
	}
	r := newRequest(call, e.members())
	r.Types = map[string]string{e.JSON: s.typeName}
	return r
}

func TestOptions_inAnySpellingAreEqualAloneInABatchAndInTheFake(t *testing.T) {
	tier.Slow(t)
	n := startNode(t, func(*node.Config) {})
	proxyURL, batches := startBatchCounter(t, n.url)
	options := append(readExamples(t).Options, example{JSON: "key", Value: "order-7"})
	stride := tier.Repeats(5, 1)
	for _, c := range foreignClients {
		d := c.start(t, proxyURL)
		for i, e := range options {
			if e.mayBeRefusedBy(c.name + " alone") {
				continue
			}
			for j, s := range e.spellings(c.name) {
				if (i+j)%stride != 0 {
					continue
				}
				t.Run(fmt.Sprintf("%s/%s=%s(%v)", c.name, e.JSON, s.typeName, s.value), func(t *testing.T) {
					request := s.request("submit", e)
					alone := d.call(t, request)
					request.IsFake = true
					fake := d.call(t, request)
					before := batches.Load()
					batched := d.call(t, s.request("many", e))
					for name, other := range map[string]driverReply{"FakeClient": fake, "a batch": batched} {
						if other.summary() != alone.summary() {
							t.Fatalf("%s returns %+v, but a single submit %+v", name, other, alone)
						}
					}
					if alone.Type != "" {
						return
					}
					if got := batches.Load() - before; got != 1 {
						t.Errorf("the job was in %d batch requests, want 1", got)
					}
					if e.Field != "" {
						n.checkEqualField(t, e.Field, alone.ID, batched.ID)
					}
				})
			}
		}
	}
}

// summary returns the options that both a node and a fake show.
func (r driverReply) summary() string {
	if r.Type != "" {
		return "refused"
	}
	return fmt.Sprintf("%#v", []any{r.Job["name"], r.Job["labels"], r.Job["priority"], r.Job["group"], r.Job["unique"], r.Job["parallel"]})
}

// checkEqualField compares a field of two stored jobs.
func (n testNode) checkEqualField(t *testing.T, field, aloneID, batchedID string) {
	t.Helper()
	stored := func(text string) any {
		id, err := jobs.ParseID(text)
		jobstest.Check(t, err)
		job := arrival{t: t, sender: sender{input: input}}.storedJob(n, id)
		return fieldAt(reflect.ValueOf(job), field).Interface()
	}
	want, got := stored(aloneID), stored(batchedID)
	if start, isTime := got.(time.Time); isTime && start.Sub(want.(time.Time)).Abs() < time.Minute {
		return // a delay counts from the submit
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("a batch stores %s = %v, but a single submit %v", field, got, want)
	}
}

// Except for the UUID, which it refused as a key, these are the texts that release 0.9.0 sent.
func TestOptions_keysAndArgumentsMatchTheirText(t *testing.T) {
	tier.Slow(t)
	const uuid = "00000000-0000-0000-0000-000000000007"
	tests := map[string][]struct {
		spelling
		key, arg string
	}{
		"python": {
			{spelling{"UUID", 7}, uuid, uuid},
			{spelling{"json", 7}, "7", "7"},
			{spelling{"json", true}, "True", "True"},
			{spelling{"json", " a "}, "a", " a "},
			{spelling{"bytes", "b"}, "b", "b"},
			{spelling{"Enum", "c"}, "c", "Choice.A"},
		},
		"javascript": {
			{spelling{"BigInt", 7}, "7", "7"},
			{spelling{"json", true}, "true", "true"},
			{spelling{"json", " a "}, "a", " a "},
			{spelling{"Buffer", "b"}, "b", "b"},
		},
	}
	n := startNode(t, func(*node.Config) {})
	for _, c := range foreignClients {
		d := c.start(t, n.url)
		for _, tt := range tests[c.name] {
			want, err := d.call(t, newRequest("submit", members{"key": tt.key, "args": []string{tt.arg}})).outcome()
			jobstest.Check(t, err)
			for _, call := range []string{"submit", "gather", "many"} {
				request := newRequest(call, members{"key": tt.value, "args": []any{tt.value}})
				request.Types = map[string]string{"key": tt.typeName, "args": tt.typeName}
				if got := d.call(t, request); got.ID != want {
					t.Errorf("%s %s with %v returns %+v, want job %s", c.name, call, tt.spelling, got, want)
				}
			}
		}
	}
}
