package optiontest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/cli"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	input  = "input"
	yearly = "@yearly"
)

// textsOf returns the values of the parameters or flags for an option.
func textsOf(t *testing.T, value any) (texts []string) {
	switch v := value.(type) {
	case string:
		return []string{v}
	case []any:
		for _, item := range v {
			texts = append(texts, textsOf(t, item)...)
		}
		return texts
	}
	return []string{string(jsonOf(t, value))}
}

func merged(a, b members) members {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return all
}

// outcome returns the ID of the job in a response. A warning counts as a refusal. Only the subjects of
// errors and warnings are returned, since their advice may list every option.
func (r response) outcome() (string, error) {
	if warning := r.header.Get(api.HeaderWarning); warning != "" {
		subject, _, _ := strings.Cut(warning, ";")
		return "", errors.New(subject)
	}
	if r.problem != nil && len(r.problem.Errors) > 0 {
		var subjects []error
		for _, e := range r.problem.Errors {
			subject, _, _ := strings.Cut(e.Msg, ";")
			subjects = append(subjects, fmt.Errorf("%s: %s", strings.Join(e.Loc, "."), subject))
		}
		return "", errors.Join(subjects...)
	}
	if r.problem != nil && r.problem.Code != string(jobs.CodeNotYet) {
		return "", errors.New(r.problem.Detail)
	}
	id, _ := r.members["id"].(string)
	workID, _ := r.members["Work ID"].(string)
	return cmp.Or(id, workID, r.header.Get(api.HeaderJob)), nil
}

func (p *pair) routeSenders() []sender {
	const table = "the table in web/server/submit_options.go"
	query := func(name, method, path, mediaType, body string) sender {
		return sender{name, table, input, func(t *testing.T, _ string, options members) (string, error) {
			q := url.Values{}
			for name, value := range options {
				q[strings.Replace(name, "args", "arg", 1)] = textsOf(t, value)
			}
			return p.here.do(t, method, path+q.Encode(), mediaType, []byte(body)).outcome()
		}}
	}
	body := func(name, path, mediaType string, base members, rest string) sender {
		return sender{name, table, input, func(t *testing.T, _ string, options members) (string, error) {
			return p.here.do(t, http.MethodPost, path, mediaType, append(jsonOf(t, merged(base, options)), rest...)).outcome()
		}}
	}
	const binary, jsonType = "application/octet-stream", "application/json"
	job := members{"kind": kind, "data": []byte(input)}
	return []sender{
		query("route query enqueue", http.MethodPut, "/enqueue?kind=k&", binary, input),
		query("route query jobs", http.MethodPost, "/v1/jobs?kind=k&", binary, input),
		query("route query beside JSON", http.MethodPost, "/v1/jobs?", jsonType, `{"kind":"k","data":"aW5wdXQ="}`),
		query("route query run", http.MethodPut, "/v1/run/k?wait=0&", binary, input),
		query("route query kind jobs", http.MethodPost, "/v1/kinds/k/jobs?", binary, input),
		query("route query kind run", http.MethodPost, "/v1/kinds/k/run?wait=0&", binary, input),
		body("route JSON", "/v1/jobs", jsonType, job, ""),
		body("route raw", "/v1/jobs/raw", binary, members{"kind": kind}, "\n"+input),
		body("route batch", "/v1/jobs/batch", api.MediaNDJSON, job, "\n"),
		{"route schedule", table, "", func(t *testing.T, schedule string, options members) (string, error) {
			spec := merged(members{"kind": kind, "cron": yearly}, options)
			return p.here.do(t, http.MethodPut, "/v1/schedules/"+schedule, jsonType, jsonOf(t, spec)).outcome()
		}},
	}
}

// taskOf returns the Go client's form of a job. An option without a field counts as refused.
func taskOf(t *testing.T, options members) (client.Task, error) {
	task := client.Task{Kind: kind, Input: client.Bytes([]byte(input))}
	for name, value := range options {
		switch path := taskField(name); {
		case path == "":
			return task, fmt.Errorf("client.Task has no field for %s", name)
		case name == "retries" && value == 0.0:
			task.Retries = -1
		case name == "files":
			var files []api.JobFile
			jobstest.Check(t, json.Unmarshal(jsonOf(t, value), &files))
			for _, f := range files {
				sum, err := jobs.ParseValue(f.SHA512)
				jobstest.Check(t, err)
				task.Files = append(task.Files, client.TaskFile{Path: f.Path, Sum: sum, Executable: f.Executable})
			}
		default:
			assign(t, fieldAt(reflect.ValueOf(&task).Elem(), path), value)
		}
	}
	return task, nil
}

func (p *pair) goSenders() []sender {
	submitter := func(name string, submit func(t *testing.T, task client.Task) (jobs.ID, error)) sender {
		return sender{name, "Task and its encoder in web/client", input, func(t *testing.T, _ string, options members) (string, error) {
			task, err := taskOf(t, options)
			if err != nil {
				return "", err
			}
			id, err := submit(t, task)
			return id.String(), err
		}}
	}
	ownBatch := func(ttl time.Duration) func(*testing.T, client.Task) (jobs.ID, error) {
		return func(t *testing.T, task client.Task) (jobs.ID, error) {
			if !task.Unique {
				task.Key = t.Name()
			}
			out, err := p.client.SubmitOwnBatch(t.Context(), []client.Task{task}, "w", ttl)
			if err != nil {
				return jobs.ID{}, err
			}
			return out[0].ID, out[0].Err
		}
	}
	return []sender{
		submitter("go Submit", func(t *testing.T, task client.Task) (jobs.ID, error) {
			v, err := p.client.Submit(t.Context(), task)
			return v.ID, err
		}),
		submitter("go Batch", func(t *testing.T, task client.Task) (id jobs.ID, err error) {
			for out, failure := range p.client.Batch(t.Context(), slices.Values([]client.Submission{{Task: &task}}), jobs.AckDefault) {
				id, err = out.ID, cmp.Or(failure, out.Err)
			}
			return id, err
		}),
		submitter("go SubmitOwnBatch", ownBatch(0)),
		submitter("go leased SubmitOwnBatch", ownBatch(time.Hour)),
		submitter("go leased SubmitOwn", func(t *testing.T, task client.Task) (jobs.ID, error) {
			v, _, err := p.client.SubmitOwn(t.Context(), task, "w", time.Hour)
			return v.ID, err
		}),
		{"go schedule", "api.ScheduleSpec", "", func(t *testing.T, schedule string, options members) (string, error) {
			for name := range options {
				if !hasMember(reflect.TypeFor[api.ScheduleSpec](), name) {
					return "", fmt.Errorf("api.ScheduleSpec has no field for %s", name)
				}
			}
			spec := api.ScheduleSpec{Cron: yearly, Kind: kind}
			jobstest.Check(t, json.Unmarshal(jsonOf(t, options), &spec))
			_, err := p.client.SetSchedule(t.Context(), "", schedule, spec)
			return "", err
		}},
	}
}

// flagNames has the flags that are not named after their JSON member.
var flagNames = map[string]string{"args": "arg", "timeout": "job-timeout"}

func (p *pair) commandSenders(t *testing.T) []sender {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	run := func(t *testing.T, options members, args ...string) (string, error) {
		args = append(args, "--node", p.here.url, "--kind", kind)
		for name, value := range options {
			if name == "timeout" { // a flag needs a unit
				value = durationOf(t, value).String()
			}
			for _, text := range textsOf(t, value) {
				args = append(args, "--"+cmp.Or(flagNames[name], strings.ReplaceAll(name, "_", "-"))+"="+text)
			}
		}
		var stdout, stderr strings.Builder
		if cli.Main(t.Context(), append([]string{"workmanager"}, args...), strings.NewReader(input), &stdout, &stderr) != 0 {
			return "", errors.New(stderr.String())
		}
		return strings.TrimSpace(stdout.String()), nil
	}
	return []sender{
		{"cli enqueue", "node/cli/internal/service/enqueue_kind.go", input, func(t *testing.T, _ string, options members) (string, error) {
			return run(t, options, "enqueue", "-")
		}},
		{"cli schedule", "node/cli/internal/service/cron.go", "", func(t *testing.T, schedule string, options members) (string, error) {
			return run(t, options, "schedule", "set", schedule, "--cron", yearly)
		}},
	}
}
