package jobs_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

func TestEndAttempt_backoffGrowsUpToItsCap(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, maxBackoff := range []time.Duration{0, 500 * time.Millisecond, time.Hour, jobs.MaxRetryDelay} {
		task := jobs.Task{Retries: jobs.MaxRetries, MaxBackoff: maxBackoff}
		most := time.Second
		for failure := 1; failure <= jobs.MaxRetries; failure++ {
			task = task.Lease("w", now, time.Minute).EndAttempt(jobs.ID{1}, &jobs.TaskReport{Error: "no"}, now)
			most = min(most, maxBackoff)
			least := most - most/4
			if maxBackoff == 0 { // the default has no jitter
				most = min(time.Second<<(2*min(failure-1, 3)), time.Minute)
				least = most
			}
			if got := task.Due.Sub(now); got < least || got > most {
				t.Fatalf("max_backoff %v, failure %d: delay %v, want %v to %v", maxBackoff, failure, got, least, most)
			}
			most *= 4
		}
	}
}

func TestEndAttempt_jitterSpreadsJobsThatFailTogether(t *testing.T) {
	now := time.Unix(1e9, 0)
	task := jobs.Task{Retries: 9, Failures: 8, MaxBackoff: time.Hour}.Lease("w", now, time.Minute)
	minutes := map[int]bool{}
	for i := range 200 {
		due := task.EndAttempt(jobs.ID{15: byte(i)}, &jobs.TaskReport{Error: "no"}, now).Due
		minutes[int(due.Sub(now).Minutes())] = true
	}
	if len(minutes) < 14 {
		t.Errorf("200 retries fall into %d of 15 minutes", len(minutes))
	}
}

// Guarantee: delays.
func TestEndAttempt_snoozeUsesNoRetryUntilTheLimit(t *testing.T) {
	now := time.Unix(1e9, 0)
	for _, c := range []struct {
		report   jobs.TaskReport
		attempts int
	}{
		{jobs.TaskReport{RetryAfter: time.Hour}, jobs.MaxSnoozes},
		{jobs.TaskReport{RetryAfter: time.Hour, HasSteps: true}, 30_000},
		{jobs.TaskReport{RetryAfter: time.Minute}, 1440},
		{jobs.TaskReport{RetryAfter: 7 * time.Second}, 12343},
		{jobs.TaskReport{RetryAfter: time.Second}, 86400},
		{jobs.TaskReport{RetryAfter: 999 * time.Millisecond}, jobs.MaxSnoozes},
		{jobs.TaskReport{RetryAfter: time.Second, SnoozesKind: true}, jobs.MaxSnoozes},
	} {
		c.report.Back = true
		var task jobs.Task
		for round := 1; round <= 2; round++ { // the second follows a manual retry
			for task.Phase != jobs.Over && task.Attempt <= round*c.attempts {
				task = task.Lease("", now, time.Minute)
				task.Started = jobs.Start{Attempt: task.Attempt}
				task = task.ClearStart(task.Started).EndAttempt(jobs.ID{1}, &c.report, now)
			}

			reason := fmt.Sprintf("snoozed after %d attempts", c.attempts)
			if task.Attempt != round*c.attempts || len(task.Tries) != round || !strings.Contains(task.LastTry().Error, reason) {
				t.Fatalf("%+v, round %d: after %d attempts: %+v", c.report, round, task.Attempt, task.Tries)
			}
			task = task.Reopen()
		}
	}
}

func TestEndAttempt_listsTheLastStoppedAttemptsApartFromTries(t *testing.T) {
	now := time.Unix(1e9, 0)
	var task jobs.Task
	release := func(r jobs.TaskReport) {
		r.Back = true
		task = task.EndAttempt(jobs.ID{1}, &r, now.Add(time.Minute))
	}

	for range jobs.MaxLostAttempts {
		task = task.Lease("w", now, time.Hour)
		release(jobs.TaskReport{})
	}
	task = task.Lease("ahead", now, time.Hour)
	release(jobs.TaskReport{Unstarted: true})
	task = task.Lease("snoozer", now, time.Hour)
	release(jobs.TaskReport{RetryAfter: time.Second})
	task = task.Lease("delayed", now, time.Hour)
	release(jobs.TaskReport{RetryAfter: time.Second, Stopped: true, Timing: &jobs.Timing{Duration: 3 * time.Second}})
	if task.Phase != jobs.Paused || len(task.Tries) > 0 || task.Isolation() > 0 || task.FailedAt("delayed") {
		t.Errorf("after a delayed release: %+v", task)
	}
	task = task.Lease("late", now, time.Second).Lose(now)
	release(jobs.TaskReport{})

	var got []string
	for _, try := range task.Stopped {
		got = append(got, fmt.Sprint(try.Attempt, " ", try.Worker, " ", try.Secs))
	}
	if want := []string{"7 w 60", "8 w 60", "9 w 60", "10 w 60", "12 delayed 3"}; !slices.Equal(got, want) {
		t.Errorf("the stopped attempts are %q, want %q", got, want)
	}
	if len(task.Tries) != 1 || task.LastTry().Attempt != 13 {
		t.Errorf("the tries are %+v, want only the lost attempt 13", task.Tries)
	}
}

// Guarantee: failing-jobs.
func TestEndAttempt_stopsExcuseThreeFailures(t *testing.T) {
	now := time.Unix(1e9, 0)
	reports := map[rune]jobs.TaskReport{
		'e': {Back: true, Error: "CUDA error"},                        // excused
		'c': {Back: true},                                             // cut at the end of the grace
		's': {Back: true, RetryAfter: time.Second, Error: "too busy"}, // snoozed
	}

	for history, wantFailures := range map[string]int{
		"eee":        0,
		"eeee":       1,
		"eeeeee":     3,
		"ccccccccce": 0,
		"ecececcce":  1,
		"eesese":     1,
		"eeesss":     0,
		"eeeeReee":   0, // R is a manual retry
	} {
		task := jobs.Task{Retries: 5}
		for _, event := range history {
			if event == 'R' {
				task = task.Reopen()
				continue
			}

			task = task.Lease("w", now, time.Minute)
			task = task.EndAttempt(jobs.ID{1}, new(reports[event]), now)
			task = jobs.Task{}.Follow(&jobs.Row{Brief: task.Brief(now)}, now) // the peer leases the next attempt
		}

		if task.Failures != wantFailures || wantFailures > 0 && task.LastTry().Error != "CUDA error" {
			t.Errorf("%s: %d failures, want %d; the tries are %+v", history, task.Failures, wantFailures, task.Tries)
		}
	}
}

func TestFollow_replicatesStoppedAndReopenedAndKeepsThemIfTheRowLacksThem(t *testing.T) {
	now := time.Unix(1e9, 0)
	local := jobs.Task{}.Lease("w", now, time.Minute).EndAttempt(jobs.ID{1}, &jobs.TaskReport{Back: true}, now)
	local = local.Lease("w", now, time.Minute).Fail(now, "no", true).Reopen()

	peer := jobs.Task{}.Follow(&jobs.Row{Brief: local.Brief(now)}, now).Lease("w", now, time.Minute)
	row := jobs.Row{Brief: peer.Brief(now)}
	row.Brief.Run.Stopped, row.Brief.Run.Reopened = nil, 0
	local = local.Follow(&row, now)

	for name, task := range map[string]jobs.Task{"here": local, "at the peer": peer} {
		if len(task.Stopped) != 1 || task.Attempt != 3 || task.AttemptsSinceRetry() != 1 {
			t.Errorf("%s: %+v", name, task)
		}
	}
}

// Guarantee: delays.
func TestFollow_timeoutSurvivesRenewalsAtAlternateNodes(t *testing.T) {
	const timeout, skew = 10 * time.Second, time.Hour
	start := time.Unix(1e9, 0)
	clocks := [2]time.Time{start, start.Add(skew)}
	var tasks [2]jobs.Task
	tasks[0] = jobs.Task{Needs: jobs.Needs{Timeout: timeout}}.Lease("w", start, time.Minute).EnforceTimeout()
	for i := range 8 {
		from, to := i%2, 1-i%2
		elapsed := time.Duration(i) * time.Second
		tasks[from] = tasks[from].Renew(clocks[from].Add(elapsed), time.Minute)
		tasks[from].Revision++
		row := jobs.Row{Brief: tasks[from].Brief(clocks[from].Add(elapsed))}
		if i > 1 { // a row without the time left must not move the timeout
			row.Brief.Run.TimeLeft = 0
		}
		tasks[to] = tasks[to].Follow(&row, clocks[to].Add(elapsed))
		if got := tasks[to].TimeoutAt.Sub(clocks[to]); got != timeout || tasks[to].Due.Sub(clocks[to]) > 2*timeout {
			t.Fatalf("renewal %d: the timeout is after %v, and the lease ends after %v", i, got, tasks[to].Due.Sub(clocks[to]))
		}
	}
}

func TestRunAttempt_omitsOnlyUnstartedReleases(t *testing.T) {
	now := time.Unix(1e9, 0)
	task := jobs.Task{Retries: 2}
	for i, step := range []struct {
		attempt, retriesLeft int
		report               jobs.TaskReport
	}{
		{1, 2, jobs.TaskReport{Back: true, Unstarted: true}},
		{1, 2, jobs.TaskReport{Back: true, Unstarted: true, RetryAfter: time.Second}},
		{1, 2, jobs.TaskReport{Back: true}},
		{2, 2, jobs.TaskReport{Back: true, RetryAfter: time.Second}},
		{3, 2, jobs.TaskReport{Error: "no", Unstarted: true}},
		{4, 1, jobs.TaskReport{Error: "no"}},
		{5, 0, jobs.TaskReport{Error: "no"}},
	} {
		task = task.Lease("w", now, time.Minute)
		if task.Attempt != i+1 || task.RunAttempt() != step.attempt || task.RetriesLeft() != step.retriesLeft {
			t.Fatalf("lease %d: attempt %d with %d retries left, want %+v", task.Attempt, task.RunAttempt(), task.RetriesLeft(), step)
		}
		task = task.EndAttempt(jobs.ID{1}, &step.report, now)
	}
	if task.Phase != jobs.Over {
		t.Errorf("phase %d after a failure without retries left", task.Phase)
	}
}

func TestFollow_keepsUnstartedThatTheRowLacks(t *testing.T) {
	now := time.Unix(1e9, 0)
	local := jobs.Task{}.Lease("w", now, time.Minute).EndAttempt(jobs.ID{1}, &jobs.TaskReport{Back: true, Unstarted: true}, now)
	peer := jobs.Task{}.Follow(&jobs.Row{Brief: local.Brief(now)}, now).Lease("w", now, time.Minute)
	row := jobs.Row{Brief: peer.Brief(now)}
	row.Brief.Run.Unstarted = 0
	local = local.Follow(&row, now)
	if local.Attempt != 2 || local.RunAttempt() != 1 || peer.RunAttempt() != 1 {
		t.Errorf("lease %d is attempt %d here and %d at the peer, want 1", local.Attempt, local.RunAttempt(), peer.RunAttempt())
	}
}

func TestFollow_keepsTheTimeOfProgress(t *testing.T) {
	start := time.Unix(1e9, 0)
	peerClock := start.Add(time.Hour)
	task := jobs.Task{}.Lease("w", start, time.Hour).ReportProgress(0.5, start.Add(time.Second))
	task = task.ReportProgress(0.5, start.Add(5*time.Second))

	row := jobs.Row{Brief: task.Brief(start.Add(10 * time.Second))}
	atPeer := jobs.Task{}.Follow(&row, peerClock)
	if got := peerClock.Sub(atPeer.ProgressAt); got != 9*time.Second {
		t.Errorf("the progress is %v old at the peer, want 9s", got)
	}

	// Progress that 0.18.0 has stored has no age.
	row.Brief.Run.ProgressAge = 0
	row.Brief.Run.Revision++
	if got := atPeer.Follow(&row, peerClock).ProgressAt; !got.Equal(atPeer.ProgressAt) {
		t.Errorf("the same progress without an age dates from %v, want %v", got, atPeer.ProgressAt)
	}
	row.Brief.Run.Done = 0.6
	atPeer = atPeer.Follow(&row, peerClock)
	if !atPeer.ProgressAt.IsZero() {
		t.Errorf("new progress without an age dates from %v, want an unknown time", atPeer.ProgressAt)
	}

	if got := atPeer.ReportProgress(0.6, peerClock).ProgressAt; !got.Equal(peerClock) {
		t.Errorf("after a report at this node, the progress dates from %v, want %v", got, peerClock)
	}
	if got := task.Lease("w", start, time.Hour).ProgressAt; !got.IsZero() {
		t.Errorf("the next attempt has progress from %v", got)
	}
}
