package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/content"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// kindStore is what a node with jobs of kinds needs of a store.
type kindStore interface {
	peersync.Store
	peersync.Contents
	Submit(ctx context.Context, batch []jobs.Order) ([]jobs.Outcome, error)
	Record(ctx context.Context, facts []store.Fact) ([]store.Effect, error)
	KeepInputs(ctx context.Context, id jobs.ID, inputs []jobs.Upload) error
	Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
	Expire(ctx context.Context) (int, error)
	Refresh(ctx context.Context, before time.Time, limit int) (int, error)
	// parked returns the parked version of a job, nil if there is none.
	parked(id jobs.ID) *jobs.Row
	// file returns what is in the file of a content, nil if there is none.
	file(c jobs.Content) []byte
	// work is the next step of a worker with an open job.
	work(n *keeper, j *kindJob)
	// keep receives a content and holds it, give completes a job with one.
	keep(b []byte) (jobs.Upload, error)
	give(id jobs.ID, output jobs.Upload) (jobs.Outcome, error)
	// has reports whether a content is here, and left how many are that are not named.
	has(c jobs.Content) bool
	left(named map[jobs.Value]int64) int64
	// spares reports whether it may keep what a failed job was sent with, in case that it
	// is tried again.
	spares() bool
}

// kindDisk is what such a store is on. It survives a kill of the node.
type kindDisk interface {
	open(n *keeper) kindStore
	kill()
	copy() kindDisk
	drop()
	// lose deletes a content behind the store's back.
	lose(c jobs.Content)
	// spoil puts other bytes in its file.
	spoil(c jobs.Content, b []byte)
}

type memKinds struct{ d *disk }

func (m memKinds) open(n *keeper) kindStore {
	s := m.d.open(n.name, n.w.id(1), n.now)
	s.crash, s.OnStamp, s.OnCommit = n.mayCrash, n.stamped, n.committed
	s.doomed = func() bool { return n.crashIn == 1 }
	return s
}
func (m memKinds) kill()                          {}
func (m memKinds) drop()                          {}
func (m memKinds) copy() kindDisk                 { return memKinds{m.d.clone()} }
func (m memKinds) lose(c jobs.Content)            { delete(m.d.files, c.Sum) }
func (m memKinds) spoil(c jobs.Content, b []byte) { m.d.files[c.Sum] = b }

// KeepInputs has nothing to do: their holds keep them until the job is retried.
func (s *memStore) KeepInputs(context.Context, jobs.ID, []jobs.Upload) error { return nil }

func (s *memStore) parked(id jobs.ID) *jobs.Row {
	if p := s.d.parked[id]; p != nil {
		return &p.row
	}
	return nil
}

func (s *memStore) file(c jobs.Content) []byte { return s.d.files[c.Sum] }
func (s *memStore) has(c jobs.Content) bool    { return s.file(c) != nil }
func (s *memStore) left(named map[jobs.Value]int64) (n int64) {
	for sum := range s.d.files {
		if _, ok := named[sum]; !ok {
			n++
		}
	}
	return n
}

func (s *memStore) spares() bool { return false }

// fileKinds is a directory with a real store.
type fileKinds struct{ fileMedium }

func newFileKinds(root string) *fileKinds { return &fileKinds{*newFileMedium(root)} }

func (m *fileKinds) open(n *keeper) kindStore {
	s, err := store.Open(ctx, m.dir, store.Options{Node: n.name, Now: n.now, OnCommit: n.committed, DSN: "&_pragma=synchronous(OFF)",
		OnStamp: func(changed []jobs.Changed) {
			n.mayCrash() // in the middle of the transaction
			n.stamped(changed)
		}})
	if err != nil {
		panic(machineError{err})
	}
	m.s = s
	return &fileKindStore{s, m.dir}
}

func (m *fileKinds) copyContents(to string) {
	from := filepath.Join(m.dir, "content")
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := os.CopyFS(filepath.Join(to, "content"), os.DirFS(from)); err != nil {
		panic(machineError{fmt.Errorf("copy contents: %w", err)})
	}
}

func (m *fileKinds) kill() {
	was := m.dir
	next := newFileKinds(m.root)
	m.copyFiles(next.dir)
	m.copyContents(next.dir)
	if m.s != nil {
		_ = m.s.Close() // what it says is of files that nobody reads again
	}
	m.fileMedium = next.fileMedium
	_ = os.RemoveAll(was) // the directory of the run goes in the end
}

func (m *fileKinds) copy() kindDisk {
	c := newFileKinds(m.root)
	m.copyFiles(c.dir)
	m.copyContents(c.dir)
	return c
}

func (m *fileKinds) lose(c jobs.Content) {
	_ = os.Remove(contentPath(m.dir, c)) // it may not be there
}

func (m *fileKinds) spoil(c jobs.Content, b []byte) {
	m.lose(c)
	must(os.WriteFile(contentPath(m.dir, c), b, 0o600))
}

func contentPath(dir string, c jobs.Content) string {
	name := c.Sum.String()
	return filepath.Join(dir, "content", name[:2], name)
}

// must ends the run for an error of the machine.
func must(err error) {
	if err != nil {
		panic(machineError{err})
	}
}

type fileKindStore struct {
	*store.Store
	dir string
}

func (s *fileKindStore) keep(b []byte) (jobs.Upload, error) {
	return s.Upload(ctx, bytes.NewReader(b), 1<<20)
}

func (s *fileKindStore) give(id jobs.ID, output jobs.Upload) (jobs.Outcome, error) {
	l, err := s.LeaseJob(ctx, id, "w", time.Minute)
	if err != nil {
		return jobs.Outcome{}, err
	}
	if l.Ticket == "" { // it has ended: the client is told, and waits as for a repeated write
		e, err := s.Record(ctx, []store.Fact{{ID: id, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j, false }}})
		if err != nil {
			return jobs.Outcome{}, err
		}
		return jobs.Outcome{Job: e[0].Job, LSeq: e[0].LSeq, Existed: true}, nil
	}
	out, err := s.Report(ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: output}})
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], nil
}

func (s *fileKindStore) spares() bool { return true }

func (s *fileKindStore) has(c jobs.Content) bool {
	return c.Size <= content.SmallBytes || s.file(c) != nil // a small one is in the database, with its row
}

func (s *fileKindStore) file(c jobs.Content) []byte {
	b, err := os.ReadFile(contentPath(s.dir, c))
	if !errors.Is(err, fs.ErrNotExist) {
		must(err)
	}
	return b
}

func (s *fileKindStore) parked(id jobs.ID) *jobs.Row {
	r, _, err := s.ParkedVersion(ctx, id)
	must(err)
	return r
}

func (s *fileKindStore) left(named map[jobs.Value]int64) (n int64) {
	err := filepath.WalkDir(filepath.Join(s.dir, "content"), func(_ string, f fs.DirEntry, err error) error {
		if err != nil || f.IsDir() {
			return err
		}
		if sum, err := jobs.ParseValue(f.Name()); err != nil || named[sum] == 0 {
			n++
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		panic(machineError{err})
	}
	return n
}
