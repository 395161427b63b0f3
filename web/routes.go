package web

import (
	"net/http"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/web/auth"
)

// route is a line of the table: a pattern of http.ServeMux, the roles allowed where tokens are
// required, and the handler. A GET route also serves HEAD.
type route struct {
	pattern string
	may     auth.Role
	handler http.Handler
}

// The roles that may call a route. A route without any rejects every caller.
const (
	anyone            = auth.Anonymous | users | auth.Enrol | auth.Worker | auth.Peer // embedded pages and documents, and health checks
	users             = auth.Client | auth.Operator
	operators         = auth.Operator
	enrolling         = auth.Enrol
	selfAuthenticated = auth.Anonymous // the handler authenticates the caller
	workers           = auth.Worker
	leaseHolders      = users | workers // only on these routes does a token's list of served kinds count
	peers             = auth.Peer
)

// table lists every route.
func (s *Server) table() []route {
	return []route{
		// The basic API.
		{"PUT /enqueue", users, s.serve(s.enqueue)},
		{"POST /pullCompleted", users, s.serve(s.pull)},
		{"GET /status", users, handle(s, s.status)},

		{"POST /v1/jobs", users, s.serve(s.submit)},
		{"POST /v1/jobs/batch", users, s.serve(s.batch)},
		{"GET /v1/jobs", users, handle(s, s.listJobs)},
		{"GET /v1/jobs/{id}", users, handle(s, s.getJob)},
		{"DELETE /v1/jobs/{id}", users, handle(s, s.cancelJob)},
		{"POST /v1/jobs/{id}/retry", users, handle(s, s.retryJob)},
		{"POST /v1/jobs/{id}/lease", users, s.serveTasks(s.leaseJob)},
		{"GET /v1/jobs/{id}/checkpoints", users, handle(s, s.checkpoints)},
		{"GET /v1/jobs/{id}/receipt", users, handle(s, s.receipt)},
		{"GET /v1/jobs/{id}/explain", users, handle(s, s.explain)},
		{"GET /v1/jobs/{id}/input", users, s.jobFile("input", Tasks.Input)},
		{"GET /v1/jobs/{id}/output", users, s.jobFile("output", Tasks.Output)},
		{"DELETE /v1/jobs/{id}/output", users, handle(s, s.dropOutput)},
		{"GET /v1/jobs/{id}/stderr", users, s.jobFile("stderr", Tasks.Messages)},
		{"GET /v1/jobs/{id}/logs", users, handle(s, s.jobLogs)},
		{"POST /v1/jobs/actions", users, handleJSON(s, maxActionBody, s.bulkAction)},
		{"GET /v1/actions/{action}", users, handle(s, s.getAction)},
		{"GET /v1/runs", users, handle(s, groupHandler(s, Browser.Runs))},
		{"POST /v1/runs/heartbeat", users, handleJSON(s, maxHeartbeatBody, s.heartbeat)},
		{"POST /v1/runs/logs", users, handleJSON(s, maxLogUploadBody, s.uploadLog)},
		{"POST /v1/runs/ended", users, handleJSON(s, maxDropBody, s.endedJobs)},
		{"GET /v1/timeline", users, handle(s, s.timeline)},
		{"GET /v1/failures", users, handle(s, groupHandler(s, Browser.Failures))},
		{"GET /v1/kinds", users, handle(s, groupHandler(s, Browser.Kinds))},
		{"GET /v1/kinds/{kind}/activity", users, handle(s, s.kindActivity)},
		{"POST /v1/queue", operators, handleJSON(s, maxRenewal, s.pauseQueue)},
		{"GET /v1/kinds/{kind}/limit", users, s.serveLimit(s.getLimit)},
		{"PUT /v1/kinds/{kind}/limit", operators, s.serveLimit(s.putLimit)},
		{"DELETE /v1/kinds/{kind}/limit", operators, s.serveLimit(s.deleteLimit)},
		{"GET /v1/results", users, handle(s, s.results)},
		{"GET /v1/status", users, handle(s, s.status)},
		{"GET /v1/history", users, handle(s, s.history)},
		{"GET /v1/fleet", operators, handle(s, s.fleet)},
		{"POST /v1/fleet", operators, handle(s, s.orderFleet)},
		{"GET /v1/quarantine", operators, handle(s, s.quarantine)},
		{"POST /v1/quarantine", operators, handle(s, s.orderQuarantine)},
		{"GET /v1/audit", operators, handle(s, s.readAuditLog)},
		{"GET /v1/events", users, s.serve(s.eventStream)},

		// Program jobs and their workers.
		{"POST /v1/kinds/{kind}/jobs", users, s.serve(s.submitToKind)},
		{"POST /v1/kinds/{kind}/run", users, s.run(s.readKindJob)},
		{"GET /v1/ended", users, handle(s, s.ended)},
		{"PUT /v1/run/{kind}", users, s.run(s.readProgramJob)},
		{"POST /v1/jobs/raw", users, s.serveTasks(s.submitRaw)},
		{"POST /v1/work/{kind}", leaseHolders, s.serve(s.leaseTask)},
		{anyWork, auth.Client | workers, s.serve(s.leaseAny)},
		{"POST /v1/outputs/drop", users, handleJSON(s, maxDropBody, s.dropOutputs)},
		{"POST /v1/leases", leaseHolders, s.serveTasks(s.reportTasks)},
		{"POST /v1/renewals", leaseHolders, s.serveTasks(s.renewBatch)},
		{"GET /v1/leases/{lease}/input", leaseHolders, s.serveTasks(s.leasedInput)},
		{"GET /v1/leases/{lease}", leaseHolders, handle(s, s.getLease)},
		{"PUT /v1/leases/{lease}", leaseHolders, s.serveTasks(s.completeTask)},
		{"POST /v1/leases/{lease}", leaseHolders, s.serveTasks(s.renewTask)},
		{"DELETE /v1/leases/{lease}", leaseHolders, s.serveTasks(s.endTask)},
		{"PUT /v1/leases/{lease}/stderr", leaseHolders, s.serveTasks(s.putStderr)},
		{"GET /v1/leases/{lease}/files/{sha512}", leaseHolders, s.serveTasks(s.leasedFile)},
		{"GET /v1/programs", users, handle(s, s.listPrograms)},
		{"PUT /v1/programs/{kind}", operators, s.changePrograms("register", s.addProgram)},
		{"DELETE /v1/programs/{kind}", operators, s.changePrograms("unregister", s.removeProgram)},
		{"PUT /v1/contents/{sha512}", users, s.serveTasks(s.putContent)},
		{"HEAD /v1/contents/{sha512}", users, s.serveTasks(s.hasContent)},

		{"GET /healthz", anyone, handle(s, s.healthz)},
		{"GET /readyz", anyone, handle(s, s.readyz)},
		{"GET /metrics", users, s.metrics()},

		// Documents and pages, all in the binary.
		{"GET /v1/openapi.yaml", anyone, s.openapiYAML()},
		{"GET /openapi.json", anyone, s.openapiJSON()},
		{"GET /docs", anyone, s.docs()},
		{"GET /docs/{name}", anyone, s.serve(s.manualPage)},
		{"GET /clients/workmanager.py", anyone, pythonClient},
		{"GET /clients/workmanager.mjs", anyone, javaScriptClient},
		{"GET /redoc", anyone, s.redoc()},
		{"GET /{$}", anyone, s.serve(s.home)},
		{"GET /assets/{name}", anyone, s.serve(s.asset)},
		{"GET /assets/lib/{name}", anyone, s.serve(s.asset)},
		{"GET /login", anyone, s.serve(s.loginPage)},
		{"POST /login", anyone, s.serve(s.login)},
		{"POST /logout", anyone, s.serve(s.logout)},

		// Between our own processes.
		{"GET /worker/binary/{arch}", anyone, s.serve(s.program)},
		{"POST /worker/enrol", enrolling, s.serve(s.enrol)},
		{"POST /worker/enrol/instance", selfAuthenticated, s.serve(s.enrolInstance)},
		{"POST /worker/lease", workers, handleJSON(s, maxLeaseBody, s.lease)},
		{"POST /worker/report", workers, s.serve(s.reports)},
		{"/peer/", peers, s.peer()},
	}
}

// noRoute serves requests that match no pattern. It redirects a path with a trailing
// slash, returns 405 with the allowed methods for a known path, and 404 for any other.
// The path "/" itself is GET only.
func (s *Server) noRoute(w http.ResponseWriter, r *http.Request) error {
	path := r.URL.Path
	if bare := strings.TrimRight(path, "/"); bare != "" && strings.HasSuffix(r.URL.EscapedPath(), "/") && len(s.methods(r, bare)) > 0 {
		target := strings.TrimRight(r.URL.EscapedPath(), "/")
		if r.URL.RawQuery != "" {
			target += "?" + r.URL.RawQuery
		}
		shorten(w, r)
		w.Header().Set("Location", target)
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}
	if allowed := s.methods(r, path); len(allowed) > 0 {
		allow := strings.Join(allowed, ", ")
		w.Header().Set("Allow", allow)
		return jobs.Errorf(jobs.CodeMethod, "%s %s: this route takes %s", jobs.Clip(r.Method), jobs.Clip(path), allow)
	}
	return jobs.Errorf(jobs.CodeNoRoute, "%s: no such route", jobs.Clip(path))
}

// methods returns which methods have a route for path.
func (s *Server) methods(r *http.Request, path string) []string {
	u := *r.URL
	u.Path, u.RawPath = path, ""
	var found []string
	for _, m := range []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		probe := http.Request{Method: m, URL: &u, Host: r.Host}
		if _, pattern := s.mux.Handler(&probe); pattern != "" && pattern != "/" && pattern != "/peer/" {
			found = append(found, m)
		}
	}
	slices.Sort(found)
	return found
}

// peer serves the routes of the other node.
func (s *Server) peer() http.Handler {
	if s.cfg.Peer != nil {
		return s.cfg.Peer
	}
	return s.serve(s.noRoute)
}
