package sync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/ctxtime"
	"workmanager/sync/wire"
)

// client calls the live peer on behalf of the node. A call takes one hop, and is never forwarded.
type client struct {
	net  *transport
	pair *pairing
	peer *peerView
	mon  *monitor
	now  func() time.Time

	isPeerSilentlyStale func() bool
}

const (
	findTimeout  = 500 * time.Millisecond
	stealTimeout = 2 * time.Second
	// maxSteal bounds the jobs of one steal.
	maxSteal = 2048
	// maxReply bounds a response: 100,000 results are about 20 MB.
	maxReply = 64 << 20
)

// ErrNoPeer means that the peer cannot be reached now.
var ErrNoPeer = errors.New("the peer is unreachable")

// call sends JSON to the peer and decodes the response. The error wraps ErrNoPeer if the peer is
// unreachable.
func (t *transport) call(ctx context.Context, timeout time.Duration, method, path string, in, out any) error {
	addr := t.peer.target()
	if addr == "" || !t.peer.isUp() {
		return ErrNoPeer
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resp, err := t.send(ctx, method, t.url(addr, path), in)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoPeer, err)
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return errNotThere
	case resp.StatusCode != http.StatusOK:
		return readRefusal(resp)
	}
	reply, err := io.ReadAll(io.LimitReader(resp.Body, maxReply))
	if err == nil {
		err = json.Unmarshal(reply, out)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoPeer, err)
	}
	return nil
}

// send makes a request to the peer, with in as its JSON body unless in is nil.
func (t *transport) send(ctx context.Context, method, url string, in any) (*http.Response, error) {
	var body []byte
	if in != nil {
		body = wire.EncodeBody(in)
	}
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("call the peer: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	return t.client.Do(req)
}

var errNotThere = errors.New("not found at the peer")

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

// peerCall is the body of a call, which embeds a caller.
type peerCall interface{ identity() wire.Identity }

// readCall decodes a call and checks the caller, or writes an error response and returns false.
func readCall[In peerCall](s *server, w http.ResponseWriter, r *http.Request) (in In, ok bool) {
	var refusal *wire.Refusal
	if err := wire.DecodeBody(r.Body, &in); err != nil {
		refusal = wire.Refusef(wire.RefusedMalformed, "%v", err)
	} else {
		refusal = s.checkCaller(r, in.identity())
	}
	if refusal != nil {
		s.writeError(w, s.mon.refuse(refusal))
	}
	return in, refusal == nil
}

// serveCall reads a call and responds with the result of f.
func serveCall[In peerCall](s *server, w http.ResponseWriter, r *http.Request, f func(context.Context, *In) (any, error)) {
	in, ok := readCall[In](s, w, r)
	if !ok {
		return
	}
	out, err := f(r.Context(), &in)
	if err != nil {
		s.writeError(w, err)
		return
	}
	body, err := json.Marshal(out)
	if err != nil {
		s.writeError(w, err)
		return
	}
	writeBody(w, body)
}

// checkCaller refuses a call that is not the peer's.
func (s *server) checkCaller(r *http.Request, id wire.Identity) *wire.Refusal {
	no := checkCertificate(r, id.Node)
	if no == nil {
		no = s.pair.checkIdentity(id)
	}
	if no == nil {
		no = s.peer.rejectTwin(id)
	}
	if no == nil && s.store.Reading().Peer != id.Node { // only a request for the feed introduces a peer
		no = wire.Refusef(wire.RefusedStranger, "node %s is not the peer of %s", id.Node, s.pair.me.Node)
	}
	return no
}

// foundJob is a job as known to its home.
type foundJob struct {
	Row    []byte  `json:"row"` // a row's payload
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
	if errors.Is(err, errNotThere) {
		return jobs.View{}, false, nil
	}
	if err != nil {
		return jobs.View{}, false, err
	}
	v, err := f.view(cl.now())
	if err != nil || v.ID != id {
		return jobs.View{}, false, fmt.Errorf("%w: %w", ErrNoPeer, errGarbage)
	}
	return v, true, nil
}

// onWire returns a job for the wire, with only a few kept checkpoints: callers poll for the progress.
func onWire(v jobs.View, now time.Time) foundJob {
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
	v.Leased, v.Done, v.Rate, v.Worker = f.Leased, f.Done, f.Rate, f.Worker
	return v, err
}

func (s *server) serveFind(w http.ResponseWriter, r *http.Request) {
	id, err := jobs.ParseID(r.PathValue("id"))
	if err != nil {
		s.writeError(w, s.mon.refuse(wire.Refusef(wire.RefusedMalformed, "%v", err)))
		return
	}
	if no := checkCertificate(r, s.store.Reading().Peer); no != nil {
		s.writeError(w, s.mon.refuse(no))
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
	body, _ := json.Marshal(onWire(v, s.now())) // plain fields never fail
	writeBody(w, body)
}

type stealCall struct {
	caller
	Max int `json:"max"`
}

type stolen struct {
	IDs []jobs.ID `json:"ids"`
}

// Steal asks the peer to move up to max waiting jobs to this node, and returns the number. The rows
// come by the feed.
func (cl *client) Steal(ctx context.Context, max int) (int, error) {
	var out stolen
	if err := cl.net.call(ctx, stealTimeout, http.MethodPost, "/peer/steal", stealCall{cl.net.caller, max}, &out); err != nil {
		return 0, err
	}
	cl.mon.count.stolen.Add(int64(len(out.IDs)))
	return len(out.IDs), nil
}

func (s *server) serveSteal(w http.ResponseWriter, r *http.Request) {
	serveCall(s, w, r, func(ctx context.Context, c *stealCall) (any, error) {
		ids, err := s.host.GiveAway(ctx, c.Node, min(max(c.Max, 0), maxSteal))
		if err != nil {
			return nil, err
		}
		return stolen{IDs: ids}, nil
	})
}

// proposeFloor runs one round of the floor, if one is due.
func (f *follower) proposeFloor(ctx context.Context) error {
	req, ok, err := f.core.ProposeFloor(ctx)
	if err != nil || !ok {
		return err
	}
	addr := f.peer.target()
	ctx, cancel := context.WithTimeout(ctx, floorTimeout)
	defer cancel()
	hr, err := http.NewRequestWithContext(ctx, http.MethodPost, f.net.url(addr, "/peer/gc"), bytes.NewReader(wire.EncodeFloorRequest(req)))
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}
	resp, err := f.net.client.Do(hr)
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return readRefusal(resp)
	}
	reply, err := wire.DecodeFloorReply(resp.Body)
	if err != nil {
		return fmt.Errorf("propose a floor: %w", err)
	}
	for {
		done, err := f.core.FinishFloor(ctx, reply)
		if done || err != nil {
			return err
		}
		if ctxtime.Sleep(ctx, stepInterval) != nil {
			return wire.Refusef(wire.RefusedRound, "the peer's newest jobs did not arrive in time")
		}
	}
}
