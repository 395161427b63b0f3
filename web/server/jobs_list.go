package server

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// A cursor of GET /v1/jobs is a position in one node's database; if the peer used it, it would skip and repeat
// jobs. In a pair, a cursor therefore ends in ".NODE", and the named node serves the page.

// Pair queries the state that is not replicated. *sync.Engine implements Pair.
type Pair interface {
	Paired() bool
	// Behind returns nil unless this node lacks changes of a live peer, and so refuses some requests.
	Behind() error
	Query(ctx context.Context, topic, arg string) (io.ReadCloser, error)
	SlowQuery(ctx context.Context, topic, arg string) (io.ReadCloser, error)
}

// queryHandler serves a query from the peer. It is sync.QueryHandler.
type queryHandler = func(ctx context.Context, arg string) (io.ReadCloser, error)

// Queries returns the handlers of the peer's queries by topic, for the caller to register with the Pair.
func (s *Server) Queries() map[string]queryHandler { return s.queries }

// pageTopic is the peer query for a page of jobs. The argument is the client's URL query.
const pageTopic = "jobs"

// listJobs serves GET /v1/jobs.
func (s *jobServer) listJobs(ctx context.Context, req listRequest) (list api.JobList, err error) {
	_, node, _ := strings.Cut(req.after, ".")
	if node == "" || node == s.node || !s.pair.Paired() {
		return withSlot(s.browser, listCost, s.localPage)(ctx, req)
	}
	if err := reserve(ctx, req.limit, jobItemBytes); err != nil {
		return list, err
	}
	body, err := s.pair.SlowQuery(ctx, pageTopic, req.query)
	if jobs.CodeOf(err) == jobs.CodeInvalid {
		return list, err
	}
	if err == nil {
		defer body.Close() //nolint:errcheck // read-only
		err = json.NewDecoder(body).Decode(&list)
	}
	if err != nil {
		return list, jobs.Errorf(jobs.CodeUnavailable, "the cursor belongs to the peer, which is unavailable; retry later, or omit after to restart the list at this node: %v", err)
	}
	return list, nil
}

// localPage returns a page from this node's database.
func (s *jobServer) localPage(ctx context.Context, req listRequest) (api.JobList, error) {
	if err := reserve(ctx, req.limit, jobItemBytes); err != nil {
		return api.JobList{}, err
	}
	if req.idSuffix != nil {
		return s.listByIDSuffix(ctx, req)
	}
	suffix := "." + s.node
	req.after = strings.TrimSuffix(req.after, suffix) // the store rejects any other suffix
	list, err := s.readPage(ctx, req)
	if list.Cursor != "" && s.pair.Paired() {
		list.Cursor += suffix
	}
	return list, err
}

// servePage serves pageTopic.
func (s *jobServer) servePage(ctx context.Context, query string) (io.ReadCloser, error) {
	p := params{r: &http.Request{URL: &url.URL{RawQuery: query}}, limits: s.limits}
	var req listRequest
	p.problems.add(req.read(&p))
	if err := p.problems.err(); err != nil {
		return nil, err
	}
	list, err := withSlot(s.browser, listCost, s.localPage)(ctx, req)
	if err != nil {
		return nil, err
	}
	text, err := encode(list)
	return io.NopCloser(bytes.NewReader(text)), err
}

// idSuffixParam selects jobs by the short ID that the dashboard shows, the last idSuffixDigits digits of an ID.
const (
	idSuffixParam  = "id_suffix"
	idSuffixDigits = 8
)

// idSuffix reads idSuffixParam, and returns nil if it is absent.
func (p *params) idSuffix() []byte {
	text, isGiven := p.get(idSuffixParam)
	if !isGiven {
		return nil
	}
	suffix, err := hex.DecodeString(text)
	if err != nil || len(text) != idSuffixDigits {
		p.problems.add(jobs.Invalid("query", idSuffixParam, "value_error.str.regex", "%q is not %d hexadecimal digits; example: 60c4e801", jobs.Clip(text), idSuffixDigits))
	}
	if others := strict(idSuffixParam, "first").unknownParams(p.r.URL.RawQuery); len(others) > 0 {
		p.problems.add(jobs.Invalid("query", idSuffixParam, "value_error.extra", "cannot be combined with %q", jobs.Clip(others[0])))
	}
	return suffix
}

// listByIDSuffix returns the only page of the jobs whose IDs end in req.idSuffix.
func (s *jobServer) listByIDSuffix(ctx context.Context, req listRequest) (api.JobList, error) {
	find := s.browser.JobsWithIDSuffix
	if req.first {
		find = s.browser.NewestJobWithIDSuffix
	}
	found, err := find(ctx, req.idSuffix)
	list := api.JobList{Jobs: make([]api.Job, len(found))}
	for i, v := range found {
		list.Jobs[i] = wire.JobOf(v)
	}
	return list, err
}
