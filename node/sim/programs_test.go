package sim

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// TestSimulateKinds: jobs of kinds and their contents, on two disks.
func TestSimulateKinds(t *testing.T) {
	s := run(t, Config{Kinds: true}, 1, runs(t, tier.Of(150, 5000)))
	t.Logf("%+v", s)
}

// TestSimulateKindsSeeds repeats the worlds that have found a bug.
func TestSimulateKindsSeeds(t *testing.T) {
	for _, seed := range []uint64{263, 404, 5530} {
		run(t, Config{Kinds: true}, seed, 1)
	}
}

func TestSimulateKindsSQLite(t *testing.T) {
	tier.Long(t)
	s := run(t, Config{Kinds: true, SQLite: true, Dir: t.TempDir()}, 1, runs(t, tier.Of(3, 40)))
	t.Logf("%+v", s)
}
