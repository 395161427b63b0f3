package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_nodeUnitSandboxesItsWorkers boots systemd in unprivileged namespaces and runs a registered
// program, with a library of its own, on the process fleet of the packaged unit. The data directory has been
// moved in node.env, and the backup's unit must follow. systemd then stops two workers and the node, each in the
// middle of a job.
func TestDeploy_nodeUnitSandboxesItsWorkers(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, true, "gcc")
	const want = "RESULT operator /job nobody no-keys\nBACKUP recorded\nWORKER first.second.\nNODE first.second.\n"
	bootSystemd(t, "boot.sh", want, jobstest.Path("web/docs/workers.md"),
		jobstest.Path("scripts/workmanager.service"), jobstest.Path("scripts/deploy/workmanager-backup.service"))
}

// TestDeploy_instanceUnitLetsHandlersWork runs a stand-in for a handler under real systemd, in the unit
// that an instance's user data writes.
func TestDeploy_instanceUnitLetsHandlersWork(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, true, "/usr/bin/python3")
	bootSystemd(t, "instance.sh", "RESULT workmanager-worker eu-central-1 eu-central-1 E: no such package\n", jobstest.Path("ec2/awscloud/testdata/userdata-handlers.sh"))
}

// bootSystemd runs a script of testdata/unit as process 1 of new namespaces, beside the binary and
// copies of files, and checks that the script's log contains want.
func bootSystemd(t *testing.T, script, want string, files ...string) {
	t.Helper()
	harness.Need(t, true, "/lib/systemd/systemd")
	const root = 1 << 20 // the host's ID for root in the namespace

	// The namespace's root cannot enter a t.TempDir, or a private TMPDIR.
	dir, err := os.MkdirTemp("/tmp", "unit")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	harness.OutputIn(t, ".", `cp testdata/unit/* "$@"`, append(files, dir)...)
	harness.OutputIn(t, ".", `cp "$2" "$1/workmanager"; chmod -R a+rX "$1"; chmod 777 "$1"`, dir, harness.Binary)

	parent := harness.OutputIn(t, ".", `echo "$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)$(sed -n 's/^0:://p' /proc/self/cgroup)"`)
	if _, err := os.Stat(filepath.Join(parent, "cgroup.controllers")); err != nil {
		t.Skipf("unsupported: needs cgroup2: %v", err)
	}
	group, err := os.MkdirTemp(parent, "workmanager-test-")
	if err != nil {
		t.Skipf("unsupported: needs a cgroup: %v", err)
	}
	defer harness.OutputIn(t, ".", `find "$1" -depth -type d -exec rmdir {} +`, group)
	harness.OutputIn(t, ".", `chmod 755 "$1"; chown -R 1048576:1048576 "$1"`, group)
	fd, err := os.Open(group)
	if err != nil {
		t.Fatal(err)
	}
	defer fd.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	ids := []syscall.SysProcIDMap{{HostID: root, Size: 1 << 16}}
	boot := exec.CommandContext(ctx, "unshare", "--cgroup", "sh", script)
	boot.Dir, boot.Env = dir, []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	boot.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
		UseCgroupFD: true, CgroupFD: int(fd.Fd()), Setsid: true,
	}
	out, err := boot.CombinedOutput()
	if errors.Is(err, os.ErrPermission) {
		t.Skipf("unsupported: namespaces are not allowed here: %v", err)
	}
	log, _ := os.ReadFile(filepath.Join(dir, "log")) // reported as missing output
	if err != nil || !strings.Contains(string(log), want) {
		t.Errorf("want %q; error %v\n%s\n%s", want, err, out, log)
	}
}
