package browse

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

func textPartOf(owner string, job byte, offset int64, text string) *textPart {
	return &textPart{ID: jobs.ID{job}, Owner: owner, Key: attemptKey{Lease: 1}, Chunk: api.LogChunk{Offset: offset, Data: []byte(text)}}
}

func mustStoreText(t *testing.T, s *textStore, p *textPart, want int64) {
	t.Helper()
	if got := s.store(p); got != want {
		t.Fatalf("job %d of %q, at offset %d: got %d, want %d", p.ID[0], p.Owner, p.Chunk.Offset, got, want)
	}
}

func TestTextStore_takesASixteenthOfTheMemoryUpTo64MiB(t *testing.T) {
	for machine, want := range map[int64]jobs.Quota{256 << 20: 16 << 20, 8 << 30: 64 << 20, 0: 64 << 20} {
		if got := newTextStore(machine).memory; got != want {
			t.Errorf("with %d bytes: got %d, want %d", machine, got, want)
		}
	}
}

func TestTextStore_hasNoGapsOrRepeatsAndKeepsTheLatestCall(t *testing.T) {
	s := newTextStore(0)
	mustStoreText(t, s, textPartOf("", 1, 3, "two"), 0)
	mustStoreText(t, s, textPartOf("", 1, 0, "one"), 3)
	mustStoreText(t, s, textPartOf("", 1, 0, "onetwo"), 6)
	mustStoreText(t, s, textPartOf("", 1, 0, "one"), 6)
	mustStoreText(t, s, textPartOf("", 1, -1, "x"), api.TextRefused)
	mustStoreText(t, s, textPartOf("", 1, api.MaxTextBytes, "x"), api.TextRefused)
	if got := string(s.read(jobs.ID{1}).Stdout.Data); got != "onetwo" {
		t.Errorf("got %q", got)
	}

	later := textPartOf("", 1, 0, "x")
	later.Key.Sequence++
	mustStoreText(t, s, later, 1)
	mustStoreText(t, s, textPartOf("", 1, 6, "delayed"), api.TextRefused)
}

func TestTextStore_whenFullDropsEndedTextsAndThenRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1024
		text := strings.Repeat("x", size)
		s := newTextStore(textMemoryDivisor * jobs.CallerShare * 2 * (size + textOverhead)) // two texts a client
		has := func(job byte) bool { return len(s.read(jobs.ID{job}).Stdout.Data) == size }
		end := func(owner string, job byte) {
			p := textPartOf(owner, job, size, "")
			p.Last = true
			mustStoreText(t, s, p, size)
		}

		// A client's share.
		mustStoreText(t, s, textPartOf("ann", 1, 0, text), size)
		mustStoreText(t, s, textPartOf("ann", 2, 0, text), size)
		mustStoreText(t, s, textPartOf("bob", 3, 0, text), size)
		end("bob", 3)
		mustStoreText(t, s, textPartOf("ann", 4, 0, text), api.TextRefused)
		mustStoreText(t, s, textPartOf("ann", 1, size, "more"), api.TextRefused)
		if !has(1) || !has(2) || !has(3) {
			t.Fatal("a client at its share has displaced a running text, or another client's")
		}
		end("ann", 2)
		mustStoreText(t, s, textPartOf("ann", 4, 0, text), size)
		if !has(1) || has(2) || !has(3) {
			t.Fatal("the client's own ended text must go")
		}

		// The node's limit.
		for job := byte(5); job <= 10; job++ {
			mustStoreText(t, s, textPartOf("", job, 0, text), size)
		}
		mustStoreText(t, s, textPartOf("", 11, 0, text), api.TextRefused)
		if !has(1) || has(3) || s.used != int(s.memory) {
			t.Fatalf("only the ended text must go; %d of %d bytes are used", s.used, s.memory)
		}

		time.Sleep(textSilence)
		mustStoreText(t, s, textPartOf("", 11, 0, text), size)

		time.Sleep(textTTL)
		synctest.Wait()
		if s.used != 0 || len(s.texts) != 0 {
			t.Errorf("%d bytes of %d texts are left", s.used, len(s.texts))
		}
	})
}
