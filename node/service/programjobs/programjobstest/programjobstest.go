// Package programjobstest builds the services of a single node on a real store, for tests.
package programjobstest

import (
	"log/slog"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node/service/commit"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/programjobs"
	peersync "workmanager/sync"
)

// Node is node "a", which has no peer.
type Node struct {
	Store  *store.Store
	Commit *commit.Committer
	Queue  *hashjobs.Queue
	Tasks  *programjobs.Queue
}

// Open builds a node in dir, in the same order as node.New. opt.Now is its clock, and cfg needs only the
// settings that the test depends on. No loop runs. The caller must close the store.
func Open(tb testing.TB, dir string, opt store.Options, cfg programjobs.Config) *Node {
	tb.Helper()

	opt.Node, opt.DSN = "a", "&_pragma=synchronous(OFF)"
	onStamp := opt.OnStamp
	queueHooks, taskHooks := hashjobs.InstallHooks(&opt), programjobs.InstallHooks(&opt)
	if stamp := opt.OnStamp; onStamp != nil {
		opt.OnStamp = func(changed []jobs.Changed) {
			onStamp(changed)
			stamp(changed)
		}
	}

	dbtest.Init(tb, dir)
	s, err := store.Open(tb.Context(), dir, opt)
	if err != nil {
		tb.Fatal(err)
	}

	pair := peersync.New(peersync.Config{Node: opt.Node, Now: opt.Now, Dispatcher: taskHooks}, s.Replica, queueHooks)
	committer := &commit.Committer{Store: s, Pair: pair, Now: opt.Now}
	q, err := hashjobs.New(hashjobs.Config{
		Store: s.Parts,
		Node:  opt.Node, Commit: committer, Now: opt.Now, Log: slog.New(slog.DiscardHandler),
	}, queueHooks)
	if err != nil {
		tb.Fatal(err)
	}

	cfg.Store = s.Parts
	cfg.Commit, cfg.Workers = q.Shared()
	cfg.OnPause = q.FollowPauses
	cfg.Max = 1 << 20
	cfg.Now = opt.Now
	cfg.FreezeThreshold = time.Second // tests advance their clock by a second per step
	return &Node{Store: s, Commit: committer, Queue: q, Tasks: programjobs.New(cfg, taskHooks)}
}
