package run

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// state is the file that makes the same command go on: it has a name for the jobs of this
// run, until all its outputs were written. It is locked, so that a run is not done twice at
// once.
type state struct {
	file *os.File
	name string // of the run's jobs
}

// identity is what makes two runs the same.
func identity(parts ...string) string {
	h := sha256.New()
	for _, p := range parts {
		_, _ = fmt.Fprintf(h, "%d:%s", len(p), p) // never fails
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// openState opens the state of a run in dir, or begins one. again reports whether there was
// one: an earlier process has not finished it.
func openState(dir, id string) (s *state, again bool, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, false, fmt.Errorf("keep the state of the run: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, id), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, false, fmt.Errorf("keep the state of the run: %w", err)
	}
	defer func() {
		if err != nil {
			_ = f.Close() // the error that matters is err
		}
	}()
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		text, _ := io.ReadAll(io.LimitReader(f, 100)) // only for the message
		_, pid, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
		return nil, false, fmt.Errorf("the same run is at work already, in process %s; give another --label for one beside it", pid)
	} else if err != nil {
		return nil, false, fmt.Errorf("lock the state of the run: %w", err)
	}
	if ours, err := f.Stat(); err != nil {
		return nil, false, fmt.Errorf("lock the state of the run: %w", err)
	} else if there, err := os.Stat(f.Name()); err != nil || !os.SameFile(ours, there) {
		_ = f.Close() // the run that had it has just finished: this is a new one
		return openState(dir, id)
	}
	text, err := io.ReadAll(io.LimitReader(f, 100))
	if err != nil {
		return nil, false, fmt.Errorf("read the state of the run: %w", err)
	}
	name, _, whole := strings.Cut(string(text), " ")
	again = whole && len(name) == 26
	if !again {
		name = rand.Text()
	}
	// The name is written over by itself, and is there at any moment: without it, all would be
	// done again.
	if _, err := f.WriteAt(fmt.Appendf(nil, "%s %-10d\n", name, os.Getpid()), 0); err != nil {
		return nil, false, fmt.Errorf("keep the state of the run: %w", err)
	}
	return &state{f, name}, again, errors.Join(f.Sync(), syncDir(dir))
}

// finish forgets the run: the same command begins anew.
func (s *state) finish() error {
	return errors.Join(os.Remove(s.file.Name()), syncDir(filepath.Dir(s.file.Name())))
}

// close leaves the run to be continued.
func (s *state) close() { _ = s.file.Close() } // it was synced

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := d.Sync(); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOTSUP) {
		return err
	}
	return nil
}
