//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Each client in turn saves the outputs that the others read, and counts the tries of the others.
func TestClients_jobChangesItsClientBetweenAttempts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	script := func(extension string) func() {
		library := harness.ReadText(t, jobstest.Path("web/clients/workmanager"+extension))
		d := newDriver(t, "client_relay"+extension, library).with("WORKMANAGER_NODE=" + n.URL(""))
		return func() { d.run("relay") }
	}
	type relayClient struct {
		runAttempt func()
		parts      string // how its error shows the outputs
	}
	clients := []relayClient{
		{func() { relayInGo(t, n) }, `["Öl" "{\"a\":1}" "\xff\x00" ""]`},
		{script(".py"), `['Öl', {'a': 1}, b'\xff\x00', None]`},
		{script(".mjs"), `["Öl",{"a":1},{"type":"Buffer","data":[255,0]},null]`},
	}

	for first := range clients {
		job := n.SubmitWith("relay", "retries=2&max_backoff=1ms", "")
		for range 2 { // without retries, only the saved tries end the job
			lease, _ := n.Take("relay", "")
			n.Must(http.StatusOK, "DELETE", lease+"?reason=spent", nil)
		}
		relayInGo(t, n)
		children := completeRelayParts(n)

		order := slices.Concat(clients[first:], clients[:first])
		for _, c := range order {
			c.runAttempt()
			for _, child := range children {
				n.Must(http.StatusOK, "DELETE", "/v1/jobs/"+child+"/output", nil)
			}
		}

		var chain api.StepList
		harness.Decode(t, n.Must(http.StatusOK, "GET", "/v1/jobs/"+job+"/steps", nil), &chain)
		var errs []string
		for _, step := range chain.Steps {
			if strings.HasPrefix(step.Name, "try report: ") {
				errs = append(errs, step.Name)
			}
		}
		ended := n.Job(job)
		errs = append(errs, ended.Error)

		showsParts := func(err string, c relayClient) bool { return strings.HasSuffix(err, c.parts) }
		if ended.State != string(jobs.StateFailed) || !slices.EqualFunc(errs, order, showsParts) {
			t.Fatalf("from client %d on: the job is %s with the errors %q, want two tries and a failure", first, ended.State, errs)
		}
	}
}

// completeRelayParts completes the children of a relay job, and returns their IDs.
func completeRelayParts(n *harness.Node) (ids []string) {
	outputs := map[string]struct{ mediaType, body string }{
		"text":  {"text/plain; charset=utf-8", "Öl"},
		"json":  {"application/json", `{"a":1}`},
		"bytes": {"application/octet-stream", "\xff\x00"},
		"empty": {"application/octet-stream", ""},
	}
	for range outputs {
		lease, r := n.Take("part", "")
		output := outputs[string(r.Body)]
		n.Must(http.StatusOK, "PUT", lease, strings.NewReader(output.body), "Content-Type", output.mediaType)
		ids = append(ids, r.Header.Get(api.HeaderJob))
	}
	return ids
}

// relayInGo is client_relay.py in Go.
func relayInGo(t *testing.T, n *harness.Node) {
	relay := func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		var inputs []client.Data
		for _, input := range []string{"text", "json", "bytes", "empty"} {
			inputs = append(inputs, client.Bytes([]byte(input)))
		}
		outputs, err := job.Run[client.Data](ctx, "parts", "part", inputs, client.ChildOptions{})
		if err != nil {
			return nil, err
		}

		var parts [][]byte
		for _, open := range outputs {
			r, _, _ := open() // never fails
			parts = append(parts, jobstest.Must(io.ReadAll(r)))
		}
		_, err = job.Step(ctx, "report", func(context.Context) (any, error) { return nil, fmt.Errorf("%q", parts) })
		return nil, err
	}

	queue := &client.Client{URLs: []string{n.URL("")}}
	defer queue.Close()
	if isLeased, err := queue.Work(t.Context(), "relay", client.WorkOptions{Wait: jobs.MaxWait}, relay); !isLeased || err != nil {
		t.Fatalf("got %v and %v, want an attempt", isLeased, err)
	}
}
