//go:build linux

package harness

import (
	"fmt"
	"net/http"
	"strings"

	"workmanager/web/api"
)

// SubmitWith submits a job with the options of a query, and returns its ID.
func (n *Node) SubmitWith(kind, query, input string) string {
	n.T.Helper()
	var job api.Job
	Decode(n.T, n.Must(http.StatusCreated, "POST", "/v1/kinds/"+kind+"/jobs?"+query, strings.NewReader(input)), &job)
	return job.ID
}

// SubmitBoth submits an "x" job and waits until it is on both disks.
func (n *Node) SubmitBoth(input string) string {
	n.T.Helper()
	id := n.Submit("x", input)
	n.AwaitReplicated(id)
	return id
}

// AwaitReplicated waits until a job is on both disks.
func (n *Node) AwaitReplicated(id string) {
	n.T.Helper()
	n.AwaitJob(id, "on both disks", func(j api.Job) bool { return j.Replicated })
}

// AwaitJob waits until a job satisfies is.
func (n *Node) AwaitJob(id, what string, is func(api.Job) bool) {
	n.T.Helper()
	Poll(n.T, SyncTimeout, "the job is "+what, func() string {
		if j := n.Job(id); !is(j) {
			return fmt.Sprintf("%+v", j)
		}
		return ""
	})
}

// Submit submits a program job and returns its ID.
func (n *Node) Submit(kind, input string, headers ...string) string {
	n.T.Helper()
	var w api.WorkID
	Decode(n.T, n.Must(http.StatusOK, "PUT", "/enqueue?kind="+kind, strings.NewReader(input), append([]string{"Content-Type", "application/octet-stream"}, headers...)...), &w)
	return w.ID
}

// Take leases the next job of the given kind, which must exist, and returns the lease's path.
func (n *Node) Take(kind, query string) (lease string, r Reply) {
	n.T.Helper()
	r = n.Must(http.StatusOK, "POST", "/v1/work/"+kind+"?wait=20s&"+query, nil)
	return "/v1/leases/" + r.Header.Get(api.HeaderLease), r
}

// AwaitOutput waits for a job to end and checks its output.
func (n *Node) AwaitOutput(id, want string) api.Job {
	n.T.Helper()
	j := n.Completed(id, Chain(want, 1))
	if r := n.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/output", nil); string(r.Body) != want {
		n.T.Errorf("job %s: the output is %q, want %q", id, Tail(string(r.Body), 200), Tail(want, 200))
	}
	return j
}
