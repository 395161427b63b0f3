package journal

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
)

// view is the state of one run according to the segments of its scope. It keeps only the position of each job's latest
// record, since a run may have millions of jobs.
type view struct {
	state, scope string // state is the state directory
	run          string
	isLocal      bool             // the file system is not shared with other hosts
	now          func() time.Time // see Segment.isLiveAt

	peers       []*peer
	known       map[string]bool // the names of the peers' segments and of this invocation's
	active      []*peer         // the peers that may still write
	listedStamp Stamp           // the directory's stamp at the last listing, or zero if that cannot be relied on
	refreshed   time.Time
	latest      positions
	results     map[jobs.ID]position // the results that other runs may adopt
	fences      []peerFence
}

// peer is a segment of another invocation.
type peer struct {
	*Segment
	index  int32
	offset int64 // how far the journal has been read
	isLive bool
	events map[EventType]bool
	// changedFiles has the files of EventFilesChanged.
	changedFiles []string
	failedAt     time.Time // the time of EventFailed, or zero
	// isForgotten is set if the invocation had finished at the last call of forgetFinishedJobs, and has no --key.
	isForgotten bool
	claims      map[Hash]jobs.ID // the jobs that it has claimed; nil unless it is live
}

func openView(state, scope, run string) (*view, error) {
	v := &view{
		state: state, scope: scope, run: run, isLocal: disk.IsLocal(state), now: func() time.Time { return serverTime(state) },
		known: map[string]bool{}, results: map[jobs.ID]position{},
	}
	if err := v.refresh(); err != nil {
		return nil, err
	}
	v.forgetFinishedJobs()
	return v, nil
}

// forgetFinishedJobs forgets the jobs of the invocations that have finished. Until it is called, the results of an invocation
// that overlapped with this one stay valid, so that a job that both invocations have is executed only once.
func (v *view) forgetFinishedJobs() {
	for _, p := range v.peers {
		p.isForgotten = p.events[EventFinished] && p.Invocation != nil && p.Invocation.Key == ""
	}
}

// refresh reads what the other invocations have written since the last call.
func (v *view) refresh() error {
	v.refreshed = time.Now()
	if err := v.list(); err != nil {
		return fmt.Errorf("read the journal of the run: %w", err)
	}
	for _, p := range v.active {
		if err := v.readNewEntries(p); err != nil {
			return fmt.Errorf("read the journal of the run: %w", err)
		}
	}
	v.active = slices.DeleteFunc(v.active, (*peer).hasEnded)
	return nil
}

// maxClockStep bounds the granularity of file times.
const maxClockStep = 2 * time.Second

// list finds new segments. On a local disk it skips the listing if the directory's stamp is unchanged.
func (v *view) list() error {
	stamp := Stat(scopeDir(v.state, v.scope))
	if v.listedStamp.Exists() && stamp == v.listedStamp {
		return nil
	}
	v.listedStamp = Stamp{}
	if v.isLocal && time.Since(time.Unix(0, stamp.Mtime)) > maxClockStep {
		v.listedStamp = stamp
	}
	names, err := listDirs(scopeDir(v.state, v.scope))
	for _, name := range names {
		if !v.known[name] {
			v.known[name] = true
			p := &peer{Segment: newSegment(v.state, v.scope, name), index: int32(len(v.peers)), events: map[EventType]bool{}}
			v.peers, v.active = append(v.peers, p), append(v.active, p)
		}
	}
	return err
}

// hasEnded reports whether the segment is complete. An invocation creates its journal right after the directory, so a
// directory that still has no journal after an hour is abandoned.
func (p *peer) hasEnded() bool {
	if p.Invocation == nil {
		return time.Since(time.Unix(0, Stat(p.Dir).Mtime)) > time.Hour
	}
	return !p.isLive
}

// readNewEntries reads the new entries of a peer. Liveness is checked first, so that nothing of a dead peer is missed.
func (v *view) readNewEntries(p *peer) (err error) {
	if p.Invocation == nil {
		if err := p.ReadInvocation(); err != nil || p.Invocation == nil {
			return err
		}
	}
	p.isLive = p.isLiveAt(v.now)
	if !p.isLive {
		p.claims = nil
		_ = os.Remove(p.path(liveName)) // if the process is only frozen, it gets ErrEvicted when it continues
		v.openPeerFence(p)
	} else if p.claims == nil {
		p.claims = map[Hash]jobs.ID{}
	}
	p.offset, err = p.scan(p.offset, func(offset int64, frame []byte) error {
		payload := frame[frameHeaderSize:]
		if isRecord(payload) {
			v.apply(p, offset, decodeHeader(payload))
		} else if e, err := decodeEntry(payload); err == nil && e.Event != nil {
			p.events[e.Event.Type] = true
			p.changedFiles = append(p.changedFiles, e.Event.Files...)
			if e.Event.Type == EventFailed {
				p.failedAt = time.Unix(0, e.Event.Time)
			}
		}
		return nil
	})
	return err
}

// apply enters a record into the view.
func (v *view) apply(p *peer, offset int64, h recordHeader) {
	if p.isLive && h.state.holdsClaim() {
		p.claims[h.job] = h.id
	} else if p.isLive {
		delete(p.claims, h.job)
	}
	if !h.state.isProgress() {
		return
	}
	at := position{job: h.job, offset: offset, peer: p.index, revision: h.revision, state: h.state, hasInput: h.flags&flagInput != 0}
	hasResult := h.state == Done || h.state == Purged
	isKeyed := h.origin == Own && IsKeyScope(v.scope)
	isShared := isKeyed || h.origin == Imported // other runs may adopt the result
	if hasResult && isShared && h.id != (jobs.ID{}) {
		v.results[h.id] = at
	}
	if p.Invocation.Run != v.run {
		return
	}
	v.latest.add(at)
}

// stateAt returns the state of a job, given the position of its latest record.
func (v *view) stateAt(at position) State {
	if v.peers[at.peer].isForgotten {
		return Forgotten
	}
	return at.state
}

// holder returns the live invocation that has claimed a job, or nil. Runs with the same --key share jobs by ID.
func (v *view) holder(job Hash, id jobs.ID) *Invocation {
	for _, p := range v.active {
		if !p.isLive {
			continue
		}
		if _, ok := p.claims[job]; ok && p.Invocation.Run == v.run {
			return p.Invocation
		}
		if id == (jobs.ID{}) || !IsKeyScope(v.scope) {
			continue
		}
		for _, claimed := range p.claims {
			if claimed == id {
				return p.Invocation
			}
		}
	}
	return nil
}

// hasLivePeer reports whether another invocation is active in the scope.
func (v *view) hasLivePeer() bool {
	return slices.ContainsFunc(v.active, func(p *peer) bool { return p.isLive })
}

// read returns the record at a position, or nil if it can no longer be read.
func (v *view) read(at position, cache *blockCache) *Record {
	p := v.peers[at.peer]
	header := cache.read(p.Segment, journalName, at.offset, frameHeaderSize)
	if header == nil {
		return nil
	}
	length := min(int64(binary.LittleEndian.Uint32(header)), maxPayloadSize)
	frame := cache.read(p.Segment, journalName, at.offset, frameHeaderSize+length)
	if !isIntact(frame) {
		return nil
	}
	r, err := decodeRecord(frame[frameHeaderSize:])
	if err != nil {
		return nil
	}
	r.Source = p.Segment
	return r
}
