package command

import (
	"io/fs"
	"os"
	"strings"
)

// The kernel settings that can forbid the sandbox's user namespace.
const (
	SysctlMaxNamespaces = "user.max_user_namespaces"
	SysctlClone         = "kernel.unprivileged_userns_clone"             // Debian and Ubuntu
	SysctlAppArmor      = "kernel.apparmor_restrict_unprivileged_userns" // on by default since Ubuntu 24.04
)

// BlockingSysctl returns the kernel setting that restricts user namespaces on this machine, or "". The
// setting is the likely cause when [CheckSandbox] fails.
func BlockingSysctl() string { return blockingSysctl(os.DirFS("/proc/sys")) }

func blockingSysctl(sys fs.FS) string {
	for _, s := range []struct{ name, blocks string }{{SysctlMaxNamespaces, "0"}, {SysctlClone, "0"}, {SysctlAppArmor, "1"}} {
		value, err := fs.ReadFile(sys, strings.ReplaceAll(s.name, ".", "/"))
		if err == nil && strings.TrimSpace(string(value)) == s.blocks {
			return s.name
		}
	}
	return ""
}

// SandboxHint returns the fix for the given cause of a sandbox failure.
func SandboxHint(cause string) string {
	switch cause {
	case SysctlAppArmor:
		return "load the package's AppArmor profile, or run 'sysctl " + cause + "=0'"
	case SysctlClone:
		return "run 'sysctl " + cause + "=1'"
	case SysctlMaxNamespaces:
		return "run 'sysctl " + cause + "=15000'"
	}
	return "the sandbox needs Linux 5.14 or later and permission to create user namespaces and mount /proc: check the container or systemd unit, and the sysctls " +
		SysctlAppArmor + ", " + SysctlClone + " and " + SysctlMaxNamespaces
}
