package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/service/status"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

const (
	// A list fetches the queue positions of at most maxPositions jobs, positionFetchers at a time.
	maxPositions, positionFetchers = 50, 4
	// detailTimeout bounds the total time spent fetching details.
	detailTimeout = 5 * time.Second
)

// openJobDetails returns the DETAIL column of "job ls" for each unfinished job: why the job waits, or for how long the
// job has run. An entry is "" if the text of the function jobDetail is more informative, or if a request failed.
func openJobDetails(ctx context.Context, cl *client.Client, list []jobs.View) []string {
	out := make([]string, len(list))
	if !slices.ContainsFunc(list, func(v jobs.View) bool { return !v.Ended() }) {
		return out
	}

	ctx, cancel := context.WithTimeout(ctx, detailTimeout)
	defer cancel()
	l, err := cl.Kinds(ctx, api.JobFilter{}, 0)
	if err != nil {
		return out
	}

	kinds := map[string]api.Kind{}
	for _, k := range l.Kinds {
		kinds[k.Kind] = k
	}

	var queued []int
	for i, v := range list {
		switch k, known := kinds[cmp.Or(v.Kind, jobs.ChainKind)]; {
		case v.Ended() || !known:
		case v.Leased:
			if durations := k.RunSeconds; len(durations) > 0 && v.Task != nil && v.Task.Done == 0 {
				out[i] = display.Duration(display.Seconds(wire.JobOf(v).RunSeconds)) + " of about " + display.Duration(display.Seconds(durations[len(durations)/2]))
			}
		case v.Task != nil && v.Task.IsDelayed():
		case v.Task != nil && v.Task.Phase == jobs.Held:
		case k.Paused:
			out[i] = "paused"
		case v.Task != nil && v.Task.IsLocalOnly(): // only its "workmanager run" can execute it
			if len(v.Task.Tries) == 0 {
				out[i] = "waiting for its run"
			}
		case len(k.Workers) == 0 && k.Totals.Leased == 0 && v.Kind != "":
			out[i] = "no worker for " + k.Kind
		case len(queued) < maxPositions && (v.Task == nil || len(v.Task.Tries) == 0):
			queued = append(queued, i)
		}
	}

	forEach(ctx, len(queued), positionFetchers, func(i int) {
		if e, err := cl.Explain(ctx, list[queued[i]].ID); err == nil {
			out[queued[i]] = describePosition(e)
		}
	})
	return out
}

func describePosition(e api.Explanation) string {
	switch {
	case e.Snooze != nil:
		return "kind snoozed until " + formatLocalTime(e.Snooze.Until, time.TimeOnly)
	case e.Position == nil:
		return ""
	case e.AtLeast && *e.Position == 0: // only in a fair kind
		return "next of its label"
	case e.AtLeast:
		return jobs.Commas(*e.Position) + " or more ahead"
	}
	text := "position " + jobs.Commas(*e.Position+1)
	if e.WaitSeconds > 0 {
		text += ", about " + formatLocalTime(time.Now().Add(display.Seconds(e.WaitSeconds)), "15:04")
	}
	return text
}

// jobDetail returns a job's progress, output size or error for the DETAIL column.
func jobDetail(v jobs.View) string {
	t := v.Task
	switch {
	case t == nil || v.Purged:
		return strings.TrimSpace(formatPercent(v.Done, v.Iterations) + " " + display.Printable(jobNote(v)))
	case v.Rank == jobs.Completed && t.Expired && !t.Delivered:
		return "output expired"
	case v.Rank == jobs.Completed:
		return humanize.IBytes(uint64(max(t.Output.Size, 0)))
	case v.Leased && t.Done > 0:
		return fmt.Sprintf("%.0f%%, on %s", 100*t.Done, v.Worker)
	case v.Leased && t.IsLocalOnly(): // the lease's worker is the run, which may execute the job on a remote host
		return "running"
	case v.Leased:
		return "on " + v.Worker
	case v.Rank == jobs.Open && t.IsDelayed():
		return describeDelay(t)
	case v.Rank == jobs.Open && t.Phase == jobs.Held:
		return "held by group " + display.Printable(t.Group.Key)
	case v.Rank == jobs.Open && len(t.Tries) > 0:
		return "retrying after " + display.Printable(t.Tries[len(t.Tries)-1].Error)
	}
	return display.Printable(v.Err)
}

// describeDelay returns why a delayed job waits, and until when.
func describeDelay(t *jobs.Task) string {
	due := formatLocalTime(t.Due, time.TimeOnly)
	switch {
	case t.Phase == jobs.Scheduled:
		return "scheduled for " + due
	case t.WaitsFor() != nil:
		return display.Printable(status.DescribeWait(t.WaitsFor(), formatLocalTime(t.WaitsFor().Until, time.TimeOnly)))
	case t.Snoozed:
		return "snoozed until " + due
	case len(t.Tries) > 0:
		return "retrying at " + due + " after " + display.Printable(t.Tries[len(t.Tries)-1].Error)
	}
	return "retrying at " + due
}
