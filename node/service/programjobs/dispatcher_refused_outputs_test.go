package programjobs_test

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// Guarantee: size-limits.
func TestRefuseOutput_tooLarge(t *testing.T) {
	f := start(t)
	tooLarge := jobs.Errorf(jobs.CodeTooLarge, "the limit is 7")
	id := f.order(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 2}).Job.ID
	own := f.order(jobs.TaskSpec{ID: jobs.ID{2}, Tags: jobs.Tags{Run: "r"}, Worker: jobs.RunWorkerPrefix + "host", TTL: time.Hour})
	for _, ticket := range []string{"forged", f.ask("w", time.Hour).Ticket, own.Ticket} {
		if err := f.RefuseOutput(t.Context(), ticket, 8, tooLarge); jobs.CodeOf(err) != jobs.CodeTooLarge {
			t.Errorf("the worker gets %v", err)
		}
	}
	if v := f.view(id); v.Rank != jobs.Failed || v.Err != "the output is too large: the limit is 7" {
		t.Errorf("the job is %v: %q", v.Rank, v.Err)
	}
	if v := f.view(own.Job.ID); !v.Leased {
		t.Errorf("the job that a run executes itself is %v", v.State())
	}
}

// Guarantee: full-disks.
func TestRefuseOutput_noRoom(t *testing.T) {
	const huge = 1 << 60
	f := start(t)
	refuse := func(l *jobs.TaskLease, size int64) jobs.Code {
		return jobs.CodeOf(f.RefuseOutput(t.Context(), l.Ticket, size, jobs.Errorf(jobs.CodeDiskFull, "free some space")))
	}
	var leases []*jobs.TaskLease
	for i, ttl := range []time.Duration{time.Hour, time.Second, time.Second} {
		f.order(jobs.TaskSpec{ID: jobs.ID{byte(i + 1)}})
		leases = append(leases, f.ask("w", ttl))
	}
	resent, discarded, unsized := leases[0], leases[1], leases[2]
	if refuse(resent, -1) != jobs.CodeDiskFull || refuse(discarded, huge) != jobs.CodeDiskFull || refuse(unsized, -1) != jobs.CodeDiskFull {
		t.Fatal("the worker does not get the refusal")
	}
	if f.advance(20 * time.Second); f.ask("w", time.Hour) != nil || len(f.view(discarded.Job.ID).Task.Tries) > 0 {
		t.Fatal("a job whose output was discarded runs again at once, or its worker is blamed")
	}
	f.advance(jobs.MaxOutputWait - 21*time.Second)
	if unsized = f.ask("w", time.Hour); unsized == nil || unsized.Job.ID != leases[2].Job.ID {
		t.Fatalf("got %+v, want the job whose output may fit now", unsized)
	}
	if refuse(resent, -1); f.view(resent.Job.ID).Ended() || f.view(discarded.Job.ID).Ended() {
		t.Fatal("a job has failed too early")
	}
	f.advance(time.Second)
	refuse(resent, -1)
	refuse(unsized, -1)
	for i, l := range leases {
		if v := f.view(l.Job.ID); v.Rank != jobs.Failed || !strings.HasSuffix(v.Err, "10 minutes: free some space") {
			t.Errorf("job %d is %v: %q", i, v.Rank, v.Err)
		}
	}
	if code := refuse(resent, -1); code != jobs.CodeLeaseEnded {
		t.Errorf("after the failure the worker gets %s", code)
	}
}
