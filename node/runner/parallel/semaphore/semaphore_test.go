package semaphore

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestAcquire_neverExceedsTheLimit(t *testing.T) {
	const limit = 2
	s := Semaphore(filepath.Join(t.TempDir(), "s"))
	var holders atomic.Int32
	var all sync.WaitGroup
	for range 40 {
		all.Go(func() {
			place, err := s.Acquire(t.Context(), limit)
			if err != nil {
				t.Error(err)
				return
			}
			defer place.Release()
			if n := holders.Add(1); n > limit {
				t.Errorf("%d holders", n)
			}
			time.Sleep(time.Millisecond)
			holders.Add(-1)
		})
	}
	all.Wait()
}

func TestCount_dropsTheDead(t *testing.T) {
	s := Semaphore(t.TempDir())
	place, err := s.add()
	if err != nil {
		t.Fatal(err)
	}
	remote := filepath.Join(string(s), "another-host@1")
	if err := os.WriteFile(remote, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	silence := func() error { return os.Chtimes(remote, time.Time{}, time.Now().Add(-staleAfter)) }
	for dead, kill := range []func() error{place.File.Close, silence} {
		if n, _ := s.count(); n != 2-dead {
			t.Fatalf("%d holders, want %d", n, 2-dead)
		}
		if err := kill(); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Wait(t.Context()); err != nil {
		t.Error(err)
	}
}
