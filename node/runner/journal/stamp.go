package journal

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"time"

	"workmanager/jobs/lib/disk"

	"golang.org/x/sys/unix"
)

// Stamp is the state of a file at a point in time. A missing file has the zero Stamp.
type Stamp struct {
	Size  int64 `json:"size,omitempty"`  // -1 if changes cannot be detected or are ignored, as for a device
	Mtime int64 `json:"mtime,omitempty"` // in Unix nanoseconds
	Ctime int64 `json:"ctime,omitempty"` // in Unix nanoseconds; unlike mtime, a program cannot reset it
	IsDir bool  `json:"dir,omitempty"`
	// Sum is the hexadecimal SHA-256 of the content. It is set only where files are compared by content.
	Sum string `json:"sum,omitempty"`
}

func (s Stamp) Exists() bool { return s != Stamp{} }

// HasSameMetadata reports whether s and t are equal apart from Sum.
func (s Stamp) HasSameMetadata(t Stamp) bool {
	s.Sum, t.Sum = "", ""
	return s == t
}

// HasSameSizeAndMtime reports whether s and t are equal apart from Ctime and Sum, as they are after a chmod or a rename.
func (s Stamp) HasSameSizeAndMtime(t Stamp) bool { return s.Size == t.Size && s.Mtime == t.Mtime }

// maxFileTimeLag bounds how far the ctime of a new file may precede the clock.
const maxFileTimeLag = time.Second

// IsCutShort reports whether a power cut has lost the end of a file that an attempt wrote between began and ended. now is
// the file's present stamp. It is then shorter than recorded, and yet was last changed during the attempt. What a user
// puts in its place has a later ctime, or in a directory that was renamed, an earlier one.
func (f File) IsCutShort(now Stamp, began, ended time.Time) bool {
	isShorter := now.Exists() && !now.IsDir && now.Size < f.Stamp.Size
	if !isShorter || began.IsZero() {
		return false
	}

	isOfAttempt := began.Add(-maxFileTimeLag).UnixNano() <= now.Ctime && now.Ctime <= f.Stamp.Ctime
	link := disk.StampOf(f.Name)
	isLaterLink := link.Mode&unix.S_IFMT == unix.S_IFLNK && link.Ctime > ended.UnixNano()
	return isOfAttempt && !isLaterLink
}

// Stat returns the Stamp of a file, or of a directory without the files inside.
func Stat(name string) Stamp {
	s, _ := disk.StampOfTarget(name) // an unreadable file counts as missing
	return portableStamp(s)
}

// portableStamp returns the part of a stamp that is the same on every host that mounts the file.
func portableStamp(s disk.Stamp) Stamp {
	switch kind := s.Mode & unix.S_IFMT; {
	case !s.Exists():
		return Stamp{}
	case kind != unix.S_IFREG && kind != unix.S_IFDIR && kind != unix.S_IFLNK:
		return Stamp{Size: -1} // the times of a device do not reflect the content
	default:
		return Stamp{Size: s.Size, Mtime: s.Mtime, Ctime: s.Ctime, IsDir: kind == unix.S_IFDIR}
	}
}

// MaxTreeEntries bounds the cost of StatTree.
const MaxTreeEntries = 10_000

// StatTree is like Stat, but the Stamp of a directory has the total size and the latest times of
// the directory and the first 10,000 entries in the tree, in breadth-first order.
func StatTree(name string) Stamp {
	total := Stat(name)
	if !total.IsDir {
		return total
	}
	for _, s := range Tree(name) {
		total.Size += s.Size
		total.Mtime = max(total.Mtime, s.Mtime)
		total.Ctime = max(total.Ctime, s.Ctime)
	}
	return total
}

// Tree yields the first 10,000 entries below a directory by their relative names, in breadth-first order.
func Tree(root string) iter.Seq2[string, Stamp] {
	return func(yield func(string, Stamp) bool) {
		left := MaxTreeEntries
		for dirs := []string{""}; len(dirs) > 0; dirs = dirs[1:] {
			entries, _ := os.ReadDir(root + "/" + dirs[0]) // a program cannot read an unreadable directory either
			for _, entry := range entries {
				name := dirs[0] + entry.Name()
				s := portableStamp(disk.StampOf(root + "/" + name))
				left--
				if left < 0 || !yield(name, s) {
					return
				}
				if s.IsDir {
					dirs = append(dirs, name+"/")
				}
			}
		}
	}
}

// Sum returns the hexadecimal SHA-256 of a file's content, or of the names and contents of the
// regular files in a directory tree.
func Sum(name string) (string, error) {
	h := sha256.New()
	add := func(path string) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.Copy(h, f)
		return err
	}
	var err error
	if Stat(name).IsDir {
		err = fs.WalkDir(os.DirFS(name), ".", func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			path = filepath.Join(name, path)
			fmt.Fprintf(h, "%s\x00%d\x00", path, Stat(path).Size)
			return add(path)
		})
	} else {
		err = add(name)
	}
	return fmt.Sprintf("%x", h.Sum(nil)), err
}
