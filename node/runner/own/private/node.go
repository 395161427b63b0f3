package private

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/disk"
	"workmanager/node"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/index"
)

const (
	// A process polls about every lockPoll for a node starting or stopping in another process, and
	// about every ownerPoll for another host.
	lockPoll  = 10 * time.Millisecond
	ownerPoll = 100 * time.Millisecond
	// noticeAfter is how long a wait may last without a notice.
	noticeAfter = time.Second
	// expireBudget bounds the time spent at startup on expired jobs and outputs.
	expireBudget = time.Second
)

// Hint is the fix for every problem with the state directory.
const Hint = "set XDG_STATE_HOME to another directory on a local disk"

type Config struct {
	Dir       string // the state directory
	MaxOutput int64  // the node's size limit for an output
	Log       *slog.Logger
	// Notice reports the reason for a wait.
	Notice func(text string)
	// Lost is called if another host has taken over the directory. The node writes nothing more,
	// and the process should exit without touching the directory.
	Lost func(error)
}

// Node is one process's access to the private node, which lists one user's local runs. The first process to connect runs
// the node in-process, and is called the hosting process. Others use a Unix socket. A "host" is a machine; those that
// share the state directory take turns owning it. Node is safe for concurrent use.
type Node struct {
	cfg          Config
	expireBudget time.Duration
	closing      context.Context // done once Close is called
	cancel       context.CancelFunc
	background   sync.WaitGroup
	pending      atomic.Int64 // requests waiting for a response

	mu          sync.Mutex // guards the rest; held while the node starts or stops
	owner       *owner     // this machine's claim on the directory, renewed by heartbeats
	socket      string     // "" until the first use
	hasStarted  bool       // watchResponses has been started
	isSuspended bool
	hostedNode  *hostedNode // nil unless this process hosts the node
	lastNotice  string
}

// hostedNode is a node running in this process.
type hostedNode struct {
	stop  context.CancelFunc
	ended chan struct{}
	err   error // set before ended is closed
}

// New returns a Node. The directory is not touched before the first use.
func New(cfg Config) *Node {
	n := &Node{cfg: cfg, expireBudget: expireBudget, owner: &owner{
		dir: filepath.Join(cfg.Dir, ownersName), self: ownRecord(), interval: heartbeatInterval, onLost: cfg.Lost, watched: map[record]*observation{},
	}}
	n.closing, n.cancel = context.WithCancel(context.Background())
	return n
}

// Start waits until this host owns the state directory and the node accepts connections.
func (n *Node) Start(ctx context.Context) error {
	conn, err := n.connect(ctx)
	if err != nil {
		return err
	}
	return conn.Close()
}

// CatchUp makes the database match the journals now, which erases the jobs of removed segments. It does
// nothing if there is no database.
func (n *Node) CatchUp(ctx context.Context) error {
	if !HasDatabase(n.cfg.Dir) {
		return nil
	}
	if err := n.Start(ctx); err != nil {
		return err
	}
	cl := n.Client()
	defer cl.Close()
	_, err := cl.Status(ctx) // the node imports the journals before it serves any request
	return err
}

// Suspend hands the node and the directory over to other processes, and delays new connections
// until Resume. Call Suspend before stopping this process.
func (n *Node) Suspend() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isSuspended = true
	n.handOver()
}

// release hands the node and the directory over to other processes until the next connection.
func (n *Node) release() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.handOver()
}

// handOver stops the node if hosted by this process, and deletes the owner record. n.mu is held.
func (n *Node) handOver() {
	if n.hostedNode != nil {
		n.hostedNode.stop()
		<-n.hostedNode.ended
		n.hostedNode = nil
	}
	n.owner.release()
}

// Resume ends a suspension, and waits as Start does.
func (n *Node) Resume(ctx context.Context) error {
	n.mu.Lock()
	n.isSuspended = false
	n.mu.Unlock()
	return n.Start(ctx)
}

// Close stops the node if hosted by this process, and releases the directory.
func (n *Node) Close() {
	n.cancel()
	n.Suspend()
	n.background.Wait()
}

// connect returns a connection to the node, starting the node if no other process has.
func (n *Node) connect(ctx context.Context) (net.Conn, error) {
	for since := time.Now(); ; {
		conn, poll, err := n.tryConnect(time.Since(since) >= noticeAfter)
		if err != nil {
			return nil, fmt.Errorf("start the private node in %s: %w", n.cfg.Dir, err)
		}
		if conn != nil {
			return conn, nil
		}
		if poll == 0 { // this process is not waiting for another
			since, poll = time.Now(), lockPoll
		}
		if ctxtime.Sleep(ctx, poll/2+rand.N(poll)) != nil { // jitter, so that two processes do not collide again
			return nil, ctx.Err()
		}
	}
}

// tryConnect returns a connection, or how long to wait for another process. isOverdue is set once the caller has
// waited for noticeAfter.
func (n *Node) tryConnect(isOverdue bool) (_ net.Conn, poll time.Duration, _ error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.closing.Err(); err != nil || n.isSuspended {
		return nil, 0, err
	}

	if err := n.prepare(); err != nil {
		return nil, 0, err
	}
	if holder, err := n.owner.tryAcquire(); holder != nil || err != nil {
		if err == nil && isOverdue {
			n.notice(fmt.Sprintf("waiting for %s: only one host at a time can use %s, and the claim of a dead process expires within %s",
				holder, n.cfg.Dir, staleHeartbeats*n.owner.interval))
		}
		return nil, ownerPoll, err
	}

	if !n.hasStarted {
		n.hasStarted = true
		n.background.Go(n.watchResponses)
	}

	conn, err := net.Dial("unix", n.socket)
	if err != nil && n.hostedNode == nil {
		if err := n.host(); errors.Is(err, node.ErrInUse) {
			if isOverdue {
				n.notice(fmt.Sprintf("waiting for the lock of %s, held by %s", n.cfg.Dir, n.describeHost()))
			}
			return nil, lockPoll, nil
		} else if err != nil {
			return nil, 0, err
		}
		conn, err = net.Dial("unix", n.socket)
	}
	if err != nil {
		select {
		case <-n.hostedNode.ended:
			return nil, 0, errors.Join(errors.New("the node has stopped"), n.hostedNode.err)
		default:
			if errors.Is(err, os.ErrNotExist) && isOverdue { // the socket was deleted
				return nil, 0, err
			}
		}
	}
	return conn, lockPoll, nil
}

// prepare creates the directories. They may have been deleted while this process had no owner record (see owner.go).
func (n *Node) prepare() (err error) {
	if n.owner.hasRecord() {
		return nil
	}

	if err := journal.CheckFormat(n.cfg.Dir); err != nil {
		return err
	}
	if err := os.MkdirAll(n.owner.dir, 0o700); err != nil {
		return err
	}

	if n.socket == "" {
		n.owner.isLocal = disk.IsLocal(n.cfg.Dir)
		n.socket, err = socketPath(n.cfg.Dir, n.owner.isLocal)
	}
	return err
}

// host starts the node in this process, or returns node.ErrInUse if another process has the lock.
func (n *Node) host() error {
	cfg := node.Default()
	cfg.Name = "own"
	cfg.DataDir = filepath.Join(n.cfg.Dir, dataName)
	cfg.Listen = "unix:" + n.socket
	cfg.IsPrivate = true
	cfg.Workers, cfg.CacheEntries, cfg.AuditRate = 0, 0, 0
	cfg.Limits.InputBytes = n.cfg.MaxOutput

	hadChanges := HasReleaseChanges(n.cfg.Dir)
	journals := &journalIndex{journals: index.NewJournals(n.cfg.Dir), notice: n.cfg.Notice}
	started, err := node.New(cfg, node.Parts{Log: n.cfg.Log, Owner: n.owner, Index: journals})
	if err != nil {
		n.owner.unlock()
		return err
	}

	markOpened(n.cfg.Dir, hadChanges)
	started.Shrink(n.expireBudget) // a private node usually exits long before its periodic cleanup would run

	ctx, stop := context.WithCancel(context.Background())
	h := &hostedNode{stop: stop, ended: make(chan struct{})}
	go func() { // Suspend waits for h.ended
		defer close(h.ended)
		defer n.owner.unlock()
		h.err = started.Run(ctx)
	}()
	n.hostedNode = h
	return nil
}

// describeHost names the hosting process. n.mu is held.
func (n *Node) describeHost() string {
	pid := readLock(n.cfg.Dir)
	if pid == 0 {
		return "another process"
	}

	r := n.owner.self
	r.pid = pid
	others, _, _ := n.owner.listOtherRecords()
	if i := slices.IndexFunc(others, func(r record) bool { return r.pid == pid }); i >= 0 {
		r = others[i]
	} else if !isAlive(pid) {
		r.host = "another host"
	}

	if n.owner.self.sharesPIDs(r) && isStopped(pid) {
		return fmt.Sprintf("%s (stopped; continue it with fg or 'kill -CONT %d')", r, pid)
	}
	return r.String()
}

// notice reports a wait, unless text repeats the previous notice. n.mu is held.
func (n *Node) notice(text string) {
	if text != n.lastNotice {
		n.lastNotice = text
		n.cfg.Notice(text + "; to work independently, " + Hint)
	}
}
