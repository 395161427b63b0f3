package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/agent"
	"workmanager/node/display"
	"workmanager/node/doctor"
	"workmanager/node/status"
	"workmanager/web/api"
)

// The codes of monitoring systems.
const (
	checkOK = iota
	checkWarning
	checkCritical
	checkUnknown
)

var checkWords = []string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}

func checkFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "check", Usage: "print a one-line health summary; exit 0 ok, 1 warning, 2 critical, 3 unknown", Category: groupCheck, DisableDefaultText: true},
		&cli.DurationFlag{Name: "max-oldest", Usage: "warn if a job has been queued, or a kind has had no worker, for `DURATION`; 0 disables the check", Value: time.Hour, Category: groupCheck},
		&cli.DurationFlag{Name: "max-lag", Usage: "warn if a change is still unreplicated after `DURATION`", Value: 5 * time.Second, Category: groupCheck},
		&cli.IntFlag{Name: "min-nodes", Usage: "report critical if fewer than `N` nodes (1 or 2) are up", Value: 1, Category: groupCheck},
	}
}

const groupCheck = "MONITORING"

// checked is what status --check prints.
type checked struct {
	State    string   `json:"state"` // OK, WARNING, CRITICAL or UNKNOWN
	Code     int      `json:"code"`
	Problems []string `json:"problems"` // the gravest first
	Said     string   `json:"said"`     // the line
}

// check judges a status by the bounds that the flags give.
func check(s api.Status, oldest, lag time.Duration, nodes int) checked {
	grave, light := []string{}, []string{}
	note := func(list *[]string, holds bool, format string, args ...any) {
		if holds {
			*list = append(*list, fmt.Sprintf(format, args...))
		}
	}
	answer := 1
	if s.Peer.Heard || s.Peer.Session == "sync" || s.Peer.Session == "catchup" {
		answer = 2
	}
	open := s.Queued + s.Leased
	note(&grave, !s.Writable, "new jobs are refused: %s", s.WriteProblem)
	note(&grave, s.ValueAlarms() > 0, "%s detected", jobs.Plural(s.ValueAlarms(), "conflicting value"))
	for _, kind := range s.ProgramConflicts {
		grave = append(grave, "alarm: "+jobs.DescribeConflict(kind))
	}
	note(&grave, s.Peer.Compare.Alarms > 0, "%s damaged", jobs.Plural(s.Peer.Compare.Alarms, "row"))
	note(&grave, status.BlobAlarm(&s) != "", "%s", status.BlobAlarm(&s))
	note(&grave, open > 0 && s.Workers == 0, "%s and no worker", jobs.Plural(open, "job"))
	note(&grave, answer < nodes, "only %d of %d nodes is up", answer, nodes)
	if c := s.Certificate; c != nil {
		left := min(c.DaysLeft, c.CADaysLeft)
		list := &light
		if left < 7 {
			list = &grave
		}
		note(list, left < doctor.WarnDays, "a certificate expires in %s", jobs.Plural(max(left, 0), "day"))
	}
	if at := s.AllKinds.UnservedSince; at != nil && oldest > 0 {
		age := s.Now.Sub(*at)
		note(&light, age > oldest, "%s without a worker for %s", jobs.Plural(s.AllKinds.Unserved, "program job"), display.Duration(age))
	}
	note(&light, s.AllKinds.RefusedOutputs > 0, "no space for the output of %s: free disk space or raise --max-content-bytes", jobs.Plural(s.AllKinds.RefusedOutputs, "job"))
	note(&light, s.AllKinds.SetAside > 0, "%s set aside for failing jobs that succeed on other workers", jobs.Plural(s.AllKinds.SetAside, "worker"))
	if at := s.OldestQueuedAt; at != nil && oldest > 0 {
		age := s.Now.Sub(*at)
		note(&light, age > oldest, "the oldest job has been queued for %s", display.Duration(age))
	}
	light = append(light, status.Apart(&s, lag)...)
	note(&light, display.Seconds(s.Peer.SkewSeconds).Abs() >= doctor.FailSkew, "the clocks of the two nodes differ by %s", display.Duration(display.Seconds(s.Peer.SkewSeconds).Abs()))
	note(&light, len(s.Audit.Quarantined) > 0, "%s quarantined", jobs.Plural(len(s.Audit.Quarantined), "worker"))
	note(&light, s.Fleet.Leader && s.Fleet.Paused != "", "launches are paused: %s", s.Fleet.Paused)
	for _, u := range s.Unconfined {
		light = append(light, fmt.Sprintf("%s (%s)", doctor.DescribeUnconfined(u), agent.SandboxHint(u.Cause)))
	}
	code := checkOK
	switch {
	case len(grave) > 0:
		code = checkCritical
	case len(light) > 0:
		code = checkWarning
	}
	problems := append(grave, light...)
	all := s.AllJobs()
	figures := fmt.Sprintf("node %s, %s queued, %d leased, %s", s.Node, jobs.Plural(all.Queued, "job"), all.Leased, jobs.Plural(s.AllWorkers(), "worker"))
	return checked{State: checkWords[code], Code: code, Problems: problems, Said: strings.Join(append(problems, figures), "; ")}
}

func (p *program) statusCheck(c *cli.Context) error {
	nodes := c.Int("min-nodes")
	if nodes < 1 || nodes > 2 {
		return usagef("--min-nodes must be 1 or 2: %d given", nodes)
	}
	cl := p.client(c)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	var out checked
	if s, err := cl.Status(ctx); err != nil {
		if c.Context.Err() != nil {
			return c.Context.Err()
		}
		out = checked{State: checkWords[checkUnknown], Code: checkUnknown, Problems: []string{err.Error()}, Said: err.Error()}
	} else {
		out = check(s, c.Duration("max-oldest"), c.Duration("max-lag"), nodes)
	}
	if f := inWords(c); f != formatTable {
		if err := p.printJSON(f, out); err != nil {
			return err
		}
	} else {
		fmt.Fprintf(p.stdout, "%s: %s\n", out.State, out.Said)
	}
	if out.Code == checkOK {
		return nil
	}
	return &failure{exit: out.Code, code: "check", said: true, err: fmt.Errorf("%s", out.Said)}
}

// checkTimeout is shorter than what monitoring systems give a check.
const checkTimeout = 8 * time.Second
