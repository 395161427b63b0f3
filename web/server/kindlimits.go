package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/auth"
)

// Limiter stores the operators' limits on kinds.
type Limiter interface {
	// Limits returns the limits on concurrency and rate that are in effect.
	Limits(ctx context.Context) (jobs.KindLimits, error)
	// LimitSettings returns what operators have set for each kind, including Fair and Defaults.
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
	pair      Pair
	newID     idFunc

	changeMu sync.Mutex // serializes changes, since each keeps settings that it omits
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

		out := wire.LimitStatusOf(&l)
		out.DefaultRetries, out.DefaultTimeout = l.Defaults.Retries, l.Defaults.Timeout.Seconds()
		if l.Defaults.MaxBackoff > 0 {
			out.DefaultMaxBackoff = wire.ShortDuration(l.Defaults.MaxBackoff)
		}

		if hasOnlyDefaults := !l.IsZero() && !hasLimit(&l); hasOnlyDefaults {
			return s.transport.reply(w, r, defaultsReply{KindLimit: out})
		}
		return s.transport.reply(w, r, out)
	}
}

// defaultsReply is the response for a kind that has only defaults or a limit per label. It names the concurrency, which is 0,
// so that a PUT accepts it even if the kind has got a limit meanwhile.
type defaultsReply struct {
	Concurrency int `json:"concurrency"`
	*api.KindLimit
}

// hasLimit reports whether l has one of the settings that every PUT replaces.
func hasLimit(l *jobs.KindLimit) bool {
	return l.Concurrency != 0 || l.Rate != (jobs.Rate{}) || l.Fair
}

// getLimit returns the limit that was set for exactly this kind.
func (s *limitServer) getLimit(_ http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	all, err := s.limiter.LimitSettings(r.Context())
	if i := slices.IndexFunc(all, func(l jobs.KindLimit) bool { return l.Kind == kind }); i >= 0 {
		return all[i], err
	}
	return jobs.KindLimit{}, err
}

// limitBody is an api.KindLimit as a request, in which per_label or a default may be absent, null or a value.
type limitBody struct {
	Concurrency       *int            `json:"concurrency,omitempty"`
	Rate              *string         `json:"rate,omitempty"`
	Fair              *bool           `json:"fair,omitempty"`
	PerLabel          json.RawMessage `json:"per_label,omitempty"`
	DefaultRetries    json.RawMessage `json:"default_retries,omitempty"`
	DefaultMaxBackoff json.RawMessage `json:"default_max_backoff,omitempty"`
	DefaultTimeout    json.RawMessage `json:"default_timeout,omitempty"`
}

// checkKeepsLimit returns an error if b names only what a PUT may omit, and so would remove the limit of old by mistake.
func (b *limitBody) checkKeepsLimit(old *jobs.KindLimit) error {
	namesLimit := b.Concurrency != nil || b.Rate != nil || b.Fair != nil
	namesKept := b.PerLabel != nil || b.DefaultRetries != nil || b.DefaultMaxBackoff != nil || b.DefaultTimeout != nil
	if namesLimit || !namesKept || !hasLimit(old) {
		return nil
	}

	keeping := *b
	if old.Concurrency != 0 {
		keeping.Concurrency = &old.Concurrency
	}
	if rate := old.Rate.String(); rate != "" {
		keeping.Rate = &rate
	}
	if old.Fair {
		keeping.Fair = &old.Fair
	}
	text, err := json.Marshal(keeping)
	if err != nil {
		return err
	}

	return errMissing("body", "concurrency", fmt.Sprintf(`a PUT replaces the limits of %s; to keep them, send %s; to remove them, add "concurrency":0`, old.Kind, text))
}

// apply sets the limits of l, and changes the limit per label and the defaults if b has them.
func (b *limitBody) apply(l *jobs.KindLimit) (err error) {
	if b.Concurrency != nil {
		l.Concurrency = *b.Concurrency
	}
	l.Fair = b.Fair != nil && *b.Fair
	if b.Rate != nil && *b.Rate != "" {
		if l.Rate, err = jobs.ParseRate(*b.Rate); err != nil {
			return jobs.Invalid("body", "rate", "value_error.rate", "%v", err)
		}
	}

	var wrong problems
	if v := (value{name: "per_label", json: b.PerLabel}); v.isNull() {
		l.PerLabel = 0
	} else if v.json != nil {
		wrong.add(v.integer(&l.PerLabel, 0, jobs.MaxConcurrency))
	}

	d := &l.Defaults
	if v := (value{name: "default_retries", json: b.DefaultRetries}); v.isNull() {
		d.Retries = nil
	} else if v.json != nil {
		d.Retries = new(int)
		wrong.add(v.withRange(v.integer(d.Retries, 0, jobs.MaxRetries), "0 to %d; give a whole number", jobs.MaxRetries))
	}
	if v := (value{name: "default_max_backoff", json: b.DefaultMaxBackoff}); v.json != nil {
		var job submission
		wrong.add(v.withRange(setMaxBackoff(&job, v), "1ms to %dd; give a duration such as 10m", jobs.MaxRetryDelay/day))
		d.MaxBackoff = job.MaxBackoff
	}
	if v := (value{name: "default_timeout", json: b.DefaultTimeout}); v.json != nil {
		wrong.add(v.withRange(v.duration(&d.Timeout, jobs.MaxTimeout), "0 to %dd; give a duration such as 10m", jobs.MaxTimeout/day))
	}

	wrong.add(l.Check("body"))
	return wrong.err()
}

// putLimit replaces the concurrency, the rate and Fair. Any other setting changes only if the body names it.
func (s *limitServer) putLimit(w http.ResponseWriter, r *http.Request, kind string) (l jobs.KindLimit, _ error) {
	text, err := s.transport.readBody(w, r, maxLimitBody)
	if err != nil {
		return l, err
	}
	var body limitBody
	if err := unmarshal(text, &body); err != nil {
		return l, err
	}

	return s.changeLimit(w, r, kind, func(l, old *jobs.KindLimit) error {
		if err := body.apply(l); err != nil {
			return err
		}
		return body.checkKeepsLimit(old)
	})
}

// patchLimit changes only the settings that the body names.
func (s *limitServer) patchLimit(w http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	text, err := s.transport.readBody(w, r, maxLimitBody)
	if err != nil {
		return jobs.KindLimit{}, err
	}

	return s.changeLimit(w, r, kind, func(l, old *jobs.KindLimit) error {
		if err := s.pair.Behind(); err != nil { // old may lack a change that the peer has acknowledged
			return err
		}

		// Decoding keeps the value of an absent member, and null clears it.
		body := limitBody{Concurrency: new(old.Concurrency), Rate: new(old.Rate.String()), Fair: new(old.Fair)}
		if err := unmarshal(text, &body); err != nil {
			return err
		}
		body.DefaultMaxBackoff = nullIfZero(body.DefaultMaxBackoff)
		body.DefaultTimeout = nullIfZero(body.DefaultTimeout)
		return body.apply(l)
	})
}

// nullIfZero replaces the JSON values 0 and "" with null.
func nullIfZero(v json.RawMessage) json.RawMessage {
	if string(v) == `0` || string(v) == `""` {
		return json.RawMessage("null")
	}
	return v
}

// deleteLimit removes all settings but the defaults.
func (s *limitServer) deleteLimit(w http.ResponseWriter, r *http.Request, kind string) (jobs.KindLimit, error) {
	return s.changeLimit(w, r, kind, func(l, _ *jobs.KindLimit) error {
		l.PerLabel = 0
		return nil
	})
}

// changeLimit stores and audits a change of a kind's limit, and sets the response's durability. edit fills in the new
// limit l, which begins with the old limit per label and the old defaults.
func (s *limitServer) changeLimit(w http.ResponseWriter, r *http.Request, kind string, edit func(l, old *jobs.KindLimit) error) (jobs.KindLimit, error) {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	old, err := s.getLimit(w, r, kind)
	if err != nil {
		return old, err
	}

	ctx := r.Context()
	caller, _ := auth.CallerOf(ctx) // unnamed on a node without tokens
	l := jobs.KindLimit{Kind: kind, PerLabel: old.PerLabel, Defaults: old.Defaults, By: caller.Name}
	if err := edit(&l, &old); err != nil {
		return l, err
	}
	if l.ID, err = s.newID(ctx, ""); err != nil {
		return l, err
	}

	d, err := s.limiter.SetLimit(ctx, l)
	action := "limit"
	if l.IsZero() || r.Method == http.MethodDelete {
		action = "unlimit"
	}
	s.audit.Action(ctx, action, "queue "+l.Kind, err)
	if err == nil {
		setDurability(w.Header(), d)
	}
	return l, err
}
