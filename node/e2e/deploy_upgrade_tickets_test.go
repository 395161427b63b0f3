//go:build linux

package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/e2e/harness"
	"workmanager/web/api"
)

// releaseWithShortTickets is the last release whose tickets name only a job and an attempt.
const releaseWithShortTickets = "facb47ac"

// Guarantee: leases.
func TestUpgrade_ticketsWorkAtBothNodes(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := idlePair(t, "--workers", "0")
	released := buildCommit(t, releaseWithShortTickets)
	for _, n := range p.nodes() {
		n.binary = released
		n.up()
	}
	p.inStep()
	id := p.a.Submit("old", "in")
	oldLease, _ := p.a.Take("old", "lease=10m")

	p.a.upgrade()
	checkJobsRunAtEitherNode(t, p)
	checkShortTicketOfDroppedInput(t, p)

	p.b.upgrade()
	checkJobsRunAtEitherNode(t, p)
	p.b.Must(http.StatusOK, "POST", oldLease, nil)
	p.b.Must(http.StatusOK, "PUT", oldLease, strings.NewReader("out"))
	p.a.AwaitOutput(id, "out")
}

// checkShortTicketOfDroppedInput sends two keys to both nodes while they are apart, with the inputs
// swapped, so that node a has the dropped input of one key.
func checkShortTicketOfDroppedInput(t *testing.T, p *pair) {
	t.Helper()
	type leased struct{ id, lease, input string }
	leaseAlone := func(n *pairNode, inputs ...string) (all []leased) {
		for i, key := range []string{"first", "second"} {
			var job api.Job
			harness.Decode(t, n.Must(http.StatusCreated, "POST", "/v1/kinds/pay/jobs", strings.NewReader(inputs[i]), "Idempotency-Key", key), &job)
			lease, _ := n.Take("pay", "lease=10m")
			all = append(all, leased{job.ID, lease, inputs[i]})
		}
		n.Stop()
		return all
	}
	p.b.Stop()
	atA := leaseAlone(p.a, "pay 10", "pay 99")
	p.b.up()
	atB := leaseAlone(p.b, "pay 99", "pay 10")
	p.a.up()
	p.b.up()
	p.inStep()
	p.awaitRedundant()
	for i, kept := range atB {
		if input := p.a.Must(http.StatusOK, "GET", "/v1/jobs/"+kept.id+"/input", nil); string(input.Body) == kept.input {
			p.a.Must(http.StatusGone, "PUT", atA[i].lease, strings.NewReader(atA[i].input))
		} else {
			kept = atA[i]
		}
		p.a.Must(http.StatusOK, "PUT", kept.lease, strings.NewReader(kept.input))
		p.b.AwaitOutput(kept.id, kept.input)
	}
}
