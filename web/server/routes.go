package server

import (
	"net/http"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/space"
	"workmanager/web"
	"workmanager/web/api"
	"workmanager/web/client/workloop"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
)

// route is an entry in the route table: a pattern of http.ServeMux, the roles allowed where tokens are
// required, the query parameters, and the handler. A GET route also serves HEAD.
type route struct {
	pattern string
	roles   auth.Role
	query   queryRule
	handler handler
}

// The roles that may call a route. A route with no roles rejects every caller.
const (
	anyone            = auth.Anyone // embedded pages and documents, and health checks
	users             = auth.Client | auth.Operator
	observers         = users | auth.Monitor
	operators         = auth.Operator
	enrollingWorkers  = auth.Enrol
	selfAuthenticated = auth.Anonymous // the handler authenticates the caller
	workers           = auth.Worker
	leaseHolders      = auth.LeaseHolders
	peers             = auth.Peer
)

// submitRoutes are the patterns of the routes that create jobs.
var submitRoutes = []string{
	"PUT /enqueue", "POST /v1/jobs", "POST /v1/jobs/raw", "POST /v1/jobs/batch",
	"POST /v1/kinds/{kind}/jobs", "POST /v1/kinds/{kind}/run", "PUT /v1/run/{kind}",
}

// newRoutes gives the server of each resource its dependencies, and returns the table of all routes.
func (s *Server) newRoutes(cfg Config) []route {
	g, t, audit := s.gate, s.transport, s.gate.Audit
	a := adapter{transport: t, limits: &cfg.Limits}
	submit := &submitServer{
		gate: g, transport: t, log: cfg.Log, limits: &cfg.Limits, newID: cfg.NewID,
		queue: cfg.Queue, reader: cfg.Reader, tasks: cfg.Tasks, registry: cfg.Registry, steps: cfg.Steps, spillDir: cfg.SpillDir,
	}
	steps := &stepServer{gate: g, transport: t, steps: cfg.Steps, maxInput: cfg.Limits.InputBytes}
	job := &jobServer{
		gate: g, audit: audit, limits: &cfg.Limits, queue: cfg.Queue, reader: cfg.Reader,
		tasks: cfg.Tasks, steps: cfg.Steps, browser: cfg.Browser, sign: cfg.Sign, pair: cfg.Pair, node: cfg.Node,
	}
	results := &resultServer{gate: g, transport: t, queue: cfg.Queue, reader: cfg.Reader, maxTop: cfg.Limits.Top}
	blobs := &blobServer{gate: g, transport: t, reader: cfg.Reader, tasks: cfg.Tasks, pair: cfg.Pair, maxInput: cfg.Limits.InputBytes}
	leases := &leaseServer{gate: g, transport: t, log: cfg.Log, reader: cfg.Reader, tasks: cfg.Tasks, browser: cfg.Browser, limiter: cfg.Limiter, maxInput: cfg.Limits.InputBytes}
	hash := &hashServer{gate: g, transport: t, log: cfg.Log, leaser: cfg.Leaser, keeper: cfg.Keeper}
	browse := &browseServer{audit: audit, browser: cfg.Browser, newID: cfg.NewID}
	limits := &limitServer{transport: t, audit: audit, limiter: cfg.Limiter, pair: cfg.Pair, newID: cfg.NewID}
	schedules := &cronServer{gate: g, transport: t, cron: cfg.Cron, reader: cfg.Reader, hasClient: cfg.HasClient, maxInput: cfg.Limits.InputBytes}
	registry := &registryServer{transport: t, audit: audit, registry: cfg.Registry, tasks: cfg.Tasks, newID: cfg.NewID}
	handlers := &handlerServer{transport: t, registry: cfg.Registry, keeper: cfg.Keeper, report: cfg.ReportHandlers, nodes: hash.nodes}
	status := &statusServer{
		gate: g, reporter: cfg.Status, insight: cfg.Insight, countOpenJobs: cfg.OpenOf, checkAlive: cfg.Alive,
		exporter: s.metrics, errorCounts: &s.errorCounts, maxInput: cfg.Limits.InputBytes, listProblems: cfg.Problems,
	}
	fleet := &fleetServer{audit: audit, fleet: cfg.Fleet, quarantine: cfg.Quarantine, snapshot: status.snapshot}
	login := &loginServer{gate: g, transport: t, keeper: cfg.Keeper, instances: cfg.Instances}
	events := &eventServer{gate: g, log: cfg.Log, status: status, reader: cfg.Reader, fleet: cfg.Fleet, viewers: map[chan []byte]viewer{}}
	channels := newChannelServer(g, t, cfg.Pair)
	texts := &textServer{gate: g, browser: cfg.Browser}
	watches := &watchServer{adapter: a, gate: g, browser: cfg.Browser}

	s.queries = map[string]queryHandler{pageTopic: job.servePage, channelTopic: channels.serveForwarded}

	routes := []route{
		// The basic API.
		{"PUT /enqueue", users, enqueueQuery, submit.enqueue},
		{"POST /pullCompleted", users, lenient("top", "consume"), results.pull},
		{"GET /status", observers, lenient(), handle(a, status.status)},

		{"POST /v1/jobs", users, submitQuery, submit.submit},
		{"POST /v1/jobs/batch", users, strict("ack", "jobs", "lease", "ordered", "worker"), submit.batch},
		{"GET /v1/jobs", users, listQuery, handle(a, job.listJobs)},
		{"GET /v1/jobs/{id}", users, lenient("details", "steps_before", "wait"), handle(a, job.getJob)},
		{"DELETE /v1/jobs/{id}", users, strict("purge", "ack"), handle(a, job.cancelJob)},
		{"POST /v1/jobs/{id}/retry", users, strict("ack", "redo"), handle(a, job.retryJob)},
		{"POST /v1/jobs/{id}/reschedule", users, strict("delay", "run_at", "ack"), handle(a, job.rescheduleJob)},
		{leaseByIDRoute, users, lenient("lease", "worker"), leases.leaseJob},
		{"GET /v1/jobs/{id}/checkpoints", users, lenient(), handle(a, job.checkpoints)},
		{"GET /v1/jobs/{id}/receipt", users, lenient(), handle(a, job.receipt)},
		{"GET /v1/jobs/{id}/explain", users, lenient(), handle(a, status.explain)},
		{"GET /v1/jobs/{id}/input", users, lenient(), blobs.jobFile("input", Tasks.Input)},
		{"GET /v1/jobs/{id}/output", users, lenient(), blobs.output},
		{"DELETE /v1/jobs/{id}/output", users, strict(), handle(a, blobs.dropOutput)},
		{"GET /v1/jobs/{id}/stderr", users, lenient(), blobs.jobFile("stderr", Tasks.Messages)},
		{"GET /v1/jobs/{id}/logs", users, lenient("after"), handle(a, browse.jobLogs)},
		{"GET /v1/jobs/{id}/text", users, strict("after", "wait"), channels.withChannelPools(texts.withEvents(handle(a, texts.poll)))},
		{"POST /v1/watch", users, strict("wait"), watches.serve},
		{"GET /v1/jobs/{id}/steps", users, strict("after"), steps.serve(steps.list)},
		{"POST /v1/jobs/{id}/steps", users, strict("name", "type", "after"), steps.serve(steps.save)},
		{"GET /v1/jobs/{id}/steps/{step}", users, strict(), steps.serve(steps.stepValue)},
		{"GET /v1/jobs/{id}/answer", users, strict("name"), steps.serve(steps.answerValue)},
		{"PUT /v1/jobs/{id}/answer", users, strict("name"), steps.serve(steps.answer)},
		{"PUT /v1/jobs/{id}/waits/{attempt}", users, strict(), steps.serve(steps.wait)},
		{"GET /v1/jobs/{id}/children", users, strict("offset"), steps.serve(steps.children)},
		{"POST /v1/jobs/actions", users, strict(), handleJSON(a, maxActionBody, browse.bulkAction)},
		{"GET /v1/actions/{action}", users, lenient(), handle(a, browse.getAction)},
		{"GET /v1/runs", users, summaryQuery, handle(a, withSlot(cfg.Browser, scanCost, groupHandler(cfg.Browser, Browser.Runs)))},
		{"POST /v1/runs/heartbeat", users, lenient(), handleJSON(a, maxHeartbeatBody, browse.heartbeat)},
		{"POST /v1/runs/logs", users, lenient(), handleJSON(a, maxLogUploadBody, browse.uploadLog)},
		{"POST /v1/runs/ended", users, lenient(), handleJSON(a, maxDropBody, browse.endedJobs)},
		{"GET /v1/timeline", users, filtered("run", "owner", "host").with("from", "to", "limit", "failures"), handle(a, withSlot(cfg.Browser, scanCost, browse.timeline))},
		{"GET /v1/failures", users, failureQuery, handle(a, withSlot(cfg.Browser, failuresCost, browse.listFailures))},
		{"GET /v1/kinds", observers, summaryQuery, withKindRights(cfg.Keeper, handle(a, withSlot(cfg.Browser, kindsCost, groupHandler(cfg.Browser, Browser.Kinds))))},
		{"GET /v1/kinds/{kind}/activity", users, strict("span"), handle(a, withSlot(cfg.Browser, scanCost, browse.kindActivity))},
		{"POST /v1/queue", operators, strict(), handleJSON(a, maxRenewalBody, browse.pauseQueue)},
		{"GET /v1/kinds/{kind}/limit", users, strict(), limits.serveLimit(limits.getLimit)},
		{"PUT /v1/kinds/{kind}/limit", operators, strict(), limits.serveLimit(limits.putLimit)},
		{"PATCH /v1/kinds/{kind}/limit", operators, strict(), limits.serveLimit(limits.patchLimit)},
		{"DELETE /v1/kinds/{kind}/limit", operators, strict(), limits.serveLimit(limits.deleteLimit)},
		{"GET /v1/schedules", users, filtered("owner"), schedules.serve(schedules.list)},
		{"GET /v1/schedules/{name}", users, strict("owner"), schedules.serve(schedules.get)},
		{"PUT /v1/schedules/{name}", users, strict("owner"), schedules.serve(schedules.put)},
		{"DELETE /v1/schedules/{name}", users, strict("owner"), schedules.serve(schedules.remove)},
		{"POST /v1/schedules/{name}/run", users, strict("owner"), schedules.serve(schedules.run)},
		{"GET /v1/results", users, feedQuery, handle(a, results.results)},
		{"GET /v1/status", observers, lenient(), handle(a, status.status)},
		{"GET /v1/history", users, lenient("span"), handle(a, status.history)},
		{"GET /v1/fleet", operators, strict(), handle(a, fleet.getFleet)},
		{"POST /v1/fleet", operators, strict("do", "instance", "registration", "caller"), handle(a, fleet.orderFleet)},
		{"GET /v1/quarantine", operators, strict(), handle(a, fleet.listQuarantines)},
		{"POST /v1/quarantine", operators, strict("do", "worker", "reason"), handle(a, fleet.orderQuarantine)},
		{"GET /v1/audit", operators, strict("limit"), handle(a, listAudit(audit))},
		{"GET /v1/events", users, lenient("job"), events.eventStream},

		// Program jobs and their workers.
		{"POST /v1/kinds/{kind}/jobs", users, kindQuery.with("lease", "worker"), submit.submitToKind},
		{"POST /v1/kinds/{kind}/run", users, kindQuery.with("wait"), submit.run(submit.readKindJob)},
		{"GET /v1/ended", users, feedQuery, handle(a, results.ended)},
		{"PUT /v1/run/{kind}", users, kindQuery.with("wait"), submit.run(submit.readProgramJob)},
		{"POST /v1/jobs/raw", users, strict("ack", "lease", "worker"), submit.submitRaw},
		{"POST /v1/work/{kind}", leaseHolders, workQuery, leases.leaseTask},
		{leaseAnyRoute, auth.Client | workers, workQuery.with("kind"), leases.leaseAny},
		{"POST /v1/outputs/drop", users, strict(), handleJSON(a, maxDropBody, blobs.dropOutputs)},
		{"POST /v1/leases", leaseHolders, lenient(), leases.reportTasks},
		{"POST /v1/renewals", leaseHolders, lenient("lease"), leases.renewBatch},
		{"POST /v1/texts", leaseHolders, strict(), channels.withChannelPools(handleJSON(a, maxTextUploadBody, texts.upload))},
		{"GET /v1/leases/{ticket}/input", leaseHolders, lenient(), leases.leasedInput},
		{"GET /v1/leases/{ticket}", leaseHolders, lenient(), handle(a, leases.getLease)},
		{"PUT /v1/leases/{ticket}", leaseHolders, lenient(), leases.completeTask},
		{"POST /v1/leases/{ticket}", leaseHolders, lenient("lease"), leases.renewTask},
		{"DELETE /v1/leases/{ticket}", leaseHolders, lenient("reason", "final", "back", "retry_after", "scope"), leases.endTask},
		{"PUT /v1/leases/{ticket}/stderr", leaseHolders, lenient(), leases.putStderr},
		{"POST /v1/leases/{ticket}/log", leaseHolders, lenient(), leases.uploadLog},
		{"GET /v1/leases/{ticket}/files/{sha512}", leaseHolders, lenient(), leases.leasedFile},
		{"GET /v1/programs", users, strict(), handle(a, registry.listPrograms)},
		{"PUT /v1/programs/{kind}", operators, strict(), registry.changePrograms("register", registry.addProgram)},
		{"DELETE /v1/programs/{kind}", operators, strict("registration"), registry.changePrograms("unregister", registry.removeProgram)},
		{"PUT /v1/contents/{sha512}", users, lenient(), blobs.putContent},
		{"HEAD /v1/contents/{sha512}", users, lenient(), blobs.hasContent},

		// Channels, for the Celery transport.
		{"POST /v1/channels/{name}", users, strict(), channels.withChannelPools(channels.publish)},
		{"GET /v1/channels/{name}", users, strict("after", "as", "wait"), channels.withChannelPools(handle(a, channels.read))},

		{"GET /healthz", anyone, lenient(), handle(a, status.healthz)},
		{"GET /readyz", anyone, lenient("sync"), handle(a, status.readyz)},
		{"GET /metrics", observers, lenient(), status.metrics},

		// Documents and pages, all in the binary.
		{"GET /v1/openapi.yaml", anyone, lenient(), web.Pages().File("openapi.yaml")},
		{"GET /openapi.json", anyone, lenient(), web.Pages().File("openapi.json")},
		{"GET /docs", anyone, lenient(), web.Pages().File("assets/docs.html")},
		{"GET /docs/search", anyone, strict("q"), web.Pages().ServeSearch},
		{"GET /docs/{name}", anyone, lenient(), web.Pages().ServeManual},
		{"GET /clients/workmanager.py", anyone, lenient(), web.Pages().File("clients/workmanager.py")},
		{"GET /clients/workmanager.mjs", anyone, lenient(), web.Pages().File("clients/workmanager.mjs")},
		{"GET /redoc", anyone, lenient(), fromHTTP(http.RedirectHandler("/docs", http.StatusTemporaryRedirect))},
		{"GET /{$}", anyone, lenient(), login.home},
		{"GET /assets/{name}", anyone, lenient(), web.Pages().ServeAsset},
		{"GET /assets/lib/{name}", anyone, lenient(), web.Pages().ServeAsset},
		{"GET /login", anyone, lenient(), loginPage},
		{"POST /login", anyone, lenient(), login.login},
		{"POST /logout", anyone, lenient(), login.logout},

		// Internal routes, for workers and the peer.
		{"GET /worker/binary/{arch}", anyone, lenient(), s.binaries.serveBinary},
		{"POST /worker/enrol", enrollingWorkers, lenient(), login.enrol},
		{"POST /worker/enrol/instance", selfAuthenticated, lenient(), login.enrolInstance},
		{"POST /worker/lease", workers, lenient(), handleJSON(a, maxLeaseBody, hash.lease)},
		{"POST /worker/report", workers, lenient(), hash.serveReports},
		{"POST /worker/handlers", workers, lenient(), handlers.fleetOnly(handleJSON(a, maxHandlerReport, handlers.pollHandlers))},
		{"GET /worker/handlers/{kind}/files/{sha512}", workers, lenient(), handlers.fleetOnly(handlers.downloadFile)},
		{"/peer/", peers, lenient(), fromHTTP(cfg.Peer)},
	}

	for i, r := range routes {
		if r.roles&workers != 0 && cfg.ReportSpotNotice != nil {
			routes[i].handler = withSpotNotices(r.handler, cfg.ReportSpotNotice)
		}
		if r.roles == users {
			routes[i].handler = withFollowUps(withParent(r.handler))
		}
	}
	return routes
}

// traffic returns the allowance of a caller's rate limits that the route draws on.
func (r route) traffic() admission.Traffic {
	isForWorkers := r.roles != anyone && r.roles&workers != 0
	if isForWorkers || r.pattern == leaseByIDRoute {
		return admission.LeaseTraffic
	}
	return admission.OtherTraffic
}

// withFollowUps gives the submits and uploads of a marked request their purpose. It checks no lease, so the mark must
// gain a caller no more than a margin.
func withFollowUps(next handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if strings.EqualFold(r.Header.Get(api.HeaderFollowUp), "true") {
			r = r.WithContext(space.WithPurpose(r.Context(), space.FollowUp))
		}
		return next(w, r)
	}
}

// withSpotNotices reports the Spot notice that any request of a fleet worker may carry.
func withSpotNotices(next handler, report func(worker string)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if r.Header.Get(workloop.HeaderSpotNotice) != "" && rights.IsFleetWorker(r.Context()) {
			report(rights.WorkerOf(r.Context()))
		}
		return next(w, r)
	}
}

// noRoute serves requests that match no pattern. It redirects a path with a trailing
// slash, returns 405 with the allowed methods for a known path, and 404 for any other.
// The path "/" itself is GET only.
func (s *Server) noRoute(w http.ResponseWriter, r *http.Request) error {
	path := r.URL.Path
	if bare := strings.TrimRight(path, "/"); bare != "" && strings.HasSuffix(r.URL.EscapedPath(), "/") && len(s.allowedMethods(r, bare)) > 0 {
		target := strings.TrimRight(r.URL.EscapedPath(), "/")
		if r.URL.RawQuery != "" {
			target += "?" + r.URL.RawQuery
		}
		limitDrainTime(w, r)
		w.Header().Set("Location", target)
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}
	if allowed := s.allowedMethods(r, path); len(allowed) > 0 {
		allow := strings.Join(allowed, ", ")
		w.Header().Set("Allow", allow)
		return jobs.Errorf(jobs.CodeMethod, "%s %s: this route takes %s", jobs.Clip(r.Method), jobs.Clip(path), allow)
	}
	return jobs.Errorf(jobs.CodeNoRoute, "%s: no such route", jobs.Clip(path))
}

// allowedMethods returns which methods have a route for path.
func (s *Server) allowedMethods(r *http.Request, path string) []string {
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
