//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

func TestUpgrade_answersAndChildrenAreSafeBesideTheLastRelease(t *testing.T) {
	p := besideLastRelease(t)
	job := p.a.SubmitWith("agent", "", "in")
	child := savedID(p.a.Must(http.StatusCreated, "POST", "/v1/kinds/child/jobs?parent="+job, nil, api.HeaderIdempotencyKey, "k/0"))
	suspendNext(p.a.Node, "agent", `{"answers":["never"]}`)
	lease, _ := p.b.Take("child", "")
	p.b.Must(http.StatusOK, "PUT", lease, strings.NewReader("found"))
	p.a.AwaitOutput(child, "found")

	// A purge by state spares the child that the last release has completed.
	var purge api.Action
	request := strings.NewReader(`{"do":"purge","filter":{"kind":"child","state":"completed"}}`)
	harness.Decode(t, p.a.Must(http.StatusOK, "POST", "/v1/jobs/actions", request, "Content-Type", "application/json"), &purge)
	harness.Poll(t, harness.SyncTimeout, "the purge ends", func() string {
		harness.Decode(t, p.a.Must(http.StatusOK, "GET", "/v1/actions/"+purge.ID, nil), &purge)
		return strings.TrimPrefix(fmt.Sprint(purge.Ended), "true")
	})
	if purge.Changed != 0 || !strings.Contains(purge.Why, job) {
		t.Errorf("the purge has ended with %+v, want the child skipped for job %s", purge, job)
	}
	p.b.AwaitOutput(child, "found")

	// Whichever answer wins a race, this release's response is true. The last release confirms the loser too.
	for i := range 20 {
		path := fmt.Sprintf("/v1/jobs/%s/answer?name=%d", job, i)
		var other sync.WaitGroup
		other.Go(func() { _, _ = p.b.Ask("PUT", path, strings.NewReader("false")) })
		reply, err := p.a.Ask("PUT", path, strings.NewReader("true"))
		other.Wait()
		if err != nil {
			t.Fatal(err)
		}

		isConfirmed := reply.Status == http.StatusOK && reply.Header.Get(api.HeaderDurability) == "both"
		if !isConfirmed && reply.Status != http.StatusConflict {
			continue // a local answer can lose
		}
		harness.Poll(t, harness.SyncTimeout, fmt.Sprint("both nodes agree with ", reply), func() string {
			for _, n := range p.nodes() {
				if got, err := n.Ask("GET", path, nil); string(got.Body) != fmt.Sprint(isConfirmed) {
					return fmt.Sprint(got, err)
				}
			}
			return ""
		})
	}
}
