package link

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/fileglob"
)

// This file has the requests and responses of a link.

// The routes of the far end. Bodies consist of frames, apart from tar archives and stdin.
const (
	routeProbe   = "/probe"   // request: probe; response: outcome
	routeSetup   = "/setup"   // request: Setup, archive; response: outcome
	routeRun     = "/run"     // request: Job, archive, stdin; response: output, outcome, archive
	routeSpawn   = "/spawn"   // request: arguments, stdin; response: output, outcome
	routeSuspend = "/suspend" // request: bool; response: outcome
)

// Job describes a program to the far end.
type Job struct {
	// Slot is the index of the slot on the host. The job waits while that slot is busy.
	Slot int
	// Path is looked up in the host's PATH unless it has a slash. Fallback, unless "", replaces a
	// Path that is not found.
	Path, Fallback string
	Args           []string
	Env            []string // added to the host's variables
	// Dir is created if necessary. It is absolute or relative to the login directory, and "" means
	// a private temporary directory with the files of the Setup.
	Dir string
	// MakeDirs has directories to create in a private directory.
	MakeDirs []string
	// Require has the absolute paths without which the job fails.
	Require []string
	// StdinFile, unless "", names a file on the host that is the program's stdin.
	StdinFile string

	Timeout, Grace             time.Duration // see command.Command and command.Limits
	WaitChildren, KeepChildren bool

	Return []fileglob.Pattern
	// Receiver gets the files that match Return. It is not sent to the far end.
	Receiver Receiver
	// ReturnsInPlace makes the far end check that files match Return, but send none, because Dir is the near end's own
	// directory.
	ReturnsInPlace bool
	// ReturnsOnFailure sends the matching files also if the program fails.
	ReturnsOnFailure bool
	// ReturnsSetup sends a matching file of the Setup if the program has changed it, so that the near end can fail the job.
	ReturnsSetup bool
	// Cleanup applies to a Dir that is not private. It removes from Dir the files that the job received and returned.
	Cleanup bool

	// Host.Execute sets these.
	HasFiles, HasStdin bool
}

// Setup is what all jobs on a host share.
type Setup struct {
	Env     []string
	Threads int // see exec.LimitThreads
	// WorkRoot is the parent of the private directories; "" means the host's temporary directory.
	WorkRoot string
	// Dir receives the files; see Job.Dir.
	Dir     string
	Cleanup bool // remove the files from Dir when the link ends
}

// probe is a request to test whether the host sees a file of the near end under the same name.
type probe struct {
	Path string
	// IsDir tests only that the directory exists, because the near end could not create a file.
	IsDir bool
}

// hostInfo describes a host. When the far end has started, it prints this value as JSON in its "ready" line.
type hostInfo struct {
	Version  string
	Hostname string
	CPUs     int
	Memory   int64 // 0 is unknown
	// TimeLeft is the remaining wall time of a Slurm allocation; 0 is unlimited.
	TimeLeft time.Duration
	// AllocatedCPUs is the value of SLURM_JOB_CPUS_PER_NODE, if the far end is inside an allocation.
	AllocatedCPUs string
}

// outcome is the last frame of a response.
type outcome struct {
	Fault  string // why the host could not serve the request
	IsBusy bool   // the slot did not become free in time, so the program was not started

	Failure string // why the program failed
	// Exit.Changed has the new or changed files in a private directory that are not returned.
	exec.Exit
	HasFiles bool // an archive follows
}

// A frame is a kind, a length and a payload.
const (
	frameMessage = iota // a value encoded with gob, which preserves strings that are not UTF-8
	frameStart          // the program is about to start
	frameStdout
	frameStderr
)

const (
	frameHeaderBytes = 5
	// maxRequestMessage has room for the largest command line, and maxResponseMessage for an outcome.
	maxRequestMessage  = 64 << 20
	maxResponseMessage = 1 << 20
)

var errProtocol = errors.New("invalid response")

func appendFrame(b []byte, kind byte, payload []byte) []byte {
	return append(binary.BigEndian.AppendUint32(append(b, kind), uint32(len(payload))), payload...)
}

// encodeMessage returns the frame of a value of one of this package's types.
func encodeMessage(v any) []byte {
	var b bytes.Buffer
	_ = gob.NewEncoder(&b).Encode(v) // the types are encodable
	return appendFrame(nil, frameMessage, b.Bytes())
}

func readFrameHeader(r io.Reader) (kind byte, length int64, err error) {
	var header [frameHeaderBytes]byte
	if _, err = io.ReadFull(r, header[:]); err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return header[0], int64(binary.BigEndian.Uint32(header[1:])), err
}

func decodeMessage(r io.Reader, length, limit int64, v any) error {
	if length > limit {
		return fmt.Errorf("%w: a message of %d bytes", errProtocol, length)
	}
	payload := make([]byte, length)
	if _, err := io.ReadFull(r, payload); err != nil {
		return err
	}
	if err := gob.NewDecoder(bytes.NewReader(payload)).Decode(v); err != nil {
		return fmt.Errorf("%w: %v", errProtocol, err)
	}
	return nil
}

// readRequest decodes the first frame of a request body.
func readRequest(body io.Reader, v any) error {
	_, length, err := readFrameHeader(body)
	if err != nil {
		return err
	}
	return decodeMessage(body, length, maxRequestMessage, v)
}

// responseWriter writes the frames of a response. Its streams are safe for concurrent use. Write
// errors are dropped: they mean that the request is cancelled, which its context reports.
type responseWriter struct {
	mu sync.Mutex
	w  http.ResponseWriter
}

func (r *responseWriter) send(kind byte, payload []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, _ = r.w.Write(appendFrame(make([]byte, 0, frameHeaderBytes+len(payload)), kind, payload))
	_ = http.NewResponseController(r.w).Flush()
}

// stream returns a writer whose bytes become frames of the given kind.
func (r *responseWriter) stream(kind byte) io.Writer {
	return writerFunc(func(p []byte) (int, error) {
		r.send(kind, p)
		return len(p), nil
	})
}

// end writes the outcome, after the streams have ended.
func (r *responseWriter) end(o outcome) { _, _ = r.w.Write(encodeMessage(o)) }

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// responseReader reads the stdout in a response, and handles the other frames on the way. It
// returns io.EOF at the outcome.
type responseReader struct {
	body           *bufio.Reader
	stdout, stderr io.Writer // receive copies of the streams; may be nil

	unread     int64 // unread bytes of the current stdout frame
	hasStarted bool
	outcome    *outcome
	err        error // the response is broken
}

func (r *responseReader) Read(p []byte) (n int, _ error) {
	for r.unread == 0 && r.err == nil {
		if r.outcome != nil {
			return 0, io.EOF
		}
		r.err = r.nextFrame()
	}
	if r.err != nil {
		return 0, r.err
	}
	n, r.err = r.body.Read(p[:min(int64(len(p)), r.unread)])
	r.unread -= int64(n)
	if r.err == io.EOF {
		r.err = io.ErrUnexpectedEOF
	}
	if r.stdout != nil && n > 0 {
		_, _ = r.stdout.Write(p[:n]) // see command.Command.CopyStdout
	}
	return n, r.err
}

func (r *responseReader) nextFrame() error {
	kind, length, err := readFrameHeader(r.body)
	switch {
	case err != nil:
	case kind == frameStart && length == 0:
		r.hasStarted = true
	case kind == frameStdout:
		r.unread = length
	case kind == frameStderr:
		_, err = io.CopyN(writerFunc(r.copyStderr), r.body, length)
	case kind == frameMessage:
		r.outcome = new(outcome)
		err = decodeMessage(r.body, length, maxResponseMessage, r.outcome)
	default:
		err = fmt.Errorf("%w: a frame of kind %d", errProtocol, kind)
	}
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (r *responseReader) copyStderr(p []byte) (int, error) {
	if r.stderr != nil {
		_, _ = r.stderr.Write(p) // see command.Command.CopyStderr
	}
	return len(p), nil
}

// tailBuffer keeps the last jobs.MaxStderrBytes of a stream. It is safe for concurrent use.
type tailBuffer command.Tail

func (t *tailBuffer) Write(p []byte) (int, error) {
	(*command.Tail)(t).Append(p, jobs.MaxStderrBytes)
	return len(p), nil
}

func (t *tailBuffer) bytes() []byte { return (*command.Tail)(t).Last(jobs.MaxStderrBytes) }
