package command

import (
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// This file passes descriptors above 2 on to programs. In the supervisor, descriptor n becomes n+1,
// since 3 is its socket.

// inheritedEnv lists those descriptors for the supervisor.
const inheritedEnv = "WORKMANAGER_INHERITED"

// openDescriptors returns the descriptors of this process above 2.
func openDescriptors() (fds []int) {
	dir, err := os.Open("/proc/self/fd")
	if err != nil {
		dir, err = os.Open("/dev/fd")
	}
	if err != nil {
		return nil
	}
	defer dir.Close()

	// On macOS, ReadDir also calls lstat, and stops at a descriptor for which that fails (go.dev/issue/80143).
	names, _ := dir.Readdirnames(-1) // after an error, the names so far are the best answer
	for _, name := range names {
		if fd, err := strconv.Atoi(name); err == nil && fd > 2 {
			fds = append(fds, fd)
		}
	}
	return fds
}

// InheritedFiles returns the descriptors above 2 that this process was started with, in the form of
// exec.Cmd.ExtraFiles. The files are duplicates.
func InheritedFiles() (files []*os.File) {
	for _, fd := range openDescriptors() {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0)
		if err != nil || flags&unix.FD_CLOEXEC != 0 { // Go sets close-on-exec on every descriptor that it opens
			continue
		}
		own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			continue
		}
		for len(files) <= fd-3 {
			files = append(files, nil)
		}
		files[fd-3] = os.NewFile(uintptr(own), "/dev/fd/"+strconv.Itoa(fd))
	}
	return files
}

// encodeInherited returns the value of inheritedEnv: a 1 for each open descriptor from 3 on, and a 0 for each gap.
func encodeInherited(files []*os.File) string {
	var b strings.Builder
	for _, f := range files {
		if f == nil {
			b.WriteByte('0')
		} else {
			b.WriteByte('1')
		}
	}
	return b.String()
}

// inheritedDescriptors returns the descriptors that a program inherits besides stdin, stdout and stderr, in the
// form of syscall.ProcAttr.Files. It is called in the supervisor.
func inheritedDescriptors() (fds []uintptr) {
	for i, mark := range os.Getenv(inheritedEnv) {
		if mark == '1' {
			fds = append(fds, uintptr(runnerFD+1+i))
		} else {
			fds = append(fds, ^uintptr(0)) // closed
		}
	}
	return fds
}
