package link

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestParseRefusal(t *testing.T) {
	const policy = "Job violates accounting/QOS policy (job submit limit, user's size and/or time limits)"
	const unable = "srun: error: Unable to allocate resources: "
	for stderr, want := range map[string]*refusal{
		"srun: error: Invalid generic resource (gres) specification\nallocation failure: No error\n": {finalRefusal, "Invalid generic resource (gres) specification"},
		"srun: error: name a project with -A\n" + unable + "Unspecified error":                       {finalRefusal, "name a project with -A"},
		"srun: error: QOSMaxWallDurationPerJobLimit\n" + unable + policy:                             {finalRefusal, "QOSMaxWallDurationPerJobLimit; " + policy},
		"srun: error: AssocMaxSubmitJobLimit\n" + unable + policy:                                    {transientRefusal, "AssocMaxSubmitJobLimit; " + policy},
		unable + policy: {transientRefusal, policy},
		"allocation failure: Unable to contact slurm controller (connect failure)":                {transientRefusal, "Unable to contact slurm controller (connect failure)"},
		"srun: job 9 queued and waiting for resources\nsrun: Job allocation 9 has been revoked":   {transientRefusal, "Job allocation 9 has been revoked"},
		"allocation failure: Requested node configuration is not available":                       {noSuchNode, "Requested node configuration is not available"},
		"srun: Required node not available\nsrun: job 9 has been allocated resources\nsh: killed": nil,
		"": nil,
	} {
		got := parseRefusal([]byte(stderr))
		if (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("parseRefusal(%q) = %#v, want %#v", stderr, got, want)
		}
	}
}

func TestFailedRequests_givesUpByTheKindOfFailure(t *testing.T) {
	for _, c := range []struct {
		err      error
		min, max time.Duration
	}{
		{&refusal{transientRefusal, "down"}, retryWindow, retryWindow + maxBackoff},
		{&refusal{finalRefusal, "invalid"}, 0, 0},
		{&refusal{noSuchNode, "too large"}, 0, 0},
		{errors.New("no shell"), 3 * time.Second, 3 * time.Second},
	} {
		var f failedRequests
		began := time.Now()
		now := began
		if notice := f.add(c.err, now); !strings.Contains(notice, c.err.Error()) {
			t.Errorf("%v: the notice is %q", c.err, notice)
		}
		for f.final == nil && now.Sub(began) < time.Hour {
			now = f.notBefore
			if notice := f.add(c.err, now); notice != "" {
				t.Errorf("%v: repeated notice %q", c.err, notice)
			}
		}
		if d := now.Sub(began); d < c.min || d > c.max || !errors.Is(f.final, c.err) {
			t.Errorf("%v: gave up after %v with %v", c.err, d, f.final)
		}
	}
}
