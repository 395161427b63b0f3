package disk

import "golang.org/x/sys/unix"

// Stamp identifies one version of a file. A missing file has the zero Stamp.
type Stamp struct {
	Inode          uint64
	Mode, UID, GID uint32
	Size           int64
	// Mtime and Ctime are in Unix nanoseconds. A program cannot restore Ctime.
	Mtime, Ctime int64
}

// StampOf returns the Stamp of a file or of a symbolic link itself, or the zero Stamp after any error.
func StampOf(path string) Stamp {
	s, _ := readStamp(unix.Lstat, path)
	return s
}

// StampOfTarget follows symbolic links. Its error is a syscall.Errno.
func StampOfTarget(path string) (Stamp, error) { return readStamp(unix.Stat, path) }

func readStamp(stat func(string, *unix.Stat_t) error, path string) (Stamp, error) {
	var s unix.Stat_t
	err := stat(path, &s)
	for err == unix.EINTR {
		err = stat(path, &s)
	}
	if err != nil {
		return Stamp{}, err
	}
	return Stamp{uint64(s.Ino), uint32(s.Mode), s.Uid, s.Gid, s.Size, s.Mtim.Nano(), s.Ctim.Nano()}, nil
}

func (s Stamp) Exists() bool { return s != Stamp{} }

// IgnoringOwner returns s without the fields that chown(2) and link(2) change.
func (s Stamp) IgnoringOwner() Stamp {
	return Stamp{Inode: s.Inode, Mode: s.Mode, Size: s.Size, Mtime: s.Mtime}
}
