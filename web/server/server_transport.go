package server

import (
	"context"
	"io"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/admission"
	"workmanager/web/server/upload"
)

// This file connects requests to the memory budget. Handlers read with openBody or readBody, call
// reserve before they build a large result, and write with transport.reply or transport.send.

// Estimates of the memory that requests use.
const (
	// The buffer sizes of a download, of an upload that is only hashed, and of an upload that is stored.
	downloadBytes     = 64 << 10
	hashedUploadBytes = 128 << 10
	storedUploadBytes = 320 << 10
	// decodedFactor estimates, per byte of JSON text, the memory for the decoder's copy and the decoded
	// values.
	decodedFactor = 3

	// The bytes per item of a response, including the item's database row and the buffers of the encoder.
	jobItemBytes    = 24 << 10 // with the errors of all its attempts
	groupItemBytes  = 16 << 10 // an entry of GET /v1/runs, /v1/failures or /v1/kinds
	lineItemBytes   = 1 << 10  // a line of NDJSON and its reply
	barItemBytes    = 1 << 10  // a bar of a timeline
	resultItemBytes = 400
	pulledItemBytes = 128 // small because the response is streamed
)

// transport reads request bodies and writes responses within the memory budget. It is safe for concurrent use.
type transport struct {
	gate    *admission.Gate
	uploads *upload.Pool
}

// allowanceOf returns the allowance of a request, which is created on first use.
func (t *transport) allowanceOf(w http.ResponseWriter, r *http.Request) *admission.Allowance {
	own := w.(*response)
	if own.allowance == nil {
		own.allowance = t.gate.NewAllowance(r)
	}
	return own.allowance
}

type allowanceKey struct{}

// callWithAllowance calls f for a request, with a context in which f can reserve memory. A long-running call
// fails if the caller's credentials are revoked while it runs.
func callWithAllowance[Req, Resp any](t *transport, w http.ResponseWriter, r *http.Request, f func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	ctx := context.WithValue(r.Context(), allowanceKey{}, t.allowanceOf(w, r))
	return admission.Call(ctx, t.gate, r, f, req)
}

// reserve reserves the memory for n items, and waits until it is available. It is for functions that were passed to
// handle or handleJSON, whose context carries the request's allowance.
func reserve(ctx context.Context, n int, itemBytes int64) error {
	a, ok := ctx.Value(allowanceKey{}).(*admission.Allowance)
	if !ok { // queries from the peer have no memory allowance
		return nil
	}
	return a.Reserve(ctx, int64(n)*itemBytes)
}

// openBody returns the body of r, of at most limit bytes, for streaming. The caller must close it.
func (t *transport) openBody(w http.ResponseWriter, r *http.Request, limit int64) (*upload.Body, error) {
	return t.openStream(w, r, limit, storedUploadBytes)
}

// openStream is openBody for a reader whose buffers have the given size.
func (t *transport) openStream(w http.ResponseWriter, r *http.Request, limit, buffers int64) (*upload.Body, error) {
	b, err := t.uploads.Open(responseController(w), r, limit, admission.MeterOf(r.Context()))
	if err != nil || admission.HasTinyBody(r) {
		return b, err
	}
	a := t.allowanceOf(w, r)
	if err := a.ReserveStream(r.Context(), buffers); err != nil {
		b.Close()
		return nil, err
	}
	a.WatchBody(b)
	return b, nil
}

// readBody returns the whole body of r, of at most limit bytes, and reserves the memory for decoding it.
func (t *transport) readBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	b, err := t.uploads.Open(responseController(w), r, limit, admission.MeterOf(r.Context()))
	if err != nil {
		return nil, err
	}
	defer b.Close()

	if admission.HasTinyBody(r) {
		text, err := readUpTo(b, nil, r.ContentLength)
		if err != nil || int64(len(text)) <= r.ContentLength {
			return text, err
		}
		return readUpTo(b, text, limit) // reached only by a request that did not come from net/http
	}

	sizes := []int64{upload.Small, admission.SmallBodyBytes, limit} // a body of unknown length is probably small
	if r.ContentLength > 0 {
		sizes = []int64{r.ContentLength}
	}

	a := t.allowanceOf(w, r)
	var text []byte
	for _, size := range sizes {
		size = min(size, limit)
		a.StopWatching()
		if err := a.ReserveBody(r.Context(), size); err != nil {
			return nil, err
		}

		a.WatchBody(b)
		if text, err = readUpTo(b, text, size); err != nil {
			return nil, err
		}
		if int64(len(text)) <= size {
			break
		}
	}

	a.ResizeBody(int64(cap(text)))
	return text, a.Reserve(r.Context(), decodedFactor*int64(len(text)))
}

// readUpTo appends to text until r ends or text has more than size bytes.
func readUpTo(r io.Reader, text []byte, size int64) ([]byte, error) {
	const growth, first = 16, 1 << 20 // grow in steps, so that a body that never arrives costs little memory
	for int64(len(text)) <= size {
		if len(text) == cap(text) {
			next := min(size, max(first, growth*int64(len(text))))
			text = append(make([]byte, 0, next+1), text...)
		}

		n, err := r.Read(text[len(text):cap(text)])
		text = text[:len(text)+n]
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
	}

	return text, nil
}

// reserveResponse replaces the request's memory reservations with the size of its encoded response.
func (t *transport) reserveResponse(w http.ResponseWriter, r *http.Request, body []byte) error {
	size := int64(cap(body))
	if size <= admission.FreeBytes && w.(*response).allowance == nil {
		return nil
	}
	return t.allowanceOf(w, r).HoldResponse(r.Method, size)
}

// send writes a response body that reserveResponse has accounted for, and reports whether the write succeeded.
func (t *transport) send(w http.ResponseWriter, r *http.Request, body []byte) bool {
	if len(body) <= admission.FreeBytes {
		_, err := w.Write(body)
		return err == nil
	}
	a := t.allowanceOf(w, r)
	a.WatchResponse(responseController(w))
	defer a.StopWatching()
	for len(body) > 0 {
		n, err := w.Write(body[:min(len(body), admission.StallBytes)])
		if err != nil {
			return false
		}
		body = body[n:]
	}
	return true
}

// reserveDownload waits for the buffers that sending a file of that size needs.
func (t *transport) reserveDownload(w http.ResponseWriter, r *http.Request, size int64) error {
	if size <= admission.FreeBytes {
		return nil
	}
	a := t.allowanceOf(w, r)
	if err := a.ReserveStream(r.Context(), downloadBytes); err != nil {
		return err
	}
	a.WatchResponse(responseController(w))
	return nil
}

// serveFile writes a blob, or the requested range.
func (t *transport) serveFile(w http.ResponseWriter, r *http.Request, f *jobs.File) error {
	if err := t.reserveDownload(w, r, f.Size); err != nil {
		return err
	}
	setFileHeaders(w.Header(), f)
	if !isSingleRange(r.Header.Values("Range"), f.Size) {
		r.Header.Del("Range") // servers may ignore Range
	}
	http.ServeContent(&deadlineWriter{ResponseWriter: w, rc: responseController(w)}, r, "", time.Time{}, f.Body)
	return nil
}
