package command

import (
	"cmp"
	"fmt"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// programNice is the nice value of sandboxed programs. It keeps them from delaying heartbeats and limit checks.
const programNice = 10

// confineThread pins the calling thread to cpus and drops the privileges that children would inherit.
func confineThread(cpus []int) error {
	var set unix.CPUSet
	for _, cpu := range cpus {
		set.Set(cpu)
	}
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, programNice) // fails if the priority is already lower

	var err error
	for c := uintptr(0); err == nil; c++ {
		err = unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0)
	}

	head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	if err == unix.EINVAL { // past the last capability
		err = unix.Capget(&head, &caps[0])
	}
	caps[0].Inheritable, caps[1].Inheritable = 0, 0 // also clears the ambient set

	if err = cmp.Or(err, unix.Capset(&head, &caps[0]), unix.SchedSetaffinity(0, &set), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), installSeccomp()); err != nil {
		return fmt.Errorf("drop privileges: %w", err)
	}

	return nil
}

// installSeccomp blocks the system calls that escape the namespaces or the memory accounting.
func installSeccomp() error {
	arch, ok := map[string]uint32{"amd64": unix.AUDIT_ARCH_X86_64, "arm64": unix.AUDIT_ARCH_AARCH64}[runtime.GOARCH]
	if !ok {
		return fmt.Errorf("no seccomp filter for %s", runtime.GOARCH)
	}

	const (
		syscallOffset  = 0 // the offsets in struct seccomp_data
		archOffset     = 4
		argumentOffset = 16
		x32Calls       = 1 << 30 // system call numbers from here on belong to the x32 ABI
		enosys         = unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)
	)

	var f []unix.SockFilter
	load := func(at uint32) { f = append(f, unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: at}) }
	ret := func(a uint32) { f = append(f, unix.SockFilter{Code: unix.BPF_RET, K: a}) }
	returnIf := func(test uint16, k, a uint32) {
		f = append(f, unix.SockFilter{Code: unix.BPF_JMP | test, K: k, Jf: 1})
		ret(a)
	}
	returnUnless := func(k, a uint32) {
		f = append(f, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: k, Jt: 1})
		ret(a)
	}

	load(archOffset)
	returnUnless(arch, unix.SECCOMP_RET_KILL_PROCESS)
	load(syscallOffset)
	returnIf(unix.BPF_JGE, x32Calls, enosys)

	for _, call := range []uint32{
		unix.SYS_KEYCTL, unix.SYS_ADD_KEY, unix.SYS_REQUEST_KEY, unix.SYS_SYSLOG, // the user's keyring and the kernel log
		unix.SYS_IO_URING_SETUP, unix.SYS_BPF, unix.SYS_PERF_EVENT_OPEN, unix.SYS_USERFAULTFD,
		unix.SYS_MEMFD_CREATE, unix.SYS_SHMGET, unix.SYS_MSGGET, unix.SYS_SEMGET, // memory not charged to a process
	} {
		returnIf(unix.BPF_JEQ, call, enosys)
	}

	// sched_setaffinity does nothing, but reports success (errno 0), because libraries abort if it fails.
	returnIf(unix.BPF_JEQ, unix.SYS_SCHED_SETAFFINITY, unix.SECCOMP_RET_ERRNO)

	returnUnless(unix.SYS_SOCKET, unix.SECCOMP_RET_ALLOW)
	load(argumentOffset)
	for _, family := range []uint32{unix.AF_UNIX, unix.AF_INET, unix.AF_INET6, unix.AF_NETLINK} { // other families, such as vsock, are not namespaced
		returnIf(unix.BPF_JEQ, family, unix.SECCOMP_RET_ALLOW)
	}
	ret(unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT))

	program := unix.SockFprog{Len: uint16(len(f)), Filter: &f[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}

	return nil
}
