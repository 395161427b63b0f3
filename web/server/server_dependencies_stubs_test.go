package server

import (
	"context"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// NewWithStubs is like New for a partial cfg. It adds stubs of the dependencies that a route calls besides
// its main one, such as the Browser that adds previews to a list of jobs.
func NewWithStubs(cfg Config) *Server {
	if cfg.Browser == nil {
		cfg.Browser = emptyBrowser{}
	}
	if cfg.Tasks == nil {
		cfg.Tasks = noTasks{}
	}
	if cfg.Limiter == nil {
		cfg.Limiter = noLimits{}
	}
	if cfg.Pair == nil {
		cfg.Pair = noPeer{}
	}
	if cfg.Peer == nil {
		cfg.Peer = http.NotFoundHandler()
	}
	if cfg.KindStats == nil {
		cfg.KindStats = noKinds{}
	}
	if cfg.OpenOf == nil {
		cfg.OpenOf = func(string) int64 { return 0 }
	}
	if cfg.Alive == nil {
		cfg.Alive = func() error { return nil }
	}
	return New(cfg)
}

type emptyBrowser struct{ Browser }

func (emptyBrowser) Totals(context.Context, jobs.Filter) (jobs.Totals, error) {
	return jobs.Totals{}, nil
}

func (emptyBrowser) StepsBefore(context.Context, *jobs.View, jobs.ID) ([]api.StepEvent, int, error) {
	return nil, 0, nil
}

func (emptyBrowser) Details(context.Context, *jobs.View) (api.JobDetails, error) {
	return api.JobDetails{}, nil
}

func (emptyBrowser) Previews(context.Context, []jobs.ID) (map[jobs.ID]string, error) {
	return nil, nil
}

func (emptyBrowser) Admit(context.Context, jobs.ReadCost) (func(), error) { return func() {}, nil }

func (emptyBrowser) Watched([]string) []string { return nil }

type noTasks struct{ Tasks }

type noLimits struct{ Limiter }

func (noLimits) Limits(context.Context) (jobs.KindLimits, error) { return nil, nil }

type noPeer struct{ Pair }

func (noPeer) Paired() bool { return false }

func (noPeer) Behind() error { return nil }

type noKinds struct{}

func (noKinds) Kinds() []jobs.KindCount { return nil }

func (noKinds) OldestTaskOf(context.Context, []string) (time.Time, error) { return time.Time{}, nil }
