package pairtest

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
)

// A node starts on a copy of b's data directory. The copy rejects jobs with a reason, serves reads,
// and does not disturb the pair. After b has stopped, the copy can replace b.
//
// Guarantee: hung-nodes.
func TestPair_copyOfANodeIsExcluded(t *testing.T) {
	tier.Long(t) // the quick tier tests the rules in package sync
	for _, empty := range []bool{false, true} {
		t.Run(map[bool]string{false: "copy", true: "namesake"}[empty], func(t *testing.T) {
			runGossipingPair(t, nil, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
				old := b.enqueueChains(1, 1<<40, jobs.AckDefault)[0]
				twin := b.newNamesake()
				defer twin.crash()
				if !empty {
					b.shutDown()
					if err := os.CopyFS(twin.cfg.DataDir, os.DirFS(b.cfg.DataDir)); err != nil {
						t.Fatal(err)
					}
					b.start()
					p.awaitSync()
				}
				dbtest.Init(t, twin.cfg.DataDir)
				twin.start()
				if !empty { // an empty one that has met no peer cannot know
					if _, err := twin.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(t, 5, 0)}, jobs.AckDefault); jobs.CodeOf(err) != jobs.CodeUnavailable {
						t.Errorf("the first submit at the twin: %v, want unavailable", err)
					}
				}
				refused := func() {
					t.Helper()
					p.await("the twin says that it is one", func() bool {
						st, err := twin.status.Status(t.Context())
						return err == nil && !st.Writable && st.WriteProblemCode == "duplicate_name" && !st.Peer.InStep && strings.Contains(st.WriteProblem, "another node named b") && st.Peer.Refused != ""
					})
					for _, call := range []string{"PUT /enqueue?iterations=5", "POST /v1/jobs?iterations=5", "DELETE /v1/jobs/" + old.String(), "POST /pullCompleted?top=5&consume=true"} {
						method, path, _ := strings.Cut(call, " ")
						out, res := twin.requestJSON(method, path, "x")
						if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") == "" {
							t.Errorf("%s at the twin = %d, %v, want 503", call, res.StatusCode, out)
						}
					}
					if out, _ := twin.requestJSON("GET", "/readyz", ""); !strings.Contains(strings.Join(stringsOf(out["reasons"]), " "), "refused") {
						t.Errorf("/readyz of the twin: %v", out)
					}
					if _, res := twin.requestJSON("GET", "/v1/jobs/"+old.String(), ""); (res.StatusCode == http.StatusOK) == empty {
						t.Errorf("GET of a job from before, at the twin = %d", res.StatusCode)
					}
				}
				works := func(when string) {
					t.Helper()
					p.awaitSync()
					for _, s := range p.nodes() {
						p.await(when+", "+s.cfg.Name+" has jobs on both disks", func() bool {
							out, err := s.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(t, 1<<40, 0)}, jobs.AckDefault)
							return err == nil && out[0].Durability.Both
						})
					}
				}
				refused()
				works("beside the twin")
				b.shutDown()
				b.start()
				works("after a restart of b")
				b.crash()
				b.start()
				works("after a crash of b")
				a.shutDown()
				a.start()
				works("after a restart of a")
				refused()

				b.shutDown()
				twin.shutDown()
				twin.start()
				p.await("the twin in b's place", func() bool {
					out, err := twin.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(t, 1<<40, 0)}, jobs.AckDefault)
					return err == nil && out[0].Durability.Both
				})
				twin.shutDown()
			})
		})
	}
}

// stringsOf converts a JSON list to strings.
func stringsOf(list any) (out []string) {
	l, _ := list.([]any)
	for _, x := range l {
		s, _ := x.(string)
		out = append(out, s)
	}
	return out
}
