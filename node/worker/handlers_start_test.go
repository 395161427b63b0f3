package worker

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// submitOnce submits a job that must start at most once, and has one retry.
func submitOnce(t *testing.T, c *client.Client, task client.Task) jobs.ID {
	task.Name, task.Retries = onceName, 1
	return submit(t, c, task)
}

func TestHandlers_stopFailsAJobThatMustStartOnce(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	w := startHandlers(t, c, 1, Handlers{timing: quickTiming})
	g := newGate(t)
	id := submitOnce(t, c, g.job())
	g.awaitRuns(t, 1)
	w.stop()

	v := awaitJob(t, c, id, func(v jobs.View) bool { return !v.Leased })
	if len(v.Task.Tries) != 1 || v.Task.Tries[0].Error != errInterrupted.Error() {
		t.Errorf("the attempts are %+v, want one failure", v.Task.Tries)
	}
}

func TestHandlers_repeatedJobLearnsOfItsStart(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ perProcess, attempt int }{"in the same lease": {2, 1}, "in the next attempt": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startNode(t)
			startHandlers(t, c, test.perProcess, Handlers{PerProcess: test.perProcess})
			task := fakeJob("crash")
			task.MaxBackoff = time.Second
			got := awaitHandled(t, c, submitOnce(t, c, task))
			if got.output != "already started" || got.Task.Attempt != test.attempt {
				t.Errorf("got %q, %q in attempt %d", got.output, got.Err, got.Task.Attempt)
			}
		})
	}
}

func TestHandlers_jobThatIsCancelledBeforeItsStartDoesNotRun(t *testing.T) {
	t.Parallel()
	c := startNodeWithStoppedClock(t)
	g := newGate(t)
	id := submitOnce(t, c, g.job())

	late, _ := countRequests(t, c, false)
	transport := late.HTTP.Transport
	cancel := sync.OnceFunc(func() { _, _ = c.Cancel(t.Context(), id, false, jobs.AckDefault) }) // awaitJob shows a failure
	late.HTTP.Transport = roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/v1/leases" {
			cancel()
		}
		return transport.RoundTrip(r)
	})
	startHandlers(t, late, 1, Handlers{timing: quickTiming})

	awaitJob(t, c, id, hasEnded)
	pidOf(t, c, "pid") // the slot is free again
	if runs := g.runs(); len(runs) > 0 {
		t.Errorf("the job ran in %v", runs)
	}
}
