package server

import (
	"context"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
	"workmanager/web/server/metrics"
)

// statusServer serves the status, its history, metrics, health checks and explanations.
type statusServer struct {
	gate          *admission.Gate
	reporter      StatusReporter
	insight       Insight
	countOpenJobs func(owner string) int64
	listProblems  func(*api.Status) []api.StatusProblem
	checkAlive    func() error
	errorCounts   *errorCounts
	exporter      *metrics.Exporter
	maxInput      int64
}

// status serves GET /status and GET /v1/status, which have the same body. Its fields Jobs and Workers are those
// that GET /status had in the original API.
func (s *statusServer) status(ctx context.Context, _ emptyRequest) (api.Status, error) {
	st, err := s.snapshot(ctx)
	return s.visibleStatus(viewerOf(ctx), st), err
}

// snapshot returns the status, with nil lists replaced by empty ones.
func (s *statusServer) snapshot(ctx context.Context) (api.Status, error) {
	st, err := s.reporter.Status(ctx)
	if err != nil {
		return api.Status{}, err
	}
	if st.WorkerList == nil {
		st.WorkerList = []api.WorkerStatus{}
	}
	st.SinceStart.Refused, st.MaxInputBytes = s.errorCounts.all(), s.maxInput
	if st.SinceStart.Commits.Buckets == nil {
		st.SinceStart.Commits.Buckets = []api.CommitBucket{}
	}
	if st.Fleet.Instances == nil {
		st.Fleet.Instances = []api.Instance{}
	}
	if st.Failures.Groups == nil {
		st.Failures.Groups = []api.FailureGroup{}
	}
	return st, nil
}

// metrics serves GET /metrics.
func (s *statusServer) metrics(w http.ResponseWriter, r *http.Request) error {
	st, err := s.snapshot(r.Context())
	if err != nil {
		return err
	}
	st = viewerOf(r.Context()).hideOthersWork(st)
	for code := range statuses { // every code starts at 0, so that its first error shows as an increase
		if _, ok := st.SinceStart.Refused[string(code)]; !ok {
			st.SinceStart.Refused[string(code)] = 0
		}
	}
	return s.exporter.Serve(w, r, st)
}

// healthz responds with 200 while all components of the node are running. Otherwise it responds with 503 and
// the name of a stopped component, and the node needs a restart.
func (s *statusServer) healthz(context.Context, emptyRequest) (api.Health, error) {
	if err := s.checkAlive(); err != nil {
		return api.Health{}, jobs.Errorf(jobs.CodeUnavailable, "a component of this node has stopped: %v", err)
	}
	return api.Health{Status: "ok"}, nil
}

type readyRequest struct{ sync bool }

func (q *readyRequest) read(p *params) error {
	q.sync = p.flag("sync")
	return nil
}

// readyz responds with 200 while the API is serving and the node can commit, even if the peer is down. With ?sync=true,
// it responds with 503 unless this node is current and has its peer's jobs. Problems are listed by code only, since the
// route needs no authentication.
func (s *statusServer) readyz(_ context.Context, req readyRequest) (api.Health, error) {
	if s.gate.Stopping() {
		return api.Health{}, errStopping()
	}
	h := api.Health{Status: "ok"}
	st, err := s.reporter.Readiness()
	if err != nil {
		return api.Health{}, err
	}
	if problem := syncProblem(&st); req.sync && problem != "" {
		return api.Health{}, jobs.Errorf(jobs.CodeUnavailable, "%s; 'workmanager status' has the details", problem).Retry(time.Second)
	}
	for _, r := range []struct {
		holds bool   // the problem exists now
		word  string // its code in the response
	}{
		{!st.Writable, api.ReasonReadOnly},
		{isPeerDown(&st.Peer), api.ReasonPeerDown},
		{isCatchingUp(&st.Peer), api.ReasonCatchUp},
		{st.Peer.Refused != "", api.ReasonRefused},
	} {
		if r.holds {
			h.Reasons = append(h.Reasons, r.word)
		}
	}
	return h, nil
}

// isPeerDown reports whether replication with the peer has stopped or has yet to begin.
func isPeerDown(p *api.PeerStatus) bool { return p.Session == "down" || p.Session == "connected" }

// isCatchingUp reports whether either node has yet to copy jobs from the other.
func isCatchingUp(p *api.PeerStatus) bool {
	switch {
	case p.Session == api.SessionNone:
		return false
	case p.Session == "catchup", p.Stale != "", p.Refilling, !p.Complete:
		return true
	}
	return p.Session == "sync" && p.NotInStep != ""
}

// maxSyncLag is how far a node may be behind its peer and still count as caught up. It is not zero because, under
// load, some rows are always in transit. It equals the time that a write waits for a busy peer.
const maxSyncLag = 10 * time.Second

// syncProblem returns why this node is not current or may lack jobs of its peer, or "". It uses only what this node
// measures, so the peer's release does not matter.
func syncProblem(st *api.Status) string {
	p := &st.Peer
	isLagging := max(p.BehindSeconds, p.ArrivingSeconds) > maxSyncLag.Seconds()
	switch {
	case p.Session == api.SessionNone:
		return ""
	case p.Refused != "":
		return "the peer rejects this node"
	case isPeerDown(p) || p.Gone:
		return "the peer is down, so this node may lack some of its jobs"
	case st.State == api.NodeBehind, !p.Complete, p.Refilling, p.Stale != "", isLagging:
		return "this node has not caught up with its peer"
	case st.State == api.NodeAlone:
		return "this node is alone until each node has caught up with the other"
	}
	return ""
}
