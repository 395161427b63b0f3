package pairtest

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// Every call for a missing job returns "not found" only while the peer can be
// asked. A node without a peer knows at once.
//
// Guarantee: partitions.
func TestMissingJob_isNotFoundOnlyIfThePeerConfirms(t *testing.T) {
	t.Parallel()
	runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		routes := []string{"", "/explain", "/receipt", "/checkpoints"}
		each := func(when string, s *virtualNode, want int, words ...string) {
			t.Helper()
			id := jobstest.Fresh(t, 5, 0).ID.String()
			for _, call := range append([]string{"DELETE ", "DELETE ?purge=true"}, routes...) {
				method, path, cut := strings.Cut(call, " ")
				if !cut {
					method, path = "GET", call
				}
				out, res := s.requestJSON(method, "/v1/jobs/"+id+path, "")
				if res.StatusCode != want || (want == http.StatusServiceUnavailable) != (res.Header.Get("Retry-After") != "") {
					t.Errorf("%s: %s %s = %d, %v, want %d", when, method, path, res.StatusCode, out, want)
				}
				if detail, _ := out["detail"].(string); slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(detail, w) }) {
					t.Errorf("%s: %s %s says %q, want %q", when, method, path, detail, words)
				}
			}
		}
		each("in step", a, http.StatusNotFound)
		b.crash()
		p.await("the peer is found dead", func() bool { return !a.pair.Connected() })
		each("without the peer", a, http.StatusServiceUnavailable, "node b", "may be on the other one")
		outs, err := a.queue.Cancel(t.Context(), []jobs.ID{jobstest.Fresh(t, 5, 0).ID, jobstest.Fresh(t, 5, 0).ID}, false, jobs.AckDefault)
		if err != nil || jobs.CodeOf(outs[0].Err) != jobs.CodeUnavailable || jobs.CodeOf(outs[1].Err) != jobs.CodeUnavailable {
			t.Errorf("cancel of two = %+v, %v, want unavailable for both", outs, err)
		}
		if l, err := a.queue.Jobs(t.Context(), jobs.ListQuery{Limit: 10}); err != nil || !strings.Contains(l.Apart, "node b") {
			t.Errorf("a list without the peer = %+v, %v, want why some may be missing", l, err)
		}
		b.start()
		p.awaitSync()
		if l, err := a.queue.Jobs(t.Context(), jobs.ListQuery{Limit: 10}); err != nil || l.Apart != "" {
			t.Errorf("a list in step = %+v, %v", l, err)
		}
		each("in step again", a, http.StatusNotFound)

		alone := a.newNamesake()
		defer alone.crash()
		alone.cfg.Name = "alone"
		alone.replaceDisk()
		each("a node that never had a peer", alone, http.StatusNotFound)
		alone.shutDown()
		alone.cfg.Join = []string{gossipOfNobody}
		alone.start()
		each("one whose peer never answered", alone, http.StatusServiceUnavailable, "--join")
		alone.shutDown()
	})
}
