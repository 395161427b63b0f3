package handler

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/web/api/handlerwire"
	"workmanager/web/client"
)

// slowToDie returns a process with a socket but no command. A kill does not end it.
func slowToDie(t *testing.T) *process {
	socket, err := openSocket()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		socket.closeWrite()
		socket.closePeer()
		socket.close()
	})
	return &process{
		socket: socket, writer: handlerwire.NewWriter(socket), grace: time.Second, kill: func(error) {},
		ended: make(chan struct{}), calls: map[int64]*call{},
	}
}

// jobWithInput returns a job whose input should have size bytes.
func jobWithInput(input string, size int64) *Job {
	return &Job{Leased: new(client.Leased), Input: io.NewSectionReader(strings.NewReader(input), 0, size)}
}

// The pool gives a process its next job when run returns.
func TestRun_answerAfterTheKillDoesNotFreeTheProcess(t *testing.T) {
	p := slowToDie(t)
	synctest.Test(t, func(t *testing.T) {
		p.ended = make(chan struct{}) // in the bubble
		defer close(p.ended)
		killed, returned := make(chan struct{}), make(chan struct{})
		p.kill = func(error) { close(killed) }
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		go func() {
			defer close(returned)
			p.run(ctx, jobWithInput("", 0), func() {})
		}()
		<-killed
		if err := p.handleFrame(handlerwire.Frame{Type: handlerwire.Fail, Seq: 1}, strings.NewReader("")); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if isClosed(returned) {
			t.Error("run has returned while the process is dying")
		}
	})
}

func TestRun_timeoutCountsFromTheLastBegin(t *testing.T) {
	const timeout, grace = 3 * time.Second, time.Second
	const interval = 2 * time.Second // before each frame
	const timedOut = "timed out after 3 s"
	type frames = []handlerwire.Type
	begin, wait := handlerwire.Begin, handlerwire.Wait
	for _, test := range []struct {
		name         string
		reportsBegin bool
		frames       frames
		killedAfter  time.Duration
		want         string
	}{
		{"a client that reports no begin", false, nil, timeout + grace, timedOut},
		{"a late begin", true, frames{begin}, interval + timeout + grace, timedOut},
		{"a second begin", true, frames{begin, wait, begin}, 3*interval + timeout + grace, timedOut},
		{"no begin", true, nil, timeout + grace, ErrBlocked.Error()},
		{"no second begin", true, frames{begin, wait}, 2*interval + timeout + grace, ErrBlocked.Error()},
	} {
		p := slowToDie(t)
		p.reportsBegin = test.reportsBegin
		synctest.Test(t, func(t *testing.T) {
			p.ended = make(chan struct{}) // in the bubble
			var killErr error
			p.kill = func(err error) {
				killErr = err
				p.writeMu.Lock()
				defer p.writeMu.Unlock()
				p.finishCalls(0)
				close(p.ended)
			}
			go func() {
				for _, frame := range test.frames {
					time.Sleep(interval)
					if err := p.handleFrame(handlerwire.Frame{Type: frame, Seq: 1}, nil); err != nil {
						t.Errorf("%s: %v", test.name, err)
					}
				}
			}()
			job := jobWithInput("", 0)
			job.Kind, job.Needs.Timeout = "mail", timeout
			start := time.Now()
			got := p.run(t.Context(), job, func() {})
			if took := time.Since(start); got.err.Error() != test.want || took != test.killedAfter {
				t.Errorf("%s: got %q after %s, want %q after %s", test.name, got.err, took, test.want, test.killedAfter)
			}
			if got.isUnstarted != (test.want != timedOut) {
				t.Errorf("%s: isUnstarted is %t", test.name, got.isUnstarted)
			}
			if !strings.Contains(killErr.Error(), "mail job ") {
				t.Errorf("%s: the reason for the kill lacks the kind: %v", test.name, killErr)
			}
			if err := p.handleFrame(handlerwire.Frame{Type: begin, Seq: 1}, nil); err != nil {
				t.Errorf("%s: a frame after the job's end: %v", test.name, err)
			}
		})
	}
}

func TestSendJob_nothingFollowsAnIncompleteFrame(t *testing.T) {
	p := slowToDie(t)
	truncated, next := p.register(jobWithInput("x", 10), nil), p.register(jobWithInput("", 0), nil)
	p.sendJob(truncated)
	p.sendJob(next)
	if !errors.Is(truncated.err, ErrLocal) || next.err != errUnread {
		t.Errorf("the jobs have the errors %v and %v, after %d bytes were sent", truncated.err, next.err, p.socket.written)
	}
}
