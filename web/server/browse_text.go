package server

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// maxTextUploadBody fits an api.TextUpload in which JSON escapes every byte.
const maxTextUploadBody = 1 << 20

// textServer serves the live text that handlers emit. It shares the long polls and memory of channels, and so takes
// none from jobs.
type textServer struct {
	gate    *admission.Gate
	browser Browser
}

type textRequest struct {
	logsRequest
	wait time.Duration
}

func (q *textRequest) read(p *params) error {
	q.wait = p.wait()
	return q.logsRequest.read(p)
}

// poll serves GET /v1/jobs/{id}/text.
func (s *textServer) poll(ctx context.Context, req textRequest) (api.JobText, error) {
	page, err := s.browser.Text(ctx, req.id, req.after)
	hasNews := page.Text != "" || page.Restart || page.Ended
	if err != nil || hasNews || req.wait <= 0 {
		return page, err
	}

	_, err = admission.LongPollIn(ctx, s.gate, admission.PlaceChannel, func(ctx context.Context) (struct{}, error) {
		s.browser.AwaitText(ctx, req.id, page.Cursor, req.wait)
		return struct{}{}, nil
	})
	if err != nil {
		return page, err
	}
	return s.browser.Text(ctx, req.id, page.Cursor)
}

// withEvents serves a request that accepts server-sent events, and passes any other to poll.
func (s *textServer) withEvents(poll handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if r.Method != http.MethodGet || !strings.Contains(r.Header.Get("Accept"), "text/event-stream") {
			return poll(w, r)
		}

		var req logsRequest
		if err := req.read(&params{r: r}); err != nil {
			return err
		}
		req.after = cmp.Or(r.Header.Get("Last-Event-ID"), req.after)

		first, err := s.browser.Text(r.Context(), req.id, req.after)
		if err != nil {
			return err
		}
		_, err = admission.LongPollIn(r.Context(), s.gate, admission.PlaceChannel, func(ctx context.Context) (struct{}, error) {
			s.sendEvents(ctx, w, r, req.id, first)
			return struct{}{}, nil
		})
		return err
	}
}

// sendEvents sends page and the following ones as events, whose IDs are their cursors. After an error the reader
// reconnects, and learns the reason then. An empty page keeps an idle connection open.
func (s *textServer) sendEvents(ctx context.Context, w http.ResponseWriter, r *http.Request, id jobs.ID, page api.JobText) {
	rc, h := responseController(w), w.Header()
	_ = rc.SetReadDeadline(time.Time{}) // the stream outlasts the server's timeout
	h["Content-Type"] = headerEvents
	h["Cache-Control"] = headerNoStore
	h["X-Accel-Buffering"] = headerNoBuffer

	for {
		_ = rc.SetWriteDeadline(time.Now().Add(streamTimeout)) // not supported in tests without a connection
		_, err := w.Write(append([]byte("id: "+page.Cursor+"\n"), encodeEvent("text", page)...))
		if err != nil || rc.Flush() != nil || page.Ended {
			return
		}

		s.browser.AwaitText(ctx, id, page.Cursor, commentInterval)
		page, err = s.browser.Text(ctx, id, page.Cursor)
		if cmp.Or(err, ctx.Err()) != nil || !s.gate.StillAuthorized(r) {
			return
		}
	}
}

// upload serves POST /v1/texts.
func (s *textServer) upload(ctx context.Context, up api.TextUpload) (api.TextReceipt, error) {
	size := 0
	for _, p := range up.Parts {
		size += len(p.Text)
	}
	if size > api.MaxTextUploadBytes {
		return api.TextReceipt{}, jobs.Errorf(jobs.CodeTooLarge, "the parts have %d bytes of text, at most %d are allowed; send the rest in further requests", size, api.MaxTextUploadBytes)
	}
	return api.TextReceipt{Offsets: s.browser.UploadTexts(ctx, up.Parts)}, nil
}
