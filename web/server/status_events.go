package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime/debug"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
)

// Intervals and limits of event streams.
const (
	statusInterval  = time.Second
	jobInterval     = 250 * time.Millisecond
	commentInterval = 15 * time.Second
	maxWatched      = 64 // watched jobs per stream
	maxProgress     = 64 // leased jobs per progress event
)

// eventServer serves event streams. It takes one status snapshot for all streams, and encodes it once per group
// of viewers with the same rights. The polling loop, eventServer.run, runs only while viewers are connected.
type eventServer struct {
	gate   *admission.Gate
	log    *slog.Logger
	status *statusServer
	reader Reader
	fleet  Fleet // may be nil

	mu      sync.Mutex // guards what follows
	viewers map[chan []byte]viewer
	running bool
	last    map[viewer][]byte // the newest snapshot for each kind of viewer, while the loop runs
}

// subscribe adds a viewer. The channel holds only the newest snapshot, so a slow viewer misses some but delays no
// other viewer.
func (s *eventServer) subscribe(view viewer) chan []byte {
	c := make(chan []byte, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.viewers[c] = view
	if last := s.last[view]; last != nil {
		c <- last
	}
	if !s.running {
		s.running = true
		go s.run()
	}
	return c
}

func (s *eventServer) unsubscribe(c chan []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.viewers, c)
}

// distinctViewers returns a map whose keys are the distinct viewers that need a snapshot.
func (s *eventServer) distinctViewers() map[viewer][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	views := map[viewer][]byte{}
	for _, view := range s.viewers {
		views[view] = nil
	}
	return views
}

// run polls the status until no viewer is left.
func (s *eventServer) run() {
	tick := time.NewTicker(statusInterval)
	defer tick.Stop()

	for {
		events := s.poll(s.distinctViewers())

		s.mu.Lock()
		if len(s.viewers) == 0 {
			s.running, s.last = false, nil
			s.mu.Unlock()
			return
		}
		if events != nil {
			s.last = events
			for c, view := range s.viewers {
				event := events[view]
				if event == nil {
					continue // the viewer joined during the poll
				}
				select {
				case <-c: // drop the unread, outdated snapshot
				default:
				}
				c <- event
			}
		}
		s.mu.Unlock()

		select {
		case <-tick.C:
		case <-s.gate.Ending.Done(): // the viewers' streams end too
			s.mu.Lock()
			s.running, s.last = false, nil
			s.mu.Unlock()
			return
		}
	}
}

// poll sets each entry of views to that viewer's encoded status and progress events, and returns the map. It returns
// nil if the status cannot be read.
func (s *eventServer) poll(views map[viewer][]byte) (events map[viewer][]byte) {
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("panic while reading the status", "panic", p, "stack", string(debug.Stack()))
			events = nil
		}
	}()

	ctx, cancel := context.WithTimeout(context.Background(), streamTimeout)
	defer cancel()
	st, err := s.status.snapshot(ctx)
	if err != nil {
		s.log.Warn("cannot read the status for event streams", "err", err)
		return nil
	}

	progress := s.progressEvents(ctx, views)
	for view := range views {
		views[view] = append(encodeEvent(api.EventStatus, s.status.visibleStatus(view, st)), progress[view]...)
	}
	return views
}

// maxScanned bounds the leased jobs that are scanned to find one owner's jobs.
const maxScanned = 1024

// progressEvents returns, for each view, the progress event for up to maxProgress of this node's leased jobs. It
// returns nil if the jobs cannot be read.
func (s *eventServer) progressEvents(ctx context.Context, views map[viewer][]byte) map[viewer][]byte {
	limit := maxProgress
	for view := range views {
		if view.visibleOwner != "" {
			limit = maxScanned
		}
	}

	page, err := s.reader.Jobs(ctx, jobs.ListQuery{State: jobs.StateLeased, Limit: limit})
	if err != nil {
		s.log.Warn("cannot read job progress for event streams", "err", err)
		return nil
	}

	events := map[viewer][]byte{}
	for view := range views {
		list := api.Progress{Jobs: []api.JobProgress{}, More: page.More}
		for _, v := range page.Jobs {
			switch {
			case view.visibleOwner != "" && v.Owner != view.visibleOwner:
			case len(list.Jobs) == maxProgress:
				list.More = true
			default:
				list.Jobs = append(list.Jobs, api.JobProgress{ID: v.ID.String(), Iterations: v.Iterations, Done: v.Done, Rate: v.Rate, ETASeconds: v.ETA().Seconds(), Worker: v.Worker})
			}
		}
		events[view] = encodeEvent(api.EventProgress, list)
	}
	return events
}

// encodeEvent returns one server-sent event with v as JSON.
func encodeEvent(name string, v any) []byte {
	data, err := encode(v)
	if err != nil {
		return nil // a NaN or infinity cannot be encoded; the next snapshot may work
	}
	b := make([]byte, 0, len(data)+len(name)+16)
	b = append(b, "event: "...)
	b = append(b, name...)
	b = append(b, "\ndata: "...)
	b = append(b, bytes.TrimRight(data, "\n")...)
	return append(b, "\n\n"...)
}

// watchedJob is one job of a stream and the event sent last for it.
type watchedJob struct {
	id   jobs.ID
	last []byte
}

// eventStream serves GET /v1/events. It sends the status and the progress of leased jobs every second, each
// job given by ?job= whenever it changes, and, to operators, each decision of the fleet's scheduler. Events carry
// complete state rather than deltas, so a viewer can reconnect without losing anything important.
func (s *eventServer) eventStream(w http.ResponseWriter, r *http.Request) error {
	if s.gate.Stopping() {
		return errStopping()
	}
	jobsWatched, err := parseWatchedJobs(r)
	if err != nil {
		return err
	}
	release, err := s.gate.Acquire(r.Context(), admission.PlaceWait, 1+len(jobsWatched))
	if err != nil {
		return err
	}
	defer release()

	rc := responseController(w)
	_ = rc.SetReadDeadline(time.Time{}) // the stream outlasts the server's timeout
	h := w.Header()
	h["Content-Type"] = headerEvents
	h["Cache-Control"] = headerNoStore
	h["X-Accel-Buffering"] = headerNoBuffer
	send := func(b []byte) bool {
		_ = rc.SetWriteDeadline(time.Now().Add(streamTimeout)) // not supported in tests without a connection
		if _, err := w.Write(b); err != nil {
			return false
		}
		err := rc.Flush()
		return err == nil || errors.Is(err, http.ErrNotSupported)
	}
	if r.Method == http.MethodHead {
		return nil
	}
	if !send(append([]byte(": workmanager events\n\n"), encodeEvent(api.EventYou, callerIdentity(r))...)) {
		return nil
	}

	snapshots := s.subscribe(viewerOf(r.Context()))
	defer s.unsubscribe(snapshots)
	comment := time.NewTicker(commentInterval)
	defer comment.Stop()
	decisions, decided := newDecisionTracker(s.fleet, r), (<-chan struct{})(nil)
	if decisions != nil {
		decided = decisions.wait()
		if b := decisions.unsentEvents(r.Context()); len(b) > 0 && !send(b) {
			return nil
		}
	}
	var jobTick <-chan time.Time
	if len(jobsWatched) > 0 {
		t := time.NewTicker(jobInterval)
		defer t.Stop()
		jobTick = t.C
		if b := s.changedJobEvents(r.Context(), jobsWatched); len(b) > 0 && !send(b) {
			return nil
		}
	}
	for {
		var b []byte
		select {
		case <-r.Context().Done():
			return nil
		case <-s.gate.Ending.Done():
			return nil
		case b = <-snapshots:
		case <-jobTick:
			b = s.changedJobEvents(r.Context(), jobsWatched)
		case <-decided:
			decided = decisions.wait() // subscribe before reading, so that no decision is missed
			b = decisions.unsentEvents(r.Context())
		case <-comment.C:
			b = []byte(": still here\n\n")
		}
		if len(b) > 0 && (!s.gate.StillAuthorized(r) || !send(b)) {
			return nil
		}
	}
}

// callerIdentity returns the caller's identity (api.You), so that a page can hide the actions that its role may not
// take.
func callerIdentity(r *http.Request) api.You {
	c, isAuthenticated := auth.CallerOf(r.Context())
	if !isAuthenticated {
		return api.You{Role: auth.Operator.APIName()}
	}
	return api.You{Role: c.Role.APIName(), Name: c.Name, Tokens: true}
}

// changedJobEvents returns the events of the jobs that differ from what was sent last.
func (s *eventServer) changedJobEvents(ctx context.Context, list []watchedJob) []byte {
	var out []byte
	for i := range list {
		j := &list[i]
		var e []byte
		switch v, err := s.reader.Job(ctx, j.id, 0); {
		case err == nil:
			e = encodeEvent(api.EventJob, wire.JobOf(v))
		case jobs.CodeOf(err) == jobs.CodeNotFound:
			e = encodeEvent(api.EventGone, api.Gone{ID: j.id.String()})
		default:
			continue // the next tick tries again
		}

		if !bytes.Equal(e, j.last) {
			j.last = e
			out = append(out, e...)
		}
	}

	return out
}

// parseWatchedJobs reads every ?job=, each job once.
func parseWatchedJobs(r *http.Request) ([]watchedJob, error) {
	var list []watchedJob
	seen := map[jobs.ID]bool{}
	for _, v := range r.URL.Query()["job"] {
		id, err := jobs.ParseID(v)
		if err != nil {
			return nil, jobs.Invalid("query", "job", "value_error.uuid", "%q is not a job ID", jobs.Clip(v))
		}
		if !seen[id] {
			seen[id] = true
			list = append(list, watchedJob{id: id})
		}
	}

	if len(list) > maxWatched {
		return nil, jobs.Invalid("query", "job", "value_error.length", "%d jobs requested; a stream can watch at most %d", len(list), maxWatched)
	}
	return list, nil
}
