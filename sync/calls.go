package sync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// client calls the live peer on behalf of the node. A call takes one hop, and is never forwarded.
type client struct {
	net  *transport
	pair *pairing
	peer *peerView
	mon  *monitor
	now  func() time.Time
}

const (
	findTimeout = 500 * time.Millisecond
	// callTimeout bounds a call that the peer answers at once.
	callTimeout = 2 * time.Second
	// maxSteal bounds the jobs that one fetch asks for.
	maxSteal = 2048
	// maxReply bounds a response: 100,000 results are about 20 MB.
	maxReply = 64 << 20
)

// caller identifies the caller in every call except the look-up of a single job.
type caller struct {
	Node    string  `json:"node"`
	Cluster string  `json:"cluster"`
	Store   jobs.ID `json:"store"`
	Boot    jobs.ID `json:"boot"`
	Proto   [2]int  `json:"proto"`
}

func (c caller) identity() wire.Identity {
	return wire.Identity{Node: c.Node, Cluster: c.Cluster, Store: c.Store, Boot: c.Boot, ProtoMin: c.Proto[0], ProtoMax: c.Proto[1]}
}

// foundJob is a job's row and lease status, as sent by its home node.
type foundJob struct {
	Row    []byte  `json:"row"` // the encoded row
	Leased bool    `json:"leased,omitempty"`
	Done   uint64  `json:"done,omitempty"`
	Rate   float64 `json:"rate,omitempty"`
	Worker string  `json:"worker,omitempty"`
}

// Find looks up a job at the peer. The second result is false if the peer lacks the job. The error
// wraps ErrNoPeer if the peer is unreachable.
func (cl *client) Find(ctx context.Context, id jobs.ID) (jobs.View, bool, error) {
	var f foundJob
	err := cl.net.call(ctx, findTimeout, http.MethodGet, "/peer/jobs/"+id.String(), nil, &f)
	if errors.Is(err, errNotFoundAtPeer) {
		return jobs.View{}, false, nil
	}
	if err != nil {
		return jobs.View{}, false, err
	}
	v, err := f.view(cl.now())
	if err != nil || v.ID != id {
		return jobs.View{}, false, fmt.Errorf("%w: %w", ErrNoPeer, errInvalidResponse)
	}
	return v, true, nil
}

// encodeFoundJob encodes a job for a reply. It includes only a few kept checkpoints, because callers poll for progress.
func encodeFoundJob(v jobs.View, now time.Time) foundJob {
	v.Rungs = v.Rungs.First(wire.FewRungs)
	row := jobs.Row{Job: v.Job}
	if v.Task != nil {
		row.Brief = v.Task.Brief(now)
	}
	return foundJob{Row: wire.AppendRowFields(nil, &row), Leased: v.Leased, Done: v.Done, Rate: v.Rate, Worker: v.Worker}
}

func (f foundJob) view(now time.Time) (jobs.View, error) {
	row, err := wire.DecodeRow(f.Row)
	v := row.View(now)
	v.Leased = f.Leased
	v.Done = f.Done
	v.Rate = f.Rate
	v.Worker = f.Worker
	return v, err
}

func (s *server) serveFind(w http.ResponseWriter, r *http.Request) {
	id, err := jobs.ParseID(r.PathValue("id"))
	if err != nil {
		s.writeError(w, s.mon.refuse(wire.Refusef(wire.RefusedMalformed, "%v", err)))
		return
	}
	if refusal := checkCertificate(r, s.store.Reading().Peer); refusal != nil {
		s.writeError(w, s.mon.refuse(refusal))
		return
	}
	v, found, err := s.host.Find(r.Context(), id)
	switch {
	case err != nil:
		s.writeError(w, err)
		return
	case !found:
		http.Error(w, "not here", http.StatusNotFound)
		return
	}
	body, _ := json.Marshal(encodeFoundJob(v, s.now())) // plain fields never fail
	writeBody(w, body)
}
