package command

import (
	"strings"
	"syscall"
	"testing"
	"time"
)

// The program's parent dies at the signal, and its child outlasts every limit.
func TestTerminate_signalsOnceAndLiftsTheLimits(t *testing.T) {
	for _, isSentToAll := range []bool{false, true} {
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
			t.Errorf("sent to all: %v; stdout is %q, want the checkpoint", isSentToAll, got.Output.Bytes)
		}
	}
}
