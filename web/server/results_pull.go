package server

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// pull serves POST /pullCompleted. It returns the newest results, newest first. With ?consume=true it returns the
// oldest results instead, each only once. The request body is ignored. The response is streamed, since it may
// reach about 20 MB.
func (s *resultServer) pull(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	var top int64
	if v, ok := p.get("top"); !ok {
		p.problems.add(errMissing("query", "top", fmt.Sprintf("give the number of results to return, as in ?top=10; at most %d are returned", s.maxTop)))
	} else if top, ok = parseWholeNumber(v); !ok {
		p.problems.add(jobs.Invalid("query", "top", "type_error.integer",
			"value is not a valid integer: %q; give the number of results to return; at most %d are returned", jobs.Clip(v), s.maxTop))
	}
	consume := p.flag("consume")
	if _, given := p.get("kind"); given {
		p.problems.add(jobs.Invalid("query", "kind", "value_error.extra", "this route returns only hash jobs; for program jobs use GET /v1/results?kind="))
	}
	key := p.key()
	if err := p.problems.err(); err != nil {
		return err
	}

	h := w.Header()
	if most := int64(s.maxTop); top > most {
		top = most
		h.Set(api.HeaderTopLimit, strconv.FormatInt(most, 10))
	}
	memory := s.transport.allowanceOf(w, r)
	if top > 0 {
		if err := memory.Reserve(r.Context(), top*pulledItemBytes); err != nil {
			return err
		}
	}
	var out HandOut
	var err error
	switch {
	case top <= 0:
	case consume && s.gate.Stopping():
		return errStopping()
	case consume:
		if out, err = s.queue.HandOut(r.Context(), int(top), key); err == nil {
			setDurability(h, out.Durability)
			written := false
			defer func() { out.Settle(written) }() // also runs on panic
			written = writePullResults(w, r, memory, out.Results)
			return nil
		}
	default:
		out.Results, err = s.reader.Pull(r.Context(), int(top))
	}
	if err != nil {
		return err
	}
	writePullResults(w, r, memory, out.Results)
	return nil
}

// writePullResults writes the response and reports whether the client was still connected at the end.
func writePullResults(w http.ResponseWriter, r *http.Request, memory *admission.Allowance, found []jobs.Result) bool {
	memory.Resize(chunkBytes + int64(cap(found))*pulledItemBytes)
	memory.WatchResponse(responseController(w))

	h := w.Header()
	h["Content-Type"] = headerJSON
	h["Cache-Control"] = headerNoStore

	out := newChunkWriter(w)
	defer out.release()

	if len(found) == 0 {
		out.buf = append(out.buf, "[]"...)
	}
	for i := range found {
		out.buf = append(out.buf, "[,"[min(i, 1)])
		out.buf = appendPullResult(out.buf, &found[i])

		// All items have the same length, so the first one gives the length of the response. Content-Length lets a
		// client detect truncation.
		if i == 0 {
			h.Set("Content-Length", strconv.Itoa(len(out.buf)*len(found)+1))
		}
		if !out.flushIfFull() {
			return false
		}
	}
	if len(found) > 0 {
		out.buf = append(out.buf, ']')
	}

	if r.Context().Err() != nil || !out.flush() {
		return false
	}
	return flushResponse(out.rc)
}

// flushResponse flushes the response, and reports whether the client is still receiving.
func flushResponse(rc *http.ResponseController) bool {
	err := rc.Flush()
	return err == nil || errors.Is(err, http.ErrNotSupported) // flushing is not supported in tests without a connection
}

// chunkWriter writes a long response in chunks, each with a deadline, to bound the cost of a large
// response or a stalled client.
type chunkWriter struct {
	w   http.ResponseWriter
	rc  *http.ResponseController
	mem *[chunkBytes]byte
	buf []byte
}

const chunkBytes = 64 << 10

var chunkBuffers = sync.Pool{New: func() any { return new([chunkBytes]byte) }}

func newChunkWriter(w http.ResponseWriter) *chunkWriter {
	mem := chunkBuffers.Get().(*[chunkBytes]byte)
	return &chunkWriter{w: w, rc: responseController(w), mem: mem, buf: mem[:0]}
}

// flushIfFull writes the buffer if it is nearly full, and reports whether the client is still
// connected.
func (o *chunkWriter) flushIfFull() bool {
	return len(o.buf) < chunkBytes-(1<<10) || o.flush()
}

func (o *chunkWriter) flush() bool {
	_ = o.rc.SetWriteDeadline(time.Now().Add(replyTimeout)) // not supported in tests without a connection
	_, err := o.w.Write(o.buf)
	o.buf = o.buf[:0]
	return err == nil
}

func (o *chunkWriter) release() { chunkBuffers.Put(o.mem) }
