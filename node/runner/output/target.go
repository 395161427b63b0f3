package output

import (
	"cmp"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"workmanager/jobs"
	"workmanager/jobs/lib/durable"
)

// Target is the output file of one job. An output is first written to a temporary file beside the
// target. The temporary name depends only on the target, so a later run reuses the file left by a
// killed run.
type Target struct {
	// Name is the path expanded from the user's pattern.
	Name string
	// LinkErr is set if the file is a link to the job's input, and so cannot get an output.
	LinkErr error

	workDir string
	root    string // unless "", the file must stay inside this directory, even if links change meanwhile

	dir        *os.Root // the directory of the target while a temporary file is open
	base, temp string   // names in dir
	file       *os.File // the temporary file
}

// Spellings returns the usual ways to name the file: as the pattern does, by its absolute path, and from the current directory.
func (t *Target) Spellings() []string {
	dir, base := filepath.Split(t.Name)
	path := filepath.Join(Resolve(t.workDir, dir+"."), base)
	names := []string{strings.TrimPrefix(t.Name, "./"), path}
	rel, err := filepath.Rel(t.workDir, path)
	if err != nil {
		return names
	}
	if logical, err := os.Getwd(); err == nil { // as in "$PWD/NAME", which may have symbolic links
		names = append(names, logical+"/"+rel)
	}
	return append(names, rel)
}

// Create returns the empty temporary file, creating the directory if needed. The caller writes the
// output to the file, and then calls Commit or Discard.
func (t *Target) Create() (*os.File, error) {
	if t.LinkErr != nil {
		return nil, t.LinkErr
	}
	t.Discard()
	if err := t.create(); err != nil {
		t.Discard()
		return nil, t.wrap(err)
	}
	return t.file, nil
}

func (t *Target) wrap(err error) error { return fmt.Errorf("write %s: %w", t.Name, withoutPath(err)) }

func (t *Target) create() (err error) {
	path := Resolve(t.workDir, t.Name)
	mode := os.FileMode(0o666)
	if info, err := os.Stat(path); err == nil {
		if !info.Mode().IsRegular() {
			return errors.New("not a regular file")
		}
		mode = info.Mode().Perm()
	}
	if t.dir, err = t.openDir(filepath.Dir(path)); err != nil {
		return err
	}
	t.base, t.temp = filepath.Base(path), tempName(path)
	t.file, err = openExclusive(t.dir, t.temp, mode)
	return err
}

func tempName(path string) string {
	sum := sha256.Sum256([]byte(filepath.Base(path)))
	return fmt.Sprintf(".workmanager-%x.part", sum[:8])
}

// openDir creates and opens a directory.
func (t *Target) openDir(dir string) (*os.Root, error) {
	if t.root == "" {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return nil, err
		}
		return os.OpenRoot(dir)
	}
	rel, err := filepath.Rel(t.root, dir)
	if err != nil || !filepath.IsLocal(rel) {
		if t.root == t.workDir {
			return nil, errors.New("a symbolic link leads outside the current directory")
		}
		return nil, fmt.Errorf("a symbolic link leads outside %s", t.root)
	}
	root, err := os.OpenRoot(t.root)
	if errors.Is(err, fs.ErrNotExist) && os.MkdirAll(t.root, 0o777) == nil {
		root, err = os.OpenRoot(t.root)
	}
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := root.MkdirAll(rel, 0o777); err != nil {
		return nil, err
	}
	return root.OpenRoot(rel)
}

// openExclusive returns an empty file, locked until closed. The lock is needed because two runs with the
// same --key may write the same outputs at the same time.
func openExclusive(dir *os.Root, name string, mode fs.FileMode) (*os.File, error) {
	for {
		if info, err := dir.Lstat(name); err == nil && !info.Mode().IsRegular() {
			return nil, fmt.Errorf("%s: not a regular file", name)
		}
		f, err := dir.OpenFile(name, os.O_RDWR|os.O_CREATE, mode)
		if err != nil {
			return nil, err
		}
		_ = durable.Lock(f) // some file systems have no locks
		opened, err := f.Stat()
		if err == nil {
			var current fs.FileInfo
			current, err = dir.Lstat(name)
			isReplaced := err == nil && !os.SameFile(opened, current)
			if isReplaced || errors.Is(err, fs.ErrNotExist) {
				_ = f.Close() // another run renamed the file while this one waited for the lock
				continue
			}
		}
		if err == nil && opened.Size() > 0 {
			err = f.Truncate(0)
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return f, nil
	}
}

func (t *Target) IsOpen() bool { return t.file != nil }

// StatTemporary returns the size and the mtime, in Unix nanoseconds, that the target will have after Commit.
// It returns zeros if no temporary file is open.
func (t *Target) StatTemporary() (size, mtime int64) {
	info, err := t.file.Stat() // fails if t.file is nil
	if err != nil {
		return 0, 0
	}
	return info.Size(), info.ModTime().UnixNano()
}

// Fill creates the temporary file and has write fill it. After success, the caller calls Commit or Discard.
func (t *Target) Fill(write func(io.Writer) error) error {
	f, err := t.Create()
	if err != nil {
		return err
	}
	if err := write(f); err != nil {
		t.Discard()
		return t.wrap(err)
	}
	return nil
}

// FillBytes is Fill for an output in memory.
func (t *Target) FillBytes(b []byte) error {
	return t.Fill(func(w io.Writer) error {
		_, err := w.Write(b)
		return err
	})
}

// Commit syncs the temporary file and renames it to the target. With syncName the new name is
// durable on return, otherwise after Targets.Sync.
func (t *Target) Commit(syncName bool) error {
	defer t.Discard()
	if err := t.file.Sync(); err != nil {
		return t.wrap(err)
	}
	if err := t.dir.Rename(t.temp, t.base); err != nil {
		return t.wrap(cmp.Or(errors.Unwrap(err), err))
	}
	t.temp = ""
	if !syncName {
		return nil
	}
	if err := durable.SyncRoot(t.dir); err != nil {
		return t.wrap(err)
	}
	return nil
}

// Discard removes the temporary file, if any.
func (t *Target) Discard() {
	if t.file != nil {
		if t.temp != "" {
			_ = t.dir.Remove(t.temp) // the next run reuses a leftover file
		}
		_ = t.file.Close() // the file is already synced, or is being discarded
	}
	if t.dir != nil {
		_ = t.dir.Close()
	}
	t.dir, t.file = nil, nil
}

// HasLeftover reports whether the target's temporary file exists, as it does after a kill before Commit.
func (t *Target) HasLeftover() bool {
	path := Resolve(t.workDir, t.Name)
	_, err := os.Lstat(filepath.Join(filepath.Dir(path), tempName(path)))
	return err == nil
}

// RemoveLeftovers removes the target's temporary file left by a killed run. 0.2.0 named
// the file after the job's key.
func (t *Target) RemoveLeftovers(key string) {
	path := Resolve(t.workDir, t.Name)
	for _, name := range []string{tempName(path), "." + key + ".part"} {
		f, err := os.OpenFile(filepath.Join(filepath.Dir(path), name), os.O_RDWR|syscall.O_NOFOLLOW, 0)
		if err != nil {
			continue // usually there is none
		}
		if err := durable.TryLock(f, durable.Exclusive); !errors.Is(err, durable.ErrLocked) { // a live run locks its file
			_ = os.Remove(f.Name()) // a leftover does no harm
		}
		_ = f.Close()
	}
}

// Has reports whether the target is a regular file with the given content.
func (t *Target) Has(want jobs.Content) bool {
	if info, err := os.Stat(t.Name); err != nil || !info.Mode().IsRegular() || info.Size() != want.Size {
		return false
	}
	f, err := os.Open(t.Name)
	if err != nil {
		return false
	}
	defer f.Close()
	got, err := Digest(f)
	return err == nil && got == want
}

// Digest returns the size and the SHA-512 of everything in r.
func Digest(r io.Reader) (jobs.Content, error) {
	h := sha512.New()
	size, err := io.Copy(h, r)
	return jobs.Content{Sum: jobs.Value(h.Sum(nil)), Size: size}, err
}
