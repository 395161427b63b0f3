package server

import (
	"context"
	"net/http"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/server/auth"
)

// maxHandlerReport bounds the JSON of an api.HandlerReport. It is large enough even if all its strings need escaping.
const maxHandlerReport = 2 << 20

// handlerServer lists the handler programs that the fleet's workers must run.
type handlerServer struct {
	transport *transport
	registry  Registry
	keeper    auth.Keeper                                        // may be nil
	report    func(worker string, versions []api.HandlerVersion) // Config.ReportHandlers
	nodes     func() (urls []string, apart bool)                 // see Leaser.Nodes
}

// fleetOnly restricts a route to the fleet's workers. It refuses other callers with 403, never 404, because a
// worker takes a 404 to mean that the node lacks the route.
func (s *handlerServer) fleetOnly(h handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if !rights.IsFleetWorker(r.Context()) {
			return jobs.Errorf(jobs.CodeForbidden, "only the workers that the fleet has started run handler programs; elsewhere, use 'workmanager worker --handlers -- COMMAND' with a client's token")
		}
		return h(w, r)
	}
}

// pollHandlers serves POST /worker/handlers.
func (s *handlerServer) pollHandlers(ctx context.Context, req api.HandlerReport) (api.HandlerOrders, error) {
	worker := rights.WorkerOf(ctx)
	s.report(worker, req.Versions)
	programs, err := s.registry.HandlerPrograms(ctx)
	if err != nil {
		return api.HandlerOrders{}, err
	}
	out := api.HandlerOrders{Programs: []api.HandlerProgram{}}
	out.Nodes, _ = s.nodes()
	if out.Removed, err = s.removedVersions(ctx, req.Versions); err != nil {
		return out, err
	}

	for i := range programs {
		credential, tokenID, ends, ok := s.keeper.Delegate(programs[i].As, worker)
		if !ok { // the token was revoked just now
			continue
		}
		p := api.HandlerProgram{Program: programOf(&programs[i]), TokenID: tokenID}
		p.Default = true
		if req.NeedsCredentials {
			p.Credential, p.CredentialEnds = credential, ends
		}
		out.Programs = append(out.Programs, p)
	}
	return out, nil
}

// removedVersions returns the IDs of the versions that were removed.
func (s *handlerServer) removedVersions(ctx context.Context, versions []api.HandlerVersion) (ids []string, _ error) {
	for _, v := range versions {
		id, err := jobs.ParseID(v.ID)
		if err != nil { // the ID is optional
			continue
		}

		isRemoved, err := s.registry.IsRemoved(ctx, id)
		if err != nil {
			return nil, err
		}
		if isRemoved {
			ids = append(ids, v.ID)
		}
	}
	return ids, nil
}

// downloadFile serves GET /worker/handlers/{kind}/files/{sha512}.
func (s *handlerServer) downloadFile(w http.ResponseWriter, r *http.Request) error {
	p := params{r: r}
	sum := p.blobHash()
	if err := p.problems.err(); err != nil {
		return err
	}
	f, err := s.registry.HandlerFile(r.Context(), r.PathValue("kind"), sum)
	if err != nil {
		return err
	}
	defer f.Body.Close() //nolint:errcheck // read-only
	return s.transport.serveFile(w, r, &f)
}
