//go:build linux

package stops

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest"
)

// The orders that end an execution. With fail, a child of the job dies of SIGTERM; the others become its output.
const (
	whole = "whole"
	half  = "half"
	fail  = "fail"
)

// inStep is the name of a job whose handler runs it as a step.
const inStep = "step"

// An execution is one call of a job's code. The code connects to the test and sends the job's name. It sends "told"
// when its worker tells it to stop, and runs on until it is killed or reads an order.
type execution struct {
	name   string
	conn   net.Conn
	isTold atomic.Bool
}

// isRunning is exact, since a write to a Unix socket fails as soon as the other end is closed. Jobs ignore empty lines.
func (e *execution) isRunning() bool {
	_, err := io.WriteString(e.conn, "\n")
	return err == nil
}

// end sends an order, unless the execution has already ended.
func (e *execution) end(order string) {
	_, _ = io.WriteString(e.conn, order+"\n")
}

// A recorder accepts the connections of executions. It fails the test if a job runs twice at once, or if more
// jobs run than a worker has slots.
type recorder struct {
	t    *testing.T
	path string // of the socket

	mu         sync.Mutex // guards executions
	executions []*execution
}

func newRecorder(t *testing.T) *recorder {
	dir := jobstest.Must(os.MkdirTemp("", "stops")) // t.TempDir is too long for a socket
	r := &recorder{t: t, path: filepath.Join(dir, "socket")}
	listener := jobstest.Must(net.Listen("unix", r.path))

	var readers sync.WaitGroup
	readers.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			readers.Go(func() { r.read(conn) })
		}
	})

	t.Cleanup(func() {
		_ = listener.Close() // it is open
		for _, e := range r.all() {
			_ = e.conn.Close() // ends an execution that has outlived its worker
		}
		readers.Wait()
		jobstest.Check(t, os.RemoveAll(dir))
	})
	return r
}

func (r *recorder) read(conn net.Conn) {
	lines := bufio.NewScanner(conn)
	if !lines.Scan() {
		_ = conn.Close() // the execution was killed before it began
		return
	}

	e := &execution{name: lines.Text(), conn: conn}
	if err := r.add(e); err != nil {
		r.t.Error(err)
	}
	for lines.Scan() {
		e.isTold.Store(true)
	}
}

func (r *recorder) add(started *execution) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	var running []string
	for _, e := range r.executions {
		if e.isRunning() {
			running = append(running, e.name)
		}
	}
	r.executions = append(r.executions, started)

	if slices.Contains(running, started.name) || len(running) >= slots {
		return fmt.Errorf("job %s has started while %v run in %d slots", started.name, running, slots)
	}
	return nil
}

func (r *recorder) all() []*execution {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.executions)
}

// of returns the executions of a job, oldest first.
func (r *recorder) of(name string) []*execution {
	return slices.DeleteFunc(r.all(), func(e *execution) bool { return e.name != name })
}
