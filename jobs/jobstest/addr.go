package jobstest

import (
	"net"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// ReserveAddr returns a loopback TCP address that refuses connections until the test listens on it.
// On Linux the port stays bound until the test ends, so the kernel gives it to no other socket,
// not even while a server is stopped for a restart.
func ReserveAddr(t testing.TB) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	syscall.CloseOnExec(fd)
	release := func() { _ = syscall.Close(fd) } // it was never used
	if runtime.GOOS == "linux" {
		t.Cleanup(release)
	} else {
		defer release() // on BSD, SO_REUSEADDR does not let two sockets bind one address
	}
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(bound.(*syscall.SockaddrInet4).Port))
}
