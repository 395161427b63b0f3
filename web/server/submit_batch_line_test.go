package server

import (
	"encoding/hex"
	"encoding/json"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestAppendReply_equalsEncodingJSON(t *testing.T) {
	id := jobs.ID{0x01, 0x9b, 0xff, 15: 0xa0}
	for _, out := range []jobs.Outcome{
		{Job: jobs.Job{ID: id}},
		{Job: jobs.Job{ID: id, Rank: jobs.Completed}, Existed: true},
		{Job: jobs.Job{ID: id}, Ticket: "a-B_9.z"},
	} {
		want := appendLine(nil, api.BatchLine{
			Line: 7, ID: id.String(), State: string(jobs.StateOf(out.Job.Rank, false)),
			Durability: out.Durability.String(), Existed: out.Existed, Lease: out.Ticket,
		})
		if got := appendReply(nil, 7, &out); string(got) != string(want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAppendResult_equalsEncodingJSON(t *testing.T) {
	r := jobs.Result{ID: jobs.ID{1, 15: 0xa0}, Value: jobs.Value{0xfe}, Iterations: 9, DoneAt: time.UnixMicro(1500).UTC()}
	id, value := r.ID.String(), hex.EncodeToString(r.Value[:])
	for got, plain := range map[string]any{
		string(appendResult(nil, &r)):     api.Result{ID: id, Value: value, Iterations: 9, CompletedAt: r.DoneAt},
		string(appendPullResult(nil, &r)): api.PulledResult{ID: id, Value: value},
	} {
		if want, err := json.Marshal(plain); err != nil || got != string(want) {
			t.Errorf("got %s, want %s (%v)", got, want, err)
		}
	}
}
