package link

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"workmanager/node/internal/exec"
	"workmanager/node/internal/exec/slotdir"
)

// This file is the far end of a link: the server on the host, whose client (the near end) is the run.

// The first arguments with which bootScript, the shell script sent to the host, starts this binary.
const (
	// checkArgument prints the hash of the binary.
	checkArgument = "check-link"
	// serveArgument is followed by the marker (the prefix of the "ready" line), the directory of cached
	// binaries and a temporary directory to remove. One of the directories is "".
	serveArgument = "serve-link"
)

// Serve runs the far end of a link if this process was started as one, and then does not return.
func Serve(version string) {
	switch args := os.Args[1:]; {
	case len(args) == 1 && args[0] == checkArgument:
		self, _ := selfPath() // after an error, hashFile fails
		hash, err := hashFile(self)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(hash)
	case len(args) == 4 && args[0] == serveArgument:
		serveStdio(version, args[1], args[2], args[3])
	default:
		return
	}
	os.Exit(0)
}

func serveStdio(version, marker, cacheDir, tempDir string) {
	// Leave the run's process group, so that this process can still clean up if that group is killed. The call fails for
	// a session leader, which already has its own group.
	_ = syscall.Setpgid(0, 0)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	endSignals := []os.Signal{syscall.SIGHUP}
	if !isSlurmStep() { // in a Slurm step, drain handles SIGTERM
		endSignals = append(endSignals, syscall.SIGTERM)
	}
	ctx, stop := signal.NotifyContext(context.Background(), endSignals...)
	defer stop()

	switch {
	case tempDir == "":
		go pruneCache(cacheDir)
	case runtime.GOOS == "linux": // the file is no longer needed: copies of this process start from /proc/self/exe
		_ = os.RemoveAll(tempDir) // an error cannot be handled here
	default:
		defer os.RemoveAll(tempDir)
	}

	host := describeHost(ctx, version)
	step := watchStep(ctx, host.TimeLeft)
	info, _ := json.Marshal(host) // the type is encodable
	fmt.Printf("%s ready %s\n", marker, info)
	serve(newPipeConn(ctx, bufio.NewReaderSize(os.Stdin, maxFrameBytes), os.Stdout), step)
}

// cacheAge is how long a host keeps a binary that is not used.
const cacheAge = 30 * 24 * time.Hour

// pruneCache marks this binary as used, and removes those that were not used for cacheAge.
func pruneCache(dir string) {
	_ = os.Chtimes(filepath.Dir(os.Args[0]), time.Time{}, time.Now()) // at worst the binary is sent again
	entries, _ := os.ReadDir(dir)                                     // the next link tries again
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > cacheAge {
			_ = os.RemoveAll(filepath.Join(dir, e.Name())) // after an error, the next link tries again
		}
	}
}

// server is the far end of a link.
type server struct {
	conn     *pipeConn
	executor exec.Executor
	step     *slurmStep // predicts when Slurm ends this process; nil outside Slurm

	running sync.RWMutex // each program has a read lock; see drain

	// handleSetup sets these before any job arrives.
	setup     Setup
	env       []string
	files     []entry // the files that all jobs share
	dir       string  // this link's own work directory
	removeDir func()

	mu       sync.Mutex // guards the rest
	slots    map[int]*serverSlot
	isClosed bool
	requests sync.WaitGroup
}

const (
	// maxFrameBytes is the size of an HTTP/2 frame, and so of the buffer of each upload.
	maxFrameBytes = 64 << 10
	// A stream has a smaller window than the connection, so that a stalled stream blocks no other.
	streamWindow, connWindow = 1 << 20, 4<<20 - 1
)

// serve answers requests until conn ends, and then stops all programs and deletes their files.
func serve(conn *pipeConn, step *slurmStep) {
	s := &server{conn: conn, slots: map[int]*serverSlot{}, step: step}
	if step != nil {
		defer context.AfterFunc(step.terminated, s.drain)()
	}

	httpServer := &http.Server{
		Handler: s, Protocols: unencryptedHTTP2(), ErrorLog: log.New(io.Discard, "", 0), // the near end reports a broken link
		BaseContext: func(net.Listener) context.Context { return conn.ctx },
		HTTP2:       &http.HTTP2Config{MaxConcurrentStreams: 1 << 20, MaxReadFrameSize: maxFrameBytes, MaxReceiveBufferPerStream: streamWindow, MaxReceiveBufferPerConnection: connWindow},
	}
	_ = httpServer.Serve(&connListener{conn: conn}) // returns when conn ends

	s.mu.Lock()
	s.isClosed = true
	s.mu.Unlock()

	// If the link ended during a suspension, end the programs without resuming them. They were stopped for an unknown
	// time, so another attempt of their jobs may be running.
	if conn.isTimeoutDisabled.Load() {
		s.executor.Close()
	}
	s.executor.Resume()

	finished := make(chan struct{})
	go func() {
		s.requests.Wait()
		close(finished)
	}()
	select {
	case <-finished:
	case <-time.After(exitTimeout - time.Second): // a handler is blocked on a pipe that nobody reads
	}
	s.executor.Close()

	if s.setup.Cleanup && s.setup.Dir != "" {
		removeFiles(s.setup.Dir, s.files)
	}
	if s.removeDir != nil {
		slotdir.Walk(s.dir, func(string) {}) // makes the directories writable
		s.removeDir()
	}
}

// drain handles Slurm's SIGTERM. It starts no further program, and ends the link when the running ones have
// ended or Slurm has killed them. Until then the near end does not restart their jobs, and can still stop them.
func (s *server) drain() {
	s.executor.Terminate(shutdownDelay)
	s.running.Lock()
	defer s.running.Unlock()
	s.conn.close(errClosed)
}

// runProgram is Executor.Execute, except that it starts nothing during a drain.
func (s *server) runProgram(ctx context.Context, spec exec.Spec) (*exec.Result, error) {
	s.running.RLock()
	defer s.running.RUnlock()
	if err := ctx.Err(); err != nil {
		return new(exec.Result), err
	}
	return s.executor.Execute(ctx, spec)
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	if s.isClosed {
		s.mu.Unlock()
		panic(http.ErrAbortHandler)
	}
	s.requests.Add(1)
	s.mu.Unlock()
	defer s.requests.Done()
	defer context.AfterFunc(r.Context(), func() { _ = r.Body.Close() })() // ends a blocked read

	body, out := bufio.NewReader(r.Body), &responseWriter{w: w}
	var err error
	switch r.URL.Path {
	case routeRun:
		if err = s.handleRun(r.Context(), body, out); err == nil {
			return
		}
	case routeSpawn:
		if err = handleSpawn(r.Context(), body, out); err == nil {
			return
		}
	case routeSetup:
		err = s.handleSetup(body)
	case routeProbe:
		err = handleProbe(body)
	case routeSuspend:
		err = s.handleSuspend(body)
	default:
		err = errors.New("unknown request")
	}
	switch {
	case r.Context().Err() != nil:
		panic(http.ErrAbortHandler)
	case err != nil:
		out.end(outcome{Fault: err.Error()})
	default:
		out.end(outcome{})
	}
}

// handleProbe tests whether the host shares a file system with the near end, which has named a path there.
func handleProbe(body io.Reader) error {
	var p probe
	if err := readRequest(body, &p); err != nil {
		return err
	}
	if !p.IsDir {
		return os.Remove(p.Path) // so that the file is gone even if the run is killed now
	}
	_, err := os.ReadDir(p.Path)
	return err
}

func (s *server) handleSetup(body io.Reader) (err error) {
	if err := readRequest(body, &s.setup); err != nil {
		return err
	}
	s.env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") }), s.setup.Env...)
	s.env = exec.LimitThreads(s.env, s.setup.Threads)
	s.watchLink()
	if s.dir, s.removeDir, err = makeWorkDir(s.setup.WorkRoot); err != nil {
		return err
	}
	if s.setup.Dir == "" {
		s.files, err = extract(body, s.setupDir(), true)
	} else {
		s.files, err = extract(body, s.setup.Dir, false)
	}
	return err
}

// setupDir returns the directory with the files that all jobs share, if the near end chose no Setup.Dir.
func (s *server) setupDir() string { return filepath.Join(s.dir, "setup") }

func (s *server) handleSuspend(body io.Reader) error {
	var isSuspended bool
	if err := readRequest(body, &isSuspended); err != nil {
		return err
	}
	s.conn.isTimeoutDisabled.Store(isSuspended) // a suspended near end sends nothing, but is not dead
	if isSuspended {
		s.executor.Suspend()
	} else {
		s.executor.Resume()
	}
	return nil
}
