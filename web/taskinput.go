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

// tasks returns what keeps the jobs of kinds, or why there are none.
func (s *Server) tasks() (Tasks, error) {
	if s.cfg.Tasks == nil {
		return nil, jobs.Errorf(jobs.CodeUnavailable, "this node keeps no jobs of kinds")
	}
	return s.cfg.Tasks, nil
}

// input stores the data of a body while the body is read. It implements upload.Store.
// One goroutine at a time may use it, and must call end.
type input struct {
	ctx    context.Context //nolint:containedctx // of the one request
	tasks  Tasks
	body   *io.PipeWriter // nil before there is data
	stored chan struct{}  // closed once what follows is set
	held   jobs.Upload
	err    error
}

var errReplaced = errors.New("other data came behind it")

// Begin implements upload.Store.
func (in *input) Begin() {
	in.end(errReplaced)
	out, body := io.Pipe()
	in.body, in.stored, in.held, in.err = body, make(chan struct{}), nil, nil
	go func() {
		defer close(in.stored)
		defer func() {
			if p := recover(); p != nil {
				in.err = fmt.Errorf("store an input: panic: %v", p)
			}
			_ = out.CloseWithError(in.err) // it never fails; nil is io.ErrClosedPipe
		}()
		in.held, in.err = in.tasks.Receive(in.ctx, out)
	}()
}

// Write implements upload.Store.
func (in *input) Write(p []byte) (int, error) { return in.body.Write(p) }

// end returns what was stored, nil if no data came. With an error, for which the body is
// not whole, nothing of it stays.
func (in *input) end(broken error) (jobs.Upload, error) {
	if in.body == nil {
		return nil, broken
	}
	_ = in.body.CloseWithError(broken) // never fails
	<-in.stored
	in.body = nil
	if broken == nil {
		return in.held, in.err
	}
	if in.held != nil {
		in.held.Release()
	}
	return nil, broken
}

// receive stores the body of r, whatever its form, and returns the name of the file it
// came in. The upload is nil if there was no data.
func (s *Server) receive(w http.ResponseWriter, r *http.Request, f upload.Form) (jobs.Upload, string, error) {
	most := s.cfg.Limits.InputBytes
	b, err := s.openBody(w, r, f.MaxBody(most))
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
	in := &input{ctx: r.Context(), tasks: s.cfg.Tasks}
	data := upload.NewData(most)
	defer data.Release()
	_, _ = data.StoreIn(in, most) // no data has come
	if err = b.ReadData(f, data); err == nil {
		err = data.CheckInput()
	}
	held, err := in.end(err)
	warn(w, b.Warning(f))
	warnIgnored(w, r, data.Fields(), "")
	return held, data.FileName(), s.overInput(err)
}

// receiveBytes stores an input that is in memory, nil for an empty one.
func (s *Server) receiveBytes(ctx context.Context, b []byte) (jobs.Upload, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if most := s.cfg.Limits.InputBytes; int64(len(b)) > most {
		return nil, s.overInput(upload.TooLarge(""))
	}
	return s.cfg.Tasks.Receive(ctx, bytes.NewReader(b))
}

// overInput names the limit in the error of a body that is too large.
func (s *Server) overInput(err error) error {
	if jobs.CodeOf(err) != jobs.CodeTooLarge {
		return err
	}
	return upload.TooLarge("has more than %d bytes, which is the limit of one input or output at this node (--max-input-bytes)", s.cfg.Limits.InputBytes)
}
