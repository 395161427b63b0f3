package jobs_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// Guarantee: failing-jobs.
func TestLose_tenLostAttemptsFailTheJob(t *testing.T) {
	var task jobs.Task
	at := time.Unix(1e9, 0)
	for round := range 3 { // a retry by hand starts a new count
		task = task.Lease("w0", at, time.Second).Revoke(at)
		for i := 1; i <= jobs.MaxLostAttempts; i++ {
			task = task.Lease(fmt.Sprint("w", i%2), at, time.Second).Lose(at).Revive() // late, but alive
			if i == jobs.MaxLostAttempts {
				break
			}
			if task = task.Lose(at); task.Phase != jobs.Ready {
				t.Fatalf("round %d: the job failed after %d losses", round, i)
			}
		}
		if reason := task.Tries[len(task.Tries)-1].Error; task.Phase != jobs.Over || !strings.HasPrefix(reason, "10 attempts were lost, on 2 workers") {
			t.Fatalf("round %d: phase %d, %q", round, task.Phase, reason)
		}
	}
}

func TestLose_killedRunIsNotCounted(t *testing.T) {
	at := time.Unix(1e9, 0)
	for _, task := range []jobs.Task{{Needs: jobs.Needs{Arch: jobs.NoArch}}, {Tags: jobs.Tags{Run: "shared"}}} {
		for i := range 3 * jobs.MaxLostAttempts {
			if task = task.Lease(fmt.Sprint(jobs.RunWorkerPrefix, i), at, time.Second).Lose(at); task.Phase != jobs.Ready {
				t.Fatalf("the job failed after %d losses", i+1)
			}
		}
	}
}

func TestLoseShared_countsOnlyTowardsTheLostAttempts(t *testing.T) {
	var task jobs.Task
	at := time.Unix(1e9, 0)
	isolations := []time.Duration{0, 30 * time.Second, time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 16 * time.Minute, 32 * time.Minute, 24 * time.Hour}
	for i, want := range isolations {
		task = task.Lease(fmt.Sprint("w", i), at, time.Second).LoseShared(at)
		if task.Phase != jobs.Ready || task.Isolation() != want {
			t.Fatalf("after %d losses: phase %d and isolation %v, want ready and %v", i+1, task.Phase, task.Isolation(), want)
		}
	}
	if task = task.Lease("last", at, time.Second).LoseShared(at); task.Phase != jobs.Over || task.Isolation() != 0 {
		t.Errorf("after the last loss: phase %d, and a retry has the isolation %v", task.Phase, task.Isolation())
	}
}

func TestLose_namesTheSlotsOnlyIfAWorkerHadOtherJobs(t *testing.T) {
	at := time.Unix(1e9, 0)
	for want, loseFirst := range map[string]func(jobs.Task, time.Time) jobs.Task{
		"10 attempts were lost, on 1 worker; the job may be killing its worker":                                                       jobs.Task.Lose,
		"10 attempts were lost, on 1 worker; the workers may have too many slots for their memory; the job may be killing its worker": jobs.Task.LoseShared,
	} {
		task := loseFirst(jobs.Task{}.Lease("w", at, time.Second), at)
		for range jobs.MaxLostAttempts - 1 {
			task = task.Lease("w", at, time.Second).Lose(at)
		}
		if got := task.LastTry().Error; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
