package browse

import (
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestLogRelay_uploadsMayRepeatButLeaveNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r logRelay
		q := liveQuery{ID: jobs.ID{1}, Owner: "ann", Run: "r", IsOpen: true, After: logCursor{Follower: 1}}
		upload := func(owner string, lease int, offset int64, data string) api.LogReceipt {
			return r.store(q.ID, owner, lease, &api.LogUpload{Sequence: 1, Stdout: api.LogChunk{Offset: offset, Data: []byte(data)}})
		}
		if got := upload("ann", 1, 0, "abc"); got.Watched || r.request("ann", "r") != nil {
			t.Errorf("without a watcher: %+v", got)
		}
		_, _, _ = r.read(q)
		for i, step := range []struct {
			owner  string
			lease  int
			offset int64
			data   string
			want   int64
		}{
			{"bob", 1, 0, "xyz", 0}, {"ann", 0, 0, "xyz", 0}, {"ann", 1, 3, "def", 0}, {"ann", 1, 0, "abc", 3},
			{"ann", 1, 0, "ab", 3}, {"ann", 1, 4, "e", 3}, {"ann", 0, 1, "bcdef", 6},
		} {
			if got := upload(step.owner, step.lease, step.offset, step.data); got.Stdout != step.want {
				t.Errorf("upload %d: the node has %d bytes, want %d", i, got.Stdout, step.want)
			}
		}
		if !r.request("ann", "r").Unread {
			t.Error("the upload counts as read")
		}
		if got, _, _ := r.read(q); len(got) != 1 || string(got[0].Stdout.Data) != "abcdef" || r.request("ann", "r").Unread {
			t.Errorf("read %+v, and the run is told %+v", got, r.request("ann", "r"))
		}
		upload("ann", 1, 6, "g")
		if time.Sleep(followerTTL + 1); r.request("ann", "r").Unread {
			t.Error("the run would wait for a follower that has vanished")
		}
		if time.Sleep(watchTTL); r.request("ann", "r") != nil {
			t.Error("the watch has not expired")
		}
	})
}

func TestLogRelay_isBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r logRelay
		data, watched := make([]byte, jobs.MaxLiveLogBytes), 0
		for ; watched <= int(maxWatches); watched++ {
			if _, _, err := r.read(liveQuery{ID: jobs.ID{byte(watched), byte(watched >> 8)}, Owner: "ann", IsOpen: true, reader: "ann"}); jobs.CodeOf(err) == jobs.CodeLimited {
				break
			}
		}
		if watched != maxWatches.Share("ann") {
			t.Errorf("a client can watch %d jobs", watched)
		}
		for id := range r.watches {
			for sequence := range int64(maxLiveAttempts + 1) {
				r.store(id, "ann", 1, &api.LogUpload{Sequence: sequence + 1})
			}
		}
		r.store(jobs.ID{}, "ann", 2, &api.LogUpload{Sequence: 1, Stdout: api.LogChunk{Data: data}})
		got, _, _ := r.read(liveQuery{})
		share := maxRelayBytes / (2 * maxLiveAttempts * watched)
		if last := got[len(got)-1].Stdout; len(got) != maxLiveAttempts || len(last.Data) != share || last.Missing != int64(len(data)-share) {
			t.Errorf("kept %d attempts, the last with %d bytes after %d missing", len(got), len(last.Data), last.Missing)
		}
	})
}

func TestLogRelay_floodDoesNotShortenAnotherReadersLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r logRelay
		watch := func(id jobs.ID, reader string, data []byte) {
			_, _, _ = r.read(liveQuery{ID: id, Owner: reader, IsOpen: true, reader: reader})
			r.store(id, reader, 1, &api.LogUpload{Sequence: 1, Stdout: api.LogChunk{Data: data}})
		}
		watch(jobs.ID{}, "bob", make([]byte, jobs.MaxLiveLogBytes))
		for i := range maxWatches.Share("ann") {
			watch(jobs.ID{1, byte(i)}, "ann", []byte("x"))
		}
		if got, _, _ := r.read(liveQuery{}); got[0].Stdout.Missing != 0 {
			t.Errorf("%d bytes are missing", got[0].Stdout.Missing)
		}
	})
}
