package web

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/upload"
)

// tasks returns Config.Tasks, the service for program jobs, or an error if unset.
func (s *Server) tasks() (Tasks, error) {
	if s.cfg.Tasks == nil {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "this node does not support program jobs")
	}
	return s.cfg.Tasks, nil
}

// serveTasks is serve for a handler that needs Config.Tasks.
func (s *Server) serveTasks(h func(http.ResponseWriter, *http.Request, Tasks) error) http.Handler {
	return s.serve(func(w http.ResponseWriter, r *http.Request) error {
		tasks, err := s.tasks()
		if err != nil {
			return err
		}
		return h(w, r, tasks)
	})
}

// inputWriter implements upload.Store by passing decoded data to Tasks.Receive: small data at the end,
// and larger data through a pipe. An inputWriter is not safe for concurrent use, and the caller must
// call finish.
type inputWriter struct {
	ctx      context.Context //nolint:containedctx // scoped to one request
	tasks    Tasks
	hasBegun bool
	head     []byte         // the data, until it exceeds maxHeadBytes
	body     *io.PipeWriter // nil until then
	stored   chan struct{}  // closed once blob and err are set
	blob     jobs.Upload
	err      error
}

// maxHeadBytes is the size up to which data is worth no goroutine.
const maxHeadBytes = 4 << 10

var errReplaced = errors.New("replaced by a later data field")

func (in *inputWriter) Begin() {
	in.finish(errReplaced)
	*in = inputWriter{ctx: in.ctx, tasks: in.tasks, hasBegun: true}
}

func (in *inputWriter) Write(p []byte) (int, error) {
	if in.body == nil && len(in.head)+len(p) <= maxHeadBytes {
		in.head = append(in.head, p...)
		return len(p), nil
	}
	if in.body == nil {
		in.startPipe()
	}
	return in.body.Write(p)
}

func (in *inputWriter) startPipe() {
	out, body := io.Pipe()
	in.body, in.stored = body, make(chan struct{})
	go func() {
		defer close(in.stored)
		defer func() {
			if p := recover(); p != nil {
				in.err = fmt.Errorf("store an input: panic: %v", p)
			}
			_ = out.CloseWithError(in.err) // never fails; with nil, writes get io.ErrClosedPipe
		}()
		in.blob, in.err = in.tasks.Receive(in.ctx, io.MultiReader(bytes.NewReader(in.head), out))
	}()
}

// finish returns the stored blob, or nil if there was no data. If readErr is not nil, the body
// is incomplete: finish discards the blob and returns readErr.
func (in *inputWriter) finish(readErr error) (jobs.Upload, error) {
	if !in.hasBegun {
		return nil, readErr
	}
	in.hasBegun = false
	switch {
	case in.body != nil:
		_ = in.body.CloseWithError(readErr) // never fails
		<-in.stored
	case readErr == nil:
		in.blob, in.err = in.tasks.Receive(in.ctx, bytes.NewReader(in.head))
	}
	if readErr == nil {
		return in.blob, in.err
	}
	if in.blob != nil {
		in.blob.Release()
	}
	return nil, readErr
}

// receive decodes and stores r's body as a job's input, and also returns the file name from a
// multipart form. The upload is nil if there was no data.
func (s *Server) receive(w http.ResponseWriter, r *http.Request, f upload.Form) (jobs.Upload, string, error) {
	limit := s.cfg.Limits.InputBytes
	b, err := s.openBody(w, r, f.MaxBody(limit))
	if err != nil {
		return nil, "", s.overInput(err)
	}
	defer b.Close()
	if r.ContentLength == 0 {
		return nil, "", nil
	}
	if f.Raw() {
		held, err := s.cfg.Tasks.Receive(r.Context(), b)
		warn(w, b.Warning(f))
		return held, "", s.overInput(err)
	}
	in := &inputWriter{ctx: r.Context(), tasks: s.cfg.Tasks}
	data := upload.NewData(limit)
	defer data.Release()
	_, _ = data.StoreIn(in, limit) // cannot fail before any data is read
	if err = b.ReadData(f, data); err == nil {
		err = data.CheckInput()
	}
	held, err := in.finish(err)
	warn(w, b.Warning(f))
	warnIgnored(w, r, data.Fields(), "")
	return held, data.FileName(), s.overInput(err)
}

// receiveBytes stores an input from memory. The upload is nil if b is empty.
func (s *Server) receiveBytes(ctx context.Context, b []byte) (jobs.Upload, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if limit := s.cfg.Limits.InputBytes; int64(len(b)) > limit {
		return nil, s.overInput(upload.TooLarge(""))
	}
	return s.cfg.Tasks.Receive(ctx, bytes.NewReader(b))
}

// overInput replaces a too-large error with a message that names --max-input-bytes.
func (s *Server) overInput(err error) error {
	if jobs.CodeOf(err) != jobs.CodeTooLarge {
		return err
	}
	return upload.TooLarge("has more than %d bytes, this node's limit per input or output (--max-input-bytes)", s.cfg.Limits.InputBytes)
}
