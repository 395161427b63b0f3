package hashjobs

import (
	"log/slog"
	"testing"
	"time"

	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node/service/commit"
	peersync "workmanager/sync"
)

// openQueue opens the queue of node a on the database in dir, as at a node's start, with
// settings that change may alter. No loop runs.
func openQueue(t testing.TB, dir string, change func(*store.Options, *Config)) *Queue {
	t.Helper()
	o := store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"} // no power is lost here
	cfg := Config{
		Node: "a", Retention: 30 * 24 * time.Hour, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		CheckpointInterval: 10 * time.Second, CacheEntries: 100,
	}
	hooks := InstallHooks(&o)
	if change != nil {
		change(&o, &cfg)
	}
	dbtest.Init(t, dir)
	s, err := store.Open(t.Context(), dir, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() }) // it may be closed already
	pair := peersync.New(peersync.Config{Node: cfg.Node, Retention: cfg.Retention, MinRetention: cfg.MinRetention, CompareInterval: time.Hour, Now: cfg.Now, Log: cfg.Log}, s.Replica, hooks)
	cfg.Store = s.Parts
	cfg.Commit = &commit.Committer{Store: s, Pair: pair, Now: cfg.Now}
	q, err := New(cfg, hooks)
	if err != nil {
		t.Fatal(err)
	}
	return q
}
