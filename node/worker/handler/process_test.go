package handler

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/web/client"
	"workmanager/web/handlerwire"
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

func TestSendJob_nothingFollowsAnIncompleteFrame(t *testing.T) {
	p := slowToDie(t)
	truncated, next := p.register(jobWithInput("x", 10)), p.register(jobWithInput("", 0))
	p.sendJob(truncated)
	p.sendJob(next)
	if !errors.Is(truncated.err, ErrLocal) || next.err != errUnread {
		t.Errorf("the jobs have the errors %v and %v, after %d bytes were sent", truncated.err, next.err, p.socket.written)
	}
}
