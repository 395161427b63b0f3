package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/durable"
)

// MaxSmallOutput is the size of the largest output that the history keeps.
const MaxSmallOutput = 64 << 10

// nameLayout is the format of the time with which a segment's name begins.
const nameLayout = "20060102T150405.000000"

// Writer appends to a new segment. Its writes survive a crash of the process immediately, and a power cut after Sync.
// Writer is safe for concurrent use.
type Writer struct {
	*Segment
	live, journal, outputs *os.File
	lastHeartbeat          atomic.Int64 // in Unix nanoseconds
	files                  atomic.Int64 // the number of large outputs
	// hasJobs is set once a record has a job ID, and hasProgress once a later invocation needs the segment.
	hasJobs, hasProgress atomic.Bool

	syncMu sync.Mutex // held during Sync; guards synced
	synced int64      // the length of the journal that is durable

	mu          sync.Mutex // guards the rest
	buf         []byte
	length      int64    // size of the journal
	outputsSize int64    // size of the file "outputs"
	unsynced    []string // the files and directories that the next Sync must sync before the journal
	hasOutputs  bool     // unsynced includes the file "outputs"
}

// Create starts a segment in a scope. It sets Time, Host, Boot and PID of inv, unless inv.IsImported.
func Create(state, scope string, inv Invocation) (_ *Writer, err error) {
	now := time.Now()
	if !inv.IsImported {
		inv.Host, inv.Boot = thisHost()
		inv.Time, inv.PID = now, os.Getpid()
	}
	name := inv.Time.UTC().Format(nameLayout) + runNamePart(inv.Run) + rand.Text()[:8]
	w := &Writer{Segment: newSegment(state, scope, name)}
	w.Invocation = &inv
	w.lastHeartbeat.Store(now.UnixNano())
	if err := w.createFiles(); err != nil {
		w.Close()
		_ = w.Remove() // err is the more useful error
		return nil, w.wrapError(err)
	}
	return w, nil
}

func (w *Writer) createFiles() (err error) {
	// Retry, since an invocation that finishes the run may remove the scope's directory between two steps of MkdirAll.
	for range 10 {
		if err = os.MkdirAll(w.Dir, 0o700); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if err != nil {
		return err
	}

	if err := markFormat(w.state); err != nil {
		return err
	}

	create := func(name string) (*os.File, error) {
		return os.OpenFile(w.path(name), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	}
	if w.live, err = create(liveName); err != nil {
		return err
	}
	_ = durable.Lock(w.live) // without locks, others check the process ID
	if _, err := w.live.Write([]byte{'\n'}); err != nil {
		return err
	}

	if w.outputs, err = create(outputsName); err != nil {
		return err
	}
	if w.journal, err = create(journalName); err != nil {
		return err
	}

	for dir := w.Dir; dir != filepath.Dir(filepath.Clean(w.state)); dir = filepath.Dir(dir) {
		w.unsynced = append(w.unsynced, dir)
	}
	return w.write(encodeJSON(typeInvocation, w.Invocation))
}

// wrapError adds the state directory to an error.
func (w *Writer) wrapError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ENOSPC):
		return fmt.Errorf("record the progress of the run in %s: the disk is full", w.state)
	case errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("record the progress of the run in %s: the disk quota is exceeded", w.state)
	}
	return fmt.Errorf("record the progress of the run in %s: %w", w.state, err)
}

// write appends whole frames. After an error, the next write replaces any partial frame. w.mu is held.
func (w *Writer) write(frames []byte) error {
	if _, err := w.journal.WriteAt(frames, w.length); err != nil {
		_ = w.journal.Truncate(w.length) // readers ignore a partial frame anyway
		return err
	}
	w.length += int64(len(frames))
	return nil
}

// Append writes records with one system call. A record without a Time gets the present time.
func (w *Writer) Append(records ...Record) error {
	now := time.Now()
	if err := w.checkAlive(now); err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.buf = w.buf[:0]
	for _, r := range records {
		if r.Time.IsZero() {
			r.Time = now
		}
		if r.ID != (jobs.ID{}) {
			w.hasJobs.Store(true)
		}
		if r.State.isProgress() {
			w.hasProgress.Store(true)
		}
		w.buf = appendRecord(w.buf, &r)
	}

	return w.wrapError(w.write(w.buf))
}

// AppendEvent writes an event.
func (w *Writer) AppendEvent(e Event) error {
	if e.Type == EventCancelled || e.Type == EventLocalOnly {
		w.hasProgress.Store(true)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wrapError(w.write(encodeJSON(typeEvent, e)))
}

// StoreBytes stores a small output or a log.
func (w *Writer) StoreBytes(data []byte) (Blob, error) {
	if len(data) == 0 {
		return Blob{}, nil
	}
	blob := Blob{Location: InOutputs, Size: int64(len(data)), CRC: checksum(data)}
	w.mu.Lock()
	defer w.mu.Unlock()
	blob.Offset = w.outputsSize
	if _, err := w.outputs.WriteAt(data, blob.Offset); err != nil {
		return Blob{}, w.wrapError(err)
	}
	w.outputsSize += blob.Size
	if !w.hasOutputs {
		w.hasOutputs, w.unsynced = true, append(w.unsynced, w.outputs.Name())
	}
	return blob, nil
}

// Source is an output to be stored. If it also has the method Link(name string) error, as a
// command.Output does, a large output is stored without a copy where possible.
type Source interface {
	io.ReaderAt
	Size() int64
}

// Store stores an output of any size.
func (w *Writer) Store(out Source) (Blob, error) {
	size := out.Size()
	if size <= MaxSmallOutput {
		data := make([]byte, size)
		if _, err := io.ReadFull(io.NewSectionReader(out, 0, size), data); err != nil {
			return Blob{}, fmt.Errorf("read the output: %w", err)
		}
		return w.StoreBytes(data)
	}

	sum, err := checksumOf(io.NewSectionReader(out, 0, size), size)
	if err != nil {
		return Blob{}, fmt.Errorf("read the output: %w", err)
	}

	blob := Blob{Location: InFile, Offset: w.files.Add(1), Size: size, CRC: sum}
	path, _ := w.blobPath(blob)
	if err := storeFile(path, out); err != nil {
		_ = os.Remove(path) // frees the space
		return Blob{}, w.wrapError(err)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.unsynced = append(w.unsynced, path, w.Dir)
	return blob, nil
}

func storeFile(path string, out Source) error {
	if linker, ok := out.(interface{ Link(name string) error }); ok && linker.Link(path) == nil {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, io.NewSectionReader(out, 0, out.Size()))
	return errors.Join(err, f.Close())
}

// Sync makes everything that was written before the call durable. Concurrent calls share the work.
func (w *Writer) Sync() error {
	w.mu.Lock()
	wanted := w.length
	w.mu.Unlock()

	w.syncMu.Lock()
	defer w.syncMu.Unlock()
	if w.synced >= wanted {
		return nil
	}
	w.mu.Lock()
	length, paths := w.length, w.unsynced
	w.unsynced, w.hasOutputs = nil, false
	w.mu.Unlock()
	if err := errors.Join(syncPaths(paths), w.journal.Sync()); err != nil {
		return w.wrapError(err)
	}
	w.synced = length
	return nil
}

// syncPaths syncs the files and directories that still exist.
func syncPaths(paths []string) error {
	isSynced := map[string]bool{}
	for _, path := range paths {
		if isSynced[path] {
			continue
		}
		isSynced[path] = true
		if err := durable.SyncDir(path); err != nil && !errors.Is(err, fs.ErrNotExist) { // also syncs a regular file
			return err
		}
	}
	return nil
}

// Close ends the invocation and its claims, without a Sync.
func (w *Writer) Close() {
	_ = os.Remove(w.path(liveName)) // on failure, others see the released lock or the stale heartbeat
	for _, f := range []*os.File{w.journal, w.outputs, w.live} {
		if f != nil {
			_ = f.Close() // only Sync promises durability
		}
	}
}
