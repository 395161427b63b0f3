package client

import (
	"container/list"
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/web/api"
)

const (
	watchPath = "/v1/watch"

	// spareLongPolls is how many long polls a client may start, beside one for each api.MaxWatches.
	spareLongPolls = 2
	// shortPollTime is the wait of the one extra poll that runs while all long polls are taken, so that a new watch
	// is soon sent and no poll is restarted.
	shortPollTime = 100 * time.Millisecond
	// watchPause is the pause for each watch without news, before it is sent again. It bounds the node's work.
	watchPause = 100 * time.Microsecond
	// gatherTime is how long a new watch waits for others to share its request.
	gatherTime = time.Millisecond
)

// watcher serves the concurrent waits and follows of a client with a few long polls, each of which names many jobs.
type watcher struct {
	client *Client
	// calls counts the calls that are waiting for a job, in a watch or in a request of their own.
	calls atomic.Int64

	mu            sync.Mutex // guards the rest, and the fields of watches and polls
	queue         list.List  // of the *watch that no poll has, the oldest first
	watches       int        // queued or in a poll
	longPolls     int
	hasShortPoll  bool
	isDispatchDue bool
	pausedUntil   time.Time
}

// watch is a call that waits for news.
type watch struct {
	entry   api.Watch
	result  chan watchResult // receives one value, when the watch leaves
	hasLeft bool
	element *list.Element // while it is queued
	poll    *watchPoll    // while it is not
}

type watchResult struct {
	news api.WatchNews
	err  error
}

// watchPoll is one request of a watcher.
type watchPoll struct {
	batch   []*watch
	isShort bool
	silent  int                // the watches of batch that have not left
	cancel  context.CancelFunc // called when none is left
}

// beginWait counts a call that waits for a job, until end is called. Only such a call may use the watcher.
func (c *Client) beginWait() (end func()) {
	c.init()
	c.watcher.calls.Add(1)
	return func() { c.watcher.calls.Add(-1) }
}

// news waits for news of a job. Empty news means that the caller must ask for its job alone. That request explains an
// unknown job or a refusal, and finds a job that only the peer has. The news is also empty when deadline fires, and at
// once for the client's only call, for which a request of its own is cheaper.
func (w *watcher) news(ctx context.Context, entry api.Watch, deadline <-chan time.Time) (api.WatchNews, error) {
	if w.calls.Load() == 1 {
		return api.WatchNews{}, nil
	}

	x := w.add(entry)
	var r watchResult
	select {
	case r = <-x.result:
		return r.news, r.err
	case <-deadline:
	case <-ctx.Done():
		r.err = context.Cause(ctx)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.dismiss(x, r)
	return r.news, r.err
}

func (w *watcher) add(entry api.Watch) *watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	x := &watch{entry: entry, result: make(chan watchResult, 1)}
	x.element = w.queue.PushBack(x)
	w.watches++
	w.scheduleDispatch()
	return x
}

// dismiss ends a watch, unless it has left already. w.mu is held.
func (w *watcher) dismiss(x *watch, r watchResult) {
	if x.hasLeft {
		return
	}
	x.hasLeft = true
	x.result <- r
	w.watches--

	if x.poll == nil {
		w.queue.Remove(x.element)
		return
	}
	x.poll.silent--
	if x.poll.silent == 0 {
		x.poll.cancel()
	}
}

// scheduleDispatch calls dispatch after gatherTime. w.mu is held.
func (w *watcher) scheduleDispatch() {
	if !w.isDispatchDue && w.queue.Len() > 0 {
		w.isDispatchDue = true
		time.AfterFunc(gatherTime, w.dispatch)
	}
}

// dispatch gives the queued watches to new polls, up to their limit. A poll serves many callers, so it has the
// context of none, and ends when the last of them has left.
func (w *watcher) dispatch() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isDispatchDue = false

	// More long polls than this may remain from a time with more watches, so the short poll is not counted.
	maxLongPolls := min(spareLongPolls+w.watches/api.MaxWatches, maxPooledRequests-1)
	for w.queue.Len() > 0 {
		isShort := w.longPolls >= maxLongPolls
		switch {
		case !isShort:
			w.longPolls++
		case !w.hasShortPoll:
			w.hasShortPoll = true
		default:
			return
		}

		ctx, cancel := context.WithCancel(context.Background())
		p := &watchPoll{isShort: isShort, silent: min(w.queue.Len(), api.MaxWatches), cancel: cancel}
		for range p.silent {
			x := w.queue.Remove(w.queue.Front()).(*watch)
			x.poll = p
			p.batch = append(p.batch, x)
		}
		go w.serve(ctx, p)
	}
}

// serve polls once, and queues again the watches that get no news.
func (w *watcher) serve(ctx context.Context, p *watchPoll) {
	defer p.cancel()
	results := w.request(ctx, p)
	if pause := w.deliver(p, results); pause > 0 {
		_ = ctxtime.Sleep(ctx, pause) // it ends early if no watch is left
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range p.batch {
		if !x.hasLeft {
			x.poll = nil
			x.element = w.queue.PushBack(x)
		}
	}
	if p.isShort {
		w.hasShortPoll = false
	} else {
		w.longPolls--
	}

	// An idle poll leaves its watches to the end of a short one. That merges the two, and so saves a poll.
	if len(results) > 0 || !w.hasShortPoll {
		w.scheduleDispatch()
	}
}

// request returns the results of a poll, by index in its batch. An outage fails all its watches, and after any other
// error each asks alone.
func (w *watcher) request(ctx context.Context, p *watchPoll) map[int]watchResult {
	query := api.WatchQuery{Jobs: make([]api.Watch, len(p.batch))}
	for i, x := range p.batch {
		query.Jobs[i] = x.entry
	}
	r := jsonRequest(http.MethodPost, watchPath, query)
	r.query = waitQuery(pollTime)
	if p.isShort {
		r.query = waitQuery(shortPollTime)
	}

	page, err := fetchJSON[api.WatchPage](ctx, w.client, r)
	results := make(map[int]watchResult, len(page.News))
	if err == nil && page.News != nil {
		for _, news := range page.News {
			results[news.Index] = watchResult{news: news}
		}
		return results
	}

	if !errors.Is(err, ErrUnreachable) {
		err = nil
	}
	for i := range p.batch {
		results[i] = watchResult{err: err}
	}
	return results
}

// deliver ends the watches that have results, and returns how long the poll must pause for the others. All polls share
// one pace.
func (w *watcher) deliver(p *watchPoll, results map[int]watchResult) (pause time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, x := range p.batch {
		if r, ok := results[i]; ok {
			w.dismiss(x, r)
		}
	}

	backlog := max(time.Until(w.pausedUntil), 0)
	pause = min(backlog+time.Duration(p.silent)*watchPause, time.Duration(w.watches)*watchPause)
	w.pausedUntil = time.Now().Add(pause)

	isMostlySilent := 2*p.silent > len(p.batch)
	if !isMostlySilent { // the news have paid for the request
		return 0
	}
	return pause
}
