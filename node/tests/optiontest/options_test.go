package optiontest

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
)

// kind is the kind of all jobs.
const kind = "k"

// sender is a way to submit a job or, if its name has the word "schedule", to set a schedule.
type sender struct {
	name  string
	where string // the source that must know an option
	input string // of the jobs
	// send returns the ID of the job, or why an option was refused. schedule is a new name for a schedule.
	send func(t *testing.T, schedule string, options members) (id string, err error)
}

// Guarantee: applications.
func TestOptions_arriveOrAreRefused(t *testing.T) {
	p := startPair(t)
	for _, s := range slices.Concat(p.routeSenders(), p.goSenders(), p.commandSenders(t)) {
		p.checkSender(t, s)
	}
}

// checkSender sends each option in a subtest of its own.
func (p *pair) checkSender(t *testing.T, s sender) {
	for _, e := range readExamples(t).Options {
		t.Run(s.name+"/"+e.JSON, func(t *testing.T) {
			p.schedules++
			schedule := fmt.Sprint("s", p.schedules)
			sent := time.Now()
			id, err := s.send(t, schedule, e.members())
			switch {
			case err != nil && !e.mayBeRefusedBy(s.name):
				t.Errorf("add %s to %s, or list %q in its refusedBy; it was refused: %v", e.JSON, s.where, s.name, err)
			case err != nil && !e.isNamedIn(err.Error()):
				t.Errorf("the refusal does not name %s: %v", e.JSON, err)
			case err != nil:
			case slices.Contains(strings.Fields(s.name), "schedule"):
				arrival{t, p, s, e, sent}.checkSchedule(schedule)
			default:
				arrival{t, p, s, e, sent}.checkJob(id)
			}
		})
	}
}

// arrival checks an option that was accepted. It stops at the first place that has lost the option.
type arrival struct {
	t      *testing.T
	pair   *pair
	sender sender
	example
	sent time.Time
}

func (a arrival) checkJob(text string) {
	t, here, peer := a.t, a.pair.here, a.pair.peer
	id, err := jobs.ParseID(text)
	jobstest.Check(t, err)
	a.checkField("the stored job", a.storedJob(here, id), a.sender.where+", jobs.Task and jobs/store/tasks_submit.go")
	a.checkField("the peer's job", a.storedJob(peer, id), "jobs/brief.go, jobs/runstate.go, sync/wire/program.go and sync/wire/row.go")
	a.checkBrief(id)
	for _, n := range []testNode{here, peer} {
		a.checkShown(n.get(t, "/v1/jobs/"+text+"?details=true"), a.shown(), `api.Job and web/api/wire/job.go, or "shown" in options.json`)
	}
	if isInDetails := strings.HasPrefix(a.Field, "Action.") || a.Field == "Files"; len(a.shown()) > 0 && !isInDetails {
		v, err := a.pair.client.Job(t.Context(), id, 0)
		jobstest.Check(t, err)
		a.checkField("the Go client's view", jobFields{Task: *v.Task, Priority: int(v.Priority)}, "toTask in web/client")
	}
}

// jobFields has the fields of a stored job under the paths that they have in jobs.TaskSpec.
type jobFields struct {
	jobs.Task
	Priority int
	Action   jobs.Action
	Files    []api.JobFile
}

func (a arrival) storedJob(n testNode, id jobs.ID) (f jobFields) {
	t := a.t
	var task jobs.Task
	jobstest.Eventually(t, "the node has the job", func() (isFound bool) {
		var err error
		task, isFound, err = n.store().TaskTable.Task(t.Context(), id)
		jobstest.Check(t, err)
		return isFound
	})
	if task.Input.Size != int64(len(a.sender.input)) {
		t.Errorf("the input has %d bytes, want %q", task.Input.Size, a.sender.input)
	}
	jobstest.Check(t, json.Unmarshal(jsonOf(t, task), &f.Task)) // the task may come from a cache, and only its JSON is on disk
	row, err := n.store().Replica.Version(t.Context(), id)
	jobstest.Check(t, err)
	f.Priority = int(row.Job.Priority)
	f.Action, err = jobs.DecodeAction(row.Brief.Action)
	jobstest.Check(t, err)
	for _, file := range f.Action.Files {
		f.Files = append(f.Files, api.JobFile{Path: file.Path, SHA512: file.Sum, Executable: file.Executable})
	}
	return f
}

// checkBrief covers two rare cases: a job whose input was lost is submitted again, and a job is submitted
// to one node with the option and to the other without it.
func (a arrival) checkBrief(id jobs.ID) {
	if a.Field == "Priority" || a.Field == "Files" || strings.HasPrefix(a.Field, "Action.") {
		return // these are part of jobs.Job, or of its hash
	}
	with, err := a.pair.here.store().Replica.Version(a.t.Context(), id)
	jobstest.Check(a.t, err)

	var again jobs.TaskSpec
	fieldAt(reflect.ValueOf(&again).Elem(), a.Field).Set(fieldAt(reflect.ValueOf(*with.Brief), a.Field))
	a.checkField("a job that is submitted again", *jobs.NewBrief(&again, nil), "NewBrief in jobs/brief.go")

	without := *with
	without.Brief = new(*with.Brief)
	fieldAt(reflect.ValueOf(without.Brief).Elem(), a.Field).SetZero()
	merge := func(here, in *jobs.Row) *jobs.Brief { return jobs.Receive(here, *in, time.Time{}).Row.Brief }
	if !reflect.DeepEqual(merge(with, &without), merge(&without, with)) {
		a.t.Fatalf("the nodes would disagree about %s; see cmpBriefs in jobs/brief.go", a.Field)
	}
}

func (a arrival) checkSchedule(name string) {
	for _, n := range []testNode{a.pair.here, a.pair.peer} {
		var r response
		jobstest.Eventually(a.t, "the node has the schedule", func() bool {
			r = n.get(a.t, "/v1/schedules/"+name)
			return r.status == http.StatusOK
		})
		rows, err := n.store().Registry.CronRows(a.t.Context())
		jobstest.Check(a.t, err)
		var job jobs.TaskSpec
		for id, action := range rows {
			s, err := cron.Decode(id, action)
			jobstest.Check(a.t, err)
			if s.Name == name {
				job = s.Job("", cron.Slot{})
			}
		}
		a.checkField("the schedule's job", job, a.sender.where+", decodeSchedule in web/server/schedules.go, and Spec and Schedule.Job in jobs/cron/schedule.go")
		a.checkShown(r, members{a.JSON: a.Value}, "api.ScheduleSpec, and scheduleOf in web/server/schedules.go")
	}
	jobstest.Check(a.t, a.pair.client.RemoveSchedule(a.t.Context(), "", name))
}

// checkField compares the option's field in a struct with the example.
func (a arrival) checkField(what string, fields any, where string) {
	a.t.Helper()
	got := fieldAt(reflect.ValueOf(fields), a.Field)
	if !got.IsValid() {
		a.t.Fatalf("%s has no field %s; see %s", what, a.Field, where)
	}
	if !a.isValue(got) {
		a.t.Fatalf("%s has %s = %v after %s = %v; see %s", what, a.Field, got, a.JSON, a.Value, where)
	}
}

func (a arrival) isValue(got reflect.Value) bool {
	switch a.JSON {
	case "delay":
		submitted := got.Interface().(time.Time).Add(-durationOf(a.t, a.Value))
		return submitted.After(a.sent.Add(-time.Second)) && submitted.Before(time.Now().Add(time.Second))
	case "unique":
		return got.Interface() == jobs.Unique
	case "parallel":
		return got.Interface() == jobs.Parallel
	}
	want := reflect.New(got.Type()).Elem()
	assign(a.t, want, a.Value)
	if at, isTime := got.Interface().(time.Time); isTime {
		return at.Equal(want.Interface().(time.Time))
	}
	return reflect.DeepEqual(got.Interface(), want.Interface())
}

// shown returns the members that GET /v1/jobs/{id} has for the option.
func (e example) shown() members {
	if e.Shown != nil {
		return e.Shown
	}
	return members{e.JSON: e.Value}
}

func (a arrival) checkShown(r response, want members, where string) {
	a.t.Helper()
	for name, value := range want {
		got, isPresent := r.members[name]
		isOmittedZero := !isPresent && value != nil && reflect.ValueOf(value).IsZero()
		isAnyValue := isPresent && value == nil
		if !isOmittedZero && !isAnyValue && !reflect.DeepEqual(got, value) {
			a.t.Fatalf("GET returns %s = %v, want %v; see %s", name, got, value, where)
		}
	}
}

func TestOptions_areDeclaredInTheAPI(t *testing.T) {
	var doc struct {
		Components struct {
			Schemas map[string]struct{ Properties members }
		}
	}
	n := startNode(t, func(*node.Config) {})
	jobstest.Check(t, json.Unmarshal(jsonOf(t, n.get(t, "/openapi.json").members), &doc))
	for _, e := range readExamples(t).Options {
		names := map[reflect.Type][]string{reflect.TypeFor[api.SubmitJob](): {e.JSON}, reflect.TypeFor[api.Job](): slices.Collect(maps.Keys(e.shown()))}
		if !e.mayBeRefusedBy("route schedule") {
			names[reflect.TypeFor[api.ScheduleSpec]()] = []string{e.JSON}
		}
		for body, names := range names {
			for _, name := range names {
				if !hasMember(body, name) {
					t.Errorf("api.%s in web/api has no member %s", body.Name(), name)
				}
				if doc.Components.Schemas[body.Name()].Properties[name] == nil {
					t.Errorf("%s in web/openapi.yaml has no property %s, or web/openapi.json was not regenerated", body.Name(), name)
				}
			}
		}
	}
}

func hasMember(body reflect.Type, name string) bool {
	return slices.ContainsFunc(reflect.VisibleFields(body), func(f reflect.StructField) bool {
		tagged, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		return tagged == name
	})
}
