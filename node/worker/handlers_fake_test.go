package worker

import (
	"bytes"
	"fmt"
	"io"
	"os"
	osexec "os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"workmanager/web/api/handlerwire"
)

// fakeArgument makes the test binary a handler process of the kinds a and b. A job's first argument says what
// the handler does.
const fakeArgument = "fake-handler"

// reportsBeginArgument, after fakeArgument, makes the process promise begin frames. It sends none.
const reportsBeginArgument = "reports-begin"

// onceName is the name of a job for which the process sends a start frame. Only one such job may run at a time.
const onceName = "once"

type fakeHandler struct {
	socket    *os.File
	cancelled chan struct{}
	started   chan handlerwire.Frame

	mu   sync.Mutex // guards the rest
	leak []byte
}

func runFakeHandler() {
	syscall.CloseOnExec(3)
	h := &fakeHandler{socket: os.NewFile(3, "worker"), cancelled: make(chan struct{}, 10), started: make(chan handlerwire.Frame, 1)}
	fmt.Println("starting")
	isReporting := slices.Contains(os.Args, reportsBeginArgument)
	h.send(handlerwire.Frame{Type: handlerwire.Hello, Protocol: 1, Kinds: []string{"a", "b"}, Concurrency: 4, ReportsBegin: isReporting}, nil)
	for in := handlerwire.NewReader(h.socket); ; {
		f, err := in.Next()
		if err != nil {
			return
		}
		if f.Type == handlerwire.Cancel {
			h.cancelled <- struct{}{}
			continue
		}
		if f.Type == handlerwire.Started {
			h.started <- f
			continue
		}
		if f.Args[0] == "deaf" {
			time.Sleep(time.Hour)
		}
		input, _ := io.ReadAll(in)
		go h.handle(f, input)
	}
}

func (h *fakeHandler) send(f handlerwire.Frame, body []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f.Bytes = int64(len(body))
	_ = handlerwire.NewWriter(h.socket).Write(f, bytes.NewReader(body)) // the worker may have gone
}

func (h *fakeHandler) handle(job handlerwire.Frame, input []byte) {
	reply := handlerwire.Frame{Type: handlerwire.Done, Seq: job.Seq}
	body := fmt.Append(nil, os.Getpid())
	arg := string(job.Args[len(job.Args)-1])
	if job.Name == onceName && job.OffersStart {
		h.send(handlerwire.Frame{Type: handlerwire.Start, Seq: job.Seq}, nil)
		if (<-h.started).AlreadyStarted {
			h.send(reply, []byte("already started"))
			return
		}
	}

	switch job.Args[0] {
	case "echo":
		fmt.Println("out", job.Kind, job.Name, job.Attempt)
		fmt.Fprint(os.Stderr, "err")
		reply.MediaType, body = arg, input
	case "env":
		body = []byte(os.Getenv(arg))
	case "exists":
		_, err := os.Stat(arg)
		body = fmt.Append(nil, err == nil)
	case "raw":
		fmt.Fprint(h.socket, strings.ReplaceAll(arg, "SEQ", fmt.Sprint(job.Seq)))
		if string(input) == "exit" {
			os.Exit(0)
		}
		return
	case "crash":
		fmt.Println("last words")
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		return
	case "crash-once": // unless a file exists, which it creates
		if os.Mkdir(arg, 0o700) == nil {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			return
		}
	case "hang":
		return
	case "obey":
		<-h.cancelled
	case "await": // runs until a file exists, and appends a line to FILE.runs
		runs, _ := os.OpenFile(arg+".runs", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		fmt.Fprintln(runs, os.Getpid())
		fmt.Println("waiting")
		h.send(handlerwire.Frame{Type: handlerwire.Progress, Seq: job.Seq, Done: 0.25}, nil)
		for _, err := os.Stat(arg); err != nil; _, err = os.Stat(arg) {
			time.Sleep(time.Millisecond)
		}
		fmt.Println("done")
	case "daemon":
		child := osexec.Command("sleep", "600")
		child.SysProcAttr = &syscall.SysProcAttr{Setsid: runtime.GOOS == "linux"}
		_ = child.Start()
		body = fmt.Append(nil, child.Process.Pid)
	case "leak":
		h.mu.Lock()
		h.leak = bytes.Repeat([]byte{1}, 200<<20)
		h.mu.Unlock()
	}
	h.send(reply, body)
}
