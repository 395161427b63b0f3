package sim

import (
	"bytes"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/replica"
	"workmanager/jobs/space"
)

// Guarantee: lost-disks, readers.
func TestSimulatePrograms(t *testing.T) {
	s := run(t, Config{Kinds: true}, 1, runs(t, tier.Repeats(50, 2000)))
	t.Logf("%+v", s)
}

// These seeds have each found a bug.
func TestSimulatePrograms_regressionSeeds(t *testing.T) {
	for _, seed := range []uint64{263, 204, 5530, 1163} {
		run(t, Config{Kinds: true}, seed, 1)
	}
}

// A reader reaches the end of the results while an output is lost. A restore then brings the result back.
func TestResults_restoredOutputIsNotSkipped(t *testing.T) {
	for name, c := range map[string]Config{"memory": {}, "sqlite": {SQLite: true, Dir: t.TempDir()}} {
		t.Run(name, func(t *testing.T) {
			id := jobs.ID{0: 1, 6: 0x80, 8: 0x80, 13: 0x10} // the first job of a simulation
			w := &programWorld{cfg: c, jobs: []*programJob{{id: id}}}
			n := &programNode{w: w, name: "a", disk: w.newDisk()}
			n.start()
			defer func() { n.disk.drop() }()
			must(n.rows.SetPeer(ctx, "b", "", ""))
			_, err := n.rows.Submit(ctx, []jobs.TaskSpec{{ID: id, Action: jobs.Action{Kind: "k"}}})
			must(err)
			output, err := n.rows.upload(bytes.Repeat([]byte("x"), blobstore.SmallBytes+1), space.Output)
			must(err)
			blob := output.Content()
			_, err = n.rows.complete(id, output)
			must(err)
			output.Release()
			backup := n.disk.copy()

			n.disk.deleteBlob(blob)
			_, err = n.rows.Offer(ctx, replica.Want{ID: id, Sum: blob.Sum, Size: blob.Size})
			must(err)
			page, err := n.rows.Results(ctx, jobs.ResultsQuery{Kind: "k", Limit: 10})
			if err != nil || len(page.Results) != 0 {
				t.Fatalf("after the loss: %d results, error %v; want none", len(page.Results), err)
			}

			n.disk.drop()
			n.disk = backup
			n.start()
			page, err = n.rows.Results(ctx, jobs.ResultsQuery{Kind: "k", Limit: 10, After: page.Cursor})
			if err != nil || len(page.Results) != 1 || !page.Restarted {
				t.Errorf("after the restore: %d results, restarted %v, error %v; want 1 and a restart", len(page.Results), page.Restarted, err)
			}
		})
	}
}

// Guarantee: groups.
func TestSimulateProgramsSQLite(t *testing.T) {
	tier.Long(t)
	s := run(t, Config{Kinds: true, SQLite: true, Dir: t.TempDir()}, 1, runs(t, tier.Repeats(3, 40)))
	if s.Delayed == 0 {
		t.Error("no job was snoozed or retried later")
	}
	if s.Grouped == 0 {
		t.Error("no job had a group")
	}
	t.Logf("%+v", s)
}
