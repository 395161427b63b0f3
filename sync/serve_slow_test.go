package sync

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// slowPeer returns node b with one job, and a Feed that takes delay.
func slowPeer(delay time.Duration) *shelved {
	b := newShelved("b", 2, time.Now)
	b.s.put(newJob(1, "b"))
	b.s.feedDelay.Store(int64(delay))
	return b
}

// The first reply resets the cursor, which only its second hello can say.
func TestServe_slowReadKeepsThePeerWaiting(t *testing.T) {
	for _, delay := range []time.Duration{150 * time.Millisecond, 3 * time.Second, stuckRead - time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			b := slowPeer(delay)
			a := newFollowed(t, b.Handler().ServeHTTP)
			defer a.stop()
			time.Sleep(delay - time.Millisecond)
			if got := a.State(); got != StateBehind {
				t.Errorf("during a read of %v the reader is %v, want behind", delay, got)
			}
			b.s.feedDelay.Store(0)
			time.Sleep(2 * time.Millisecond)
			want := jobs.Cursor{Boot: b.s.boot, At: 1, SeenHead: 1}
			if got := a.s.Reading().Cursor; got != want || !a.s.has(newJob(1, "b").ID) {
				t.Errorf("after a read of %v the cursor is %+v, want %+v and the job", delay, got, want)
			}
			if got := b.Peer().Counters.Resets; got != 1 {
				t.Errorf("the feed was reset %d times, want 1", got)
			}
		})
	}
}

func TestServe_stuckReadMakesThePeerAloneUntilItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = time.Minute
		b := slowPeer(delay)
		a := newFollowed(t, b.Handler().ServeHTTP)
		defer a.stop()
		time.Sleep(stuckRead + cutOffSilenceLimit)
		b.s.feedDelay.Store(0) // later requests could be answered
		for range 45 {
			time.Sleep(time.Second)
			if got := a.State(); got != StateAlone || a.IsFeedArriving() {
				t.Fatalf("the reader is %v and frames arrive: %v; want alone without frames", got, a.IsFeedArriving())
			}
		}
		if a.asked.Load() < 10 {
			t.Errorf("only %d requests were sent", a.asked.Load())
		}
		time.Sleep(10 * time.Second)
		if !a.s.has(newJob(1, "b").ID) || !a.IsFeedArriving() {
			t.Error("the reader has not caught up after the read returned")
		}
	})
}

// The peer still waits for this reply, and discarding it would stop the catch-up.
func TestServe_stuckReadThatReturnsInTimeIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = stuckRead + 3*time.Second
		b := slowPeer(delay)
		a := newFollowed(t, b.Handler().ServeHTTP)
		defer a.stop()
		time.Sleep(delay - time.Millisecond)
		b.s.feedDelay.Store(0)
		time.Sleep(2 * time.Millisecond)
		if !a.s.has(newJob(1, "b").ID) {
			t.Error("the job has not arrived")
		}
	})
}

// pausing sends a reply with one row, and pauses after the hello.
func pausing(pause time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(wire.AppendHello(nil, &wire.Hello{Identity: peerIdentity(), Head: 1, Now: time.Now()}))
		_ = http.NewResponseController(w).Flush()
		select {
		case <-time.After(pause):
			_, _ = w.Write(answered(nil))
		case <-r.Context().Done():
		}
	}
}

func TestFollow_replyThatHasBegunMayPause(t *testing.T) {
	for pause, wantRow := range map[time.Duration]bool{1300 * time.Millisecond: true, 4900 * time.Millisecond: true, 5100 * time.Millisecond: false} {
		synctest.Test(t, func(t *testing.T) {
			a := newFollowed(t, pausing(pause))
			defer a.stop()
			time.Sleep(pause - time.Millisecond)
			if got := a.State(); pause > cutOffSilenceLimit && wantRow && got != StateAlone {
				t.Errorf("during a pause of %v the reader is %v, want alone", pause, got)
			}
			time.Sleep(2 * time.Millisecond)
			if got := a.s.has(newJob(1, "b").ID); got != wantRow {
				t.Errorf("after a pause of %v the row is stored: %v, want %v", pause, got, wantRow)
			}
		})
	}
}

func TestServe_replyOutlastsAPauseOfTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newShelved("a", 1, time.Now)
		a.up(t)
		for n := range 1000 {
			a.s.put(newJob(n, "a"))
		}
		b := newShelved("b", 2, time.Now)
		res, err := a.client(t).Get("http://peer/peer/changes?" + wire.EncodeRequest(b.Ask()).Encode())
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		time.Sleep(maxReplyPause)
		reply, err := b.follower.readReply(t.Context(), res.Body, func() {})
		if err != nil || len(reply.Rows) != 1000 {
			t.Errorf("got %d rows, %v; want 1000", len(reply.Rows), err)
		}
	})
}

func TestFollow_onlyANewBootEndsAPausedReply(t *testing.T) {
	for boot, wantRequests := range map[jobs.ID]int64{peerIdentity().Boot: 1, {2, 3}: 2} {
		synctest.Test(t, func(t *testing.T) {
			a := newFollowed(t, pausing(time.Hour))
			defer a.stop()
			time.Sleep(syncSilenceLimit + time.Millisecond) // until then, another boot is rejected as a twin
			req := wire.Request{Identity: peerIdentity(), Now: time.Now()}
			req.Boot = boot
			a.Handler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/peer/changes?"+wire.EncodeRequest(req).Encode(), nil))
			synctest.Wait()
			if got := a.asked.Load(); got != wantRequests {
				t.Errorf("after a request of boot %v, the follower has sent %d requests, want %d", boot, got, wantRequests)
			}
		})
	}
}
