package command

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// hostPaths are mounted read-only in a sandbox. /etc and /usr are not mounted whole, because keys
// and data live in places such as /etc/workmanager, /usr/local/var and /usr/src/app.
var hostPaths = []string{
	"/bin", "/sbin", "/lib", "/lib64",
	"/usr/bin", "/usr/sbin", "/usr/lib*", "/usr/share", "/usr/include",
	"/usr/local/bin", "/usr/local/sbin", "/usr/local/lib*", "/usr/local/share", "/usr/local/include",
	"/etc/alternatives", "/etc/ld.so.cache", "/etc/localtime", "/etc/os-release", "/etc/mime.types", "/etc/fonts",
	"/etc/ImageMagick*", "/etc/java*", "/etc/python3*", "/etc/perl", "/etc/R", "/etc/texmf", "/etc/crypto-policies",
	"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/sys/devices/system/cpu",
}

// makeRoot pivots this mount namespace to a new tmpfs with a copy of dir and room free bytes.
// A program's writes therefore never reach a disk.
func makeRoot(dir string, room int64) error {
	defer unix.Umask(unix.Umask(0o022))
	source, err := os.OpenRoot(dir) // before the new root hides dir
	if err != nil {
		return err
	}
	defer source.Close()
	if err := mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	const plain = unix.MS_NOSUID | unix.MS_NODEV
	if err := mount("tmpfs", dir, "tmpfs", plain, "mode=755,size=100%"); err != nil {
		return err
	}
	if err := os.Chdir(dir); err != nil {
		return err
	}
	if err := cmp.Or(mountHostPaths(), makeSystemFiles(), os.CopyFS("."+SandboxDir, source.FS()), mountWritable("."+SandboxDir), mountWritable("tmp"), mountWritable("dev/shm")); err != nil {
		return err
	}
	var s unix.Statfs_t
	if err := unix.Statfs(".", &s); err != nil {
		return err
	}
	size := fmt.Sprintf("size=%d,nr_inodes=%d", usedBytes(&s)+room, s.Files-s.Ffree+maxFiles)
	if err := cmp.Or(mount("", ".", "", unix.MS_REMOUNT|plain, size), mount("proc", "proc", "proc", plain|unix.MS_NOEXEC, "")); err != nil {
		return err
	}
	if err := cmp.Or(unix.PivotRoot(".", "."), unix.Unmount(".", unix.MNT_DETACH), os.Chdir("/")); err != nil {
		return fmt.Errorf("change the root: %w", err)
	}
	return makeReadOnly("/", 0)
}

func mountHostPaths() error {
	for _, pattern := range hostPaths {
		names, _ := filepath.Glob(pattern) // the patterns are valid
		for _, name := range names {
			info, err := os.Stat(name)
			switch {
			case err != nil: // inaccessible to the worker too
				continue
			case info.IsDir():
				err = os.MkdirAll("."+name, 0o755)
			default:
				err = cmp.Or(os.MkdirAll("."+filepath.Dir(name), 0o755), os.WriteFile("."+name, nil, 0o644))
			}
			if err := cmp.Or(err, mount(name, "."+name, "", unix.MS_BIND|unix.MS_REC, ""), makeReadOnly("."+name, unix.AT_RECURSIVE)); err != nil {
				return err
			}
		}
	}
	return nil
}

func makeSystemFiles() error {
	return cmp.Or(
		os.MkdirAll("etc", 0o755), os.Mkdir("proc", 0o755),
		os.WriteFile("etc/passwd", fmt.Appendf(nil, "nobody:x:%d:%[1]d::/tmp:/bin/sh\n", nobody), 0o644),
		os.WriteFile("etc/group", fmt.Appendf(nil, "nobody:x:%d:\n", nobody), 0o644),
		os.WriteFile("etc/hosts", []byte("127.0.0.1 localhost\n"), 0o644),
		os.Symlink("/proc/self/fd", "dev/fd"), os.Symlink("fd/0", "dev/stdin"), os.Symlink("fd/1", "dev/stdout"), os.Symlink("fd/2", "dev/stderr"),
	)
}

// mountWritable makes the program the owner of dir, and bind-mounts dir to stay writable under the
// read-only root.
func mountWritable(dir string) error {
	chown := func(name string, _ fs.DirEntry, err error) error { return cmp.Or(err, os.Lchown(name, nobody, nobody)) }
	return cmp.Or(os.MkdirAll(dir, 0o755), filepath.WalkDir(dir, chown), mount(dir, dir, "", unix.MS_BIND, ""))
}

func mount(from, at, kind string, flags uintptr, options string) error {
	return os.NewSyscallError("mount "+at, unix.Mount(from, at, kind, flags, options))
}

func makeReadOnly(at string, flags uint) error {
	return os.NewSyscallError("make "+at+" read-only", unix.MountSetattr(unix.AT_FDCWD, at, flags, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID}))
}
