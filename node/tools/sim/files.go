package sim

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"workmanager/jobs/store"
)

// fileStorage is a directory with a real database.
type fileStorage struct {
	root, dir string
	s         *store.Store
}

func newFileStorage(root string) *fileStorage {
	m := &fileStorage{root: root}
	m.switchDir()
	return m
}

// switchDir switches the storage to a new directory.
func (m *fileStorage) switchDir() {
	dir, err := os.MkdirTemp(m.root, "disk")
	if err != nil {
		panic(hostError{fmt.Errorf("make a directory for a database: %w", err)})
	}
	m.dir = dir
}

func (m *fileStorage) open(n *node) nodeStore {
	s, err := store.Open(ctx, m.dir, store.Options{Node: n.name, Now: n.now, OnStamp: n.stamped, OnCommit: n.committed, DSN: "&_pragma=synchronous(OFF)"})
	must(err)
	m.s = s
	return flatten(s)
}

// flatStore has the methods of a real store's parts in one method set, as a memStore has. Only one part is
// embedded directly, since the methods that all parts share would otherwise be ambiguous.
type flatStore struct {
	*store.Replica
	otherParts
}

type otherParts struct {
	*store.JobTable
	*store.ResultQueue
	*store.TaskTable
	*store.Leases
	*store.Blobs
}

func flatten(s *store.Store) flatStore {
	return flatStore{s.Replica, otherParts{s.JobTable, s.ResultQueue, s.TaskTable, s.Leases, s.Blobs}}
}

// copyFiles copies the database and its log into another directory.
func (m *fileStorage) copyFiles(to string) {
	for _, suffix := range []string{"", "-wal"} {
		from, err := os.Open(filepath.Join(m.dir, "workmanager.db"+suffix))
		if os.IsNotExist(err) {
			continue
		}
		must(err)
		out, err := os.Create(filepath.Join(to, "workmanager.db"+suffix))
		if err == nil {
			_, err = io.Copy(out, from)
		}
		if err != nil {
			panic(hostError{fmt.Errorf("copy a database: %w", err)})
		}
		from.Close()
		out.Close()
	}
}

// kill simulates kill -9 by continuing with a copy of the files. The open store cannot be stopped abruptly, but its further
// writes do not reach the copy.
func (m *fileStorage) kill() {
	if m.s == nil {
		return
	}
	was := m.dir
	m.switchDir()
	old := fileStorage{dir: was}
	old.copyFiles(m.dir)
	_ = m.s.Close() // the old files are never read again
	m.s = nil
	_ = os.RemoveAll(was) // Run removes the parent directory anyway
}

func (m *fileStorage) copy() storage {
	c := newFileStorage(m.root)
	m.copyFiles(c.dir)
	return c
}

func (m *fileStorage) drop() {
	if m.s != nil {
		_ = m.s.Close() // the files are about to be deleted
		m.s = nil
	}
	_ = os.RemoveAll(m.dir) // Run removes the parent directory anyway
}
