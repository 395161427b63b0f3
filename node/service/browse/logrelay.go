package browse

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

const (
	// watchTTL is how long a job stays watched after the last read.
	watchTTL = 10 * time.Second
	// maxWatches bounds the watched jobs. A watch counts against the quota of its first reader.
	maxWatches jobs.Quota = 1000
	// maxRelayBytes bounds the bytes of all live logs. The streams of a reader that watches many jobs get
	// less than jobs.MaxLiveLogBytes.
	maxRelayBytes = 64 << 20
	// maxLiveAttempts is the number of a job's attempts that are kept, since a job may be retried between two reads.
	maxLiveAttempts = 4
	// A follower is a client that tails a job's log. A run whose process also hosts the node waits for the followers to
	// read the logs. It waits for at most maxFollowers per job, and only for those that have read within followerTTL.
	maxFollowers = 100
	followerTTL  = 2 * time.Second
)

// logRelay passes live logs from runs and workers to watchers, in memory. A read marks a job as watched, the
// response to the next heartbeat or renewal names the job, and the run or worker uploads the streams. Every
// upload and read names its offsets, so either may be repeated or go to another node. The zero value is ready.
type logRelay struct {
	mu      sync.Mutex // guards the rest, and the fields of the watches
	watches map[jobs.ID]*watch
	usage   jobs.QuotaUsage
}

// watch is a job that was read within watchTTL.
type watch struct {
	owner, run string
	reader     string // the first caller to read the log, whose quota the watch uses
	since      time.Time
	expiry     *time.Timer
	attempts   []*liveAttempt // oldest first
	version    int            // counts the uploads that added bytes or ended an attempt
	followers  map[uint32]follower
}

// follower is how far a client that tails a job's log has read.
type follower struct {
	readAt  time.Time
	version int // the watch's version when the follower had last read all bytes
}

// attemptKey orders the attempts of a job. The lease alone is not enough, because an attempt can be repeated under the
// same lease: by "workmanager parallel", or after a host is lost.
type attemptKey struct {
	Lease    int   // as in jobs.Task.Attempt
	Sequence int64 // as in api.LogUpload; 0 for a stored log
}

func (k attemptKey) compare(other attemptKey) int {
	return cmp.Or(cmp.Compare(k.Lease, other.Lease), cmp.Compare(k.Sequence, other.Sequence))
}

// liveAttempt holds the uploaded tail of an attempt's stdout and stderr.
type liveAttempt struct {
	Key            attemptKey
	Stdout, Stderr api.LogChunk
	Ended          bool
	Silence        time.Duration // time since the last upload; set by read

	worker     string
	uploadedAt time.Time
}

// liveQuery requests the live log after a cursor from the relay of either node. Access has already been checked.
type liveQuery struct {
	ID         jobs.ID
	Owner, Run string
	IsOpen     bool // a live log may follow, so a watch may be created
	After      logCursor
	reader     string // the caller; the peer takes it from the context of the query
}

// read marks a job as watched, and returns the attempts from the cursor on and the age of the watch.
func (r *logRelay) read(q liveQuery) (attempts []liveAttempt, age time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.watches[q.ID]
	if w == nil && q.IsOpen {
		w, err = r.addWatch(q)
	}
	if w == nil {
		return nil, 0, err
	}
	w.expiry.Reset(watchTTL)

	for _, a := range w.attempts {
		if q.After.isPast(a.Key) {
			continue
		}
		stdout, stderr := q.After.offsetsIn(a.Key)
		attempts = append(attempts, liveAttempt{
			Key: a.Key, Stdout: chunkFrom(a.Stdout, stdout), Stderr: chunkFrom(a.Stderr, stderr), Ended: a.Ended, Silence: time.Since(a.uploadedAt),
		})
	}

	maps.DeleteFunc(w.followers, func(_ uint32, f follower) bool { return time.Since(f.readAt) > followerTTL })
	if f, isKnown := w.followers[q.After.Follower]; q.After.Follower != 0 && (isKnown || len(w.followers) < maxFollowers) {
		if f.readAt = time.Now(); len(attempts) <= 1 { // a response carries only one attempt
			f.version = w.version
		}
		w.followers[q.After.Follower] = f
	}

	return attempts, time.Since(w.since), nil
}

// addWatch starts watching a job. r.mu must be held.
func (r *logRelay) addWatch(q liveQuery) (*watch, error) {
	if !r.usage.Acquire(maxWatches, q.reader) {
		return nil, jobs.Errorf(jobs.CodeLimited, "too many live logs were read in the last %s; the limits are %d jobs per client and %d in total", watchTTL, maxWatches/jobs.CallerShare, maxWatches).Retry(watchTTL)
	}
	if r.watches == nil {
		r.watches = map[jobs.ID]*watch{}
	}
	w := &watch{owner: q.Owner, run: q.Run, reader: q.reader, since: time.Now(), followers: map[uint32]follower{}}
	w.expiry, r.watches[q.ID] = time.AfterFunc(watchTTL, func() { r.forget(q.ID) }), w
	return w, nil
}

func (r *logRelay) forget(id jobs.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.watches[id]; w != nil {
		w.expiry.Stop()
		r.usage.Release(w.reader)
		delete(r.watches, id)
	}
}

func (r *logRelay) isEmpty() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.watches) == 0
}

func (r *logRelay) isWatched(id jobs.ID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.watches[id] != nil
}

// request returns the watched jobs of a run, or nil if there are none.
func (r *logRelay) request(owner, run string) *api.LogRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	var req *api.LogRequest
	for id, w := range r.watches {
		if w.owner != owner || w.run != run {
			continue
		}
		req = cmp.Or(req, new(api.LogRequest))
		req.Jobs = append(req.Jobs, id.String())
		for _, f := range w.followers {
			req.Unread = req.Unread || f.version < w.version && time.Since(f.readAt) <= followerTTL
		}
	}
	return req
}

// store adds an upload by owner to a watched job's log, unless that would leave a gap. lease is the number
// of the uploader's current lease, or 0 if the uploader has none and so may only continue an attempt.
func (r *logRelay) store(id jobs.ID, owner string, lease int, up *api.LogUpload) api.LogReceipt {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.watches[id]
	if w == nil || w.owner != owner {
		return api.LogReceipt{}
	}

	a := &liveAttempt{Key: attemptKey{lease, up.Sequence}, worker: up.Worker}
	isNew := true
	if n := len(w.attempts); n > 0 {
		last := w.attempts[n-1]
		if last.worker == up.Worker && last.Key == (attemptKey{cmp.Or(lease, last.Key.Lease), up.Sequence}) {
			a, isNew = last, false
		} else if a.Key.compare(last.Key) <= 0 { // a delayed request
			return api.LogReceipt{}
		}
	}
	if a.Key.Lease == 0 {
		return api.LogReceipt{}
	}

	if !a.Ended && isContiguous(&a.Stdout, &up.Stdout) && isContiguous(&a.Stderr, &up.Stderr) {
		if isNew {
			w.attempts = append(slices.Delete(w.attempts, 0, max(0, len(w.attempts)+1-maxLiveAttempts)), a)
		}
		a.Ended, a.uploadedAt = up.Ended, time.Now()
		if added := appendChunk(&a.Stdout, &up.Stdout) + appendChunk(&a.Stderr, &up.Stderr); added > 0 || a.Ended {
			w.version++
			r.trim()
		}
	}

	return api.LogReceipt{Watched: true, Stdout: a.Stdout.End(), Stderr: a.Stderr.End()}
}

// trim drops the oldest bytes of the streams that exceed their share. maxRelayBytes is divided fairly among
// the readers, and a reader's part equally among its streams. r.mu is held.
func (r *logRelay) trim() {
	streams, demands := map[string][]*api.LogChunk{}, map[string]int{}
	for _, w := range r.watches {
		for _, a := range w.attempts {
			streams[w.reader] = append(streams[w.reader], &a.Stdout, &a.Stderr)
			demands[w.reader] = min(demands[w.reader]+2*jobs.MaxLiveLogBytes, maxRelayBytes)
		}
	}

	share := jobs.FairShare(maxRelayBytes, demands)
	for _, readerStreams := range streams {
		limit := min(jobs.MaxLiveLogBytes, share/len(readerStreams))
		for _, s := range readerStreams {
			if excess := len(s.Data) - limit; excess > 0 {
				s.Offset, s.Data = s.Offset+int64(excess), slices.Clone(s.Data[excess:])
			}
		}
	}
}

// isContiguous reports whether next can be added to the stream. That is so if the stream has reached the offset from
// which next was requested, which is next.Missing bytes before next.Offset.
func isContiguous(stream, next *api.LogChunk) bool { return next.Offset-next.Missing <= stream.End() }

// appendChunk adds the new bytes of next to a stream, and returns by how much the end has moved. Stored
// bytes are never overwritten, so readers may share them.
func appendChunk(stream, next *api.LogChunk) int64 {
	end := stream.End()
	if next.Offset > end {
		stream.Offset, stream.Data = next.Offset, next.Data
	} else if next.End() > end {
		stream.Data = append(stream.Data, next.Data[end-next.Offset:]...)
	}
	stream.Note = next.Note
	return stream.End() - end
}

// chunkFrom returns the part of c from offset on.
func chunkFrom(c api.LogChunk, offset int64) api.LogChunk {
	if offset <= c.Offset {
		c.Missing = c.Offset - offset
		return c
	}
	return api.LogChunk{Offset: offset, Data: c.Data[min(offset, c.End())-c.Offset:], Note: c.Note}
}
