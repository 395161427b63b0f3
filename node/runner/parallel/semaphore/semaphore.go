// Package semaphore is a counting semaphore for unrelated processes, also on several hosts.
//
// A semaphore is a directory with a file for each holder. A process adds its file, counts the files, and
// removes its file again if there are too many. A holder locks its file, so that the semaphore is released if the holder
// dies. A file lock may be invisible to other hosts, so the holder also touches the file every second. Other hosts
// consider the holder alive until the file's modification time is older than staleAfter.
package semaphore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/lib/durable"
)

const (
	heartbeatInterval = time.Second
	staleAfter        = 30 * heartbeatInterval // allows for clocks that differ
	// The delay between two tries is random, so that processes that backed off together do not collide again.
	minPollDelay, maxPollDelay = 10 * time.Millisecond, 200 * time.Millisecond
)

// Semaphore is the path of a semaphore's directory.
type Semaphore string

// Place is a permit: one acquisition of a semaphore. It is held while File is open in any process, or until Release.
type Place struct{ File *os.File }

// hostPrefix returns the text that begins the file name of each holder on this host.
func hostPrefix() string {
	name, _ := os.Hostname() // all hosts without a name count as one
	return url.PathEscape(name) + "@"
}

// Acquire waits until there are fewer than limit holders, and adds one.
func (s Semaphore) Acquire(ctx context.Context, limit int) (*Place, error) {
	for delay := minPollDelay; ; delay = min(2*delay, maxPollDelay) {
		place, err := s.tryAcquire(limit)
		if err != nil {
			return nil, fmt.Errorf("take the semaphore: %w", err)
		}
		if place != nil {
			return place, nil
		}
		if ctxtime.Sleep(ctx, mathrand.N(delay)) != nil {
			return nil, context.Cause(ctx)
		}
	}
}

func (s Semaphore) tryAcquire(limit int) (*Place, error) {
	if n, err := s.count(); err != nil || n >= limit {
		return nil, err
	}
	place, err := s.add()
	if errors.Is(err, fs.ErrNotExist) { // the last holder has just removed the directory
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if n, err := s.count(); err != nil || n > limit {
		place.Release()
		return nil, err
	}
	return place, nil
}

// add creates a holder's file. The file has a hidden name until it is locked, so that count does not take it for the
// file of a dead holder.
func (s Semaphore) add() (*Place, error) {
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return nil, err
	}
	id := rand.Text()
	hidden, name := filepath.Join(string(s), "."+id), filepath.Join(string(s), hostPrefix()+id)
	f, err := os.OpenFile(hidden, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err = durable.Lock(f); err == nil {
		err = os.Rename(hidden, name)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(hidden))
	}
	// f.Name still returns the hidden name. Make an os.File with the new name from a duplicate, which shares the lock.
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return &Place{os.NewFile(uintptr(fd), name)}, nil
}

// count returns the number of live holders, and removes the files of dead holders.
func (s Semaphore) count() (n int, _ error) {
	entries, err := os.ReadDir(string(s))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	for _, e := range entries {
		path := filepath.Join(string(s), e.Name())
		switch {
		case strings.HasPrefix(e.Name(), "."):
		case isLive(path):
			n++
		default:
			_ = os.Remove(path) // another process may have been faster
		}
	}
	return n, err
}

func isLive(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	defer f.Close()
	if errors.Is(durable.TryLock(f, durable.Shared), durable.ErrLocked) {
		return true
	}
	if strings.HasPrefix(filepath.Base(path), hostPrefix()) {
		return false
	}
	info, err := f.Stat()
	return err == nil && time.Since(info.ModTime()) < staleAfter
}

// Wait returns when the semaphore has no holder.
func (s Semaphore) Wait(ctx context.Context) error {
	for delay := minPollDelay; ; delay = min(2*delay, maxPollDelay) {
		if n, err := s.count(); n == 0 || err != nil {
			return err
		}
		if ctxtime.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}

// KeepAlive shows other hosts that the holder is alive, until ctx is done.
func (p *Place) KeepAlive(ctx context.Context) {
	for ctxtime.Sleep(ctx, heartbeatInterval) == nil {
		_ = os.Chtimes(p.File.Name(), time.Time{}, time.Now()) // the next heartbeat tries again
	}
}

// Release gives up this acquisition of the semaphore.
func (p *Place) Release() {
	_ = os.Remove(p.File.Name())               // if this fails, closing the file releases the lock
	_ = os.Remove(filepath.Dir(p.File.Name())) // fails if there are other holders
	_ = p.File.Close()                         // nothing was written
}
