//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// A responseFault answers a client in place of a proxy that has received body from a node.
type responseFault func(w http.ResponseWriter, body []byte)

func dropResponse(http.ResponseWriter, []byte) { panic(http.ErrAbortHandler) }

func truncateResponse(w http.ResponseWriter, body []byte) {
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body[:len(body)/2]) // the response is meant to fail
}

func refuseResponse(w http.ResponseWriter, _ []byte) {
	w.Header().Set("Retry-After", "0")
	w.WriteHeader(http.StatusServiceUnavailable)
}

// startPullProxy returns the port of a proxy for pulls at n. It reads each response whole, so the node considers
// it delivered, and then applies the fault that next returns, if any.
func startPullProxy(t *testing.T, n *pairNode, next func() responseFault) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var headers []string
		if key := r.Header.Get(api.HeaderIdempotencyKey); key != "" {
			headers = []string{api.HeaderIdempotencyKey, key}
		}
		reply, err := n.Ask(r.Method, r.URL.RequestURI(), nil, headers...)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		if fault := next(); fault != nil {
			fault(w, reply.Body)
			return
		}
		w.WriteHeader(reply.Status)
		_, _ = w.Write(reply.Body) // the client may have exited
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://127.0.0.1:")
}

// faultsInTurn returns a function that returns each of the faults once, and then nil.
func faultsInTurn(faults ...responseFault) func() responseFault {
	var calls atomic.Int64
	return func() responseFault {
		if i := int(calls.Add(1)) - 1; i < len(faults) {
			return faults[i]
		}
		return nil
	}
}

// pairWithResults starts a pair with n results, half of them at each node, and returns their values by ID.
func pairWithResults(t *testing.T, n int) (*pair, map[string]string) {
	p := newPair(t, "--workers", "0")
	values := map[string]string{}
	for i := range n {
		data := fmt.Sprint("result-", i)
		values[p.nodes()[i%2].Enqueue(data, 1)] = harness.Chain(data, 1)
	}
	p.inStep()
	return p, values
}

func TestDocs_tutorialConsumerSurvivesLostResponses(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "curl", "od")
	loop := regexp.MustCompile("(?s)## Run a consumer.*?```sh\n(.*?)```").FindStringSubmatch(harness.ReadText(t, tutorialPage))
	if loop == nil {
		t.Fatal("the tutorial has no consumer")
	}

	// The repeats of three pulls succeed at b, at a, and at b in a second round.
	p, want := pairWithResults(t, 50)
	next := faultsInTurn(truncateResponse, nil, dropResponse, truncateResponse, nil, refuseResponse, dropResponse, dropResponse)
	script := strings.NewReplacer(
		"5000", startPullProxy(t, p.a, next), "5001", startPullProxy(t, p.b, next), "sleep 1", "sleep 0.05",
	).Replace(loop[1])
	consumer := harness.Launch(t, "consumer", "sh", "-c", script)

	harness.Poll(t, harness.SyncTimeout, "the consumer has every result", func() string {
		got := map[string]string{}
		for line := range strings.Lines(consumer.Out.String()) {
			var results []api.PulledResult
			if err := json.Unmarshal([]byte(line), &results); err != nil {
				return fmt.Sprintf("line %q: %v", line, err)
			}
			for _, r := range results {
				got[r.ID] = r.Value
			}
		}
		if !maps.Equal(got, want) {
			return fmt.Sprintf("got %d results that differ from the %d submitted", len(got), len(want))
		}
		return ""
	})
}

func TestPair_pullCommandSurvivesLostResponses(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p, want := pairWithResults(t, 40)
	proxy := func(n *pairNode, next func() responseFault) string {
		return "http://127.0.0.1:" + startPullProxy(t, n, next)
	}
	got := map[string]string{}
	pull := func(nodes string, flags ...string) *harness.Process {
		cmd := harness.Command(t, append([]string{"pull", "--consume", "--top", "10", "-o", "jsonl", "--node", nodes}, flags...)...)
		for line := range strings.Lines(cmd.Out.String()) {
			var r struct{ ID, Value string }
			if err := json.Unmarshal([]byte(line), &r); err != nil {
				t.Fatalf("line %q: %v", line, err)
			}
			got[r.ID] = r.Value
		}
		return cmd
	}
	giveUp := func() (hint []string) {
		cmd := pull(proxy(p.a, func() responseFault { return refuseResponse }))
		hint = strings.Fields(regexp.MustCompile(`--key \S+`).FindString(cmd.Log.String()))
		if cmd.Code == 0 || len(hint) == 0 {
			t.Fatalf("exit code %d, %q, want a failure with the key", cmd.Code, cmd.Log.String())
		}
		return hint
	}

	// The command repeats a pull by itself, at the same node and at the other.
	pull(proxy(p.a, faultsInTurn(dropResponse, truncateResponse))).MustSucceed()
	pull(proxy(p.a, faultsInTurn(truncateResponse)) + "," + p.b.URL("")).MustSucceed()

	// Its hint works at the same node, and at the other once the first has died.
	pull(p.a.URL(""), giveUp()...).MustSucceed()
	hint := giveUp()
	p.a.Kill()
	pull(p.b.URL(""), hint...).MustSucceed()

	if !maps.Equal(got, want) {
		t.Errorf("got %d results that differ from the %d submitted", len(got), len(want))
	}
}
