package pairtest

import (
	"crypto/sha512"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/api"
)

// roundRobin alternates requests between the two nodes, unless one is down.
type roundRobin struct {
	*virtualPair
	turn int
}

func (r *roundRobin) do(want int, method, target, body string) (string, http.Header) {
	r.t.Helper()
	r.turn++
	n := r.nodes()[r.turn%2]
	if n.stop == nil {
		n = n.peer
	}

	res, text := n.request(method, target, body)
	if res.StatusCode != want {
		r.t.Fatalf("%s %s at %s: %s %.300s; want %d", method, target, n, res.Status, text, want)
	}
	return string(text), res.Header
}

func roundRobinJSON[T any](r *roundRobin, want int, method, target, body string) (out T) {
	r.t.Helper()
	text, _ := r.do(want, method, target, body)
	if err := json.Unmarshal([]byte(text), &out); err != nil {
		r.t.Fatal(err)
	}
	return out
}

func TestRoundRobin(t *testing.T) {
	t.Parallel()
	hash := func(blob string) string { return fmt.Sprintf("%x", sha512.Sum512([]byte(blob))) }
	jobWith := func(blob string) string {
		return `{"kind":"k","files":[{"path":"f","sha512":"` + hash(blob) + `"}]}`
	}
	each := func(name string, test func(t *testing.T, p *virtualPair, a, b *virtualNode)) {
		t.Run(name, func(t *testing.T) { runGossipingPair(t, nil, test) })
	}

	each("upload, submit, lease and complete", func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		r := &roundRobin{virtualPair: p}
		for _, blob := range []string{"small", strings.Repeat("large", 100_000)} {
			r.do(422, "POST", "/v1/jobs", jobWith(blob))
			r.do(204, "PUT", "/v1/contents/"+hash(blob), blob)
			id := roundRobinJSON[api.Job](r, 201, "POST", "/v1/jobs", jobWith(blob)).ID
			r.do(200, "GET", "/v1/jobs/"+id+"?wait=replicated", "")
			_, h := r.do(200, "POST", "/v1/work/k?wait=50s", "")
			lease := "/v1/leases/" + h.Get(api.HeaderLease)
			if got, _ := r.do(200, "GET", lease+"/files/"+hash(blob), ""); got != blob {
				t.Errorf("the file has %d bytes, want the %d that were uploaded", len(got), len(blob))
			}
			r.do(200, "POST", lease, "")
			r.do(200, "PUT", lease, "output")
			if got, _ := r.do(200, "GET", "/v1/jobs/"+id+"/output", ""); got != "output" {
				t.Errorf("output %q", got)
			}
		}
		for range 2 {
			p.await("the totals include program jobs and their worker", func() bool {
				st := roundRobinJSON[api.Status](r, 200, "GET", "/status", "")
				return st.Completed == 0 && st.AllJobs().Completed == 2 && st.Workers == 0 && st.AllWorkers() == 1
			})
		}
		r.do(204, "PUT", "/v1/contents/"+hash("head"), "head")
		r.do(200, "HEAD", "/v1/contents/"+hash("head"), "")
	})

	each("fail, read stderr and retry", func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		r := &roundRobin{virtualPair: p}
		job := "/v1/jobs/" + roundRobinJSON[api.Job](r, 201, "POST", "/v1/jobs", `{"kind":"fails"}`).ID
		_, h := r.do(200, "POST", "/v1/work/fails?wait=50s", "")
		r.do(200, "DELETE", "/v1/leases/"+h.Get(api.HeaderLease)+"?final=true", "oops")
		for range 2 {
			r.do(200, "GET", job+"?wait=50s", "")
		}
		for range 2 {
			if got, _ := r.do(200, "GET", job+"/stderr", ""); got != "oops" {
				t.Errorf("stderr %q, want oops", got)
			}
		}
		r.do(200, "POST", job+"/retry", "")
		_, h = r.do(200, "POST", "/v1/work/fails?wait=50s", "")
		r.do(200, "POST", "/v1/leases", `{"lease":"`+h.Get(api.HeaderLease)+`","output":"","stderr":"d2FybmluZw=="}`)
		for range 2 {
			r.do(200, "GET", job+"?wait=50s", "")
		}
		for range 2 {
			if got, _ := r.do(200, "GET", job+"/stderr", ""); got != "warning" {
				t.Errorf("stderr %q, want warning", got)
			}
		}
	})

	each("an upload of another client is not copied", func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		alice, bob := rights.WithOwner(t.Context(), "alice"), rights.WithOwner(t.Context(), "bob")
		u, err := a.tasks.Blobs.Receive(alice, strings.NewReader("secret"))
		if err != nil {
			t.Fatal(err)
		}
		defer u.Release()
		if err := a.tasks.Blobs.Keep(alice, u); err != nil {
			t.Fatal(err)
		}
		copied, err := b.tasks.Blobs.Hold(alice, u.Content().Sum)
		if err != nil {
			t.Fatal(err)
		}
		copied.Release()
		if _, err := b.tasks.Blobs.Hold(bob, u.Content().Sum); jobs.CodeOf(err) != jobs.CodeNotUploaded {
			t.Errorf("bob names alice's upload: %v, want not_uploaded", err)
		}
	})

	each("pages list each job once", func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		r := &roundRobin{virtualPair: p}
		// The nodes store jobs in different orders if both accept some while they are apart.
		b.shutDown()
		ids := a.enqueueChains(5, 1, jobs.AckLocal)
		a.shutDown()
		b.start()
		ids = append(ids, b.enqueueChains(6, 1, jobs.AckLocal)...)
		a.start()
		p.awaitSync()
		p.awaitCompleted(ids)
		for _, list := range []string{"state=completed", "order=newest", ""} {
			seen := map[string]int{}
			for page := (api.JobList{More: true}); page.More; {
				page = roundRobinJSON[api.JobList](r, 200, "GET", "/v1/jobs?limit=2&"+list+"&after="+page.Cursor, "")
				for _, j := range page.Jobs {
					seen[j.ID]++
				}
			}
			for _, id := range ids {
				if n := seen[id.String()]; n != 1 {
					t.Errorf("?%s lists job %s %d times", list, id, n)
				}
			}
		}
		r.do(422, "GET", "/v1/jobs?after=AAAA.c", "")
	})

	each("logs", testLogs)

	each("action, and the peer down", func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		r := &roundRobin{virtualPair: p}
		id := b.enqueueChains(2, 1000, jobs.AckDefault)[0]
		action := roundRobinJSON[api.Action](r, 200, "POST", "/v1/jobs/actions", `{"do":"cancel","ids":["`+id.String()+`"]}`)
		if got := roundRobinJSON[api.Action](r, 200, "GET", "/v1/actions/"+action.ID, ""); got.ID != action.ID || got.Jobs != 1 {
			t.Errorf("action at the other node: %+v, want %+v", got, action)
		}
		cursor := roundRobinJSON[api.JobList](r, 200, "GET", "/v1/jobs?limit=1", "").Cursor
		r.do(404, "GET", "/v1/actions/unknown", "")
		r.do(204, "PUT", "/v1/contents/"+hash("lost"), "lost")

		b.shutDown()
		r.do(503, "GET", "/v1/actions/"+action.ID, "")
		r.do(503, "GET", "/v1/jobs?after="+cursor, "")
		r.do(422, "POST", "/v1/jobs", jobWith("lost"))
		r.do(204, "PUT", "/v1/contents/"+hash("lost"), "lost")
		r.do(201, "POST", "/v1/jobs", jobWith("lost"))
	})
}
