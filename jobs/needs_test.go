package jobs_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

// A worker fits a job's class if it meets the needs, and does not if it lacks a core, the
// architecture or an eighth of the memory.
func TestNeeds_Fits(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 0))
	archs := []string{"", "amd64", "arm64", "mips"}
	for range 100_000 {
		need := jobs.Needs{Cores: rng.IntN(jobs.MaxCores + 1), Memory: rng.Int64N(jobs.MaxMemory) >> rng.IntN(50), Arch: archs[rng.IntN(4)]}
		has := jobs.Needs{Cores: rng.IntN(jobs.MaxCores + 1), Memory: rng.Int64N(jobs.MaxMemory) >> rng.IntN(50), Arch: archs[rng.IntN(4)]}
		if rng.IntN(2) == 0 {
			has.Cores = need.Cores + rng.IntN(3) - 1
			has.Cores = min(max(has.Cores, 0), jobs.MaxCores)
		}
		rest := (has.Cores == 0 || max(need.Cores, 1) <= has.Cores) && (has.Arch == "" || need.Arch == "" || has.Arch == need.Arch)
		got := has.Fits(need.Class())
		if rest && (has.Memory == 0 || need.Memory <= has.Memory) && !got {
			t.Fatalf("%+v does not fit %+v", need, has)
		}
		if got && (!rest || has.Memory > 0 && need.Memory > has.Memory+has.Memory/8+1<<20) {
			t.Fatalf("%+v fits %+v", need, has)
		}
	}
	if c := (jobs.Needs{}).Class(); c != 0 || (jobs.Needs{Cores: 1, Timeout: time.Hour}).Class() != 0 {
		t.Errorf("the class of no needs is %d", c)
	}
}

func TestNeeds_Check(t *testing.T) {
	for _, c := range []struct {
		n     jobs.Needs
		wrong string
	}{
		{jobs.Needs{}, ""},
		{jobs.Needs{Cores: jobs.MaxCores, Memory: jobs.MaxMemory, Timeout: jobs.MaxTimeout, Arch: "amd64"}, ""},
		{jobs.Needs{Cores: -1}, "cores"},
		{jobs.Needs{Cores: jobs.MaxCores + 1}, "4096"},
		{jobs.Needs{Memory: -1}, "memory"},
		{jobs.Needs{Timeout: -1}, "timeout"},
		{jobs.Needs{Arch: "x86_64"}, "write amd64"},
		{jobs.Needs{Arch: "pdp11"}, "arm64"},
	} {
		if err := c.n.Check("query"); (err == nil) != (c.wrong == "") || err != nil && !strings.Contains(err.Error(), c.wrong) {
			t.Errorf("%+v: %v, want an error containing %q", c.n, err, c.wrong)
		}
	}
}
