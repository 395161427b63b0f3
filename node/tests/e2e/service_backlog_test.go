//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// Guarantee: full-disks.
func TestDisk_readmeWorkerDrainsAFullPair(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "bash", "fallocate", "python3")

	// The growth of the WAL lowers the default room for files. On a smaller disk, that could take the outputs' margin.
	const diskBytes = 96 << 20
	for name, c := range map[string]struct {
		takenBytes          int // by other files
		batch               int
		nameBytes, padBytes int // of an input; the output repeats the name
		refusal             string
	}{
		"rows":  {takenBytes: 91 << 20, batch: 10, nameBytes: 10, padBytes: 3500, refusal: "the disk is full"},
		"files": {takenBytes: 1 << 20, batch: 1, nameBytes: 500_000, padBytes: 10_000, refusal: "no room for"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newSmallPair(t, fmt.Sprint("size=", diskBytes))
			for _, node := range []string{"a", "b"} {
				jobstest.Check(t, p.ns.run("fallocate", "-l", fmt.Sprint(c.takenBytes), filepath.Join(p.data, node, "other")))
			}

			var accepted int64
			var refusal error
			for refusal == nil && int(accepted)*(c.nameBytes+c.padBytes) < diskBytes {
				batch := make([]client.Submission, c.batch)
				for i := range batch {
					input := fmt.Appendf(nil, `{"name":"%0*d","pad":"%0*d"}`, c.nameBytes, accepted+int64(i), c.padBytes, 0)
					batch[i] = client.Submission{Data: input, Task: &client.Task{Kind: "greet"}}
				}

				for s, err := range p.clients["operator"].Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
					if err := cmp.Or(err, s.Err); err != nil {
						refusal = err
					} else {
						accepted++
					}
				}
			}
			if refusal == nil || !strings.Contains(refusal.Error(), c.refusal) {
				t.Fatalf("after %d jobs: got %v, want %q", accepted, refusal, c.refusal)
			}
			t.Logf("%d jobs were accepted", accepted)

			p.startReadmeWorker(t)
			for _, n := range []*harness.Node{p.a, p.b} {
				harness.PollSlowly(t, 2*time.Minute, n.Name+" has completed all jobs", func() string {
					if got := p.status(n).AllKinds.Jobs; got.Completed != accepted {
						return fmt.Sprintf("got %+v, want %d completed", got, accepted)
					}
					return ""
				})
			}
		})
	}
}

// startReadmeWorker runs the README's command for the Python worker, as an operator of node a.
func (p *smallPair) startReadmeWorker(t *testing.T) {
	harness.Launch(t, "worker", "env",
		"WORKMANAGER_NODE=https://"+p.a.Addr,
		"WORKMANAGER_CA="+filepath.Join(p.keys, "ca.crt"),
		"WORKMANAGER_TOKEN="+p.made.Tokens["operator"],
		"bash", "-c", readmeWorker(t))
}
