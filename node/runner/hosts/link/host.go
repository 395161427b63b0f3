package link

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// This file opens and closes a link.

// maxCPUs bounds the number of CPUs that a host may report.
const maxCPUs = 4096

// Host is the near (client) end of the link to another machine. Its methods are safe for concurrent use.
type Host struct {
	// Name is the name that the user gave, or that of a Slurm node.
	Name  string
	Slots int
	// GPUs has the value of CUDA_VISIBLE_DEVICES for each slot, if Config.GPUs is set.
	GPUs []string
	// IsShared means that the host sees the run's directory under the same path.
	IsShared bool
	// IsAllocation means that the host is a Slurm allocation, which is released while it is idle.
	IsAllocation bool
	// Deadline is when Slurm ends the host, not counting Extension. It is zero if there is no time limit.
	Deadline time.Time

	info    hostInfo
	shell   transport
	conn    *pipeConn
	client  *http.ClientConn
	stopped chan struct{} // closed when the command in h.shell has exited
	isSSH   bool          // the command in h.shell is ssh itself
	job     *slurmJob     // nil outside Slurm
	// hasCrashed means that the previous link to this machine ended with a crash or a hang.
	hasCrashed bool

	explainOnce sync.Once // sets endReason
	endReason   error
}

// The causes for Host.Close.
var (
	// ErrReleased means that an allocation is no longer useful. Another may replace it.
	ErrReleased = errors.New("the allocation was released")
	// ErrSetAside means that the run no longer uses a machine.
	ErrSetAside = errors.New("the host was set aside")
)

// connect starts the far end in the shell behind a transport. The link ends when ctx is done.
// After an error the transport is stopped.
func connect(ctx context.Context, shell transport, version string, onStep func(isSending bool)) (*Host, error) {
	b := &booter{shell: shell, out: bufio.NewReaderSize(shell, maxFrameBytes), version: version, onStep: onStep}
	cancelShellStop := context.AfterFunc(ctx, func() { shell.stop(false) })
	info, err := b.boot()
	cancelShellStop()
	if err != nil {
		shell.stop(isPermanent(err))
		if isPermanent(err) {
			return nil, err
		}
		return nil, explainLogin(shell, err)
	}

	info.CPUs = min(max(info.CPUs, 1), maxCPUs)
	h := &Host{info: info, shell: shell, conn: newPipeConn(ctx, b.out, shell), stopped: make(chan struct{})}
	if info.TimeLeft > 0 {
		h.Deadline = time.Now().Add(info.TimeLeft)
	}

	client := &http.Transport{
		Protocols: unencryptedHTTP2(), DisableCompression: true, HTTP2: &http.HTTP2Config{MaxReadFrameSize: maxFrameBytes, MaxReceiveBufferPerStream: 2 * streamWindow},
		DialContext: func(context.Context, string, string) (net.Conn, error) { return h.conn, nil },
	}
	h.client, err = client.NewClientConn(ctx, "http", "host:80")
	context.AfterFunc(h.conn.ctx, func() {
		defer close(h.stopped)
		shell.stop(context.Cause(h.conn.ctx) == errLinkTimeout)
	})
	if err != nil {
		return nil, h.closeAndWait(err)
	}

	context.AfterFunc(h.conn.ctx, func() { _ = h.client.Close() }) // ends the requests
	return h, nil
}

// explainLogin returns why a stopped transport did not reach a shell.
func explainLogin(shell transport, err error) error {
	if err != errClosed && len(shell.stderr()) == 0 {
		return err
	}
	reason := explainExit(shell)
	if strings.Contains(reason, "Host key verification failed") {
		reason += " Log in once with ssh to check the key."
	} else if !strings.Contains(reason, "Permission denied (") && !strings.Contains(reason, "authentication failures") {
		return errors.New(reason)
	}
	return &permanentError{deniedError(reason)} // repeated logins would lock the account, or repeat the same prompt
}

// deniedError means that ssh rejected the host's key, or that the host rejected the user.
type deniedError string

func (d deniedError) Error() string { return string(d) }

func explainExit(t transport) string {
	if message := lastMessage(t.stderr()); message != "" {
		return message
	}
	if t.exitCode() == 0 {
		return "the command ended before a shell answered; it must pass its stdin to sh"
	}
	return fmt.Sprintf("the command ended with exit code %d", t.exitCode())
}

// Close ends the link. The far end then stops its programs.
func (h *Host) Close(cause error) { h.conn.close(cause) }

func (h *Host) closeAndWait(cause error) error {
	h.Close(cause)
	<-h.stopped
	return cause
}

// IsClosed reports whether the link has ended.
func (h *Host) IsClosed() bool { return h.conn != nil && h.conn.ctx.Err() != nil }

// post sends a request and returns the body of the response.
func (h *Host) post(ctx context.Context, route string, body io.Reader) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://host"+route, body)
	if err != nil {
		return nil, err
	}
	response, err := h.client.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// upload is a request body that a goroutine writes.
type upload struct {
	*io.PipeReader
	done chan error
}

func startUpload(write func(io.Writer) error) *upload {
	r, w := io.Pipe()
	u := &upload{r, make(chan error, 1)}
	go func() {
		buffered := bufio.NewWriterSize(w, maxFrameBytes)
		err := write(buffered)
		if err == nil {
			err = buffered.Flush()
		}
		u.done <- err
		w.CloseWithError(err)
	}()
	return u
}

// finish stops the goroutine. It returns an error only if the goroutine could not read a local file.
func (u *upload) finish() error {
	_ = u.Close() // never fails
	if err := <-u.done; !errors.Is(err, io.ErrClosedPipe) {
		return err
	}
	return nil
}

// FaultError means that a host could not serve a request, because its disk is full for example.
type FaultError struct{ Reason string }

func (f *FaultError) Error() string { return f.Reason }

// maxReason bounds the length of an error text from a host.
const maxReason = 1000

func clipReason(text string) string { return text[:min(len(text), maxReason)] }

// call sends a request whose response is only an outcome.
func (h *Host) call(ctx context.Context, route string, request io.Reader) error {
	body, err := h.post(ctx, route, request)
	if err != nil {
		return err
	}
	defer body.Close()
	r := &responseReader{body: bufio.NewReader(body)}
	if n, err := r.Read(make([]byte, 1)); n > 0 || err != io.EOF {
		return cmp.Or(err, errProtocol)
	}
	if r.outcome.Fault != "" {
		return &FaultError{clipReason(r.outcome.Fault)}
	}
	return nil
}

// sharesDir reports whether the host shares the directory dir of this machine. It creates a file in dir and has
// the host look for it. If no file can be created and isTrusted is set (--shared-fs), a directory of that name on the
// host is enough.
func (h *Host) sharesDir(ctx context.Context, dir string, isTrusted bool) (bool, error) {
	p := probe{Path: filepath.Join(dir, ".workmanager-probe-"+rand.Text())}
	if err := os.WriteFile(p.Path, nil, 0o600); err == nil {
		defer os.Remove(p.Path)
	} else if p = (probe{Path: dir, IsDir: true}); !isTrusted {
		return false, nil
	}
	err := h.call(ctx, routeProbe, bytes.NewReader(encodeMessage(p)))
	if _, ok := errors.AsType[*FaultError](err); ok {
		return false, nil
	}
	return err == nil, err
}

// setUp sends the variables and files that all jobs share.
func (h *Host) setUp(ctx context.Context, s Setup, files []File) error {
	u := startUpload(func(w io.Writer) error {
		if _, err := w.Write(encodeMessage(s)); err != nil {
			return err
		}
		return writeArchive(w, files)
	})
	err := h.call(ctx, routeSetup, u)
	if readErr := u.finish(); readErr != nil {
		return &permanentError{readErr}
	}
	return err
}
