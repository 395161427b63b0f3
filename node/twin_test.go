package node

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// A node starts on a copy of b's data directory. The copy rejects jobs with a reason, serves reads,
// and does not disturb the pair. After b has stopped, the copy can replace b.
//
// Guarantee: hung-nodes.
func TestPair_copyOfANodeIsExcluded(t *testing.T) {
	tier.Long(t) // the quick tier tests the rules in package sync
	for _, empty := range []bool{false, true} {
		runOnPair(t, map[bool]string{false: "copy", true: "namesake"}[empty], false, func(t *testing.T, d *nodePair) {
			old := d.enqueue(d.b, 1, 1<<40, jobs.AckDefault)[0]
			twin := &testNode{t: t, cfg: d.b.cfg, network: d.b.network}
			twin.cfg.DataDir, twin.cfg.Listen, twin.cfg.Gossip = t.TempDir(), jobstest.ReserveAddr(t), jobstest.ReserveAddr(t)
			if !empty {
				d.until("b has noted where a is", func() bool { return d.b.store.Reading().API != "" })
				d.b.stop()
				if err := os.CopyFS(twin.cfg.DataDir, os.DirFS(d.b.cfg.DataDir)); err != nil {
					t.Fatal(err)
				}
				d.b.start()
				d.synced()
			}
			t.Cleanup(twin.stop)
			twin.start()
			if !empty { // an empty one that has met no peer cannot know
				if _, err := twin.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(d.t, 5, 0)}, jobs.AckDefault); jobs.CodeOf(err) != jobs.CodeUnavailable {
					t.Errorf("the first submit at the twin: %v, want unavailable", err)
				}
			}
			refused := func() {
				t.Helper()
				d.until("the twin says that it is one", func() bool {
					st, err := twin.status.Status(t.Context())
					return err == nil && !st.Writable && st.WriteProblemCode == "duplicate_name" && !st.Peer.InStep && strings.Contains(st.WriteProblem, "another node named b") && st.Peer.Refused != ""
				})
				for _, call := range []string{"PUT /enqueue?iterations=5", "POST /v1/jobs?iterations=5", "DELETE /v1/jobs/" + old.String(), "POST /pullCompleted?top=5&consume=true"} {
					method, path, _ := strings.Cut(call, " ")
					out, res := d.call(twin, method, path, "", "x")
					if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") == "" {
						t.Errorf("%s at the twin = %d, %v, want 503", call, res.StatusCode, out)
					}
				}
				if out, _ := d.call(twin, "GET", "/readyz", "", ""); !strings.Contains(strings.Join(stringsOf(out["reasons"]), " "), "refused") {
					t.Errorf("/readyz of the twin: %v", out)
				}
				if _, status := d.http(twin, "GET", "/v1/jobs/"+old.String(), "", ""); (status == http.StatusOK) == empty {
					t.Errorf("GET of a job from before, at the twin = %d", status)
				}
			}
			works := func(when string) {
				t.Helper()
				d.synced()
				for _, s := range []*testNode{d.a, d.b} {
					d.until(when+", "+s.cfg.Name+" has jobs on both disks", func() bool {
						out, err := s.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(d.t, 1<<40, 0)}, jobs.AckDefault)
						return err == nil && out[0].Durability.Both
					})
				}
			}
			refused()
			works("beside the twin")
			d.b.stop()
			d.b.start()
			works("after a restart of b")
			d.b.kill()
			d.b.start()
			works("after a crash of b")
			d.a.stop()
			d.a.start()
			works("after a restart of a")
			refused()

			d.b.stop()
			twin.stop()
			twin.start()
			d.until("the twin in b's place", func() bool {
				out, err := twin.queue.Enqueue(t.Context(), []jobs.Job{jobstest.Fresh(d.t, 1<<40, 0)}, jobs.AckDefault)
				return err == nil && out[0].Durability.Both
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
