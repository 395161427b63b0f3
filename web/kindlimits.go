package web

import (
	"context"
	"net/http"
	"slices"

	"workmanager/jobs"
	"workmanager/web/admission"
	"workmanager/web/api"
	"workmanager/web/auth"
	"workmanager/web/wire"
)

// Limiter stores the operators' limits on kinds.
type Limiter interface {
	// Limits returns the limits on concurrency and rate that are in effect.
	Limits(ctx context.Context) (jobs.KindLimits, error)
	// LimitSettings returns what operators have set for each kind, including Fair.
	LimitSettings(ctx context.Context) ([]jobs.KindLimit, error)
	// SetLimit replaces the limit of l.Kind. A limit that sets nothing clears it.
	SetLimit(ctx context.Context, l jobs.KindLimit) (jobs.Durability, error)
}

const maxLimitBody = 4 << 10

// limitServer serves the limits on kinds.
type limitServer struct {
	transport *transport
	audit     *admission.AuditLog
	limiter   Limiter
	newID     idFunc
}

// serveLimit returns a handler of /v1/kinds/{kind}/limit that calls h, which returns the kind's limit.
func (s *limitServer) serveLimit(h func(w http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		kind := r.PathValue("kind")
		if err := jobs.CheckKind("path", kind); err != nil {
			return err
		}
		l, err := h(w, r, kind)
		if err != nil {
			return err
		}
		return s.transport.reply(w, r, wire.LimitStatusOf(&l))
	}
}

// getLimit returns the limit that was set for exactly this kind.
func (s *limitServer) getLimit(_ http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	all, err := s.limiter.LimitSettings(r.Context())
	if i := slices.IndexFunc(all, func(l jobs.KindLimit) bool { return l.Kind == kind }); i >= 0 {
		return all[i], err
	}
	return jobs.KindLimit{}, err
}

func (s *limitServer) putLimit(w http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	l := jobs.KindLimit{Kind: kind}
	text, err := s.transport.readBody(w, r, maxLimitBody)
	if err != nil {
		return l, err
	}
	var in api.KindLimit
	if err := unmarshal(text, &in); err != nil {
		return l, err
	}
	l.Concurrency, l.Fair = in.Concurrency, in.Fair
	if in.Rate != "" {
		if l.Rate, err = jobs.ParseRate(in.Rate); err != nil {
			return l, jobs.Invalid("body", "rate", "value_error.rate", "%v", err)
		}
	}
	return l, s.setLimit(w, r, l)
}

func (s *limitServer) deleteLimit(w http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	l := jobs.KindLimit{Kind: kind}
	return l, s.setLimit(w, r, l)
}

// setLimit stores and audits a limit, and sets the response's durability.
func (s *limitServer) setLimit(w http.ResponseWriter, r *http.Request, l jobs.KindLimit) (err error) {
	ctx := r.Context()
	if err := l.Check("body"); err != nil {
		return err
	}
	caller, _ := auth.CallerOf(ctx) // unnamed on a node without tokens
	l.By = caller.Name
	if l.ID, err = s.newID(ctx, ""); err != nil {
		return err
	}
	d, err := s.limiter.SetLimit(ctx, l)
	action := "limit"
	if l.IsZero() {
		action = "unlimit"
	}
	s.audit.Action(ctx, action, "queue "+l.Kind, err)
	if err == nil {
		setDurability(w.Header(), d)
	}
	return err
}
