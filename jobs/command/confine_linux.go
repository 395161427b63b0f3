package command

import (
	"cmp"
	"fmt"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// programNice keeps programs from delaying heartbeats, and the look at their limits.
const programNice = 10

// confineThread leaves the children of this thread their CPUs, and no privileges.
func confineThread(cpus []int) error {
	var set unix.CPUSet
	for _, cpu := range cpus {
		set.Set(cpu)
	}
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, programNice) // refused if it is lower already
	var err error
	for c := uintptr(0); err == nil; c++ {
		err = unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
	}
	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err == unix.EINVAL { // beyond the last
		err = unix.Capget(&head, &caps[0])
	}
	caps[0].Inheritable, caps[1].Inheritable = 0, 0 // and with them the ambient ones
	if err = cmp.Or(err, unix.Capset(&head, &caps[0]), unix.SchedSetaffinity(0, &set), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), filterCalls()); err != nil {
		return fmt.Errorf("give up privileges: %w", err)
	}
	return nil
}

// filterCalls refuses the system calls that reach past namespaces, or past the meter.
func filterCalls() error {
	arch, ok := map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}[runtime.GOARCH]
	if !ok {
		return fmt.Errorf("there is no filter of system calls for %s", runtime.GOARCH)
	}
	const (
		callAt, archAt, argumentAt = 0, 4, 16 // in struct seccomp_data
		x32Calls                   = 1 << 30
		missing                    = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)
	)
	var f []unix.SockFilter
	load := func(at uint32) { f = append(f, unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: at}) }
	answer := func(a uint32) { f = append(f, unix.SockFilter{Code: unix.BPF_RET, K: a}) }
	when := func(test uint16, k, a uint32) {
		f = append(f, unix.SockFilter{Code: unix.BPF_JMP | test, K: k, Jf: 1})
		answer(a)
	}
	unless := func(k, a uint32) {
		f = append(f, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: k, Jt: 1})
		answer(a)
	}
	load(archAt)
	unless(arch, unix.SECCOMP_RET_KILL_PROCESS)
	load(callAt)
	when(unix.BPF_JGE, x32Calls, missing)
	for _, call := range []uint32{
		unix.SYS_KEYCTL, unix.SYS_ADD_KEY, unix.SYS_REQUEST_KEY, unix.SYS_SYSLOG, // of the user, and of the machine
		unix.SYS_IO_URING_SETUP, unix.SYS_BPF, unix.SYS_PERF_EVENT_OPEN, unix.SYS_USERFAULTFD,
		unix.SYS_MEMFD_CREATE, unix.SYS_SHMGET, unix.SYS_MSGGET, unix.SYS_SEMGET, // memory of no process
	} {
		when(unix.BPF_JEQ, call, missing)
	}
	when(unix.BPF_JEQ, unix.SYS_SCHED_SETAFFINITY, unix.SECCOMP_RET_ERRNO) // no effect and no error, at which libraries abort
	unless(unix.SYS_SOCKET, unix.SECCOMP_RET_ALLOW)
	load(argumentAt)
	for _, family := range []uint32{unix.AF_UNIX, unix.AF_INET, unix.AF_INET6, unix.AF_NETLINK} { // vsock, for one, has no namespace
		when(unix.BPF_JEQ, family, unix.SECCOMP_RET_ALLOW)
	}
	answer(unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT))
	program := unix.SockFprog{Len: uint16(len(f)), Filter: &f[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	return nil
}
