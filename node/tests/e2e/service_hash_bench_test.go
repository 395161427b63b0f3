//go:build linux

package e2e

import (
	"fmt"
	"runtime"
	"testing"

	"workmanager/jobs/hash/hashchain"
	"workmanager/node/tests/e2e/harness"
)

// BenchmarkHashRate compares the CPU time of long hash jobs on a default node with that on a node and a remote worker:
//
//	go test -run '^$' -bench HashRate -benchtime 1x ./node/tests/e2e
func BenchmarkHashRate(b *testing.B) {
	n := harness.StartNode(b, b.TempDir(), nil)
	own := nanosPerHash(n, n.Process)
	n.Stop()

	n = harness.StartNode(b, b.TempDir(), nil, "--workers", "0")
	worker := harness.Launch(b, "worker", harness.Binary, "worker", "--node", n.URL(""))
	remote := nanosPerHash(n, n.Process, worker)

	b.ReportMetric(0, "ns/op") // omits the column
	b.ReportMetric(own, "node-ns/hash")
	b.ReportMetric(remote, "worker-ns/hash")
	b.ReportMetric(own/remote, "node/worker")
}

// nanosPerHash runs enough long jobs at n to fill all lanes, and returns the CPU time of the processes for each hash.
func nanosPerHash(n *harness.Node, processes ...*harness.Process) float64 {
	const iterations = 4_000_000
	count := 2 * hashchain.MaxLanes * runtime.NumCPU()
	cpuTime := func() (seconds float64) {
		for _, p := range processes {
			seconds += p.CPUTime()
		}
		return seconds
	}

	n.Completed(n.Enqueue("start", 100_000), harness.Chain("start", 100_000))
	awaitIdleCPU(n)
	before := cpuTime()
	for i := range count {
		n.Enqueue(fmt.Sprint(i), iterations)
	}
	n.Idle(convergeTimeout)
	return (cpuTime() - before) * 1e9 / float64(count*iterations)
}
