package command

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

func TestTerminate_forwardsTheSignalAndLiftsTheLimits(t *testing.T) { checkTerminate(t, false) }

func TestTerminate_doesNotRepeatASignalThatAllReceived(t *testing.T) {
	tier.Slow(t) // the signal must reach the supervisor within the delay
	checkTerminate(t, true)
}

// checkTerminate runs a program that dies at the signal, and whose child outlasts every limit.
func checkTerminate(t *testing.T, isSentToAll bool) {
	r := Runner{ChildWait: 50 * time.Millisecond}
	defer r.Close()
	c := script(t, `(trap 'sleep 0.5 && echo saved; exit' TERM; echo ready >&2; while :; do sleep 0.01; done); true`)
	c.CopyStderr = writerFunc(func(p []byte) {
		if !strings.Contains(string(p), "ready") {
			return
		}
		r.Terminate(200 * time.Millisecond)
		if isSentToAll {
			supervisor := r.conn.process.Process.Pid
			sendSignal(supervisor, syscall.SIGTERM)
			for _, p := range listDescendants(supervisor) {
				sendSignal(p.pid, syscall.SIGTERM)
			}
		}
	})
	if got := mustCapture(t, &r, c, testLimits); string(got.Output.Bytes) != "saved\n" {
		t.Errorf("stdout is %q, want the checkpoint", got.Output.Bytes)
	}
}
