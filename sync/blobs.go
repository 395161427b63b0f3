package sync

import (
	"context"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// Large blobs are not part of the feed. A row whose blobs are missing is parked until this node has fetched the
// blobs from the peer.

const (
	mediaBlob = "application/octet-stream"
	// blobRate is the expected throughput of network and disk together, in bytes per second.
	blobRate = 16 << 20
	// blobTimeout is how long a transfer may stall, in addition to the time needed to verify
	// or sync the whole blob.
	blobTimeout = 5 * time.Second
	// maxBlobWait keeps the response to a write within the clients' timeout.
	maxBlobWait = 8 * time.Second
)

// maxBlobFetches is the number of concurrent fetches per size class.
var maxBlobFetches = [replica.SizeClasses]int{16, 8, 2}

var blobBuffers = sync.Pool{New: func() any { return new([256 << 10]byte) }}

func transferTime(bytes int64) time.Duration {
	return time.Duration(float64(bytes) / blobRate * float64(time.Second))
}

type blobCall struct {
	caller
	Job  jobs.ID `json:"job"`
	Sum  []byte  `json:"sha512"`
	Size int64   `json:"size"`
}

// serveBlob serves POST /peer/content. It responds with the requested blob. If this node lacks the blob, it responds with
// the job's current row, or with 204 if it lacks that too.
func (s *server) serveBlob(w http.ResponseWriter, r *http.Request) {
	in, ok := readCall[blobCall](s, w, r)
	if !ok {
		return
	}
	if len(in.Sum) != len(jobs.Value{}) {
		s.writeError(w, s.mon.refuse(wire.Refusef(wire.RefusedMalformed, "sha512: has %d bytes", len(in.Sum))))
		return
	}
	if s.blobs == nil {
		s.writeError(w, s.mon.refuse(wire.Refusef(wire.RefusedMalformed, "this node stores no blobs")))
		return
	}

	offer, err := s.blobs.Offer(r.Context(), replica.Want{ID: in.Job, Sum: jobs.Value(in.Sum), Size: in.Size})
	switch {
	case err != nil:
		s.writeError(w, err)
	case offer.Body != nil:
		defer offer.Body.Close() //nolint:errcheck // read-only
		w.Header().Set("Content-Type", mediaBlob)
		w.Header().Set("Content-Length", strconv.FormatInt(in.Size, 10))
		to := deadlineWriter{w, http.NewResponseController(w)}

		buf := blobBuffers.Get().(*[256 << 10]byte)
		defer blobBuffers.Put(buf)
		if _, err := io.CopyBuffer(to, struct{ io.Reader }{offer.Body}, buf[:]); err != nil {
			panic(http.ErrAbortHandler) // a partial response must not look complete
		}
	case offer.Row != nil:
		w.Header().Set("Content-Type", mediaFrames)
		_, _ = w.Write(wire.AppendRow(nil, offer.Row)) // a peer that has disconnected repeats the request
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// deadlineWriter sets a deadline for each write instead of the whole response.
type deadlineWriter struct {
	w  io.Writer
	rc *http.ResponseController
}

func (p deadlineWriter) Write(b []byte) (int, error) {
	_ = p.rc.SetWriteDeadline(time.Now().Add(6 * blobTimeout)) // not supported over a pipe
	return p.w.Write(b)
}

// blobFetcher copies blobs from the peer: for parked rows, for failed jobs and for clients.
type blobFetcher struct {
	net         *transport
	peer        *peerView
	blobs       Contents   // nil if the store keeps no blobs
	inputs      InputCache // nil if the store has no input cache
	files       BlobFiles  // may be nil
	mon         *monitor
	onApplied   func([]jobs.Changed) // called with the rows whose last missing blob has arrived
	fetchSignal <-chan struct{}      // signals that there may be a blob to fetch
	fetched     chan struct{}        // capacity 1; signals announceEffects that a blob has arrived

	lacksDescriptors atomic.Bool // a fetch has failed for that reason; see retryWrites
}

// fetchBlobs fetches the missing blobs of parked rows until ctx ends.
func (b *blobFetcher) fetchBlobs(ctx context.Context) {
	if b.blobs == nil {
		return
	}

	var all sync.WaitGroup
	defer all.Wait()
	var busy [replica.SizeClasses]int
	inFlight, ended := map[jobs.Value]bool{}, make(chan replica.Want)
	t := time.NewTicker(roundsInterval)
	defer t.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case want := <-ended:
			busy[want.SizeClass()]--
			delete(inFlight, want.Sum)
		case <-b.fetchSignal:
		case <-t.C:
		}

		wants, err := b.blobs.Wants(ctx, 2*maxBlobFetches[0])
		if err != nil || len(wants) == 0 || !b.peer.Connected() { // the store reports its own errors
			continue
		}

		for _, want := range wants {
			class := want.SizeClass()
			if inFlight[want.Sum] || busy[class] >= maxBlobFetches[class] {
				continue
			}

			inFlight[want.Sum] = true
			busy[class]++
			all.Go(func() {
				if err := b.fetchBlob(ctx, want); err != nil && ctx.Err() == nil {
					b.mon.warn("content", "cannot fetch an input or output from the peer; will retry", "job", want.ID, "bytes", want.Size, "err", err)
					_ = ctxtime.Sleep(ctx, backoffMax)
				}

				select {
				case ended <- want:
				case <-ctx.Done():
				}
			})
		}
	}
}

// fetchBlob requests one blob from the peer and stores the response.
func (b *blobFetcher) fetchBlob(ctx context.Context, want replica.Want) error {
	offer, err := b.openBlob(ctx, want)
	if err == nil {
		var changed []jobs.Changed
		if changed, err = b.blobs.Got(ctx, want, offer); err == nil {
			b.onApplied(changed)
			signal(b.fetched)
		}
	}
	b.peer.recordFetch(err)
	if isOutOfDescriptors(err) {
		b.lacksDescriptors.Store(true)
	}
	return err
}

// Content opens a job's blob at the peer. The error is fs.ErrNotExist if the peer lacks the blob.
func (b *blobFetcher) Content(ctx context.Context, id jobs.ID, c jobs.Content) (io.ReadCloser, error) {
	if !b.peer.Connected() {
		return nil, ErrNoPeer
	}
	offer, err := b.openBlob(ctx, replica.Want{ID: id, Sum: c.Sum, Size: c.Size})
	if err == nil && offer.Body == nil {
		err = fs.ErrNotExist
	}
	return offer.Body, err
}

// openBlob is requestBlob with a timeout, which also applies to each read of the body.
func (b *blobFetcher) openBlob(ctx context.Context, want replica.Want) (replica.Offer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	watchdog := time.AfterFunc(blobTimeout+transferTime(want.Size), func() { cancel(errPeerTimeout) })
	offer, err := b.requestBlob(ctx, want)
	watchdog.Stop()
	if err != nil || offer.Body == nil {
		cancel(nil)
		return offer, err
	}
	return replica.Offer{Body: timeoutBody{offer.Body, watchdog, cancel}}, nil
}

func (b *blobFetcher) requestBlob(ctx context.Context, want replica.Want) (replica.Offer, error) {
	addr := b.peer.peerAddr()
	if addr == "" {
		return replica.Offer{}, ErrNoPeer
	}

	resp, err := b.net.send(ctx, http.MethodPost, b.net.url(addr, "/peer/content"), blobCall{caller: b.net.caller, Job: want.ID, Sum: want.Sum[:], Size: want.Size})
	if err != nil {
		return replica.Offer{}, err
	}
	if resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == mediaBlob {
		return replica.Offer{Body: resp.Body}, nil
	}

	defer resp.Body.Close() //nolint:errcheck // read-only
	switch resp.StatusCode {
	case http.StatusNoContent:
		return replica.Offer{}, nil
	case http.StatusOK:
		kind, payload, err := wire.NewFrameReader(resp.Body).Next()
		if err == nil && kind != wire.KindRow {
			err = errInvalidResponse
		}
		if err != nil {
			return replica.Offer{}, err
		}

		row, err := wire.DecodeRow(payload)
		if err == nil && row.Job.ID != want.ID {
			err = errInvalidResponse
		}
		return replica.Offer{Row: &row}, err
	}

	return replica.Offer{}, readRefusal(resp)
}

// timeoutBody cancels a request if a read of its response stalls.
type timeoutBody struct {
	body     io.ReadCloser
	watchdog *time.Timer
	cancel   context.CancelCauseFunc
}

func (b timeoutBody) Read(p []byte) (int, error) {
	b.watchdog.Reset(blobTimeout)
	defer b.watchdog.Stop()
	return b.body.Read(p)
}

func (b timeoutBody) Close() error {
	defer b.cancel(nil)
	return b.body.Close()
}
