package client

import (
	"context"
	"iter"
	"net/http"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// textPoll is the length of a long poll of Follow.
const textPoll = 5 * time.Second

// TextUpdate is a change of the text that a job's handler emits, or the job's end.
type TextUpdate struct {
	Text    string // all text of the handler's latest call so far
	Added   string // the end of Text that is new
	Restart bool   // the text of earlier updates is void, as after a retry
	State   jobs.State
	Ended   bool // the job has ended, and this is the last update
	Whole   bool // with Ended: Text is known to be all that the handler's last call has emitted
}

// Follow yields the text that a job's handler passes to [Leased.Emit], from its start, until the job has ended or
// ctx is done. An error is the last item. The text is a preview, so read [Client.Output] afterwards.
func (c *Client) Follow(ctx context.Context, id jobs.ID) iter.Seq2[TextUpdate, error] {
	return func(yield func(TextUpdate, error) bool) {
		var text strings.Builder
		for page := (api.JobText{}); !page.Ended; {
			r := request{method: http.MethodGet, path: "/v1/jobs/" + id.String() + "/text", query: waitQuery(textPoll)}
			setNonEmpty(r.query, map[string]string{"after": page.Cursor})

			var err error
			page, err = fetchNewRouteJSON[api.JobText](ctx, c, r)
			if err == nil && page.Cursor == "" {
				err = errNotANode
			}
			if err != nil {
				yield(TextUpdate{}, err)
				return
			}

			if page.Restart {
				text.Reset()
			}
			text.WriteString(page.Text)

			update := TextUpdate{Text: text.String(), Added: page.Text, Restart: page.Restart, State: jobs.State(page.State), Ended: page.Ended, Whole: page.Whole}
			hasNews := page.Text != "" || page.Restart || page.Ended
			if hasNews && !yield(update, nil) {
				return
			}
		}
	}
}
