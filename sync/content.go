package sync

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// Large contents travel beside the feed: a node asks for what its parked versions lack.

const (
	mediaContent = "application/octet-stream"
	// contentRate is the bytes a second that are expected of network and disk together.
	contentRate = 16 << 20
	// contentTimeout is for how long a transfer may stand still, beside the time to check
	// or to sync all of it.
	contentTimeout = 5 * time.Second
	// maxContentPatience keeps the answer to a write within the time that clients give it.
	maxContentPatience = 8 * time.Second
)

// contentsAtOnce is how many of each class of size are fetched side by side.
var contentsAtOnce = [jobs.SizeClasses]int{16, 8, 2}

var contentBuffers = sync.Pool{New: func() any { return new([256 << 10]byte) }}

func travelTime(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / contentRate * float64(time.Second))
}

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
	err := wire.DecodeBody(r.Body, &in)
	if err == nil && len(in.Sum) != len(jobs.Value{}) {
		err = fmt.Errorf("sha512: has %d bytes", len(in.Sum))
	}
	if err != nil {
		e.writeError(w, e.refuse(wire.Refusef(wire.RefusedMalformed, "%v", err)))
		return
	}
	if no := e.checkCaller(r, in.identity()); no != nil {
		e.writeError(w, e.refuse(no))
		return
	}
	if e.held == nil {
		e.writeError(w, e.refuse(wire.Refusef(wire.RefusedMalformed, "this node keeps no contents")))
		return
	}
	offer, err := e.held.Offer(r.Context(), jobs.Want{ID: in.Job, Sum: jobs.Value(in.Sum), Size: in.Size})
	switch {
	case err != nil:
		e.writeError(w, err)
	case offer.Body != nil:
		defer offer.Body.Close() //nolint:errcheck // it was only read
		w.Header().Set("Content-Type", mediaContent)
		w.Header().Set("Content-Length", strconv.FormatInt(in.Size, 10))
		to := patientWriter{w, http.NewResponseController(w)}
		buf := contentBuffers.Get().(*[256 << 10]byte)
		defer contentBuffers.Put(buf)
		if _, err := io.CopyBuffer(to, struct{ io.Reader }{offer.Body}, buf[:]); err != nil {
			panic(http.ErrAbortHandler) // what has arrived must not look complete
		}
	case offer.Row != nil:
		w.Header().Set("Content-Type", mediaFrames)
		_, _ = w.Write(wire.AppendRow(nil, offer.Row)) // a peer that has disconnected asks again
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
	_ = p.rc.SetWriteDeadline(time.Now().Add(6 * contentTimeout)) // not supported over a pipe
	return p.w.Write(b)
}

// fetchContents gets the contents that parked versions lack, until ctx ends.
func (e *Engine) fetchContents(ctx context.Context) {
	if e.held == nil {
		return
	}
	var all sync.WaitGroup
	defer all.Wait()
	var busy [jobs.SizeClasses]int
	under, ended := map[jobs.Value]bool{}, make(chan jobs.Want)
	t := time.NewTicker(roundsInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case want := <-ended:
			busy[want.SizeClass()]--
			delete(under, want.Sum)
		case <-e.net.wanted:
		case <-t.C:
		}
		wants, err := e.held.Wants(ctx, 2*contentsAtOnce[0])
		if err != nil || len(wants) == 0 || !e.Connected() { // of an error the store tells elsewhere
			continue
		}
		for _, want := range wants {
			class := want.SizeClass()
			if under[want.Sum] || busy[class] >= contentsAtOnce[class] {
				continue
			}
			under[want.Sum] = true
			busy[class]++
			all.Go(func() {
				if err := e.fetchContent(ctx, want); err != nil && ctx.Err() == nil {
					e.warn("content", "an input or output of the peer was not fetched, will be tried again", "job", want.ID, "bytes", want.Size, "err", err)
					e.pause(ctx, backoffMax)
				}
				select {
				case ended <- want:
				case <-ctx.Done():
				}
			})
		}
	}
}

// fetchContent asks the peer for a content once, and takes its answer.
func (e *Engine) fetchContent(ctx context.Context, want jobs.Want) error {
	offer, err := e.watchContent(ctx, want)
	if err == nil {
		var changed []jobs.Changed
		if changed, err = e.held.Got(ctx, want, offer); err == nil {
			e.TellEffects(changed)
			signal(e.net.fetched)
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.peer.unfetched = ""; err != nil {
		e.peer.unfetched = clipText(err.Error())
	}
	return err
}

// Content opens a content of a job at the peer. The error is fs.ErrNotExist if the peer does
// not have it.
func (e *Engine) Content(ctx context.Context, id jobs.ID, c jobs.Content) (io.ReadCloser, error) {
	if !e.Connected() {
		return nil, ErrNoPeer
	}
	offer, err := e.watchContent(ctx, jobs.Want{ID: id, Sum: c.Sum, Size: c.Size})
	if err == nil && offer.Body == nil {
		err = fs.ErrNotExist
	}
	return offer.Body, err
}

// watchContent is askContent, but that it ends when the peer is silent, also in the body.
func (e *Engine) watchContent(ctx context.Context, want jobs.Want) (jobs.Offer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	watchdog := time.AfterFunc(contentTimeout+travelTime(want.Size), func() { cancel(errSilent) })
	offer, err := e.askContent(ctx, want)
	watchdog.Stop()
	if err != nil || offer.Body == nil {
		cancel(nil)
		return offer, err
	}
	return jobs.Offer{Body: watchedBody{offer.Body, watchdog, cancel}}, nil
}

func (e *Engine) askContent(ctx context.Context, want jobs.Want) (jobs.Offer, error) {
	addr := e.target()
	if addr == "" {
		return jobs.Offer{}, ErrNoPeer
	}
	body := wire.EncodeBody(wireWant{caller: e.caller(), Job: want.ID, Sum: want.Sum[:], Size: want.Size})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url(addr, "/peer/content"), bytes.NewReader(body))
	if err != nil {
		return jobs.Offer{}, fmt.Errorf("ask for a content: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := e.net.client.Do(req)
	if err != nil {
		return jobs.Offer{}, err
	}
	if resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == mediaContent {
		return jobs.Offer{Body: resp.Body}, nil
	}
	defer resp.Body.Close() //nolint:errcheck // it was only read
	switch resp.StatusCode {
	case http.StatusNoContent:
		return jobs.Offer{}, nil
	case http.StatusOK:
		kind, payload, err := wire.NewFrameReader(resp.Body).Next()
		if err == nil && kind != wire.KindRow {
			err = errGarbage
		}
		if err != nil {
			return jobs.Offer{}, err
		}
		row, err := wire.DecodeRow(payload)
		if err == nil && row.Job.ID != want.ID {
			err = errGarbage
		}
		return jobs.Offer{Row: &row}, err
	}
	return jobs.Offer{}, readRefusal(resp)
}

// watchedBody bounds each read.
type watchedBody struct {
	body     io.ReadCloser
	watchdog *time.Timer
	cancel   context.CancelCauseFunc
}

func (b watchedBody) Read(p []byte) (int, error) {
	b.watchdog.Reset(contentTimeout)
	defer b.watchdog.Stop()
	return b.body.Read(p)
}

func (b watchedBody) Close() error {
	defer b.cancel(nil)
	return b.body.Close()
}
