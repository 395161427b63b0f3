// Package tasks hands out jobs of users' own kinds to workers in any language, and keeps
// their inputs and outputs. The store has the rules of a job's life; this package waits,
// knows who asks for what, and lets each caller see its own jobs only.
//
// In a pair either node does all of that: see pair.go.
package tasks

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/commit"
	peersync "workmanager/sync"
)

const (
	// stepInterval is how often leases are checked for their end.
	stepInterval = 200 * time.Millisecond
	// workerTimeout is how long a worker that has asked for a kind counts as there. It is
	// longer than any wait.
	workerTimeout = jobs.MaxWait + 10*time.Second
	// maxWorkers bounds the workers that are remembered, about 200 bytes each.
	maxWorkers = 10_000
)

// Config has what Tasks needs.
type Config struct {
	Store   *store.Store
	Commit  *commit.Committer // over the same store
	Workers *commit.Workers
	// OnPause is called after a pause has begun or ended. Pauses apply to hash jobs too.
	OnPause func(context.Context) error
	Max     int64 // bytes of one input or output
	// Inbox is a folder from which outputs are taken by name, "" for none: whoever reaches
	// this node has to be its own user.
	Inbox string
	Now   func() time.Time
	Log   *slog.Logger
}

// Tasks implements web.Tasks. It is safe for concurrent use.
type Tasks struct {
	cfg  Config
	pair *peersync.Engine

	stopping     chan struct{}
	newHeartbeat chan struct{} // holds a token until the peer has the latest heartbeat
	stopOnce     sync.Once
	registering  sync.Mutex // one program at a time gets its version

	presence   presence
	expiring   sync.Mutex // serializes the expiry of leases, and guards the next two
	mustResume bool       // the deadlines date from before an absence of this node
	mustExtend bool       // workers may have tried to renew during that absence

	mu      sync.Mutex // guards the rest
	wake    map[wanted]chan struct{}
	workers map[asker]offer      // the latest of each
	busy    map[string]time.Time // when each worker last renewed a lease
	claims  map[jobs.ID]claim
	peer    peersync.Dispatch // as it came last
	peerAt  time.Time

	records   map[recordKey]*record
	holders   map[string]time.Time // when each worker was last seen with a lease, at either node
	holdersAt time.Time

	enforced   map[string]string // the quarantines at the last enforceQuarantine
	enforcedAt time.Time
}

// wanted is what a worker waits for: jobs of a kind, or those of any kind ("") of an owner,
// or with neither those of registered programs.
type wanted struct{ kind, owner string }

// New returns Tasks of a store. Its OnReady must call Ready.
func New(cfg Config) *Tasks {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	t := &Tasks{cfg: cfg, pair: cfg.Commit.Pair, stopping: make(chan struct{}), wake: map[wanted]chan struct{}{},
		workers: map[asker]offer{}, busy: map[string]time.Time{}, claims: map[jobs.ID]claim{},
		records: map[recordKey]*record{}, holders: map[string]time.Time{}, newHeartbeat: make(chan struct{}, 1)}
	// A private node is started by whichever run needs it, so no renewal waits for its restart.
	t.presence.last, t.mustResume, t.mustExtend = cfg.Now(), true, cfg.Inbox == ""
	if cfg.Inbox != "" { // a private node dies with the run that hosts it
		cfg.Store.Heartbeats().AbandonBefore(cfg.Now())
	}
	t.pair.SetDispatcher(t)
	t.pair.HandleQuery(uploadTopic, t.openUpload)
	return t
}

// Ready wakes the workers that wait for a job of the kind and owner. It does not block.
func (t *Tasks) Ready(kind, owner string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if jobs.Reserved(kind) { // it may be the one that any of them waits for
		for _, ch := range t.wake {
			close(ch)
		}
		clear(t.wake)
	}
	for _, w := range []wanted{{kind, owner}, {kind, ""}, {"", owner}, {}} {
		if ch := t.wake[w]; ch != nil {
			close(ch)
			delete(t.wake, w)
		}
	}
}

// next returns a channel that is closed when such a job may be there.
func (t *Tasks) next(w wanted) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	ch := t.wake[w]
	if ch == nil {
		ch = make(chan struct{})
		t.wake[w] = ch
	}
	return ch
}

// Run ends leases whose time is over, until ctx is done.
func (t *Tasks) Run(ctx context.Context) error {
	var exchanging sync.WaitGroup
	defer exchanging.Wait()
	exchanging.Go(func() { t.keepExchanging(ctx) })
	exchanging.Go(func() { t.forwardHeartbeats(ctx) })
	exchanging.Go(func() { t.watchPresence(ctx) })
	tick := time.NewTicker(stepInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := t.Step(ctx); err != nil && ctx.Err() == nil && t.cfg.Store.Err() == nil {
			t.cfg.Log.Warn("leases of jobs of kinds not checked, will be tried again", "err", err)
		}
	}
}

// Stop ends all waits.
func (t *Tasks) Stop() { t.stopOnce.Do(func() { close(t.stopping) }) }

// Receive stores a body. See web.Tasks.
func (t *Tasks) Receive(ctx context.Context, body io.Reader) (jobs.Upload, error) {
	u, err := t.cfg.Store.Upload(ctx, body, t.cfg.Max)
	if err != nil {
		return nil, err
	}
	return u, nil
}

// Adopt takes files of the inbox. See web.Tasks.
func (t *Tasks) Adopt(ctx context.Context, names []string) ([]jobs.Upload, []error) {
	paths := make([]string, len(names))
	for i, name := range names {
		if t.cfg.Inbox == "" || name != filepath.Base(name) || !filepath.IsLocal(name) {
			err := jobs.Invalid("body", "file", "value_error.const", "this node takes no files by name: send the output itself")
			return make([]jobs.Upload, len(names)), slices.Repeat([]error{err}, len(names))
		}
		paths[i] = filepath.Join(t.cfg.Inbox, name)
	}
	return t.cfg.Store.AdoptFiles(ctx, paths, t.cfg.Max)
}

// Submit makes the jobs durable. See web.Tasks.
func (t *Tasks) Submit(ctx context.Context, batch []jobs.Order, ack jobs.Ack) ([]jobs.Outcome, error) {
	if err := t.mayAccept(); err != nil {
		return nil, err
	}
	if err := t.roomAtPeer(ctx, batch); err != nil {
		return nil, err
	}
	ids := make([]jobs.ID, len(batch))
	for i := range batch {
		o := &batch[i]
		if ids[i] = o.ID; o.TTL > 0 {
			o.TTL = min(max(o.TTL, jobs.MinTaskLease), jobs.MaxTaskLease)
		}
	}
	if err := t.claimOwn(ctx, batch); err != nil {
		return nil, err
	}
	return t.cfg.Commit.Write(ctx, ids, ack, func() ([]jobs.Outcome, error) { return t.cfg.Store.Submit(ctx, batch) })
}

// Lease hands out the next job of a kind, or of any. See web.Tasks.
func (t *Tasks) Lease(ctx context.Context, q jobs.LeaseQuery) (*jobs.TaskLease, error) {
	q.Owner = jobs.ViewOf(ctx)
	if q.Kind != "" || q.Owner == "" && !jobs.Enrolled(ctx) {
		if err := jobs.CheckKind("path", q.Kind); err != nil {
			return nil, err
		}
	}
	q.TTL = min(max(q.TTL, jobs.MinTaskLease), jobs.MaxTaskLease)
	timeout := time.NewTimer(min(q.Wait, jobs.MaxWait))
	defer timeout.Stop()
	for {
		more := t.next(wanted{q.Kind, q.Owner})
		now := t.cfg.Now()
		others := t.note(asker{q.Kind, q.Owner, q.Worker}, offer{now, q.Has, q.Unconfined})
		var err error
		if q.Kinds, err = t.kindsFor(ctx, &q); err != nil {
			return nil, err
		}
		if err := t.leaveOutPaused(ctx, &q); err != nil {
			return nil, err
		}
		passed := t.cfg.Workers.IsQuarantined(q.Worker) // over a job that may come here all the same
		if passed {
			q.Kinds = []string{}
		}
		choice := chooser{tasks: t, worker: q.Worker, now: now, hasOthers: others}
		l, err := t.cfg.Store.LeaseTask(ctx, q, func(id jobs.ID, j *jobs.Task) bool {
			skip := choice.prefersOther(ctx, id, j) || t.cfg.Store.AwaitsRoom(id) || !t.mayLease(id) || !t.claim(ctx, jobs.Claim{ID: id, Attempt: j.Attempt + 1})[0]
			passed = passed || skip
			return skip
		})
		if err != nil || l != nil || q.Wait <= 0 {
			return l, err
		}
		var again <-chan time.Time
		if passed {
			again = time.After(stepInterval)
		}
		select {
		case <-more:
		case <-again:
		case <-timeout.C:
			return nil, nil
		case <-t.stopping:
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// LeaseJob gives one job to its submitter. See web.Tasks.
func (t *Tasks) LeaseJob(ctx context.Context, id jobs.ID, worker string, ttl time.Duration) (jobs.Outcome, error) {
	v, err := t.cfg.Commit.Job(ctx, id) // which answers that there is no such job, and other clients' likewise
	if err == nil {
		err = checkOwner(ctx, &v.Job)
	}
	if err != nil {
		return jobs.Outcome{}, err
	}
	own := []jobs.Order{{ID: id, Action: jobs.Action{Kind: v.Kind}, Worker: worker, TTL: min(max(ttl, jobs.MinTaskLease), jobs.MaxTaskLease)}}
	if t.hasFailedAndMustWait(ctx, worker, &v) {
		own[0].TTL = 0
	}
	if err := t.claimOwn(ctx, own); err != nil {
		return jobs.Outcome{}, err
	}
	return t.cfg.Store.LeaseJob(ctx, id, worker, own[0].TTL)
}

// Kinds returns how many jobs and workers each kind has.
func (t *Tasks) Kinds(ctx context.Context) ([]jobs.KindCount, error) {
	kinds := t.cfg.Store.Kinds()
	if len(kinds) == 0 {
		return nil, nil
	}
	leased, err := t.cfg.Store.LeasedKinds(ctx)
	if err != nil {
		return nil, err
	}
	programs, err := t.Programs(ctx)
	if err != nil {
		return nil, err
	}
	live, err := t.cfg.Store.LiveRuns(ctx, jobs.Filter{})
	if err != nil {
		return nil, err
	}
	offers := t.allOffers()
	for i := range kinds {
		k := &kinds[i]
		k.Leased = min(leased[k.Kind], k.Queued)
		k.Queued -= k.Leased
		for _, r := range live {
			if r.Kind == k.Kind {
				k.Queued, k.Workers, k.Growing = k.Queued+r.Unsubmitted, k.Workers+len(r.Workers), k.Growing || r.Growing
			}
		}
		p := programs.Find(k.Kind)
		if p != nil {
			k.Program = p.Kind()
		}
		for a := range offers {
			if a.mayHave(k.Kind, a.owner, p != nil) && !t.cfg.Workers.IsQuarantined(a.worker) {
				k.Workers++
			}
		}
	}
	return kinds, nil
}

// Leased returns the job of a ticket. See web.Tasks.
func (t *Tasks) Leased(ctx context.Context, ticket string) (jobs.TaskLease, error) {
	if _, err := t.ticketJob(ctx, ticket); err != nil {
		return jobs.TaskLease{}, err
	}
	l, err := t.cfg.Store.LeasedTask(ctx, ticket)
	if err == nil {
		err = t.withProgram(ctx, &l)
	}
	return l, err
}

var errNoLease = jobs.Errorf(jobs.CodeNotFound, "there is no such lease; the header Workmanager-Lease of POST /v1/work/KIND has it")

// File opens a file of the job of a ticket. See web.Tasks.
func (t *Tasks) File(ctx context.Context, ticket string, sum jobs.Value) (jobs.File, error) {
	if _, err := t.ticketJob(ctx, ticket); err != nil {
		return jobs.File{}, err
	}
	f, err := t.cfg.Store.LeasedFile(ctx, ticket, sum)
	if jobs.CodeOf(err) == jobs.CodeNotFound && jobs.Enrolled(ctx) {
		return t.programFile(ctx, ticket, sum)
	}
	return f, err
}

// Renew extends a lease. See web.Tasks.
func (t *Tasks) Renew(ctx context.Context, ticket string, ttl time.Duration, done float64) (jobs.TaskLease, error) {
	if _, err := t.ticketJob(ctx, ticket); err != nil {
		return jobs.TaskLease{}, err
	}
	l, err := t.cfg.Store.RenewTask(ctx, ticket, min(max(ttl, jobs.MinTaskLease), jobs.MaxTaskLease), done)
	if err == nil {
		t.heard(l.Task.Worker)
	}
	return l, err
}

// ticketJob returns the job of a ticket, or an error unless the caller may use its lease.
func (t *Tasks) ticketJob(ctx context.Context, ticket string) (jobs.ID, error) {
	id, err := t.cfg.Store.TicketJob(ticket)
	if err != nil && t.pair.Paired() { // the peer may have a new key
		if t.exchange(ctx) != nil && len(t.cfg.Store.TicketKeys()) == 1 {
			return id, jobs.Errorf(jobs.CodeUnavailable, "this lease may be one of the other node: %s", t.pair.Unasked()).Retry(time.Second)
		}
		id, err = t.cfg.Store.TicketJob(ticket)
	}
	if err == nil && jobs.WorkerOf(ctx) != "" {
		return id, t.checkLeaseHolder(ctx, ticket)
	}
	if err != nil || jobs.ViewOf(ctx) == "" && jobs.OwnerOf(ctx) == "" {
		return id, err
	}
	j, found, err := t.cfg.Store.Job(ctx, id)
	if err == nil && !found {
		var v jobs.View
		v, err = t.cfg.Commit.Job(ctx, id)
		j = v.Job
	}
	if jobs.CodeOf(err) == jobs.CodeNotFound || err == nil && !jobs.Sees(ctx, j) {
		err = errNoLease
	}
	if err == nil {
		err = checkOwner(ctx, &j)
	}
	return id, err
}

// Report takes what workers say of their jobs. See web.Tasks.
func (t *Tasks) Report(ctx context.Context, reports []jobs.TaskReport) ([]jobs.Outcome, error) {
	refused := make(map[int]error)
	may, ids, ack := make([]jobs.TaskReport, 0, len(reports)), make([]jobs.ID, 0, len(reports)), jobs.AckLocal
	for i, r := range reports {
		id, err := t.ticketJob(ctx, r.Ticket)
		if d, ok := r.Output.(jobs.Delivered); ok && t.cfg.Inbox == "" && (d.Size <= t.cfg.Max || jobs.Enrolled(ctx)) {
			err = jobs.Invalid("body", "delivered", "value_error.const", "a shared node accepts a delivered output only from the job's owner, and only above --max-input-bytes; send the output itself")
		}
		if err != nil {
			refused[i] = err
			continue
		}
		if may, ids = append(may, r), append(ids, id); r.Output != nil || r.Error != "" {
			ack = jobs.AckDefault
		}
	}
	done, err := t.cfg.Commit.Write(ctx, ids, ack, func() ([]jobs.Outcome, error) { return t.cfg.Store.Report(ctx, may) })
	if err == nil {
		t.recordOutcomes(done)
	}
	if err != nil || len(refused) == 0 {
		return done, err
	}
	out := make([]jobs.Outcome, len(reports))
	for i := range out {
		if why := refused[i]; why != nil {
			out[i].Err = why
		} else {
			out[i], done = done[0], done[1:]
		}
	}
	return out, nil
}

// DropOutputs deletes the outputs of completed jobs. See web.Tasks.
func (t *Tasks) DropOutputs(ctx context.Context, ids []jobs.ID) (int, error) {
	if jobs.ViewOf(ctx) != "" || len(ids) == 1 {
		for _, id := range ids {
			if _, err := t.cfg.Commit.Job(ctx, id); err != nil { // there is none, or it is another client's
				return 0, err
			}
		}
	}
	return t.cfg.Store.DropOutputs(ctx, ids)
}
