package content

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

// Held is a content that is kept until Release, whether or not a row names it.
type Held struct {
	Sum   jobs.Value
	Size  int64
	Small []byte // the content itself if it has at most SmallBytes: then there is no file

	files    *Files
	use      *use // nil for a small one
	released atomic.Bool
}

// use is what is known of a hash while somebody holds it or works on its file.
type use struct {
	// mu makes one step of each of these: put the file there, durably; look
	// whether it is there, and hold it; look for holds and rows, and unlink it.
	// It is held over that I/O, which concerns this one hash.
	mu    sync.Mutex
	holds int
	named bool // a row was committed under one of the holds
	look  bool // a row has gone since they began: look again when they end

	users int // holds, and those at mu or waiting for it; guarded by Files.mu
}

// begin returns the use of a hash, locked.
func (f *Files) begin(sum jobs.Value) *use {
	f.mu.Lock()
	u := f.uses[sum]
	if u == nil {
		u = &use{}
		f.uses[sum] = u
	}
	u.users++
	f.mu.Unlock()
	u.mu.Lock()
	return u
}

// end unlocks u. With the last user it is forgotten.
func (f *Files) end(sum jobs.Value, u *use) {
	u.mu.Unlock()
	f.leave(sum, u)
}

func (f *Files) leave(sum jobs.Value, u *use) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.users--; u.users == 0 {
		delete(f.uses, sum)
	}
}

// hold adds a hold; u is locked.
func (f *Files) hold(sum jobs.Value, size int64, u *use) *Held {
	u.holds++
	f.mu.Lock()
	defer f.mu.Unlock()
	u.users++
	return &Held{Sum: sum, Size: size, files: f, use: u}
}

// Hold keeps the file of a content from being unlinked until Release. It
// returns false, and nothing to release, if the file is not there.
func (f *Files) Hold(sum jobs.Value) (*Held, bool) {
	u := f.begin(sum)
	defer f.end(sum, u)
	info, err := os.Stat(f.path(sum))
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			f.forget(sum)
		}
		return nil, false
	}
	return f.hold(sum, info.Size(), u), true
}

// Named notes that a row that names the content was committed. The rows are
// then not asked at the end of the hold, unless Dropped came since it began.
func (h *Held) Named() {
	if h.use == nil || h.released.Load() {
		return
	}
	h.use.mu.Lock()
	defer h.use.mu.Unlock()
	h.use.named = true
}

// Release ends the hold. The last one unlinks the file if no row names it.
func (h *Held) Release() {
	if h.use == nil || h.released.Swap(true) {
		return
	}
	u := h.use
	u.mu.Lock()
	defer h.files.leave(h.Sum, u)
	defer u.mu.Unlock()
	if u.holds--; u.holds > 0 {
		return
	}
	look := u.look || !u.named
	u.look, u.named = false, false
	if look && !jobs.Broken(jobs.RuleUnlinkAtEnd) {
		if _, err := h.files.unlinkUnnamed(h.Sum); err != nil {
			h.files.stays(err)
		}
	}
}

// Dropped unlinks those of the contents that no row names any more. Call it
// after the commit that took the row. One that is held is looked at again when
// its last hold ends. The unlinking is not synced: what a power loss brings back
// goes with the next Sweep.
func (f *Files) Dropped(sums ...jobs.Value) {
	var all sync.WaitGroup
	for some := range slices.Chunk(sums, len(sums)/unlinkers+1) {
		all.Go(func() {
			for _, sum := range some {
				if _, err := f.drop(sum); err != nil {
					f.stays(err)
				}
			}
		})
	}
	all.Wait()
}

// unlinkers is how many files are unlinked at once: each may wait for the disk to discard
// its blocks.
const unlinkers = 16

// Sweep unlinks every file that no row names and nothing holds, and returns
// how many. After an error the rest stay for the next time.
func (f *Files) Sweep() (removed int, err error) {
	for sum := range f.All() {
		if jobs.Broken(jobs.RuleSweepAtStart) {
			break
		}
		gone, err := f.drop(sum)
		if err != nil {
			return removed, err
		}
		if gone {
			removed++
		}
	}
	return removed, nil
}

func (f *Files) drop(sum jobs.Value) (gone bool, err error) {
	u := f.begin(sum)
	defer f.end(sum, u)
	if u.holds > 0 && !jobs.Broken(jobs.RuleHoldThenLook) {
		u.look = true
		return false, nil
	}
	return f.unlinkUnnamed(sum)
}

// unlinkUnnamed unlinks the file if it is there and no row names it. The use of
// the hash is locked, without a hold.
func (f *Files) unlinkUnnamed(sum jobs.Value) (gone bool, err error) {
	if !f.has(sum) {
		return false, nil
	}
	named, err := f.opt.Named(sum)
	if err != nil {
		return false, fmt.Errorf("ask whether a row names a content: %w", err)
	}
	if named {
		return false, nil
	}
	if err := os.Remove(f.path(sum)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("unlink a content: %w", bare(err))
	}
	f.forget(sum)
	return true, nil
}

// stays logs that a file could not be unlinked.
func (f *Files) stays(err error) {
	f.opt.Log.Warn("a content without a job may stay until the next start", "err", err)
}
