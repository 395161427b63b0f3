package content

import (
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"workmanager/jobs"
)

const (
	// checkedTTL is for how long a file that has matched its name is believed, unless it
	// is written to: a program that comes along with a thousand jobs is hashed once.
	checkedTTL = time.Minute
	maxChecked = 1 << 14
)

// ErrDamaged means that the bytes of a file did not match its name. It is deleted.
var ErrDamaged = errors.New("its bytes do not match its SHA-512")

// check is when a file has matched its name.
type check struct{ at, modified time.Time }

// OpenChecked is Open for bytes that leave this node: it compares them with their name first.
func (f *Files) OpenChecked(sum jobs.Value) (*os.File, error) {
	file, err := f.Open(sum)
	if err != nil {
		return nil, err
	}
	if err := f.check(sum, file); err != nil {
		_ = file.Close() // it was only read
		return nil, fmt.Errorf("read a content: %w", bare(err))
	}
	return file, nil
}

func (f *Files) check(sum jobs.Value, file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	f.mu.Lock()
	last, size := f.checked[sum], f.kept[sum[0]][sum]
	f.mu.Unlock()
	if last.modified.Equal(info.ModTime()) && size == info.Size() && time.Since(last.at) < checkedTTL {
		return nil
	}
	hash, buf := sha512.New(), buffers.Get().(*[bufferBytes]byte)
	defer buffers.Put(buf)
	if _, err := io.CopyBuffer(hash, io.NewSectionReader(file, 0, info.Size()), buf[:]); err != nil {
		return err
	}
	if jobs.Value(hash.Sum(nil)) == sum || jobs.Broken(jobs.RuleCheckOffered) {
		f.matched(sum, info)
		return nil
	}
	u := f.begin(sum)
	defer f.end(sum, u)
	if now, err := os.Stat(f.path(sum)); err == nil && os.SameFile(now, info) { // else it was replaced meanwhile
		if err := os.Remove(f.path(sum)); err != nil {
			return err
		}
		f.forget(sum)
	}
	return ErrDamaged
}

// matched notes that a file has the bytes of its name.
func (f *Files) matched(sum jobs.Value, info os.FileInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.checked == nil || len(f.checked) >= maxChecked {
		f.checked = map[jobs.Value]check{}
	}
	f.checked[sum] = check{time.Now(), info.ModTime()}
}
