package private

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"workmanager/node/runner/journal"
)

// Names in the state directory. Processes of 0.2.0 and 0.3.0 use the first three names as well.
const (
	dataName   = "node"
	lockName   = dataName + "/lock" // has the ID of the hosting process
	socketName = "socket"
	ownersName = "owners"
)

// StateDir returns this user's state directory.
func StateDir() (string, error) {
	dir := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(dir) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("find the state directory: %w; set HOME or XDG_STATE_HOME", err)
		}
		dir = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(dir, "workmanager"), nil
}

// Exists reports whether the state directory dir has a private node, or local runs for one to list.
func Exists(dir string) bool { return HasDatabase(dir) || HasLocalRuns(dir) }

// HasLocalRuns reports whether the state directory dir has the journal of a local run, or journals that
// this build cannot read.
func HasLocalRuns(dir string) bool {
	segments, err := journal.Segments(dir)
	if _, isNewer := errors.AsType[*journal.FormatError](err); isNewer {
		return true
	}
	return slices.ContainsFunc(segments, func(s *journal.Segment) bool {
		return s.ReadInvocation() == nil && s.Invocation != nil && s.Invocation.Node == ""
	})
}

// HasDatabase reports whether a private node has ever run in the state directory dir.
func HasDatabase(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, dataName))
	return err == nil
}

// readLock returns the ID of the process that last hosted the node, or 0 if unknown.
func readLock(dir string) int {
	text, _ := os.ReadFile(filepath.Join(dir, lockName))
	pid, _ := strconv.Atoi(string(text))
	return pid
}

// socketPath returns the path of the node's socket. The socket is in /tmp if the path in dir is too
// long, or if the file system has no sockets, like CIFS, AFS and sshfs.
func socketPath(dir string, isLocal bool) (string, error) {
	path := filepath.Join(dir, socketName)
	if len(path) < len(syscall.RawSockaddrUnix{}.Path) && (isLocal || supportsSockets(dir)) {
		return path, nil
	}
	parent, err := TempDir()
	if err != nil {
		return "", fmt.Errorf("%s cannot hold a socket: %w", dir, err)
	}
	resolved, err := filepath.EvalSymlinks(dir)
	sum := sha256.Sum256([]byte(resolved))
	return fmt.Sprintf("%s/%x", parent, sum[:12]), err
}

// TempDir creates and returns this user's private directory in /tmp. TMPDIR is ignored: two
// processes with different values must still find each other.
func TempDir() (string, error) {
	dir := fmt.Sprintf("/tmp/workmanager-%d", os.Geteuid())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	var st syscall.Stat_t
	if err := syscall.Lstat(dir, &st); err != nil || st.Mode&(syscall.S_IFMT|0o077) != syscall.S_IFDIR || int(st.Uid) != os.Geteuid() {
		return "", fmt.Errorf("%s is not a private directory of this user", dir)
	}
	return dir, nil
}

func supportsSockets(dir string) bool {
	l, err := net.Listen("unix", filepath.Join(dir, "."+rand.Text()[:len(socketName)-1]))
	if err != nil {
		return false
	}
	_ = l.Close() // deletes the file
	return true
}
