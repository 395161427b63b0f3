package browse

import (
	"net/http"
	"slices"
	"testing"

	"workmanager/web/api"
)

// A long poll reads its page in two parts.
func TestEndedFeed_longPollReturnsTheSamePageAsAPlainRead(t *testing.T) {
	m := newGroupModel(t, 0)
	m.add(101, member("g", ""))
	m.post(api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{Group: "g"}})

	var got, want api.EndedPage
	m.request(http.MethodGet, "/v1/ended?limit=100", nil, &want)
	m.request(http.MethodGet, "/v1/ended?limit=100&wait=10s", nil, &got)
	hasSameJobs := slices.EqualFunc(got.Jobs, want.Jobs, func(a, b api.Job) bool { return a.ID == b.ID })
	if len(got.Jobs) != 100 || !hasSameJobs || got.Cursor != want.Cursor || !got.More {
		t.Errorf("got %d jobs up to %s, want the first 100, up to %s", len(got.Jobs), got.Cursor, want.Cursor)
	}
}
