package run

import (
	"sync"
	"time"
)

// gather is how long more questions are waited for after a call, so that the next has many.
// One that comes alone never waits. Every gatherStep it is looked whether waiting still pays.
const (
	gather     = 50 * time.Millisecond
	gatherStep = 5 * time.Millisecond
)

// together makes one call of those that wait at the same time: a node commits a hundred
// small jobs about as fast as one.
type together[Q, A any] struct {
	call func([]Q) ([]A, error) // returns one answer each
	most int                    // of one call
	pays func(waiting int) bool // to wait: the places for programs have enough to do meanwhile

	mu      sync.Mutex // guards the rest
	waiting []question[Q, A]
	calling bool
}

type question[Q, A any] struct {
	q      Q
	answer chan<- answer[A]
}

type answer[A any] struct {
	a   A
	err error
}

// ask returns the answer to q. The first that asks makes the call, and those after it for
// as long as there are any.
func (t *together[Q, A]) ask(q Q) (A, error) {
	got := make(chan answer[A], 1)
	t.mu.Lock()
	t.waiting = append(t.waiting, question[Q, A]{q, got})
	first := !t.calling
	t.calling = true
	t.mu.Unlock()
	if first {
		go t.run()
	}
	a := <-got
	return a.a, a.err
}

func (t *together[Q, A]) run() {
	for again := false; ; again = true {
		for end := time.Now().Add(gather); again && t.mayWait() && time.Now().Before(end); {
			time.Sleep(gatherStep)
		}
		t.mu.Lock()
		n := min(len(t.waiting), t.most)
		some := t.waiting[:n:n]
		t.waiting = t.waiting[n:]
		t.calling = n > 0
		t.mu.Unlock()
		if n == 0 {
			return
		}
		qs := make([]Q, n)
		for i := range some {
			qs[i] = some[i].q
		}
		as, err := t.call(qs)
		for i := range some {
			a := answer[A]{err: err}
			if err == nil {
				a.a = as[i]
			}
			some[i].answer <- a
		}
	}
}

func (t *together[Q, A]) mayWait() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting) < t.most && t.pays(len(t.waiting))
}
