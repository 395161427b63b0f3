package status

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

func TestFindStranded_countsOnlyDueJobsWithoutAWorker(t *testing.T) {
	due := []ec2.KindPlan{{Kind: "gzip", Queued: 3}}
	blocked := []ec2.KindPlan{{Kind: "gzip", Queued: 3, Unfit: 3, Blocked: "app@1"}}
	unserved := []api.KindStatus{{Kind: "gzip", Queued: 3, Unserved: 3}}
	served := []api.KindStatus{{Kind: "gzip", Queued: 3}}
	for name, c := range map[string]struct {
		status api.Status
		stall  ec2.Stall
		want   string
	}{
		"no stall":          {api.Status{Kinds: unserved}, ec2.Stall{Kinds: due}, ""},
		"hour":              {api.Status{Kinds: unserved}, ec2.Stall{Limit: ec2.HeldHour, Kinds: due}, "3 the hourly launch limit"},
		"hour, served":      {api.Status{Kinds: served}, ec2.Stall{Limit: ec2.HeldHour, Kinds: due}, ""},
		"hour, no program":  {api.Status{Kinds: unserved}, ec2.Stall{Limit: ec2.HeldHour, Kinds: []ec2.KindPlan{{Kind: "gzip", Queued: 3, Unfit: 3}}}, ""},
		"blocked":           {api.Status{Kinds: unserved}, ec2.Stall{Kinds: blocked}, "3 a blocked version app@1"},
		"blocked, and hour": {api.Status{Kinds: unserved}, ec2.Stall{Limit: ec2.HeldHour, Kinds: blocked}, "3 a blocked version app@1"},
		"blocked, served":   {api.Status{Kinds: served}, ec2.Stall{Kinds: blocked}, ""},
		"blocked, paused":   {api.Status{Kinds: unserved, Pauses: []api.Pause{{Kind: "gzip"}}}, ec2.Stall{Kinds: blocked}, ""},
		"hash jobs":         {api.Status{Queued: 2}, ec2.Stall{Limit: ec2.HeldBudget}, "2 the day's budget"},
		"refused":           {api.Status{Queued: 2}, ec2.Stall{Limit: ec2.HeldQuota, Refusal: "VcpuLimitExceeded"}, "2 the account's quota (VcpuLimitExceeded)"},
		"hash jobs, served": {api.Status{Queued: 2, Workers: 1}, ec2.Stall{Limit: ec2.HeldBudget}, ""},
		"hash jobs, paused": {api.Status{Queued: 2, Pauses: []api.Pause{{}}}, ec2.Stall{Limit: ec2.HeldBudget}, ""},
	} {
		got := ""
		for _, s := range findStranded(&c.status, c.stall) {
			got += fmt.Sprintln(s.Jobs, s.Cause, s.Program)
		}
		if strings.TrimSpace(got) != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestStatus_strandedJobsEndWithAWorker(t *testing.T) {
	f := newFixture(t)
	f.cfg.Stall = func() ec2.Stall {
		return ec2.Stall{Limit: ec2.HeldPrice, Kinds: []ec2.KindPlan{{Kind: "gzip", Queued: 2}}}
	}
	f.submit("gzip", jobs.Needs{})
	f.submit("gzip", jobs.Needs{})
	if got := jobstest.Must(f.Status(t.Context())).Stranded; len(got) != 1 || got[0].Jobs != 2 || !strings.Contains(got[0].Advice, "--prices") {
		t.Errorf("without a worker: %+v", got)
	}
	f.lease("w")
	f.now = f.now.Add(5 * time.Second)
	if got := jobstest.Must(f.Status(t.Context())).Stranded; got != nil {
		t.Errorf("with a worker: %+v", got)
	}
}
