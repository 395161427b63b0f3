package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"time"

	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/hash/hashworker"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/web/client"
)

const (
	// heartbeat is how often the built-in worker renews leases and reports progress. Built-in leases do
	// not expire, so this only refreshes the progress shown.
	heartbeat = 500 * time.Millisecond
	// Timeouts of the steps of a shutdown, which should take under five seconds once the worker processes have exited.
	// Counted from then, finishTimeout bounds the wait for open leases and pulls, and
	// handoverTimeout the wait for the peer to read the last rows. serverTimeout then bounds the wait for other requests.
	finishTimeout   = time.Second
	handoverTimeout = 2 * time.Second
	serverTimeout   = 1500 * time.Millisecond
)

// drainTimeout bounds each wait of a shutdown for a service to stop. Tests lengthen it.
var drainTimeout = 2500 * time.Millisecond

const (
	// diskThreads is how many threads may wait for the disk at once: the writer and a
	// reader.
	diskThreads = 2
	gcPercent   = 300
)

// Tune raises GOMAXPROCS by the number of threads that compute or wait for the disk, which would otherwise delay
// requests. Measured on 2 CPUs with 64 connections, allowing for the two disk threads speeds up PUT /enqueue by 5 to
// 10 %.
//
// Tune also lets the heap grow to four times the live data before a collection, unless GOGC is set. The live data is
// small: this gains 6 % on PUT /enqueue and costs 80 MB with a million jobs. Large batches are an exception, so
// unless GOMEMLIMIT is set, Go gets a soft limit of two thirds of the memory of the machine or container.
//
// Tune changes the whole process; call it once, before Run.
func Tune(cfg Config) {
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + cfg.Cores() + diskThreads)
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}

	if memory := exec.MachineMemory(); memory > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory * 2 / 3) // the rest is for SQLite, the program's code and the kernel
	}
}

// Run serves until ctx is done, shuts down in the order of the package comment and returns nil. Run
// returns an error if a service fails, above all the disk: a database is not trustworthy after a
// failed write. Call Run at most once.
func (n *Node) Run(ctx context.Context) error {
	defer n.listener.Close() //nolint:errcheck // the server has closed it
	defer n.programs.Close() //nolint:errcheck // read-only
	serve, stopServe := context.WithCancel(ctx)
	defer stopServe()
	work, stopWork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWork()
	replicate, stopReplicating := context.WithCancel(context.WithoutCancel(ctx))
	defer stopReplicating()
	write, stopWrite := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWrite()
	hurry, endGrace := context.WithCancel(n.hurry)
	defer endGrace()

	var errs []error
	fail := func(err error) {
		if err != nil {
			errs = append(errs, err)
		}
	}
	// A service that fails stops the node. One that has nothing to do may return nil early.
	startService := func(name string, run func() error) *service {
		return start(name, func() error {
			err := run()
			if err != nil {
				endGrace()
				stopServe()
			}
			return err
		})
	}
	writer := startService("the store's writer", func() error { return n.store.Run(write) })
	queueLoop := startService("the queue of hash jobs", func() error { return n.queue.Run(work) })
	retention := startService("the deletion of old jobs", func() error { return n.queue.Retain(work) })
	blobChecks := startService("the check of blobs", func() error { return n.store.Blobs.WatchBlobs(work, n.cfg.CompareInterval) })
	taskLoop := startService("the queue of program jobs", func() error { return n.tasks.Run(work) })
	actions := startService("a bulk action", func() error { return n.browser.Run(work) })
	indexing := startService("the index of runs", func() error { return n.index.Run(work) })
	localWorker := startService("the built-in worker", func() error { return n.runLocalWorker(work) })
	pair := startService("replication", func() error { return n.pair.Run(replicate) })
	peerWait := startService("the handover mark", func() error { return n.keepHandoverMark(work) })
	rebalancing := startService("rebalancing", func() error { return n.queue.Rebalance(work) })
	verifying := startService("verification", func() error { return n.queue.Verify(work) })
	keyReload := startService("the reload of keys", func() error { return n.reloadKeys(work) })
	scheduler := startService("the fleet's scheduler", func() error { return n.fleet.Run(work) })
	profiles := startService("the server of profiles", n.debug.run)
	api := startService("the API", func() error {
		listener := n.listener
		if n.keys != nil {
			listener = tls.NewListener(listener, n.keys.Server())
		}
		if err := n.server.Serve(listener); err != nil && !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("serve the API: %w", err)
		}
		return nil
	})
	history := startService("the history", func() error { return n.status.Run(work) })
	notifier := startService("the notifier of the service manager", func() error { return n.notify(work) })
	n.log.Info("node runs", "node", n.cfg.Name, "listen", n.Addr(), "gossip", n.GossipAddr(), "data", n.cfg.DataDir, "workers", n.cfg.Cores(), "tls", n.keys != nil, "tokens", n.keys != nil && n.keys.Tokens())

	<-serve.Done()
	n.notifyStopping()
	n.debug.close()
	if ctx.Err() != nil { // after a failure, the node may be unable to serve them
		n.fleet.StopWorkers(hurry)
	}

	await := func(services ...*service) {
		for _, p := range services {
			fail(p.await(drainTimeout))
		}
	}
	handover, endHandover := context.WithTimeout(context.WithoutCancel(ctx), handoverTimeout)
	defer endHandover()
	finish, endFinish := context.WithTimeout(handover, finishTimeout)
	defer endFinish()

	// Stop serving clients first, so that no new work arrives.
	n.api.Stop()
	n.queue.Stop()
	n.tasks.Stop()
	stopWork()
	await(scheduler, actions, indexing, localWorker, verifying, queueLoop, taskLoop, retention, blobChecks, peerWait, rebalancing, keyReload, history, notifier, profiles)

	// The peer would repeat a lease or a delivery that it has not read.
	var hasSuccessor bool
	if n.store.Err() == nil {
		if n.pair.IsFeedArriving() {
			n.pair.AwaitDecisions(finish)
			n.queue.AwaitHolds(finish)
			if known, _ := n.queue.Quarantines(); len(known) > 0 { // the peer must hold back this node's results
				_, _ = n.pair.ShareQuarantines(finish)
			}
		}
		n.pair.HandOver(handover)
		hasSuccessor = n.pair.IsFeedArriving() // even a peer that lacks some rows carries on
	}
	n.pair.Stop()
	stopReplicating()
	await(pair)
	if hasSuccessor {
		await(start("the handover", func() error { return n.markHandover(write) }))
	}

	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), serverTimeout)
	if err := n.server.Shutdown(bounded); err != nil {
		_ = n.server.Close() // the grace period for open requests is over
	}
	cancel()
	api.wait(drainTimeout)
	fail(api.err())
	start("the pulls", n.queue.AwaitPulls).wait(drainTimeout)
	stopWrite()
	if !writer.wait(drainTimeout) {
		return errors.Join(append(errs, errors.New("timed out committing the last writes"))...)
	}
	if err := writer.err(); err != nil {
		fail(fmt.Errorf("node stopped; restart it after fixing the disk: %v", err)) // %v drops the error code, which is meant for clients
	}
	fail(n.store.Close())
	if len(errs) == 0 {
		n.log.Info("node stopped", "node", n.cfg.Name)
	}
	return errors.Join(errs...)
}

// service is a goroutine and its result.
type service struct {
	name   string
	done   chan struct{}
	result error // set before done is closed
}

func start(name string, f func() error) *service {
	p := &service{name: name, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		p.result = f()
	}()
	return p
}

// wait reports whether the service ended within d.
func (p *service) wait(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-p.done:
		return true
	case <-t.C:
		return false
	}
}

// await returns the result of the service, or an error that names it if it does not end within d.
func (p *service) await(d time.Duration) error {
	if !p.wait(d) {
		return fmt.Errorf("%s did not stop within %v", p.name, d)
	}
	return p.result
}

// err returns the result of the service, or nil while running.
func (p *service) err() error {
	select {
	case <-p.done:
		return p.result
	default:
		return nil
	}
}

// reloadKeys reads the keys again when their files change.
func (n *Node) reloadKeys(ctx context.Context) error {
	if n.keys == nil {
		<-ctx.Done()
		return nil
	}
	n.keys.OnGossip(func(ring [][]byte) {
		if err := n.pair.SetGossipKeys(ring); err != nil {
			n.log.Warn("new gossip key rejected, the previous key stays in use", "err", err)
		}
	})
	return n.keys.Run(ctx, n.reload)
}

// runLocalWorker runs the worker of this process, if it has one.
func (n *Node) runLocalWorker(ctx context.Context) error {
	cores := n.cfg.Cores()
	if cores == 0 {
		<-ctx.Done()
		return nil
	}

	// The calibration cannot be interrupted, and is slow on a busy machine. It uses nothing of the node, so a stop
	// waits neither for it nor for the worker's threads, which have a low priority.
	calibrated := make(chan []hashchain.Kernel, 1)
	go func() { calibrated <- hashchain.Calibrate() }()
	select {
	case <-calibrated:
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil
	}

	return hashworker.Run(ctx, hashworker.Config{
		Name: n.cfg.Name, Version: display.Version(Version(), client.Version),
		Cores: cores, HeartbeatInterval: heartbeat, Nice: true, Log: n.log, Now: n.now,
	}, n.queue)
}
