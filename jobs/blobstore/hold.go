package blobstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"workmanager/jobs"
)

// Held pins a blob (a file named by SHA-512) until Release, even if no database row references the blob.
type Held struct {
	Sum   jobs.Value
	Size  int64
	Small []byte // the bytes of a small blob or an inline input, which has no file

	files    *Files     // nil if the blob takes no room
	state    *blobState // nil if it has no file
	released atomic.Bool
}

// blobState exists while a blob is held or its file is being changed.
type blobState struct {
	// mu makes each of three operations atomic: storing the file durably; checking that the file exists and taking
	// a hold; checking for references and unlinking. mu stays locked during the I/O, which blocks only this blob.
	mu           sync.Mutex
	holds        int
	isReferenced bool // a row referencing the blob was committed while it was held
	recheck      bool // a reference was removed while the blob was held; the last Release must query the database

	users int // the number of holds, plus the goroutines that have locked mu or wait for it; guarded by Files.mu
}

// lockBlob returns the locked state of a blob, and creates the state if necessary.
func (f *Files) lockBlob(sum jobs.Value) *blobState {
	f.mu.Lock()
	u := f.states[sum]
	if u == nil {
		u = &blobState{}
		f.states[sum] = u
	}
	u.users++
	f.mu.Unlock()
	u.mu.Lock()
	return u
}

func (f *Files) unlockBlob(sum jobs.Value, u *blobState) {
	u.mu.Unlock()
	f.dropUser(sum, u)
}

func (f *Files) dropUser(sum jobs.Value, u *blobState) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.users--; u.users == 0 {
		delete(f.states, sum)
	}
}

// hold adds a hold; u is locked.
func (f *Files) hold(sum jobs.Value, size int64, u *blobState) *Held {
	u.holds++
	f.mu.Lock()
	defer f.mu.Unlock()
	u.users++
	return &Held{Sum: sum, Size: size, files: f, state: u}
}

// Hold keeps a blob's file until Release. The result is false if the file does not exist.
func (f *Files) Hold(sum jobs.Value) (*Held, bool) {
	u := f.lockBlob(sum)
	defer f.unlockBlob(sum, u)
	info, err := os.Stat(f.path(sum))
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			f.removeFromIndex(sum)
		}
		return nil, false
	}
	return f.hold(sum, info.Size(), u), true
}

// Named records that a row referencing the blob was committed. Release can then skip
// querying the rows, unless Dropped was called during the hold.
func (h *Held) Named() {
	if h.state == nil || h.released.Load() {
		return
	}
	h.state.mu.Lock()
	defer h.state.mu.Unlock()
	h.state.isReferenced = true
}

// Release ends the hold. The last hold unlinks the file if no row references the blob.
func (h *Held) Release() {
	if h.files == nil || h.released.Swap(true) {
		return
	}
	if h.state == nil {
		h.files.releaseBuffer(h.Size)
		return
	}

	u := h.state
	u.mu.Lock()
	defer h.files.dropUser(h.Sum, u)
	defer u.mu.Unlock()
	if u.holds--; u.holds > 0 {
		return
	}
	recheck := u.recheck || !u.isReferenced
	u.recheck, u.isReferenced = false, false
	if recheck {
		if _, err := h.files.unlinkUnreferenced(h.Sum); err != nil {
			h.files.logUnlinkError(err)
		}
	}
}

// Dropped unlinks the given blobs, unless still referenced, after a commit has removed a reference. A
// held blob is checked again when the last hold ends. Unlinking is not synced: Sweep removes any file
// that a power loss brings back.
func (f *Files) Dropped(sums ...jobs.Value) {
	sums = slices.DeleteFunc(slices.Clone(sums), func(sum jobs.Value) bool { return !f.Has(sum) })

	var wg sync.WaitGroup
	for chunk := range slices.Chunk(sums, len(sums)/maxConcurrentUnlinks+1) {
		wg.Go(func() {
			for _, sum := range chunk {
				if _, err := f.drop(sum); err != nil {
					f.logUnlinkError(err)
				}
			}
		})
	}
	wg.Wait()
}

// maxConcurrentUnlinks is the number of concurrent unlinks. Each may wait for the disk to discard blocks.
const maxConcurrentUnlinks = 16

// Sweep unlinks and counts the files that are neither referenced nor held, up to the first error.
func (f *Files) Sweep() (removed int, err error) {
	for sum := range f.All() {
		isRemoved, err := f.drop(sum)
		if err != nil {
			return removed, err
		}
		if isRemoved {
			removed++
		}
	}
	return removed, nil
}

func (f *Files) drop(sum jobs.Value) (isRemoved bool, err error) {
	u := f.lockBlob(sum)
	defer f.unlockBlob(sum, u)
	if u.holds > 0 {
		u.recheck = true
		return false, nil
	}
	return f.unlinkUnreferenced(sum)
}

// unlinkUnreferenced unlinks an unreferenced file. The blob's state is locked and has no holds.
func (f *Files) unlinkUnreferenced(sum jobs.Value) (isRemoved bool, err error) {
	if !f.Has(sum) {
		return false, nil
	}
	named, err := f.opt.Named(sum)
	if err != nil {
		return false, fmt.Errorf("look up blob references: %w", err)
	}
	if named {
		return false, nil
	}
	if err := os.Remove(f.path(sum)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("unlink blob: %w", withoutPath(err))
	}
	f.removeFromIndex(sum)
	return true, nil
}

func (f *Files) logUnlinkError(err error) {
	f.opt.Log.Warn("cannot delete an unused blob; it may remain until the next start", "err", err)
}
