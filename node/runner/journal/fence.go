package journal

import (
	"errors"
	"os"
	"slices"
	"time"

	"workmanager/jobs/lib/durable"
)

// A Fence is a file that keeps later invocations from starting programs while those of a dead invocation may still write.
// For programs on the invocation's own machine, their supervisor holds the file's lock. For programs on hosts, the file is
// not empty, and its age is the time since the invocation was last in contact with the hosts.
//
// If both the invocation and its supervisor are killed, local programs survive without the lock, and no one waits for them.
type Fence struct{ File *os.File }

// CreateFence creates and locks the fence of the segment.
func (w *Writer) CreateFence() (*Fence, error) {
	f, err := os.OpenFile(w.path(fenceName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, w.wrapError(err)
	}
	_ = durable.Lock(f) // if locking is unsupported, the fence covers only programs on hosts
	return &Fence{f}, nil
}

// Renew records that hosts may be running programs now.
func (f *Fence) Renew() error {
	file, err := os.OpenFile(f.File.Name(), os.O_WRONLY, 0) // reopen the file, since NFS sends a write to the server on close
	if err != nil {
		return err
	}
	_, err = file.Write([]byte{'\n'})
	return errors.Join(err, file.Close())
}

// Remove records that all programs are dead.
func (f *Fence) Remove() {
	_ = os.Remove(f.File.Name()) // at worst the next invocation waits
}

// peerFence is the fence of a dead invocation. The file is kept open, so that it can still be checked after --fresh
// has deleted the segment.
type peerFence struct {
	owner *Invocation
	file  *os.File
	// renewed is the time of the last Renew by this machine's clock, or zero.
	renewed time.Time
}

// openPeerFence opens the fence of a peer that has ended, if it has left one.
func (v *view) openPeerFence(p *peer) {
	file, err := os.Open(p.path(fenceName))
	if err != nil {
		return
	}
	f := peerFence{owner: p.Invocation, file: file}
	if info, err := file.Stat(); err == nil && info.Size() > 0 {
		age := max(v.now().Sub(info.ModTime()), 0)
		f.renewed = time.Now().Add(-age)
	}
	v.fences = append(v.fences, f)
}

// FencedBy returns a dead invocation whose programs may still be running, or nil. Programs on hosts are dead
// hostDelay after the last Renew.
func (j *Journal) FencedBy(hostDelay time.Duration) *Invocation {
	j.mu.Lock()
	defer j.mu.Unlock()
	v := j.view
	v.fences = slices.DeleteFunc(v.fences, func(f peerFence) bool {
		if time.Since(f.renewed) < hostDelay || errors.Is(durable.TryLock(f.file, durable.Shared), durable.ErrLocked) {
			return false
		}
		_ = os.Remove(f.file.Name()) // on failure the next invocation checks it again
		_ = f.file.Close()           // opened read-only
		return true
	})
	if len(v.fences) == 0 {
		return nil
	}
	return v.fences[0].owner
}
