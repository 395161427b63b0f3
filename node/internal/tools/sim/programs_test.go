package sim

import (
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// Guarantee: lost-disks, readers.
func TestSimulatePrograms(t *testing.T) {
	s := run(t, Config{Kinds: true}, 1, runs(t, tier.Rounds(50, 150, 2000)))
	t.Logf("%+v", s)
}

// These seeds have each found a bug.
func TestSimulatePrograms_regressionSeeds(t *testing.T) {
	for _, seed := range []uint64{263, 204, 5530} {
		run(t, Config{Kinds: true}, seed, 1)
	}
}

// Guarantee: groups.
func TestSimulateProgramsSQLite(t *testing.T) {
	tier.Long(t)
	s := run(t, Config{Kinds: true, SQLite: true, Dir: t.TempDir()}, 1, runs(t, tier.Rounds(3, 4, 40)))
	if s.Delayed == 0 {
		t.Error("no job was snoozed or retried later")
	}
	if s.Grouped == 0 {
		t.Error("no job had a group")
	}
	t.Logf("%+v", s)
}
