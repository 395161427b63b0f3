//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// blobSizes includes sizes that are stored in the database and sizes that are stored as files.
var blobSizes = []int{0, 10, 4096, 4097, 40_000}

// inputOf and outputOf return the input and output of the job with the given numeric name. Their
// sizes vary.
func inputOf(name string) string { return sized("input of "+name+"\n", name, 1) }

func outputOf(name string) string { return sized("output of "+name+"\n", name, len(blobSizes)) }

func sized(line, name string, by int) string {
	number, err := strconv.Atoi(name)
	if err != nil {
		return "not the name of a job: " + name
	}
	size := blobSizes[number/by%len(blobSizes)]
	return strings.Repeat(line, size/len(line)+1)[:size]
}

// programLedger records what the node acknowledged to clients and workers of program jobs.
type programLedger struct {
	mu        sync.Mutex // guards the rest
	next      int
	pending   []string          // names of unacknowledged submissions
	acked     map[string]string // by ID: the name
	ids       []string
	completed map[string]bool // by ID: the output was acknowledged
	cancelled map[string]bool // by ID: the cancellation was acknowledged
	asked     map[string]bool // by ID: a cancellation was requested
	faults    []string
}

func (l *programLedger) fault(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.faults = append(l.faults, fmt.Sprintf(format, args...))
}

// ask sends a request and reports whether it got a response. A response that a killed node cannot
// explain is recorded as a fault.
func (l *programLedger) ask(ctx context.Context, n *harness.Node, method, path, body string, ok []int, headers ...string) (harness.Reply, bool) {
	r, err := n.Do(ctx, n.URL(path), method, strings.NewReader(body), headers...)
	if err != nil || r.Status == http.StatusServiceUnavailable {
		harness.Pause(2 * time.Millisecond) // the node is gone; do not spin
		return r, false
	}
	if !slices.Contains(ok, r.Status) {
		l.fault("%s %s: %v", method, path, r)
	}
	return r, r.Status == ok[0]
}

// submit submits a new job, or repeats a submission whose response was lost.
func (l *programLedger) submit(ctx context.Context, n *harness.Node) {
	l.mu.Lock()
	name := strconv.Itoa(l.next)
	if last := len(l.pending) - 1; last >= 0 {
		name, l.pending = l.pending[last], l.pending[:last]
	} else {
		l.next++
	}
	l.mu.Unlock()
	var w api.WorkID
	r, ok := l.ask(ctx, n, "PUT", "/enqueue?kind=x&retries=100&max_backoff=1s&name="+name, inputOf(name), []int{200},
		"Content-Type", "application/octet-stream", api.HeaderIdempotencyKey, name)
	ok = ok && json.Unmarshal(r.Body, &w) == nil
	l.mu.Lock()
	defer l.mu.Unlock()
	if !ok {
		l.pending = append(l.pending, name)
		return
	}
	if other, again := l.acked[w.ID]; again && other != name {
		l.faults = append(l.faults, fmt.Sprintf("jobs %s and %s have the same ID %s", name, other, w.ID))
	}
	l.acked[w.ID] = name
	l.ids = append(l.ids, w.ID)
}

// work acts as a worker. It usually uploads the output, but sometimes fails or abandons the job.
func (l *programLedger) work(ctx context.Context, n *harness.Node, rng *rand.Rand) {
	r, ok := l.ask(ctx, n, "POST", "/v1/work/x?lease=1s&wait=100ms&worker=w"+strconv.Itoa(rng.IntN(1000)), "", []int{200, 204})
	if !ok {
		return
	}
	name, id, lease := r.Header.Get("Workmanager-Name"), r.Header.Get(api.HeaderJob), "/v1/leases/"+r.Header.Get(api.HeaderLease)
	if string(r.Body) != inputOf(name) {
		l.fault("job %s has an input of %d bytes, want %d", name, len(r.Body), len(inputOf(name)))
	}
	// From its third attempt on a job succeeds, unless its lease expires on a busy machine.
	attempt, err := strconv.Atoi(r.Header.Get(api.HeaderAttempt))
	if err != nil {
		l.fault("job %s: attempt: %v", name, err)
	}
	switch fate := rng.IntN(20); {
	case fate == 0 && attempt < 3:
		l.ask(ctx, n, "DELETE", lease+"?reason=exit+1", "", []int{200, 410})
	case fate == 1 && attempt < 3:
	default:
		if _, ok := l.ask(ctx, n, "PUT", lease, outputOf(name), []int{200, 410}); ok {
			l.mu.Lock()
			l.completed[id] = true
			l.mu.Unlock()
		}
	}
}

// cancel cancels a random job.
func (l *programLedger) cancel(ctx context.Context, n *harness.Node, rng *rand.Rand) {
	l.mu.Lock()
	id := ""
	if len(l.ids) > 0 {
		id = l.ids[max(0, len(l.ids)-1-rng.IntN(20))] // a recent job, which may be running
		l.asked[id] = true
	}
	l.mu.Unlock()
	if id == "" {
		return
	}
	var j api.Job
	if r, ok := l.ask(ctx, n, "DELETE", "/v1/jobs/"+id, "", []int{200, 409}); ok && json.Unmarshal(r.Body, &j) == nil && j.State == "cancelled" {
		l.mu.Lock()
		l.cancelled[id] = true
		l.mu.Unlock()
	}
	harness.Pause(10 * time.Millisecond)
}

// load runs clients and workers until end is called.
func (l *programLedger) load(n *harness.Node, rng *rand.Rand) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for _, step := range []func(*rand.Rand){
		func(*rand.Rand) { l.submit(ctx, n) }, func(*rand.Rand) { l.submit(ctx, n) },
		func(rng *rand.Rand) { l.work(ctx, n, rng) }, func(rng *rand.Rand) { l.work(ctx, n, rng) },
		func(rng *rand.Rand) { l.cancel(ctx, n, rng) },
	} {
		own := rand.New(rand.NewPCG(rng.Uint64(), 0))
		wg.Go(func() {
			for ctx.Err() == nil && n.Running() {
				step(own)
			}
		})
	}
	return func() { cancel(); wg.Wait() }
}

// check compares an idle node's state with the acknowledgments, and returns the number of open
// jobs.
func (l *programLedger) check(t testing.TB, n *harness.Node) (open int) {
	t.Helper()
	got := map[string]api.Job{}
	var files []string
	for after := ""; ; {
		var page api.JobList
		harness.Decode(t, n.Must(http.StatusOK, "GET", "/v1/jobs?limit=1000&after="+url.QueryEscape(after), nil), &page)
		for _, j := range page.Jobs {
			got[j.ID] = j
			need, maxInDatabase := "", blobstore.SmallBytes
			switch j.State {
			case "completed":
				if need = outputOf(j.Name); j.Value != harness.Chain(need, 1) {
					t.Errorf("job %s has the value %s, want that of its output", j.Name, j.Value)
				}
			case "queued", "leased", "failed":
				need, maxInDatabase = inputOf(j.Name), blobstore.MediumBytes
			}
			if len(need) > maxInDatabase {
				files = append(files, harness.Chain(need, 1))
			}
			if j.State == "queued" || j.State == "leased" {
				open++
			}
		}
		if after = page.Cursor; !page.More {
			break
		}
	}
	slices.Sort(files)
	harness.Poll(t, 20*time.Second, "the folder has the files that jobs need, and no other", func() string {
		whole, partial := listBlobs(t, n.Dir)
		if slices.Sort(whole); len(partial) > 0 || !slices.Equal(whole, files) {
			return fmt.Sprintf("%d files and the parts %q, want %d", len(whole), partial, len(files))
		}
		return ""
	})
	for id, name := range l.acked {
		switch j, found := got[id]; {
		case !found || j.Name != name:
			t.Errorf("job %s was acknowledged as %s, and is %+v", name, id, j)
		case l.completed[id] && j.State != "completed":
			t.Errorf("job %s is %s, and its output was taken", name, j.State)
		case l.cancelled[id] && j.State != "cancelled", j.State == "cancelled" && !l.asked[id], j.State == "failed":
			t.Errorf("job %s is %s; asked to cancel it: %v, and told that it is: %v", name, j.State, l.asked[id], l.cancelled[id])
		}
	}
	for i, f := range l.faults {
		if i < 10 {
			t.Error(f)
		}
	}
	return open
}

// The node is killed repeatedly while program jobs are submitted, run and cancelled. After each
// start, every acknowledged job has its input or output and no orphaned file remains. In the end
// every output is correct.
//
// Guarantee: kills.
func TestProgramJobs_surviveKill9(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	rng := harness.Random(t)
	dir := t.TempDir()
	l := &programLedger{acked: map[string]string{}, completed: map[string]bool{}, cancelled: map[string]bool{}, asked: map[string]bool{}}
	for round := range harness.EnvInt(t, "WORKMANAGER_E2E_ROUNDS", tier.Repeats(4, 40)) {
		n := harness.StartNode(t, dir, nil, "--workers", "0")
		l.check(t, n)
		before := len(l.completed)
		end := l.load(n, rng)
		harness.Poll(t, 3*time.Minute, "some outputs are taken", func() string {
			l.mu.Lock()
			defer l.mu.Unlock()
			if len(l.completed) < before+20 && len(l.faults) == 0 {
				return fmt.Sprint(len(l.completed) - before)
			}
			return ""
		})
		harness.Pause(time.Duration(rng.IntN(100)) * time.Millisecond)
		n.Kill()
		end()
		if t.Failed() {
			t.Fatalf("round %d", round)
		}
	}

	n := harness.StartNode(t, dir, nil, "--workers", "0")
	for len(l.pending) > 0 { // resubmit as clients would; no duplicates may result
		l.submit(t.Context(), n)
	}
	harness.Poll(t, 3*time.Minute, "all jobs end", func() string {
		l.work(t.Context(), n, rng)
		if k := n.Status().Kinds[0]; k.Queued+k.Leased > 0 {
			return fmt.Sprintf("%+v: %s", k, n.Must(http.StatusOK, "GET", "/v1/jobs?state=queued&limit=1", nil).Body)
		}
		return ""
	})
	if open := l.check(t, n); open > 0 {
		t.Errorf("%d jobs are open, and the status says that none is", open)
	}
	for id := range l.completed {
		r := n.Must(http.StatusOK, "GET", "/v1/jobs/"+id+"/output", nil)
		if name := l.acked[id]; name != "" && string(r.Body) != outputOf(name) {
			t.Errorf("the output of job %s has %d bytes, want %d", name, len(r.Body), len(outputOf(name)))
		}
	}
	t.Logf("%d jobs acknowledged, %d outputs taken, %d cancelled", len(l.acked), len(l.completed), len(l.cancelled))
	n.Stop()
}
