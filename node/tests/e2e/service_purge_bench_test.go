//go:build linux

package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"workmanager/web/api"
	"workmanager/web/client"
)

// BenchmarkPurge measures how the CPU time of a purge grows with the database, at the node that is asked and at its peer:
//
//	go test -run '^$' -bench Purge -benchtime 1x ./node/tests/e2e
func BenchmarkPurge(b *testing.B) {
	const (
		bulkJobs   = 10_000
		singleJobs = 5
	)

	p := newPair(b, "--workers", "0")
	purgeBulk := func() [2]float64 {
		submitSized(b, p, "bulk", bulkJobs, 10)
		return purgeCPU(b, p, "bulk")
	}
	purgeSingles := func() (sum [2]float64) {
		for range singleJobs {
			submitSized(b, p, "single", 1, 10)
			for i, seconds := range purgeCPU(b, p, "single") {
				sum[i] += seconds / singleJobs
			}
		}
		return sum
	}

	alone := purgeBulk()
	growDatabase(b, p, 100<<20)
	small := purgeSingles()
	growDatabase(b, p, 150e6)
	beside := purgeBulk()
	growDatabase(b, p, 400<<20)
	large := purgeSingles()

	b.ReportMetric(0, "ns/op") // omits the column
	for i, where := range []string{"", "peer-"} {
		b.ReportMetric(alone[i]*1000, where+"bulk-alone-ms")
		b.ReportMetric(beside[i]/alone[i], where+"bulk-beside-150MB/alone")
		b.ReportMetric(small[i]*1000, where+"one-in-100MiB-ms")
		b.ReportMetric(large[i]/small[i], where+"one-in-400MiB/100MiB")
	}
}

// submitSized submits jobs with inputs of the given size to node a.
func submitSized(b *testing.B, p *pair, kind string, count, size int) {
	line := fmt.Sprintf("{\"kind\":%q,\"data\":%q}\n", kind, base64.StdEncoding.EncodeToString(make([]byte, size)))
	r := p.a.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(strings.Repeat(line, count)), "Content-Type", "application/x-ndjson")
	if strings.Contains(string(r.Body), `"error"`) {
		b.Fatal(r)
	}
}

// growDatabase submits jobs that are never purged, until the database has the given size.
func growDatabase(b *testing.B, p *pair, size int64) {
	for p.a.Status().StoreBytes < size {
		submitSized(b, p, "kept", 1000, 3500)
	}
}

// purgeCPU purges the queued jobs of a kind at node a, and returns the CPU seconds that each node has spent on that.
func purgeCPU(b *testing.B, p *pair, kind string) (seconds [2]float64) {
	p.inStep()
	for i, n := range p.nodes() {
		awaitIdleCPU(n.Node)
		seconds[i] = -n.CPUTime()
	}

	c := &client.Client{URLs: []string{p.a.URL("")}}
	defer c.Close()
	a, err := c.Act(b.Context(), api.ActionRequest{Do: api.DoPurge, Filter: &api.JobFilter{Kind: kind, State: "queued"}}, nil)
	if err != nil || a.Changed == 0 {
		b.Fatalf("got %+v, %v, want the jobs purged", a, err)
	}

	p.inStep()
	for i, n := range p.nodes() {
		seconds[i] += n.CPUTime()
	}
	return seconds
}
