package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/client"
)

// streamLines sends a streamed batch in writes of random sizes, so that it has many chunks.
func (s *service) streamLines(rng *rand.Rand, lines []string) (replies []api.BatchLine) {
	s.t.Helper()
	var parts []io.Reader
	for rest := lines; len(rest) > 0; {
		n := min(1+rng.IntN(60), len(rest))
		parts = append(parts, strings.NewReader(strings.Join(rest[:n], "\n")+"\n"))
		rest = rest[n:]
	}
	a := s.do("POST", "/v1/jobs/batch", io.MultiReader(parts...), envelopeRoutes["/v1/jobs/batch"])
	for text := range strings.Lines(a.body) {
		var l api.BatchLine
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			s.t.Fatal(err)
		}
		replies = append(replies, l)
	}
	if len(replies) != len(lines) {
		s.t.Fatalf("%d replies to %d lines: %.500s", len(replies), len(lines), a.body)
	}
	return replies
}

// drainGroups runs all jobs of a kind, and returns their names by group, in the order of their leases.
func (s *service) drainGroups(t *testing.T, kind string) map[string][]string {
	t.Helper()
	names := map[string][]string{}
	for {
		lease := func() answer { return s.do("POST", "/v1/work/"+kind+"?jobs=100", nil) }
		a := jobstest.Await(t, lease, func(a answer) bool { return a.status < 300 }) // a node is behind after a stall
		if a.status == http.StatusNoContent {
			return names
		}
		taken := decodeAnswer[api.LeaseBatch](t, a).Jobs
		var reports strings.Builder
		for _, job := range taken {
			group, _, _ := strings.Cut(job.Name, "/")
			names[group] = append(names[group], job.Name)
			fmt.Fprintf(&reports, `{"lease":%q,"output":""}`+"\n", job.Lease)
		}
		s.mustDo("POST /v1/leases", reports.String(), envelopeRoutes["/v1/jobs/batch"])
	}
}

func unwrapped(h http.Handler) http.Handler { return h }

// A group runs exactly its lines up to the first refused one, in order.
func TestBatch_groupsKeepTheirOrder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const lineBytes = 4 << 10
	s := startBare(t, unwrapped, func(c *node.Config) { c.Limits.BatchLineBytes = lineBytes })
	s.mustDo("POST /v1/kinds/other/jobs", "x", "Idempotency-Key: taken")
	faults := []string{
		`,"key":"taken"}`, // only the store refuses this
		`,"priority":99}`,
		`,"data":"?"}`,
		`,"kind":null,"iterations":1}`,
		`,malformed`,
		`,"data":"` + strings.Repeat("A", lineBytes) + `"}`,
	}
	for seed := range uint64(tier.Repeats(2, 20)) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var lines []string
		var accepts []bool
		want, isRefused := map[string][]string{}, map[string]bool{}
		for i := range 1200 {
			group := strconv.Itoa(rng.IntN(40))
			name := fmt.Sprintf("%s/%d", group, i)
			line := fmt.Sprintf(`{"kind":"k","group":%q,"name":%q`, group, name)
			switch n := rng.IntN(100); {
			case n < 10:
				lines, accepts = append(lines, `{"kind":"other"}`), append(accepts, true)
				continue
			case n < 13:
				line += faults[rng.IntN(len(faults))]
				isRefused[group] = true
			default:
				line += "}"
			}
			lines, accepts = append(lines, line), append(accepts, !isRefused[group])
			if !isRefused[group] {
				want[group] = append(want[group], name)
			}
		}
		for i, reply := range s.streamLines(rng, lines) {
			if isAccepted := reply.Error == nil; isAccepted != accepts[i] {
				t.Fatalf("seed %d, line %d: %.100s gives %+v", seed, i+1, lines[i], reply.Error)
			}
		}
		if got := s.drainGroups(t, "k"); !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d:\n got %v\nwant %v", seed, got, want)
		}
	}
}

// firstChunkFails applies a fault to the first call of Submit, slowly enough that a concurrent chunk would overtake it.
type firstChunkFails struct {
	*taskQueue
	calls *atomic.Int64
	fault func([]jobs.Outcome) error
}

func (k firstChunkFails) Submit(ctx context.Context, orders []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error) {
	out, err := k.taskQueue.Submit(ctx, orders, ack)
	if k.calls.Add(1) == 1 {
		time.Sleep(50 * time.Millisecond)
		err = k.fault(out)
	}
	return out, err
}

func TestBatch_failedCommitRefusesTheRestOfItsGroup(t *testing.T) {
	for name, fault := range map[string]func([]jobs.Outcome) error{
		"chunk": func([]jobs.Outcome) error { return jobs.Errorf(jobs.CodeDiskFull, "no room") },
		"ack=both": func(out []jobs.Outcome) error {
			out[0].Err = &jobs.Error{Code: jobs.CodeUnavailable, Msg: "on one disk", Written: true}
			return nil
		},
	} {
		s, _ := startTasks(t, func(f *fake) { f.tasks = firstChunkFails{f.tasks.(*taskQueue), new(atomic.Int64), fault} })
		lines := append(slices.Repeat([]string{`{"kind":"k","group":"a"}`}, 1100), `{"kind":"k","group":"b"}`)
		for i, reply := range s.streamLines(rand.New(rand.NewPCG(1, 0)), lines) {
			if isAccepted := reply.Error == nil; isAccepted != (i == len(lines)-1) {
				t.Fatalf("%s, line %d: %+v", name, i+1, reply)
			}
		}
	}
}

// heldSubmits counts the calls of Submit, and holds each until release is closed.
type heldSubmits struct {
	*taskQueue
	calls   *atomic.Int64
	release chan struct{}
}

func (k heldSubmits) Submit(ctx context.Context, orders []jobs.TaskSpec, ack jobs.Ack) ([]jobs.Outcome, error) {
	k.calls.Add(1)
	<-k.release
	return k.taskQueue.Submit(ctx, orders, ack)
}

func TestBatch_waitingChunksAreDroppedWhenTheClientIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks := heldSubmits{newTasks(t), new(atomic.Int64), make(chan struct{})}
		conn := bubble(t, (&fake{tasks: tasks, job: tasks.view}).server(t))()
		write := func(text string) {
			if _, err := io.WriteString(conn, text); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		writeLine := func(line string) { write(fmt.Sprintf("%x\r\n%s\n\r\n", len(line)+1, line)) }

		write("POST /v1/jobs/batch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n")
		writeLine("not JSON") // its reply is never read
		for range 3 {
			writeLine(`{"kind":"k","group":"g","data":"eA=="}`)
		}
		_ = conn.Close()
		synctest.Wait()
		close(tasks.release)
		synctest.Wait()
		if calls, holds := tasks.calls.Load(), tasks.held.Load(); calls != 1 || holds != 0 {
			t.Errorf("%d chunks were submitted and %d inputs are held, want 1 and 0", calls, holds)
		}
	})
}

func TestBatchJobs_refusalDoesNotSpreadInAGroup(t *testing.T) {
	const line = `{"kind":"k","group":"g"`
	replies := startNode(t).submitLines(line+`,"key":"a"}`, line+`,"key":"a","data":"eA=="}`, line+`,"priority":99}`, line+"}")
	if replies[1].Error == nil || replies[2].Error == nil || replies[3].Error != nil {
		t.Errorf("got %+v", replies)
	}
}

func TestRefusedGroups_containsEveryGroupBeyondItsLimit(t *testing.T) {
	var refused wire.RefusedGroups
	for i := range wire.MaxRefusedGroups {
		refused.Add(strconv.Itoa(i))
	}
	if refused.Check("0") == nil || refused.Check("new") != nil {
		t.Error("at the limit, the set is not exact")
	}
	refused.Add("one more")
	if refused.Check("new") == nil || refused.Check("") != nil {
		t.Error("beyond the limit, the set must contain all groups and no ungrouped line")
	}
}

// cutWriter breaks the connection after some bytes of the response.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *cutWriter) Write(p []byte) (int, error) {
	n, _ := w.ResponseWriter.Write(p[:min(len(p), w.left)])
	if w.left -= n; n < len(p) {
		_ = http.NewResponseController(w.ResponseWriter).Flush()
		return n, io.ErrClosedPipe
	}
	return n, nil
}

func TestClientBatch_resendKeepsTheOrderAndTheRefusals(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	s := startBare(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/jobs/batch" && requests.Add(1) <= 4 {
				w = &cutWriter{ResponseWriter: w, left: 8 << 10}
			}
			h.ServeHTTP(w, r)
		})
	})
	rng := rand.New(rand.NewPCG(1, 0))
	var batch []client.Submission
	var accepts []bool
	want, isRefused := map[string][]string{}, map[string]bool{}
	for i := range 500 {
		group := strconv.Itoa(rng.IntN(20))
		task := &client.Task{Kind: "k", Group: group, Name: fmt.Sprintf("%s/%d", group, i)}
		if i%50 == 10 {
			task.Priority = 99
			isRefused[group] = true
		}
		batch, accepts = append(batch, client.Submission{Task: task}), append(accepts, !isRefused[group])
		if !isRefused[group] {
			want[group] = append(want[group], task.Name)
		}
	}
	batch, accepts = append(batch, client.Submission{Task: &client.Task{Kind: "other", Group: "u", Unique: true}}), append(accepts, true)
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	for out, err := range c.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		if err != nil || (out.Err == nil) != accepts[out.Line-1] {
			t.Fatalf("got %+v, %v", out, err)
		}
	}
	if got := s.drainGroups(t, "k"); requests.Load() < 5 || !reflect.DeepEqual(got, want) {
		t.Errorf("after %d requests:\n got %v\nwant %v", requests.Load(), got, want)
	}
}

func TestClientBatch_failoverKeepsTheOrder(t *testing.T) {
	t.Parallel()
	c := &client.Client{}
	defer c.Close()
	startA, startB := pair(t, func(cfg *node.Config) { c.URLs = append(c.URLs, "http://"+cfg.Listen) })
	a, b := startA(), startB()
	awaitSync(t, a, b)
	const lines, groups = 300, 20
	nameOf := func(i int) string { return fmt.Sprintf("%d/%d", i%groups, i) }
	want := map[string][]string{}
	answered := make(chan struct{})
	batch := func(yield func(client.Submission) bool) {
		for i := range lines {
			if i == lines/2 { // with lines in flight
				select {
				case <-answered:
				case <-time.After(time.Minute):
				}
				a.stop()
			}
			group := strconv.Itoa(i % groups)
			task := &client.Task{Kind: "k", Group: group, Name: nameOf(i)}
			want[group] = append(want[group], task.Name)
			if !yield(client.Submission{Task: task}) {
				return
			}
		}
	}
	onlyAtA := map[string]bool{} // a node that is stopping acknowledges jobs without its peer
	for out, err := range c.Batch(t.Context(), batch, jobs.AckDefault) {
		if err != nil || out.Err != nil {
			t.Fatalf("got %+v, %v", out, err)
		}
		if out.Line == 1 {
			close(answered)
		}
		if out.Line <= lines/2 && !out.Durability.Both {
			onlyAtA[nameOf(int(out.Line-1))] = true
		}
	}
	got, count := map[string][]string{}, 0
	jobstest.Await(t, func() int {
		for group, names := range b.drainGroups(t, "k") {
			got[group] = append(got[group], names...)
			count += len(names)
			for _, name := range names {
				delete(onlyAtA, name)
			}
		}
		return count + len(onlyAtA)
	}, func(n int) bool { return n >= lines })
	for group := range want {
		want[group] = slices.DeleteFunc(want[group], func(name string) bool { return onlyAtA[name] })
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}
