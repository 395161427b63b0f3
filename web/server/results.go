package server

import (
	"context"
	"encoding/json"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/admission"
)

// defaultResults is the default number of results of a page.
const defaultResults = 1000

// resultServer serves the feeds of results and of ended jobs.
type resultServer struct {
	gate      *admission.Gate
	transport *transport
	queue     Queue
	reader    Reader
	maxTop    int
}

// resultsRequest is a request for the results after a cursor.
type resultsRequest struct {
	after string
	limit int
	wait  time.Duration
	kind  string
}

func (q *resultsRequest) read(p *params) error {
	q.readPage(p, defaultResults)
	return nil
}

func (q *resultsRequest) readPage(p *params, defaultLimit int) {
	q.after, _ = p.get("after")
	q.limit = p.number("limit", min(defaultLimit, p.limits.ResultsJobs), 1, p.limits.ResultsJobs)
	q.wait = p.wait()
	if kind, given := p.get("kind"); given {
		p.problems.add(jobs.CheckKind("query", kind))
		q.kind = kind
	}
}

// resultsReply is an api.ResultList that is encoded by hand, because pages are long.
type resultsReply struct{ page jobs.Results }

func (r *resultsReply) appendJSON(b []byte) []byte {
	if b == nil {
		b = make([]byte, 0, 128+260*len(r.page.Results))
	}
	b = append(b, `{"results":[`...)
	for i := range r.page.Results {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendResult(b, &r.page.Results[i])
	}
	cursor, _ := json.Marshal(r.page.Cursor) // a string never fails
	b = append(append(b, `],"cursor":`...), cursor...)
	if r.page.More {
		b = append(b, `,"more":true`...)
	} else {
		b = append(b, `,"more":false`...)
	}
	if r.page.Restarted {
		b = append(b, `,"restarted":true`...)
	}
	return append(b, "}\n"...)
}

// results serves GET /v1/results.
func (s *resultServer) results(ctx context.Context, req resultsRequest) (resultsReply, error) {
	page, err := pollFeed(ctx, s.gate, req, resultItemBytes, func(ctx context.Context, q jobs.ResultsQuery) (feedPage[jobs.Result], error) {
		p, err := s.reader.Results(ctx, q)
		return feedPage[jobs.Result]{p.Results, p.Cursor, p.More, p.Restarted}, err
	})
	return resultsReply{jobs.Results{Results: page.items, Cursor: page.cursor, More: page.more, Restarted: page.restarted}}, err
}

// feedPage is a jobs.Results or a jobs.EndedPage.
type feedPage[Item any] struct {
	items           []Item
	cursor          string
	more, restarted bool
}

// minLongPollPage is the minimum page size of a long poll.
const minLongPollPage = 4

// pollFeed reads a page of a feed, as a long poll if the request may wait. A node that is shutting down
// responds at once.
//
// A long poll reserves no memory, so it reads only a few items. If more exist, pollFeed reserves the memory and
// reads the rest of the page.
func pollFeed[Item any](ctx context.Context, g *admission.Gate, req resultsRequest, itemBytes int64,
	read func(context.Context, jobs.ResultsQuery) (feedPage[Item], error),
) (feedPage[Item], error) {
	q := jobs.ResultsQuery{Kind: req.kind, After: req.after, Limit: req.limit}
	var first feedPage[Item]
	if req.wait > 0 && !g.Stopping() {
		short := q
		short.Limit = min(q.Limit, int(max(admission.FreeBytes/itemBytes, minLongPollPage)))
		short.Wait = req.wait
		page, err := admission.LongPoll(ctx, g, func(ctx context.Context) (feedPage[Item], error) { return read(ctx, short) })
		isCutShort := page.more && len(page.items) == short.Limit && short.Limit < q.Limit
		switch {
		case err != nil && g.Stopping():
		case err != nil || !isCutShort:
			return page, err
		default:
			first = page
			q.After = page.cursor
			q.Limit -= len(page.items)
		}
	}

	if err := reserve(ctx, req.limit, itemBytes); err != nil {
		return first, err
	}
	page, err := read(ctx, q)
	if len(first.items) > 0 {
		page.items = append(first.items, page.items...)
		page.restarted = first.restarted
	}
	return page, err
}
