package command

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	baseMountFlags = unix.MS_NOSUID | unix.MS_NODEV
	// minOverlayBytes is the size of attached files from which an overlay is cheaper than a copy.
	// On the overlay, renaming an attached directory fails with EXDEV.
	minOverlayBytes = 1 << 20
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

// makeRoot pivots this mount namespace to a new tmpfs with the files of dir and freeBytes of free space.
// A program's writes therefore never reach a disk. overlayBytes is the result of mountJobDir.
func makeRoot(dir string, freeBytes int64) (overlayBytes int64, err error) {
	defer unix.Umask(unix.Umask(0o022))

	source, err := os.OpenRoot(dir) // open dir before the new root hides it
	if err != nil {
		return 0, err
	}
	defer source.Close()

	if err := mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return 0, err
	}
	if err := mount("tmpfs", dir, "tmpfs", baseMountFlags, "mode=755,size=100%"); err != nil {
		return 0, err
	}
	if err := os.Chdir(dir); err != nil {
		return 0, err
	}

	overlayBytes, err = mountJobDir(source)
	if err := cmp.Or(err, mountHostPaths(), makeSystemFiles(), mountWritable("tmp"), mountWritable("dev/shm")); err != nil {
		return 0, err
	}

	var s unix.Statfs_t
	if err := unix.Statfs(".", &s); err != nil {
		return 0, err
	}
	size := fmt.Sprintf("size=%d,nr_inodes=%d", usedBytes(&s)+overlayBytes+freeBytes, s.Files-s.Ffree+maxFiles)
	if err := cmp.Or(mount("", ".", "", unix.MS_REMOUNT|baseMountFlags, size), mount("proc", "proc", "proc", baseMountFlags|unix.MS_NOEXEC, "")); err != nil {
		return 0, err
	}

	if err := cmp.Or(unix.PivotRoot(".", "."), unix.Unmount(".", unix.MNT_DETACH), os.Chdir("/")); err != nil {
		return 0, fmt.Errorf("change the root: %w", err)
	}

	return overlayBytes, makeReadOnly("/", 0)
}

// mountJobDir makes the files of source appear in SandboxDir. If they total at least minOverlayBytes, they
// become the lower layer of an overlay, where a file is copied only when opened for writing, and overlayBytes is
// their total size. If they are smaller, or the kernel refuses the overlay, they are copied and overlayBytes is 0.
func mountJobDir(source *os.Root) (overlayBytes int64, err error) {
	var names []string
	hasDirs := false
	err = fs.WalkDir(source.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		info, err := e.Info()
		if err == nil {
			names = append(names, name)
			hasDirs = hasDirs || e.IsDir()
			overlayBytes += info.Size()
		}
		return err
	})
	if err == nil && overlayBytes >= minOverlayBytes && mountOverlay(source, names, hasDirs) == nil {
		return overlayBytes, nil
	}

	return 0, cmp.Or(err, os.CopyFS("."+SandboxDir, source.FS()), mountWritable("."+SandboxDir))
}

func mountOverlay(source *os.Root, names []string, hasDirs bool) error {
	const upper, work = ".overlay/upper", ".overlay/work"
	lower, err := source.Open(".")
	if err != nil {
		return err
	}
	defer lower.Close()

	err = cmp.Or(os.MkdirAll(upper, 0o755), os.Mkdir(work, 0o700), os.Mkdir("."+SandboxDir, 0o755), os.Lchown(upper, nobody, nobody))
	if hasDirs { // removing a directory of the lower layer needs user attributes, which tmpfs has from Linux 6.6
		err = cmp.Or(err, unix.Setxattr(work, "user.test", nil, 0))
	}
	for i := 0; i < len(names) && err == nil; i++ {
		err = source.Lchown(names[i], nobody, nobody)
	}
	if err != nil {
		return err
	}

	return mount("overlay", "."+SandboxDir, "overlay", baseMountFlags, fmt.Sprintf("userxattr,lowerdir=/proc/self/fd/%d,upperdir=%s,workdir=%s", lower.Fd(), upper, work))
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
