package pairtest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	peersync "workmanager/sync"
	"workmanager/sync/memnet"
	"workmanager/web/client"
)

const (
	maxBlobBytes  = 64 << 10
	blobRoomBytes = 2 << 20
	maxFetches    = 300 // ends a loop of requests, which would stop the virtual time
	unsyncedDSN   = "&_pragma=synchronous(OFF)"

	feedRoute  = "/peer/changes"
	blobRoute  = "/peer/content"
	claimRoute = "/peer/claim"
	orderRoute = "/peer/order"
	admitRoute = "/peer/admit"
	peerRoute  = "/peer/"
)

// virtualPair is two nodes in a synctest bubble, and the jobs that a test has submitted.
type virtualPair struct {
	t    *testing.T
	ctx  context.Context
	rng  *rand.Rand
	x, y *virtualNode // the seed decides which is node a
	jobs []*programJob

	readers     []*feedReader // see readFeeds
	groupInputs []*programJob // the jobs of groups that have a blob; their tests check how they end

	traceMu sync.Mutex // serializes logf
	trace   []string
	blobs   int            // made so far
	fetches atomic.Int64   // requests for blobs since the last sleep
	pending sync.WaitGroup // calls in the background

	hosts     sync.Map       // each *virtualNode, by its advertised address
	gossip    memnet.Network // for the nodes that have a gossip address
	chunkRows atomic.Int64   // see setLink
}

// violation is the panic that ends a run.
type violation string

// runVirtualPair runs scenario on a new pair, and then checks that all jobs end well. The error
// describes the first broken promise. PAIR_LOG=1 shows the logs of the nodes.
func runVirtualPair(t *testing.T, seed int, scenario func(*virtualPair)) error {
	return runUnstartedPair(t, seed, func(p *virtualPair) {
		p.x.replaceDisk()
		p.y.replaceDisk()
		p.settle()
		scenario(p)
		p.finish()
	})
}

// runUnstartedPair is runVirtualPair for a scenario that starts the nodes and checks its jobs itself.
func runUnstartedPair(t *testing.T, seed int, scenario func(*virtualPair)) error {
	jobstest.SkipIfRace(t)
	return runInBubble(t, seed, scenario)
}

// runInBubble creates a pair in a synctest bubble, runs scenario, and crashes both nodes.
func runInBubble(t *testing.T, seed int, scenario func(*virtualPair)) (err error) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		p := &virtualPair{t: t, ctx: ctx, rng: rand.New(rand.NewPCG(uint64(seed), 0))}
		p.x, p.y = newVirtualNode(p, "a", t.TempDir()), newVirtualNode(p, "b", t.TempDir())
		if p.x.peer, p.y.peer = p.y, p.x; seed%2 == 0 {
			p.x, p.y = p.y, p.x
		}
		defer func() {
			r := recover()
			cancel()
			p.x.crash()
			p.y.crash()
			p.pending.Wait()
			time.Sleep(time.Second) // net/http lingers before it closes a connection with an unread body
			if v, ok := r.(violation); ok {
				err = fmt.Errorf("seed %d: %s\nafter:\n\t%s", seed, v, strings.Join(p.trace, "\n\t"))
			} else if r != nil {
				panic(r)
			}
		}()
		scenario(p)
	})
	return err
}

func (p *virtualPair) nodes() []*virtualNode { return []*virtualNode{p.x, p.y} }

// logf adds a line to the trace. Any goroutine may call it.
func (p *virtualPair) logf(format string, args ...any) {
	p.traceMu.Lock()
	defer p.traceMu.Unlock()
	p.trace = append(p.trace, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

// require ends the run unless ok. Only the goroutine of the scenario may call it.
func (p *virtualPair) require(ok bool, format string, args ...any) {
	if !ok {
		panic(violation(fmt.Sprintf(format, args...)))
	}
}

func (p *virtualPair) must(err error) { p.require(err == nil, "unexpected error: %v", err) }

// sleep advances the virtual time and waits until both nodes are idle.
func (p *virtualPair) sleep(d time.Duration) {
	p.require(p.fetches.Swap(0) <= maxFetches, "a node requests a blob in a loop")
	time.Sleep(d)
	synctest.Wait()
}

// await advances the virtual time until ok returns true, by at most a minute.
func (p *virtualPair) await(what string, ok func() bool) { p.awaitWithin(time.Minute, what, ok) }

// awaitWithin is await with another limit.
func (p *virtualPair) awaitWithin(limit time.Duration, what string, ok func() bool) {
	deadline := time.Now().Add(limit)
	for synctest.Wait(); !ok(); p.sleep(100 * time.Millisecond) {
		p.require(time.Now().Before(deadline), "not reached within %v: %s", limit, what)
	}
}

// awaitSync waits until both nodes are in sync. Unlike settle, it ends no fault and allows jobs outside the model.
func (p *virtualPair) awaitSync() {
	p.await("both nodes are in sync", func() bool { return p.x.isInSync() && p.y.isInSync() })
}

// settle ends all faults of the network and the disks, and waits until the nodes have the same rows and blobs.
func (p *virtualPair) settle() {
	p.logf("settle")
	p.x.unblock()
	p.y.unblock()
	p.x.setShort(false)
	p.y.setShort(false)
	p.await("both nodes are in sync, with nothing parked", func() bool {
		return p.x.isInSync() && p.y.isInSync() && !p.x.store.Parking().Any() && !p.y.store.Parking().Any()
	})
	p.await("the rows of both nodes are equal", func() bool {
		return !slices.ContainsFunc(p.jobs, func(j *programJob) bool { return !p.x.row(j).Equal(p.y.row(j)) })
	})
	p.checkFiles()
}

// virtualNode is one node of a virtualPair.
type virtualNode struct {
	*testNode
	p      *virtualPair
	peer   *virtualNode
	cfg    node.Config
	client *client.Client

	stop        func()       // nil while the node is down
	runErr      error        // the result of Run, after stop
	clockOffset atomic.Int64 // a time.Duration
	readDelay   atomic.Int64 // a time.Duration; see setReadDelay
	diskBytes   atomic.Int64 // if not 0, the size of the disk; the free space stays large
	disk        *sizedDisk   // if not nil, replaces diskBytes and isShort
	lastFreeze  atomic.Pointer[timeSpan]
	fuse        fuse
	isFull      atomic.Bool  // the disk is just within its reserve
	isShort     atomic.Bool  // the disk is within half of its reserve
	uplink      link         // to the peer
	protocol    int          // announced from the next start; 0 means the newest
	dsn         string       // more options for the store, from the next start
	log         *slog.Logger // if not nil, the log from the next start
	cloud       *ec2test.EC2 // if not nil, the cloud of its fleet from the next start
	startedAt   time.Time
	gossip      *memnet.Transport // nil without a gossip address

	mu        sync.Mutex               // guards the rest
	pipes     *pipeListener            // nil while the node is down
	conns     []net.Conn               // to and from this node
	requests  map[string]chan struct{} // blocked routes, by prefix
	responses map[string]chan struct{}

	refusedRoute    string                // see refuseRequests
	claimAnsweredAt map[jobs.ID]time.Time // see serveClaim
}

func newVirtualNode(p *virtualPair, name, dir string) *virtualNode {
	n := &virtualNode{p: p, cfg: node.Default(), requests: map[string]chan struct{}{}, responses: map[string]chan struct{}{}}
	n.claimAnsweredAt = map[jobs.ID]time.Time{}
	n.cfg.Name, n.cfg.DataDir, n.cfg.Workers = name, filepath.Join(dir, "data"), 0
	n.cfg.Listen, n.cfg.Advertise = "127.0.0.1:0", name+".invalid:5000"
	n.cfg.Limits.InputBytes, n.cfg.Limits.ContentBytes = maxBlobBytes, blobRoomBytes
	n.cfg.CompareInterval = 24 * time.Hour // a comparison would repair what a broken rule leaves behind
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return n.connect(ctx, nil) }
	n.client = &client.Client{URLs: []string{"http://" + n.cfg.Advertise}, HTTP: &http.Client{Transport: &http.Transport{DialContext: dial}}}
	p.hosts.Store(n.cfg.Advertise, n)
	return n
}

func (n *virtualNode) String() string { return n.cfg.Name }

func (n *virtualNode) isInSync() bool {
	hasKey := slices.ContainsFunc(n.store.Leases.TicketKeys(), func(key []byte) bool { return string(key) == n.peer.storeKey() })
	return hasKey && n.pair.Unsynced() == "" && n.pair.Connected() && n.pair.HasCaughtUp() && n.pair.State() == peersync.StateCurrent
}

// start starts the node on its data directory.
func (n *virtualNode) start() {
	n.open()
	n.serve()
}

// open creates the node, which does nothing until serve.
func (n *virtualNode) open() {
	n.p.logf("start %s", n)
	log := cmp.Or(n.log, slog.New(slog.DiscardHandler))
	if os.Getenv("PAIR_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", n.cfg.Name)
	}
	n.fuse.Store(0)
	n.startedAt = time.Now()
	pipes := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	opened, err := newNode(n.cfg, node.Parts{
		StoreDSN: unsyncedDSN + n.dsn, Log: log, Owner: &n.fuse,
		Now: n.now,
	}, n.newFakes(pipes))
	n.p.must(err)
	n.p.must((*opened.inside.Listener).Close())
	*opened.inside.Listener = opened.api.Listener(pipes, false)
	opened.inside.Server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == blobRoute && n.p.fetches.Add(1) > maxFetches {
			<-pipes.closed
		}
		if n.writeRefusal(w, r) {
			return
		}
		n.p.limitChunk(r)
		n.waitWhileBlocked(n.requests, r, pipes)
		wait := func() { n.waitWhileBlocked(n.responses, r, pipes) }
		if r.URL.Path == claimRoute {
			n.serveClaim(opened.api, blockingWriter{w, wait}, r)
			return
		}
		opened.api.ServeHTTP(blockingWriter{w, wait}, r)
		wait() // for a response without a body
	})
	n.mu.Lock()
	n.testNode, n.pipes = opened, pipes
	n.mu.Unlock()
}

// newFakes returns the network, disk, clock and cloud for one start of n.
func (n *virtualNode) newFakes(pipes *pipeListener) hooks.Fakes {
	fakes := hooks.Fakes{
		Dial: n.dialPeer, StatDisk: n.statDisk, Protocol: n.protocol, SystemNow: n.systemNow,
		BeforeFeedRow: func() { n.delayRead(pipes.closed) },
	}

	if n.cfg.Gossip != "" {
		n.gossip = jobstest.Must(n.p.gossip.Listen(n.cfg.Gossip))
		fakes.Gossip = n.gossip
	}
	if n.cloud != nil {
		// The nodes share their state each second, and b must see a before it would lead.
		fakes.Cloud = testCloud{n.cloud, n.cfg, 3 * time.Second}
	}
	return fakes
}

// serve runs the node that open has created.
func (n *virtualNode) serve() {
	opened := n.testNode
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.runErr = opened.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
}

// crash breaks the node's connections and then stops it, so that it sends nothing more.
func (n *virtualNode) crash() {
	if n.stop == nil {
		return
	}
	n.p.logf("crash %s", n)
	hadMark := n.hasMark()
	n.disconnect()
	n.stop()
	n.stop = nil
	if !hadMark {
		_ = os.Remove(n.markPath()) // a process that dies leaves none
	}
}

// shutDown stops the node as SIGTERM does, and returns how long that took.
func (n *virtualNode) shutDown() time.Duration {
	n.p.logf("shut down %s", n)
	start := time.Now()
	n.stop()
	n.stop = nil
	n.disconnect()
	n.p.require(n.runErr == nil, "the shutdown of %s failed: %v", n, n.runErr)
	return time.Since(start)
}

// disconnect closes the node's listener, connections and gossip.
func (n *virtualNode) disconnect() {
	n.mu.Lock()
	pipes, conns := n.pipes, n.conns
	n.pipes, n.conns = nil, nil
	n.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
	_ = pipes.Close()
	if n.gossip != nil {
		_ = n.gossip.Shutdown()
	}
}

func (n *virtualNode) restart() {
	n.crash()
	n.start()
}

// replaceDisk restarts the node with an empty database. Unless the node gossips, the database
// has the peer's address.
func (n *virtualNode) replaceDisk() {
	n.crash()
	n.p.logf("replace the disk of %s", n)
	n.p.must(os.RemoveAll(n.cfg.DataDir))
	dbtest.Init(n.p.t, n.cfg.DataDir)
	if n.cfg.Gossip == "" {
		s, err := store.Open(n.p.ctx, n.cfg.DataDir, store.Options{Node: n.cfg.Name, DSN: unsyncedDSN, Now: n.now})
		n.p.must(err)
		n.p.must(s.Replica.SetPeer(n.p.ctx, n.peer.cfg.Name, n.peer.cfg.Advertise, ""))
		n.p.must(s.Close())
	}
	n.start()
}

// now returns the time on the node's clock.
func (n *virtualNode) now() time.Time { return n.systemNow().Add(time.Duration(n.clockOffset.Load())) }

// setClock makes the node's clock differ from the true time by offset.
func (n *virtualNode) setClock(offset time.Duration) {
	n.p.logf("set the clock of %s to %s", n, offset)
	n.clockOffset.Store(int64(offset))
}

// setReadDelay slows down each row that n reads from its disk for the feed, also after a restart. 0 ends that, even
// during a read. The rows that n has committed since its start are usually served from memory.
func (n *virtualNode) setReadDelay(perRow time.Duration) {
	n.p.logf("set the read delay of %s to %v", n, perRow)
	n.readDelay.Store(int64(perRow))
}

// setCommitTime makes each transaction of n take d. It must be 0 at a start, when several goroutines take the writer's
// mutex: one that waits for a mutex stops the virtual time.
func (n *virtualNode) setCommitTime(d time.Duration) {
	n.fuse.delay.Store(int64(d / beforeNextCommit))
}

// delayRead waits for the read delay, or until stopped is closed.
func (n *virtualNode) delayRead(stopped <-chan struct{}) {
	start := time.Now()
	for {
		left := time.Duration(n.readDelay.Load()) - time.Since(start)
		if left <= 0 {
			return
		}
		select {
		case <-time.After(min(left, 100*time.Millisecond)):
		case <-stopped:
			return
		}
	}
}

// blobPath returns the file in which the node keeps a large blob.
func (n *virtualNode) blobPath(blob []byte) string {
	name := blobSum(blob).String()
	return filepath.Join(n.cfg.DataDir, "content", name[:2], name)
}

// fuse is an Owner that fails the store at its n-th check from now. The store checks at the
// start of a transaction and again just before the commit.
type fuse struct {
	atomic.Int64
	stall atomic.Pointer[context.Context] // if not nil, each check waits until it is done
	hold  atomic.Pointer[context.Context] // if not nil, the n-th check waits until it is done, instead of failing
	delay atomic.Int64                    // a time.Duration that each check takes
}

const beforeNextCommit = 2

func (f *fuse) Check() error {
	time.Sleep(time.Duration(f.delay.Load()))
	if ctx := f.stall.Load(); ctx != nil {
		<-(*ctx).Done()
	}
	if f.Add(-1) != 0 {
		return nil
	}
	if ctx := f.hold.Swap(nil); ctx != nil {
		<-(*ctx).Done()
		return nil
	}
	return jobs.Errorf(jobs.CodeStopping, "injected crash")
}

func (*fuse) Lock() error { return nil }

// connect opens a connection to n. from is nil for a client.
func (n *virtualNode) connect(ctx context.Context, from *virtualNode) (net.Conn, error) {
	ours, theirs := net.Pipe()
	if from != nil {
		ours, theirs = from.uplink.wrap(ours), n.uplink.wrap(theirs)
	}
	if from != nil && from.track(ours) == nil {
		return nil, syscall.ENETDOWN
	}
	pipes := n.track(theirs)
	if pipes == nil {
		return nil, syscall.ECONNREFUSED
	}
	select {
	case pipes.conns <- theirs:
		return ours, nil
	case <-pipes.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// track records a connection for crash. It returns the listener, or nil if the node is down.
func (n *virtualNode) track(c net.Conn) *pipeListener {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = append(n.conns, c)
	return n.pipes
}

// blockRequests delays the requests for a route of n until unblock.
func (n *virtualNode) blockRequests(route string) { n.block(n.requests, "requests", route) }

// blockResponses lets n handle the requests for a route, and delays the responses until unblock.
func (n *virtualNode) blockResponses(route string) { n.block(n.responses, "responses", route) }

func (n *virtualNode) block(blocked map[string]chan struct{}, what, route string) {
	n.p.logf("block the %s of %s at %s", what, route, n)
	n.mu.Lock()
	defer n.mu.Unlock()
	if blocked[route] == nil {
		blocked[route] = make(chan struct{})
	}
}

// unblockRequests ends blockRequests for one route.
func (n *virtualNode) unblockRequests(route string) { n.unblockRoute(n.requests, "requests", route) }

// unblockResponses ends blockResponses for one route.
func (n *virtualNode) unblockResponses(route string) { n.unblockRoute(n.responses, "responses", route) }

func (n *virtualNode) unblockRoute(blocked map[string]chan struct{}, what, route string) {
	n.p.logf("unblock the %s of %s at %s", what, route, n)
	n.mu.Lock()
	close(blocked[route])
	delete(blocked, route)
	n.mu.Unlock()
	synctest.Wait()
}

func (n *virtualNode) unblock() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, blocked := range []map[string]chan struct{}{n.requests, n.responses} {
		for _, ch := range blocked {
			close(ch)
		}
		clear(blocked)
	}
	n.refusedRoute = ""
}

func (n *virtualNode) waitWhileBlocked(blocked map[string]chan struct{}, r *http.Request, pipes *pipeListener) {
	for _, route := range []string{peerRoute, r.URL.Path} {
		n.mu.Lock()
		unblocked := blocked[route]
		n.mu.Unlock()
		if unblocked == nil || !strings.HasPrefix(r.URL.Path, route) {
			continue
		}
		select {
		case <-unblocked:
		case <-pipes.closed:
		case <-r.Context().Done():
		}
	}
}

// blockingWriter calls wait before each write.
type blockingWriter struct {
	http.ResponseWriter
	wait func()
}

func (w blockingWriter) Write(b []byte) (int, error) {
	w.wait()
	return w.ResponseWriter.Write(b)
}

func (w blockingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// pipeListener is a listener for net.Pipe connections. A socket would stop the virtual time.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }
