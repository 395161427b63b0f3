package machine

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"workmanager/jobs/lib/durable"
	"workmanager/node/cli/internal/term"
)

// Nodes throttle workers by name. So each worker of program jobs needs its own, and a restarted one needs the same again.

// lockPrefix precedes a worker's name in the name of its lock.
const lockPrefix = "workmanager-worker-"

// claimName returns the first of HOST, HOST-2, HOST-3 and so on that no other worker on this machine has claimed. If the
// machine allows no lock, the name is HOST-PID.
func claimName(host string, lock func(name string) (io.Closer, error)) (name string, release func()) {
	name = host
	for n := 2; ; n++ {
		held, err := lock(lockPrefix + name)
		switch {
		case err == nil:
			return name, func() { _ = held.Close() } // the process is about to exit
		case errors.Is(err, syscall.EADDRINUSE), errors.Is(err, durable.ErrLocked):
			name = numberedName(host, n)
		default:
			return numberedName(host, os.Getpid()), func() {}
		}
	}
}

// numberedName returns HOST-N, shortened if that is too long for a name.
func numberedName(host string, n int) string { return term.WorkerName(fmt.Sprint(host, "-", n)) }

// lockOnMachine takes a lock that ends with the process. On Linux it is an abstract socket, which services with different
// users or with their own /tmp share too.
func lockOnMachine(name string) (io.Closer, error) {
	if runtime.GOOS == "linux" {
		return net.ListenPacket("unixgram", "@"+name)
	}
	return lockTempFile(name)
}

func lockTempFile(name string) (io.Closer, error) {
	f, err := os.OpenFile(filepath.Join(os.TempDir(), name+".lock"), os.O_RDONLY|os.O_CREATE|syscall.O_NOFOLLOW, 0o644)
	if err != nil {
		return nil, err
	}

	if err := durable.TryLock(f, durable.Exclusive); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
