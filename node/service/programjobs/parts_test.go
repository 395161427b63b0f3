package programjobs

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node/service/commit"
	peersync "workmanager/sync"
)

// These tests build a part without a Queue, and give it only the parts of the store that it needs.

type noQuarantines struct{ commit.QuarantineList }

func (noQuarantines) QuarantineReason(jobs.Worker) string { return "" }

// openStore returns a store, and a Config that has none of its parts yet.
func openStore(t *testing.T) (*store.Store, *Config) {
	t.Helper()
	s, err := store.Open(t.Context(), dbtest.Dir(t), store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	pair := peersync.New(peersync.Config{Node: "a", Now: time.Now}, s.Replica, nil)
	return s, &Config{
		Commit:  &commit.Committer{Store: s, Pair: pair, Now: time.Now},
		Workers: &commit.Workers{QuarantineList: noQuarantines{}},
		Now:     time.Now,
		Log:     slog.New(slog.DiscardHandler),
	}
}

func TestCatalog_aloneRefusesAnUnregisteredVersion(t *testing.T) {
	s, cfg := openStore(t)
	cfg.Store.Registry = s.Registry
	catalog := newCatalog(cfg)

	program := registry.Program{ID: jobs.ID{1}, Name: "app", Version: "1", Command: []string{"true"}}
	row, err := program.TaskSpec(nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.TaskTable.Submit(t.Context(), []jobs.TaskSpec{row}); err != nil {
		t.Fatal(err)
	}
	if err := catalog.Allows(t.Context(), &jobs.TaskSpec{ID: jobs.ID{2}, Action: jobs.Action{Kind: "app@1"}}); err != nil {
		t.Errorf("the registered version: %v", err)
	}
	err = catalog.Allows(t.Context(), &jobs.TaskSpec{ID: jobs.ID{2}, Action: jobs.Action{Kind: "app@2"}})
	if jobs.CodeOf(err) != jobs.CodeInvalid {
		t.Errorf("another version: got %v, want %s", err, jobs.CodeInvalid)
	}
}

func TestBlobs_aloneHoldsAKeptUpload(t *testing.T) {
	s, cfg := openStore(t)
	cfg.Store.Blobs, cfg.Max = s.Blobs, 1<<10
	blobs := newBlobs(cfg)

	upload, err := blobs.Receive(t.Context(), strings.NewReader("input"))
	if err != nil {
		t.Fatal(err)
	}
	defer upload.Release()
	if err := blobs.Keep(t.Context(), upload); err != nil {
		t.Fatal(err)
	}
	held, err := blobs.Hold(t.Context(), upload.Content().Sum)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Release()
	if held.Content() != upload.Content() {
		t.Errorf("got %v, want %v", held.Content(), upload.Content())
	}
}

func TestWorkers_aloneListsThePeersWorkersUntilItsReportExpires(t *testing.T) {
	_, cfg := openStore(t)
	now := time.Unix(1000, 0)
	cfg.Now = func() time.Time { return now }
	peer := newPeerView(cfg)
	workers := newWorkers(cfg, nil, peer)
	expect := func(when string, want ...string) {
		t.Helper()
		if got := workers.Names("k", "", "", false); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}

	workers.beginRequest(workerKey{kind: "k", worker: "here"}, offer{at: now})
	peer.setReport(peersync.Dispatch{Workers: []jobs.WorkerOffer{{Kind: "k", Worker: "there"}}})
	expect("after a report", "here", "there")
	peer.setReport(peersync.Dispatch{OmitsWorkers: true})
	expect("after a report that omits the list", "here", "there")
	now = now.Add(peerReportTTL + time.Second)
	expect("after the report has expired", "here")
}

func TestDispatcher_aloneLeasesASubmittedJobOnce(t *testing.T) {
	s, cfg := openStore(t)
	cfg.Store = s.Parts
	catalog, peer := newCatalog(cfg), newPeerView(cfg)
	dispatcher := newDispatcher(cfg, catalog, newWorkers(cfg, catalog, peer), peer)

	order := jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}}
	if _, err := dispatcher.Submit(t.Context(), []jobs.TaskSpec{order}, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{1, 0} {
		leases, err := dispatcher.LeaseMany(t.Context(), jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Hour})
		if err != nil || len(leases) != want {
			t.Fatalf("got %d leases (%v), want %d", len(leases), err, want)
		}
	}
}
