package link

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/fileglob"
)

// Request is a Job with its local files and streams.
type Request struct {
	Job
	Files []File
	Stdin func(io.Writer) error // nil means no input

	// With IsStreamed, stdout goes only to CopyStdout. Otherwise up to MaxOutput bytes are kept, and an output too
	// large for memory goes to a file from Spill or in TempDir.
	CopyStdout, CopyStderr io.Writer
	IsStreamed             bool
	Spill                  func() (*os.File, error)
	MaxOutput              int64
	TempDir                string
	KeepFailedOutput       bool
	Log                    *command.Log // see command.Command
}

// Receiver stores the files that a job returns.
type Receiver interface {
	Save(f Returned, content io.Reader) error
}

// Returned describes a file or an empty directory that a job returns.
type Returned struct {
	Name      string // a clean, local path: Pattern.Into joined with a name that matches Pattern
	Pattern   fileglob.Pattern
	Info      fs.FileInfo
	HasFailed bool // the job has failed; see Job.ReturnsOnFailure
}

// ErrBusy means that a job did not start, because its slot was still in use.
var ErrBusy = errors.New("the slot on the host is busy")

// ErrIncomplete is wrapped by the failure of a job whose files were not all saved.
var ErrIncomplete = errors.New("the returned files are incomplete")

// LostError means that the link ended during a job.
type LostError struct {
	Reason error
	// HasStarted means that the host had reported the start of the program.
	HasStarted bool
	// HasSlept means that the link ended because this machine was asleep.
	HasSlept bool
}

func (l *LostError) Error() string { return l.Reason.Error() }
func (l *LostError) Unwrap() error { return l.Reason }

// maxReturnedFiles bounds the files of one job.
const maxReturnedFiles = 100_000

// Execute runs a job and saves the files that it returns. The results are those of
// exec.Executor.Execute, and Result.Changed lists the files that were left on the host. Other
// errors are ErrBusy, a *LostError and a *FaultError (the host could not serve the request).
func (h *Host) Execute(ctx context.Context, req Request) (*exec.Result, error) {
	if req.Log == nil {
		req.Log = new(command.Log)
	}
	stderr := (*tailBuffer)(&req.Log.Stderr)
	response := &responseReader{stdout: req.CopyStdout, stderr: stderr}
	if req.CopyStderr != nil {
		response.stderr = io.MultiWriter(stderr, req.CopyStderr)
	}

	result := &exec.Result{Start: time.Now()}
	err := h.exchange(ctx, &req, response, result)
	result.Stderr = stderr.bytes()

	switch o := response.outcome; {
	case ctx.Err() != nil && err != nil:
		err = context.Cause(ctx)
	case err != nil && response.err == nil && o != nil && o.Failure != "": // the job failed, and its files could not be stored
		err = exec.NewFailure(fmt.Sprintf("%s; %v", clipReason(o.Failure), err), result, ErrIncomplete)
	case errors.Is(err, command.ErrTooLarge):
		result.Duration = time.Since(result.Start) // the host has sent no outcome
		err = exec.NewFailure(err.Error(), result, err)
	case response.err != nil:
		// A stream can break while the link stays up, if the host cannot read a file that it has begun to return.
		if errors.Is(response.err, errProtocol) {
			h.Close(response.err)
		}
		select {
		case <-h.conn.ctx.Done():
			err = &LostError{HasSlept: h.conn.hasSlept(), Reason: h.reason(), HasStarted: response.hasStarted}
		case <-time.After(time.Second):
			err = &FaultError{"the response broke off: " + clipReason(response.err.Error())}
		}
	case err != nil:
	case o.IsBusy:
		err = ErrBusy
	case o.Fault != "":
		err = &FaultError{clipReason(o.Fault)}
	case o.Failure == "":
		return result, nil
	default:
		if err = exec.NewFailure(clipReason(o.Failure), result, nil); req.KeepFailedOutput {
			return result, err
		}
	}

	result.Close()
	return result, err
}

// exchange sends a request and reads its response. It sets response.err if the host or the link is
// to blame for its error.
func (h *Host) exchange(ctx context.Context, req *Request, response *responseReader, result *exec.Result) (err error) {
	req.HasFiles, req.HasStdin = len(req.Files) > 0, req.Stdin != nil
	var request io.Reader = bytes.NewReader(req.encodeJob())
	if req.HasFiles || req.HasStdin {
		u := startUpload(req.write)
		defer func() {
			if readErr := u.finish(); readErr != nil {
				response.err, err = nil, fmt.Errorf("read the input: %w", readErr)
			}
		}()
		request = u
	}

	body, err := h.post(ctx, routeRun, request)
	response.err = err
	if err != nil {
		return err
	}
	defer body.Close()

	response.body = bufio.NewReader(body)
	if req.IsStreamed {
		result.Output = command.BytesOutput(nil)
		err = command.DrainOutput(response, &req.Log.Stdout, jobs.MaxStderrBytes)
	} else {
		result.Output, err = command.ReadOutput(response, &req.Log.Stdout, req.Spill, req.TempDir, req.MaxOutput)
	}
	// Check response.err too, because ReadOutput treats io.ErrUnexpectedEOF as the end of the output.
	if err = cmp.Or(err, response.err); err != nil {
		return err
	}

	result.Exit = sanitizeExit(response.outcome.Exit, time.Since(result.Start))
	result.Start = time.Now().Add(-result.Duration) // by this machine's clock
	if !response.outcome.HasFiles {
		return nil
	}
	return req.receiveFiles(response)
}

// sanitizeExit clamps the untrusted values that a host reported. elapsed is the duration of the request.
func sanitizeExit(e exec.Exit, elapsed time.Duration) exec.Exit {
	claimed := e.Usage
	e.Usage = jobs.Usage{}
	if claimed.CPUSeconds >= 0 && claimed.CPUSeconds < math.MaxInt32 && claimed.MaxRSSBytes >= 0 {
		e.Usage = jobs.Usage{CPUSeconds: claimed.CPUSeconds, MaxRSSBytes: claimed.MaxRSSBytes}
	}
	e.Duration = min(max(e.Duration, 0), elapsed)
	e.Killed = clipNames(e.Killed)
	e.KilledInGroup = clipNames(e.KilledInGroup)
	e.Changed = clipNames(e.Changed)
	return e
}

func clipNames(names []string) []string {
	names = names[:min(len(names), maxNames)]
	for i, name := range names {
		names[i] = clipReason(name)
	}
	return names
}

func (req *Request) encodeJob() []byte {
	job := req.Job
	job.Receiver = nil
	return encodeMessage(job)
}

// write writes the body of the request.
func (req *Request) write(w io.Writer) error {
	_, err := w.Write(req.encodeJob())
	if err == nil && req.HasFiles {
		err = writeArchive(w, req.Files)
	}
	if err == nil && req.HasStdin {
		err = req.Stdin(w)
	}
	return err
}

// receiveFiles passes the archive at the end of a response to the Receiver.
func (req *Request) receiveFiles(response *responseReader) error {
	archive := tar.NewReader(response.body)
	for n := 0; ; n++ {
		header, err := archive.Next()
		switch {
		case err == io.EOF:
			// The tar reader also accepts an archive that is cut off between two files, so check that the response
			// itself has ended cleanly.
			if _, err = response.body.ReadByte(); err == io.EOF {
				return nil
			} else if err == nil {
				err = errProtocol
			}
		case err == tar.ErrHeader || err == tar.ErrFieldTooLong:
			err = fmt.Errorf("%w: %v", errProtocol, err)
		case err != nil:
		case n == maxReturnedFiles:
			return fmt.Errorf("more than %d files match --return; pack them into an archive", maxReturnedFiles)
		case !req.isValidReturnEntry(header):
			err = fmt.Errorf("%w: the host sent %.200q, which is not a regular file or directory that --return matches", errProtocol, header.Name)
		default:
			content := &errorReader{r: archive}
			err = req.Receiver.Save(req.describe(header, response.outcome), content)
			isLinkBroken := content.err != nil && content.err != io.EOF
			if err != nil && !isLinkBroken {
				return err
			}
		}

		response.err = err
		if err != nil {
			return err
		}
	}
}

// describe describes a file that isValidReturnEntry has accepted.
func (req *Request) describe(h *tar.Header, o *outcome) Returned {
	p := req.Return[slices.IndexFunc(req.Return, func(p fileglob.Pattern) bool { return p.Matches(h.Name) })]
	return Returned{Name: filepath.Join(p.Into, h.Name), Pattern: p, Info: h.FileInfo(), HasFailed: o.Failure != ""}
}

func (req *Request) isValidReturnEntry(h *tar.Header) bool {
	isFileOrDir := h.Typeflag == tar.TypeReg || h.Typeflag == tar.TypeDir
	return isFileOrDir && !req.ReturnsInPlace && filepath.IsLocal(h.Name) && filepath.Clean(h.Name) == h.Name &&
		slices.ContainsFunc(req.Return, func(p fileglob.Pattern) bool { return p.Matches(h.Name) })
}
