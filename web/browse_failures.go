package web

import (
	"context"
	"net/http"
	"slices"

	"workmanager/jobs"
	"workmanager/web/api"
)

// nameParams are the filters that GET /v1/failures refuses.
var nameParams = []string{"name", "q"}

var failureQuery = lenient(filterParams(nameParams...)...).with("limit")

// failureStates are the states whose jobs have an error.
var failureStates = []string{string(jobs.StateFailed), string(jobs.WaitRetrying)}

// isIgnoredState reports whether GET /v1/failures ignores this value of the parameter "state", instead of filtering by it
// or rejecting it.
func isIgnoredState(state string) bool {
	return state != "" && !slices.Contains(failureStates, state) && !jobs.Waiting(state).IsValid()
}

// warnIgnoredState wraps the handler of GET /v1/failures, and adds a warning to the response if "state" is ignored.
func warnIgnoredState(next handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if state, _ := queryLast(r.URL.RawQuery, "state"); isIgnoredState(state) {
			warn(w, "ignored in the query: state; this route has the states failed and retrying")
		}
		return next(w, r)
	}
}

type failuresRequest struct {
	groupRequest
	applied []string // the names of the filters that were applied, which the response lists
}

func (q *failuresRequest) read(p *params) error {
	in := p.filter()
	switch {
	case slices.Contains(failureStates, in.State):
	case jobs.Waiting(in.State).IsValid():
		p.problems.add(jobs.Invalid("query", "state", "value_error.const", "%s jobs have no error; give the state failed or retrying", in.State))
	default:
		in.State = "" // this route has always ignored it; see isIgnoredState
	}
	q.applied = in.Names()
	return q.readFilter(p, &in, nameParams)
}

// listFailures serves GET /v1/failures.
func (s *browseServer) listFailures(ctx context.Context, req failuresRequest) (api.FailureList, error) {
	list, err := groupHandler(s.browser, Browser.Failures)(ctx, req.groupRequest)
	list.Filters = req.applied
	return list, err
}
