package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// inputWriter implements upload.Store by passing decoded data to Tasks.Receive. Small data is buffered and
// passed on by the method finish; larger data is streamed through a pipe. An inputWriter is not safe for concurrent
// use, and the caller must call finish.
type inputWriter struct {
	ctx      context.Context //nolint:containedctx // scoped to one request
	tasks    Tasks
	hasBegun bool
	head     []byte         // the data, until it exceeds maxHeadBytes
	body     *io.PipeWriter // nil until the data exceeds maxHeadBytes
	stored   chan struct{}  // closed once blob and err are set
	blob     jobs.Upload
	err      error
}

// maxHeadBytes is the size up to which data is buffered, to avoid starting a goroutine.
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
func (s *submitServer) receive(w http.ResponseWriter, r *http.Request, f upload.Form) (jobs.Upload, string, error) {
	limit := s.limits.InputBytes
	b, err := s.transport.openBody(w, r, f.MaxBody(limit))
	if err != nil {
		return nil, "", explainInputLimit(err, limit)
	}
	defer b.Close()
	if r.ContentLength == 0 {
		return nil, "", nil
	}
	if f.Raw() {
		held, err := s.tasks.Receive(r.Context(), b)
		warn(w, b.Warning(f))
		return held, "", explainInputLimit(err, limit)
	}
	in := &inputWriter{ctx: r.Context(), tasks: s.tasks}
	data := upload.NewData(limit)
	defer data.Release()
	_, _ = data.StoreIn(in, limit) // cannot fail before any data is read
	if err = b.ReadData(f, data); err == nil {
		err = cmp.Or(data.CheckInput(), checkNoFieldIsIgnored(r, data.Fields()))
	}
	held, err := in.finish(err)
	warn(w, b.Warning(f))
	return held, data.FileName(), explainInputLimit(err, limit)
}

// checkNoFieldIsIgnored returns an error for each field of a program job's body that would have no effect.
func checkNoFieldIsIgnored(r *http.Request, fields []upload.Field) error {
	var wrong problems
	parameters, others := ignoredFields(r, fields, "")
	for _, name := range parameters {
		wrong.add(jobs.Invalid("body", name, "value_error.extra", "would be ignored; parameters go in the query"))
	}
	for _, name := range others {
		wrong.add(jobs.Invalid("body", jobs.Clip(name), "value_error.extra", "would be ignored; only the field data is used"))
	}
	return wrong.err()
}

// receiveBytes stores an input from memory. The upload is nil if b is empty.
func (s *submitServer) receiveBytes(ctx context.Context, b []byte) (jobs.Upload, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if limit := s.limits.InputBytes; int64(len(b)) > limit {
		return nil, explainInputLimit(upload.TooLarge(""), limit)
	}
	return s.tasks.Receive(ctx, bytes.NewReader(b))
}

// explainInputLimit replaces a too-large error with a message that names --max-input-bytes.
func explainInputLimit(err error, limit int64) error {
	if jobs.CodeOf(err) != jobs.CodeTooLarge {
		return err
	}
	return upload.TooLarge("has more than %d bytes, this node's limit per input or output (--max-input-bytes)", limit)
}

// explainDataLimit adds the flag --max-data-bytes to an error of upload.TooLarge, which may be about the encoded body.
func explainDataLimit(err error, limit int64) error {
	e, ok := errors.AsType[*jobs.Error](err)
	if !ok || e.Code != jobs.CodeTooLarge || len(e.Problems) == 0 {
		return err
	}
	return upload.TooLarge("%s; the node's --max-data-bytes limits a hash job's data to %d bytes", e.Problems[0].Msg, limit)
}
