package server

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestSpool_holdsRepliesUntilBodyEndsOrFull(t *testing.T) {
	for name, release := range map[string]func(*spool){
		"body_ends": (*spool).markBodyEnded,
		"full":      func(q *spool) { q.put(make([]byte, spoolMemory)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newSpool(filepath.Join(t.TempDir(), "missing"), http.NewResponseController(httptest.NewRecorder()), new(atomic.Int64))
				defer q.close()
				q.isWithholding = true
				q.put([]byte("reply"))
				var taken atomic.Int64
				go func() {
					n, _, _ := q.take(make([]byte, 5))
					taken.Store(int64(n))
				}()
				synctest.Wait()
				if taken.Load() != 0 {
					t.Error("a reply was taken while the body was open")
				}
				release(q)
				synctest.Wait()
				if taken.Load() != 5 {
					t.Error("the reply is still held")
				}
			})
		})
	}
}
