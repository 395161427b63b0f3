package e2e

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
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
	id := p.a.submit("old", "in")
	oldLease, _ := p.a.take("old", "lease=10m")

	p.a.upgrade()
	checkJobsRunAtEitherNode(t, p)
	checkShortTicketOfDroppedInput(t, p)

	p.b.upgrade()
	checkJobsRunAtEitherNode(t, p)
	p.b.must(http.StatusOK, "POST", oldLease, nil)
	p.b.must(http.StatusOK, "PUT", oldLease, strings.NewReader("out"))
	p.a.awaitOutput(id, "out")
}

// checkShortTicketOfDroppedInput sends two keys to both nodes while they are apart, with the inputs
// swapped, so that node a has the dropped input of one key.
func checkShortTicketOfDroppedInput(t *testing.T, p *pair) {
	t.Helper()
	type leased struct{ id, lease, input string }
	leaseAlone := func(n *pairNode, inputs ...string) (all []leased) {
		for i, key := range []string{"first", "second"} {
			var job api.Job
			decode(t, n.must(http.StatusCreated, "POST", "/v1/kinds/pay/jobs", strings.NewReader(inputs[i]), "Idempotency-Key", key), &job)
			lease, _ := n.take("pay", "lease=10m")
			all = append(all, leased{job.ID, lease, inputs[i]})
		}
		n.stop()
		return all
	}
	p.b.stop()
	atA := leaseAlone(p.a, "pay 10", "pay 99")
	p.b.up()
	atB := leaseAlone(p.b, "pay 99", "pay 10")
	p.a.up()
	p.b.up()
	p.inStep()
	p.awaitRedundant()
	for i, kept := range atB {
		if input := p.a.must(http.StatusOK, "GET", "/v1/jobs/"+kept.id+"/input", nil); string(input.body) == kept.input {
			p.a.must(http.StatusGone, "PUT", atA[i].lease, strings.NewReader(atA[i].input))
		} else {
			kept = atA[i]
		}
		p.a.must(http.StatusOK, "PUT", kept.lease, strings.NewReader(kept.input))
		p.b.awaitOutput(kept.id, kept.input)
	}
}
