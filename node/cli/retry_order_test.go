package cli

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// Guarantee: groups.
func TestJobRetry_groupRunsInOrderWhateverTheOrderOfItsIDs(t *testing.T) {
	tier.Slow(t)
	n := startLiveNode(t)
	ids := make([]string, 80) // more than an action changes in one commit
	for i := range ids {
		var job api.Job
		n.send(t, "POST", "/v1/kinds/k/jobs?group=g&retries=0", "", &job)
		ids[i] = job.ID
	}
	failAll := func() (order []string) {
		for range ids {
			header, _ := n.send(t, "POST", "/v1/work/k?wait=25s&lease=1h", "", nil)
			n.send(t, "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?reason=broken&final=true", "", nil)
			order = append(order, header.Get(api.HeaderJob))
		}
		return order
	}
	failAll()
	newestFirst := slices.Clone(ids)
	slices.Reverse(newestFirst)

	// A slow worker would hide the order of the command's requests.
	var isOldestSent, isNewestEarly atomic.Bool
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: string(n)})
		switch r.In.URL.Path {
		case "/v1/jobs/" + ids[0] + "/retry":
			isOldestSent.Store(true)
		case "/v1/jobs/" + newestFirst[0] + "/retry":
			isNewestEarly.Store(!isOldestSent.Load())
		}
	}})
	defer proxy.Close()

	for name, retry := range map[string]func(){
		"command": func() {
			liveNode(proxy.URL).expect(t, strings.Join(newestFirst, "\n"), slices.Concat([]string{"job", "retry", "-o", "id"}, newestFirst)...)
		},
		"action": func() {
			n.send(t, "POST", "/v1/jobs/actions", fmt.Sprintf(`{"do":"retry","ids":%s}`, jobstest.Must(json.Marshal(newestFirst))), nil)
		},
	} {
		order := make(chan []string, 1)
		go func() {
			defer close(order)
			order <- failAll()
		}()
		retry()
		if got := <-order; !slices.Equal(got, ids) {
			t.Errorf("%s: the jobs ran as %v, want %v", name, got, ids)
		}
	}
	if isNewestEarly.Load() {
		t.Error("the command retried the newest job before the oldest")
	}
}
