package command

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	receiveFlags = syscall.MSG_CMSG_CLOEXEC // for the recvmsg that receives descriptors
	maxRSSUnit   = 1 << 10                  // bytes per unit of Rusage.Maxrss
)

// executable returns a path of this binary that stays valid if the file is replaced.
func executable() (string, error) { return "/proc/self/exe", nil }

func becomeSubreaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

func listProcesses() []process {
	entries, _ := os.ReadDir("/proc") // without /proc, only process groups are cleaned up
	var all []process
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat") // empty if the process has exited
		if p, ok := parseStat(pid, stat); ok {
			all = append(all, p)
		}
	}
	return all
}

// parseStat parses "PID (NAME) STATE PPID PGRP ...", where NAME may contain any byte.
func parseStat(pid int, stat []byte) (process, bool) {
	const state, parent, group, threads, start, exitCode = 3, 4, 5, 20, 22, 52 // field numbers in proc(5)
	open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[end+1:]))
	if open < 0 || end < open || len(fields) == 0 {
		return process{}, false
	}
	number := func(field int) (n int64) {
		if field-state < len(fields) {
			n, _ = strconv.ParseInt(fields[field-state], 10, 64) // the kernel writes valid numbers
		}
		return n
	}
	p := process{pid: pid, parent: int(number(parent)), group: int(number(group)), name: string(stat[open+1 : end]), start: number(start)}
	p.isZombie = fields[0] == "Z" && number(threads) <= 1 // the state is also Z if only the main thread has exited
	if fields[0] == "T" {
		p.stopSignal = syscall.Signal(number(exitCode))
	}
	return p, true
}

// listPipes returns the inodes of the pipes that a process has open.
func listPipes(pid int) (inodes []uint64, isVisible bool) {
	dir := "/proc/" + strconv.Itoa(pid) + "/fd/"
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		link, _ := os.Readlink(dir + e.Name()) // empty if the descriptor was closed
		if text, ok := strings.CutPrefix(link, "pipe:["); ok {
			inode, _ := strconv.ParseUint(strings.TrimSuffix(text, "]"), 10, 64) // the kernel writes valid numbers
			inodes = append(inodes, inode)
		}
	}
	return inodes, err == nil || isProcessGone(err)
}

// newPipe returns a blocking pipe that is closed on exec.
func newPipe() (fds [2]int, err error) {
	err = unix.Pipe2(fds[:], unix.O_CLOEXEC)
	return fds, os.NewSyscallError("pipe2", err)
}
