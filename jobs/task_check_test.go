package jobs_test

import (
	"fmt"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestOrderCheck_agreesWithJob(t *testing.T) {
	input := jobs.Delivered{Size: 1}
	for name, change := range map[string]func(*jobs.TaskSpec){
		"valid":       func(*jobs.TaskSpec) {},
		"arguments":   func(o *jobs.TaskSpec) { o.Action.Args = []jobs.Arg{"a"} },
		"too large":   func(o *jobs.TaskSpec) { o.Action.Args = []jobs.Arg{jobs.Arg(strings.Repeat("a", jobs.MaxActionBytes))} },
		"file":        func(o *jobs.TaskSpec) { o.Files = []jobs.TaskSpecFile{{Path: "../a", Upload: input}} },
		"kind":        func(o *jobs.TaskSpec) { o.Action.Kind = "a b" },
		"name":        func(o *jobs.TaskSpec) { o.Name = strings.Repeat("n", jobs.MaxNameBytes+1) },
		"priority":    func(o *jobs.TaskSpec) { o.Priority = jobs.MaxPriority + 1 },
		"retries":     func(o *jobs.TaskSpec) { o.Retries = -1 },
		"max backoff": func(o *jobs.TaskSpec) { o.MaxBackoff = -1 },
		"cores":       func(o *jobs.TaskSpec) { o.Needs.Cores = -1 },
		"group":       func(o *jobs.TaskSpec) { o.Group.Mode = jobs.Unique },
	} {
		o := jobs.TaskSpec{Action: jobs.Action{Kind: "k"}, Input: input}
		change(&o)
		_, _, want := o.Job()
		if got := o.Check(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: Check() = %v, but Job() returns %v", name, got, want)
		}
	}
}
