package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// A live invocation holds a lock on its file "live", and rewrites the file every HeartbeatInterval. On its own host the
// lock shows whether it is alive. Other hosts may not see the lock, and wait until the file has not changed for
// staleAfter. They then delete the file, which is how an invocation that was only frozen detects that it has lost its
// claims.
const (
	HeartbeatInterval = time.Second
	staleAfter        = 10 * HeartbeatInterval
)

var thisHost = sync.OnceValues(func() (name, boot string) {
	name, _ = os.Hostname() // the boot ID still identifies a host without a name
	return name, disk.BootID()
})

// IsHere reports whether the invocation was started on this host since its last boot.
func (inv *Invocation) IsHere() bool {
	name, boot := thisHost()
	return inv.Host == name && inv.Boot == boot
}

// Process names the process of the invocation, for a message.
func (inv *Invocation) Process() string {
	if name, _ := thisHost(); inv.Host != name {
		return fmt.Sprintf("process %d on %s", inv.PID, inv.Host)
	}
	return fmt.Sprintf("process %d", inv.PID)
}

// IsLive reports whether the segment's invocation is still active. s.Invocation must be set.
func (s *Segment) IsLive() bool {
	return s.isLiveAt(func() time.Time { return serverTime(s.state) })
}

// isLiveAt is like IsLive. now must read the clock that sets file times.
func (s *Segment) isLiveAt(now func() time.Time) bool {
	f, err := os.Open(s.path(liveName))
	if err != nil {
		return !isGone(err)
	}
	defer f.Close()
	lockErr := durable.TryLock(f, durable.Shared)
	if errors.Is(lockErr, durable.ErrLocked) {
		return true
	}
	if s.Invocation.IsHere() {
		hasLocks := lockErr == nil
		return !hasLocks && processExists(s.Invocation.PID)
	}
	info, err := f.Stat()
	return err == nil && now().Sub(info.ModTime()) < staleAfter
}

func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESTALE) }

func processExists(pid int) bool {
	return pid > 0 && !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
}

// ErrEvicted is the error of an invocation whose segment another process has taken over or deleted.
var ErrEvicted = errors.New("another host took over the run while this process was stopped, or its state was deleted; repeat the command to resume")

// Heartbeat shows other hosts that the invocation is alive. It returns ErrEvicted or nil.
func (w *Writer) Heartbeat() error {
	f, err := os.OpenFile(w.path(liveName), os.O_WRONLY, 0) // reopen the file, since NFS sends a write to the server on close
	if isGone(err) {
		return ErrEvicted
	}
	if err == nil {
		_, _ = f.Write([]byte{'\n'}) // overwrites an existing byte, so it works on a full disk
		_ = f.Close()
	}
	w.lastHeartbeat.Store(time.Now().UnixNano())
	return nil
}

// checkAlive returns ErrEvicted if this process was frozen for so long that another host has taken over.
func (w *Writer) checkAlive(now time.Time) error {
	if now.UnixNano()-w.lastHeartbeat.Load() < int64(staleAfter/2) {
		return nil
	}
	return w.Heartbeat()
}

// fileTime returns the present time by the file server's clock, which may differ from this host's.
func (w *Writer) fileTime() time.Time {
	_ = w.Heartbeat() // the next Append reports an eviction
	if stamp := Stat(w.path(liveName)); stamp.Exists() {
		return time.Unix(0, stamp.Mtime)
	}
	return time.Now()
}

// serverTime is fileTime for a process without a segment.
func serverTime(state string) time.Time {
	f, err := os.CreateTemp(state, outputPrefix) // Sweep deletes such a file if it is left
	if err != nil {
		return time.Now()
	}
	defer os.Remove(f.Name())
	defer f.Close()
	return modTime(f.Name())
}
