package sim

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// programStore is the store of a simulated node with program jobs: in memory (memStore) or real SQLite.
type programStore interface {
	peersync.Store
	peersync.Contents
	Submit(ctx context.Context, batch []jobs.TaskSpec) ([]jobs.Outcome, error)
	Record(ctx context.Context, facts []store.Fact) ([]store.Effect, error)
	KeepInputs(ctx context.Context, id jobs.ID, inputs []jobs.Upload) error
	Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
	Expire(ctx context.Context) (int, error)
	Refresh(ctx context.Context, before time.Time, limit int) (int, error)
	// parked returns a job's row received from the peer and still waiting for blobs, or nil.
	parked(id jobs.ID) *jobs.Row
	// file returns the bytes in a blob's file, or nil if there is no file.
	file(c jobs.Content) []byte
	// stepWorker performs a simulated worker's next action on the job's lease.
	stepWorker(n *programNode, j *programJob)
	// upload stores a blob, protected from deletion until Release.
	upload(b []byte, p space.Purpose) (jobs.Upload, error)
	complete(id jobs.ID, output jobs.Upload) (jobs.Outcome, error)
	has(c jobs.Content) bool
	// isInline reports whether the database stores a blob by its hash.
	isInline(c jobs.Content) bool
	// countOrphans returns the number of stored blobs whose hashes are not keys of the map.
	countOrphans(referenced map[jobs.Value]int64) int64
	// cachesInputs reports whether the store may keep a failed job's inputs for a retry.
	cachesInputs() bool
}

// programDisk holds a programStore's data, and survives a kill of the node.
type programDisk interface {
	open(n *programNode) programStore
	kill()
	copy() programDisk
	drop()
	// deleteBlob deletes a blob's file without notifying the store.
	deleteBlob(c jobs.Content)
	// overwriteBlob replaces the bytes in a blob's file.
	overwriteBlob(c jobs.Content, b []byte)
}

type memProgramDisk struct{ d *disk }

func (m memProgramDisk) open(n *programNode) programStore {
	s := m.d.open(n.name, n.w.newID(1), n.now)
	s.crash, s.OnStamp, s.OnCommit = n.mayCrash, n.stamped, n.committed
	s.willCrash = func() bool { return n.crashIn == 1 }
	return s
}
func (m memProgramDisk) kill()                                  {}
func (m memProgramDisk) drop()                                  {}
func (m memProgramDisk) copy() programDisk                      { return memProgramDisk{m.d.clone()} }
func (m memProgramDisk) deleteBlob(c jobs.Content)              { delete(m.d.files, c.Sum) }
func (m memProgramDisk) overwriteBlob(c jobs.Content, b []byte) { m.d.files[c.Sum] = b }

// KeepInputs does nothing: the uploads hold the blobs until the job is retried.
func (s *memStore) KeepInputs(context.Context, jobs.ID, []jobs.Upload) error { return nil }

func (s *memStore) parked(id jobs.ID) *jobs.Row {
	if p := s.d.parked[id]; p != nil {
		return &p.row
	}
	return nil
}

func (s *memStore) file(c jobs.Content) []byte { return s.d.files[c.Sum] }
func (s *memStore) has(c jobs.Content) bool    { return s.file(c) != nil }
func (s *memStore) isInline(jobs.Content) bool { return false }
func (s *memStore) countOrphans(referenced map[jobs.Value]int64) (n int64) {
	for sum := range s.d.files {
		if _, ok := referenced[sum]; !ok {
			n++
		}
	}
	return n
}

func (s *memStore) cachesInputs() bool { return false }

// fileProgramDisk is a directory with a real store.
type fileProgramDisk struct{ fileStorage }

func newFileProgramDisk(root string) *fileProgramDisk { return &fileProgramDisk{*newFileStorage(root)} }

func (m *fileProgramDisk) open(n *programNode) programStore {
	s, err := store.Open(ctx, m.dir, store.Options{Node: n.name, Now: n.now, OnCommit: n.committed, DSN: "&_pragma=synchronous(OFF)",
		OnStamp: func(changed []jobs.Changed) {
			n.mayCrash() // in the middle of the transaction
			n.stamped(changed)
		}})
	must(err)
	m.s = s
	return &fileProgramStore{flatten(s), m.dir}
}

func (m *fileProgramDisk) copyBlobs(to string) {
	from := filepath.Join(m.dir, "content")
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := os.CopyFS(filepath.Join(to, "content"), os.DirFS(from)); err != nil {
		panic(hostError{fmt.Errorf("copy blobs: %w", err)})
	}
}

func (m *fileProgramDisk) kill() {
	was := m.dir
	next := newFileProgramDisk(m.root)
	m.copyFiles(next.dir)
	m.copyBlobs(next.dir)
	if m.s != nil {
		_ = m.s.Close() // the old files are never read again
	}
	m.fileStorage = next.fileStorage
	_ = os.RemoveAll(was) // Run removes the parent directory anyway
}

func (m *fileProgramDisk) copy() programDisk {
	c := newFileProgramDisk(m.root)
	m.copyFiles(c.dir)
	m.copyBlobs(c.dir)
	return c
}

func (m *fileProgramDisk) deleteBlob(c jobs.Content) {
	_ = os.Remove(blobPath(m.dir, c)) // the file may not exist
}

func (m *fileProgramDisk) overwriteBlob(c jobs.Content, b []byte) {
	m.deleteBlob(c)
	must(os.WriteFile(blobPath(m.dir, c), b, 0o600))
}

func blobPath(dir string, c jobs.Content) string {
	name := c.Sum.String()
	return filepath.Join(dir, "content", name[:2], name)
}

// must aborts the simulation on an error of the host machine.
func must(err error) {
	if err != nil {
		panic(hostError{err})
	}
}

type fileProgramStore struct {
	flatStore
	dir string
}

func (s *fileProgramStore) upload(b []byte, p space.Purpose) (jobs.Upload, error) {
	return s.Upload(space.WithPurpose(ctx, p), bytes.NewReader(b), 1<<20)
}

func (s *fileProgramStore) complete(id jobs.ID, output jobs.Upload) (jobs.Outcome, error) {
	ticket, err := s.leaseJob(id, time.Minute)
	if err != nil {
		return jobs.Outcome{}, err
	}
	if ticket == "" { // the job has ended or waits for its group: change nothing, and treat the write as a repeat
		e, err := s.Record(ctx, []store.Fact{{ID: id, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j, false }}})
		if err != nil {
			return jobs.Outcome{}, err
		}
		return jobs.Outcome{Job: e[0].Job, LSeq: e[0].LSeq, Existed: true}, nil
	}
	out, err := s.Report(ctx, []jobs.TaskReport{{Ticket: ticket, Output: output}})
	if err != nil {
		return jobs.Outcome{}, err
	}
	return out[0], nil
}

func (s *fileProgramStore) cachesInputs() bool { return true }

func (s *fileProgramStore) has(c jobs.Content) bool {
	return c.Size <= blobstore.SmallBytes || s.file(c) != nil || s.isInline(c) // small blobs are in the database
}

func (s *fileProgramStore) isInline(c jobs.Content) bool {
	return slices.Contains(s.inlineSums(), c.Sum)
}

// inlineSums returns the hashes of the medium blobs in the database.
func (s *fileProgramStore) inlineSums() (sums []jobs.Value) {
	db, err := sql.Open("sqlite", "file:"+filepath.Join(s.dir, "workmanager.db")+"?mode=ro")
	must(err)
	defer db.Close()

	var all []byte
	must(db.QueryRow(`SELECT unhex(group_concat(hex(sum), '')) FROM contents WHERE length(bytes) > ?`, blobstore.SmallBytes).Scan(&all))
	for sum := range slices.Chunk(all, len(jobs.Value{})) {
		sums = append(sums, jobs.Value(sum))
	}
	return sums
}

func (s *fileProgramStore) file(c jobs.Content) []byte {
	b, err := os.ReadFile(blobPath(s.dir, c))
	if !errors.Is(err, fs.ErrNotExist) {
		must(err)
	}
	return b
}

func (s *fileProgramStore) parked(id jobs.ID) *jobs.Row {
	r, _, err := s.ParkedVersion(ctx, id)
	must(err)
	return r
}

func (s *fileProgramStore) countOrphans(referenced map[jobs.Value]int64) (n int64) {
	for _, sum := range s.inlineSums() {
		if referenced[sum] == 0 {
			n++
		}
	}

	err := filepath.WalkDir(filepath.Join(s.dir, "content"), func(_ string, f fs.DirEntry, err error) error {
		if err != nil || f.IsDir() {
			return err
		}
		if sum, err := jobs.ParseValue(f.Name()); err != nil || referenced[sum] == 0 {
			n++
		}
		return nil
	})
	if !errors.Is(err, fs.ErrNotExist) {
		must(err)
	}
	return n
}
