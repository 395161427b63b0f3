package sync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
)

// Contents travel beside the feed: a node asks for what its parked versions lack, the
// smallest first, so that a large one holds up no others.

const (
	contentLanes = 4 // contents that are fetched at once
	mediaContent = "application/octet-stream"
)

// wireWant asks for a content.
type wireWant struct {
	caller
	Job  jobs.ID `json:"job"`
	Sum  []byte  `json:"sha512"`
	Size int64   `json:"size"`
}

// serveContent serves POST /peer/content with the bytes, or with the row that the job has
// now, or with 204: then this node has neither.
func (e *Engine) serveContent(w http.ResponseWriter, r *http.Request) {
	var in wireWant
	err := decodeBody(r.Body, &in)
	if err == nil && len(in.Sum) != len(jobs.Value{}) {
		err = fmt.Errorf("sha512: has %d bytes", len(in.Sum))
	}
	if err != nil {
		e.writeError(w, e.refuse(&Refusal{RefusedMalformed, err.Error()}))
		return
	}
	if no := e.checkCaller(r, in.identity()); no != nil {
		e.writeError(w, e.refuse(no))
		return
	}
	if e.held == nil {
		e.writeError(w, e.refuse(&Refusal{RefusedMalformed, "this node keeps no contents"}))
		return
	}
	offer, err := e.held.Offer(r.Context(), jobs.Want{ID: in.Job, Sum: jobs.Value(in.Sum), Size: in.Size})
	switch {
	case err != nil:
		e.writeError(w, err)
	case offer.Body != nil:
		defer offer.Body.Close() //nolint:errcheck // it was only read
		w.Header().Set("Content-Type", mediaContent)
		to := patientWriter{w, http.NewResponseController(w)}
		if _, err := io.CopyBuffer(to, struct{ io.Reader }{offer.Body}, make([]byte, writePiece)); err != nil {
			panic(http.ErrAbortHandler) // what has arrived must not look complete
		}
	case offer.Row != nil:
		w.Header().Set("Content-Type", mediaFrames)
		_, _ = w.Write(appendRow(nil, offer.Row)) // a peer that has disconnected asks again
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// patientWriter bounds each write, and not all of them together.
type patientWriter struct {
	w  io.Writer
	rc *http.ResponseController
}

func (p patientWriter) Write(b []byte) (int, error) {
	_ = p.rc.SetWriteDeadline(time.Now().Add(writeTimeout)) // not supported over a pipe
	return p.w.Write(b)
}

// fetchContents gets the contents that parked versions lack, until ctx ends.
func (e *Engine) fetchContents(ctx context.Context) {
	if e.held == nil {
		return
	}
	var lanes sync.WaitGroup
	defer lanes.Wait()
	var mu sync.Mutex // guards under
	under := map[jobs.Value]bool{}
	t := time.NewTicker(stepInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if !e.held.Parks() || !e.Connected() {
			continue
		}
		wants, err := e.held.Wants(ctx, 4*contentLanes)
		if err != nil {
			continue // the store says so elsewhere
		}
		for _, want := range wants {
			mu.Lock()
			if under[want.Sum] || len(under) >= contentLanes {
				mu.Unlock()
				continue
			}
			under[want.Sum] = true
			mu.Unlock()
			lanes.Go(func() {
				if err := e.fetchContent(ctx, want); err != nil && ctx.Err() == nil {
					e.warn("content", "an input or output of the peer was not fetched, will be tried again", "job", want.ID, "bytes", want.Size, "err", err)
					e.pause(ctx, backoffMax)
				}
				mu.Lock()
				defer mu.Unlock()
				delete(under, want.Sum)
			})
		}
	}
}

// fetchContent asks the peer for a content once, and takes its answer.
func (e *Engine) fetchContent(ctx context.Context, want jobs.Want) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(e.silence(), func() { cancel(errSilent) })
	defer watchdog.Stop()
	offer, err := e.askContent(ctx, want, func() { watchdog.Reset(e.silence()) })
	if err == nil {
		var changed []jobs.Changed
		changed, err = e.held.Got(ctx, want, offer)
		e.TellEffects(changed)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errSilent) {
		return cause
	}
	return err
}

func (e *Engine) askContent(ctx context.Context, want jobs.Want, heard func()) (jobs.Offer, error) {
	addr := e.target()
	if addr == "" {
		return jobs.Offer{}, ErrNoPeer
	}
	body := encodeBody(wireWant{caller: e.caller(), Job: want.ID, Sum: want.Sum[:], Size: want.Size})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url(addr, "/peer/content"), bytes.NewReader(body))
	if err != nil {
		return jobs.Offer{}, fmt.Errorf("ask for a content: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := e.wire.client.Do(req)
	if err != nil {
		return jobs.Offer{}, err
	}
	heard()
	if resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == mediaContent {
		return jobs.Offer{Body: heardBody{resp.Body, heard}}, nil // Got closes it
	}
	defer resp.Body.Close() //nolint:errcheck // it was only read
	switch resp.StatusCode {
	case http.StatusNoContent:
		return jobs.Offer{}, nil
	case http.StatusOK:
		kind, payload, err := newFrameReader(resp.Body).next()
		if err == nil && kind != kindRow {
			err = errGarbage
		}
		if err != nil {
			return jobs.Offer{}, err
		}
		row, err := decodeRow(payload)
		if err == nil && row.Job.ID != want.ID {
			err = errGarbage
		}
		return jobs.Offer{Row: &row}, err
	}
	return jobs.Offer{}, readRefusal(resp)
}

// heardBody calls heard when bytes come.
type heardBody struct {
	io.ReadCloser
	heard func()
}

func (b heardBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.heard()
	}
	return n, err
}
