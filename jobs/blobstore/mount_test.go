//go:build linux

package blobstore_test

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
)

// These tests mount small real file systems in a private mount namespace, which
// disappears with the process.

const roleVar = "WORKMANAGER_CONTENT_TEST_ROLE"

// roles are the functions that this test binary can run in such a namespace.
var roles = map[string]func(dir string) error{"power": losePower, "full": fillDisk}

func TestMain(m *testing.M) {
	role, ok := os.LookupEnv(roleVar)
	if !ok {
		os.Exit(m.Run())
	}
	if err := roles[role](os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

const errNoMount = "cannot mount here"

// inNamespace runs a role, or skips the test if mounting is not possible.
func inNamespace(t *testing.T, role string, tools ...string) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("needs root to mount")
	}
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s: %v", tool, err)
		}
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], t.TempDir())
	cmd.Env = append(os.Environ(), roleVar+"="+role)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	switch {
	case errors.Is(err, syscall.EPERM):
		t.Skipf("unsupported: needs a mount namespace: %v", err)
	case strings.Contains(string(out), errNoMount):
		t.Skipf("unsupported: %s", out)
	case err != nil:
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("%s", out)
}

func run(argv ...string) error {
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %s: %w: %s", errNoMount, strings.Join(argv, " "), err, out)
	}
	return nil
}

// TestPowerLoss copies the device, bypassing the file system's cache, when Receive
// returns. The copy must contain the complete blob.
//
// Guarantee: kills.
func TestPowerLoss(t *testing.T) {
	inNamespace(t, "power", "mount", "mkfs.ext4", "cp")
}

func losePower(dir string) error {
	image, mnt := filepath.Join(dir, "image"), filepath.Join(dir, "mnt")
	if err := os.Mkdir(mnt, 0o700); err != nil {
		return err
	}
	for _, argv := range [][]string{{"truncate", "-s", "64M", image}, {"mkfs.ext4", "-q", "-F", image}, {"mount", "-o", "loop", image, mnt}} {
		if err := run(argv...); err != nil {
			return err
		}
	}
	f, err := blobstore.Open(filepath.Join(mnt, "content"), blobstore.Options{Named: newRows().named})
	if err != nil {
		return err
	}
	for i := range 5 { // a sync also flushes earlier writes, so check after each upload
		h, err := f.Receive(context.Background(), bytes.NewReader(random(uint64(i), 1<<20)), 1<<20)
		if err != nil {
			return err
		}
		copied, after := filepath.Join(dir, fmt.Sprint("copy", i)), filepath.Join(dir, fmt.Sprint("after", i))
		if err := os.Mkdir(after, 0o700); err != nil {
			return err
		}
		for _, argv := range [][]string{{"cp", "--sparse=always", image, copied}, {"mount", "-o", "loop", copied, after}} {
			if err := run(argv...); err != nil {
				return err
			}
		}
		f, err := blobstore.Open(filepath.Join(after, "content"), blobstore.Options{Named: newRows().named})
		if err != nil {
			return err
		}
		file, err := f.Open(h.Sum)
		if err != nil {
			return fmt.Errorf("blob %d after the power loss: %w", i, err)
		}
		hash := sha512.New()
		if n, err := io.Copy(hash, file); err != nil || jobs.Value(hash.Sum(nil)) != h.Sum {
			return fmt.Errorf("blob %d after the power loss: wrong hash of %d bytes, %v", i, n, err)
		}
		if err := file.Close(); err != nil {
			return err
		}
	}
	return nil
}

// TestFullDisk uploads while another writer repeatedly fills the file system. Each
// upload must either succeed, or be refused as disk full and leave no file.
func TestFullDisk(t *testing.T) {
	tier.Slow(t)
	inNamespace(t, "full", "mount")
}

func fillDisk(mnt string) error {
	if err := run("mount", "-t", "tmpfs", "-o", "size=8m,nr_inodes=40", "tmpfs", mnt); err != nil {
		return err
	}
	dir, filler := filepath.Join(mnt, "content"), filepath.Join(mnt, "filler")
	f, err := blobstore.Open(dir, blobstore.Options{Named: newRows().named, MaxBytes: 1 << 30})
	if err != nil {
		return err
	}
	data := random(1, 9<<20)
	try := func(size int) error {
		h, err := f.Receive(context.Background(), bytes.NewReader(data[:size]), 1<<30)
		if err == nil {
			h.Release()
		}
		return err
	}
	refused := func(err error) error {
		if jobs.CodeOf(err) != jobs.CodeDiskFull || !strings.Contains(err.Error(), "free some space") {
			return fmt.Errorf("Receive() on a full disk = %v, want %s", err, jobs.CodeDiskFull)
		}
		return nil
	}
	if err := refused(try(len(data))); err != nil {
		return err
	}

	end := make(chan struct{})
	filled := make(chan error, 1)
	go func() { // fill the disk repeatedly
		for {
			select {
			case <-end:
				filled <- os.Remove(filler)
				return
			default:
				if err := os.WriteFile(filler, data, 0o600); !errors.Is(err, syscall.ENOSPC) {
					filled <- fmt.Errorf("the disk does not fill: %v", err)
					return
				}
			}
		}
	}()
	count := map[string]int{}
	for range 100 {
		err := try(1 << 20)
		if err != nil {
			if err := refused(err); err != nil {
				return err
			}
		}
		count[fmt.Sprint(err)]++
	}
	close(end)
	if err := <-filled; err != nil {
		return err
	}
	for text, n := range count {
		if n > 10 || strings.Contains(text, syscall.ENOSPC.Error()) {
			fmt.Println(n, text)
		}
	}

	var names int // use up all 40 inodes
	for ; err == nil && names <= 40; names++ {
		err = os.WriteFile(filepath.Join(mnt, fmt.Sprint("other", names)), nil, 0o600)
	}
	if err := refused(try(1 << 20)); err != nil {
		return err
	}
	for i := range names - 1 {
		if err := os.Remove(filepath.Join(mnt, fmt.Sprint("other", i))); err != nil {
			return err
		}
	}
	if err := try(4 << 20); err != nil {
		return fmt.Errorf("Receive() with room again = %w", err)
	}
	left, err := os.ReadDir(filepath.Join(dir, "tmp"))
	if err != nil || len(left) > 0 || f.Bytes() != 0 {
		return fmt.Errorf("%d partial files and %d bytes are left, %v", len(left), f.Bytes(), err)
	}
	return nil
}
