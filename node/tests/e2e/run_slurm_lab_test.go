//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// slurmConf has three nodes for one test at a time, and partitions for the tests that run meanwhile.
// Its GPUs are null devices.
const slurmConf = `ClusterName=lab
SlurmctldHost=login(127.0.0.1)
SlurmUser=root
AuthType=auth/munge
StateSaveLocation=/srv/state
SlurmdSpoolDir=/srv/spool/%n
SlurmctldPidFile=/srv/slurmctld.pid
SlurmdPidFile=/srv/slurmd-%n.pid
SlurmctldLogFile=/srv/slurmctld.log
SlurmdLogFile=/srv/slurmd-%n.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/affinity
JobAcctGatherType=jobacct_gather/none
MpiDefault=none
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
ReturnToService=2
MessageTimeout=60
GresTypes=gpu
PreemptType=preempt/partition_prio
PreemptMode=CANCEL
NodeName=n[1-12] NodeHostname=login NodeAddr=127.0.0.1 Port=[7001-7012] CPUs=2 RealMemory=1000 Gres=gpu:fake:4
PartitionName=main Nodes=n[1-3] Default=YES
PartitionName=idle Nodes=n4
PartitionName=fit Nodes=n5
PartitionName=wall Nodes=n6
PartitionName=outlast Nodes=n7
PartitionName=pause Nodes=n8
PartitionName=low Nodes=n9
PartitionName=urgent Nodes=n9 PriorityTier=2
PartitionName=pair Nodes=n[10-11]
PartitionName=grace Nodes=n12 GraceTime=120 DefMemPerCPU=100
PartitionName=rush Nodes=n12 PriorityTier=2
`

// slurmInit is process 1 of the lab. Its arguments are the lab's directory and the binary. With only
// 127.0.0.1, getaddrinfo resolves nothing for Slurm.
const slurmInit = `
cd "$1"; chmod 755 .; umask 022
mkdir -p bin etc state spool tmp home/ann/.ssh home/bob; chmod 1777 tmp
cp "$2" bin/workmanager; chmod 755 bin/workmanager
cp slurm.conf etc/
for n in 0 1 2 3; do mknod gpu$n c 1 3; done
echo 'Name=gpu Type=fake File=/srv/gpu[0-3]' >etc/gres.conf
{ grep -Ev '^(ann|bob):' /etc/passwd; echo 'ann:*:2277:2277::/home/ann:/bin/sh'; echo 'bob:*:2278:2277::/home/bob:/bin/sh'; } >passwd
{ cat /etc/group; echo 'lab:x:2277:'; } >group
echo '127.0.0.1 localhost login' >hosts
hostname login; ip link set lo up; ip addr add 127.0.0.2/8 dev lo
mount --bind . /srv; cd /srv
for f in passwd group hosts; do mount --bind $f /etc/$f; done
mount --bind etc /etc/slurm; mount --bind home /home; mount --bind tmp /tmp
mount -t tmpfs -o mode=755 run /run; mkdir /run/munge /run/sshd

ssh-keygen -q -t ed25519 -N '' -f host_key
ssh-keygen -q -t ed25519 -N '' -f home/ann/.ssh/id_ed25519
echo "login $(cat host_key.pub)" >home/ann/.ssh/known_hosts
chown -R ann home/ann; chown bob home/bob
/usr/sbin/sshd -f /dev/null -h /srv/host_key -E /srv/sshd.log -o ListenAddress=127.0.0.1 -o PidFile=none -o UsePAM=no -o StrictModes=no \
	-o AuthorizedKeysFile=.ssh/id_ed25519.pub -o DisableForwarding=yes -o SetEnv=AWS_EC2_METADATA_DISABLED=true

(umask 077; head -c 128 /dev/urandom >munge.key)
munged --key-file /srv/munge.key --log-file /srv/munged.log --pid-file /srv/munged.pid --seed-file /srv/munged.seed
slurmctld -c
for n in $(seq 12); do mkdir spool/n$n; slurmd -N n$n; done
until [ "$(sinfo -h -N -t idle -o %N | sort -u | wc -l)" = 12 ]; do sleep 0.2; done
echo ready
while :; do sleep 3600 & wait; done
`

// slurmTimeout bounds each wait for the lab. Slurm enforces time limits only every 30 s.
const slurmTimeout = 5 * time.Minute

// slurmLab is a Slurm cluster and an sshd in private namespaces, whose only network is loopback.
// The host "login" and the nodes share /home. The users are ann and bob.
type slurmLab struct {
	dir string // is /srv inside
	pid string // of process 1
}

func newSlurmLab(t testing.TB) *slurmLab {
	t.Helper()
	for _, tool := range []string{"unshare", "nsenter", "setpriv", "setsid", "ip", "munged", "slurmctld", "slurmd", "srun", "ssh", "/usr/sbin/sshd"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s, which is not installed", tool)
		}
	}
	unshare := []string{"unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if out, err := exec.Command(unshare[0], append(unshare[1:], "true")...).CombinedOutput(); err != nil {
		t.Skipf("unsupported: needs root, for namespaces: %v: %s", err, out)
	}
	l := &slurmLab{dir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(l.dir, "slurm.conf"), []byte(slurmConf), 0o644); err != nil {
		t.Fatal(err)
	}
	p := harness.Launch(t, "lab", append(unshare, "env", "-i", "PATH="+os.Getenv("PATH"), "sh", "-ec", slurmInit, "sh", l.dir, harness.Binary)...)
	harness.Poll(t, slurmTimeout, "start Slurm", func() string {
		if !p.Running() {
			t.Fatal("the lab has exited")
		} else if !strings.Contains(p.Out.String(), "ready") {
			return "the nodes are not idle"
		}
		return ""
	})
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", p.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	l.pid = strings.TrimSpace(string(children))
	t.Cleanup(func() { // process 1 exits last, so nothing writes to the directory afterwards
		if pid, err := strconv.Atoi(l.pid); err == nil && p.Running() {
			_ = jobstest.Kill(pid, syscall.SIGKILL) // wait reports a failure
		}
		p.Wait(slurmTimeout)
	})
	return l
}

func (l *slurmLab) enter(args ...string) []string {
	return append([]string{"nsenter", "-t", l.pid, "-n", "-m", "-u", "-p", "env", "-i", "PATH=/srv/bin:/usr/sbin:/usr/bin:/sbin:/bin", "AWS_EC2_METADATA_DISABLED=true"}, args...)
}

// slurmSession is a user with a new working directory and state directory.
type slurmSession struct {
	*slurmLab
	t         testing.TB
	user, cwd string
	// isLaptop hides the working directory of each command from the nodes and from sshd.
	isLaptop bool
}

func (l *slurmLab) session(t testing.TB, user string) *slurmSession {
	t.Helper()
	s := &slurmSession{slurmLab: l, t: t, user: user, cwd: "/"}
	s.cwd = s.root(fmt.Sprintf(`d=$(mktemp -d /home/%s/XXXXXX) && chown %[1]s "$d" && echo "$d"`, user))
	return s
}

// root runs a script as root in the working directory, and returns its trimmed output.
func (s *slurmSession) root(script string) string {
	s.t.Helper()
	argv := s.enter("sh", "-c", "cd "+s.cwd+" && "+script)
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// start runs a script as the user, in a process group whose ID is in the file CWD.pid.
func (s *slurmSession) start(script string) *harness.Process {
	s.t.Helper()
	argv := []string{"setsid", "setpriv", "--reuid", s.user, "--regid", "lab", "--clear-groups", "env", "HOME=/home/" + s.user, "XDG_STATE_HOME=" + s.cwd + ".state",
		"sh", "-ec", fmt.Sprintf("cd %s; echo $$ >%[1]s.pid; %s", s.cwd, script)}
	if s.isLaptop {
		argv = append([]string{"unshare", "--mount", "sh", "-ec", `mount -t tmpfs laptop "$0"; exec "$@"`, s.cwd}, argv...)
	}
	return harness.Launch(s.t, "script", s.enter(argv...)...)
}

// finish checks the exit code and stderr of a script, and returns its trimmed stdout.
func (s *slurmSession) finish(p *harness.Process, code int, stderr ...string) string {
	s.t.Helper()
	if got := p.Wait(slurmTimeout); got != code {
		s.t.Fatalf("exit code %d, want %d; stdout:\n%s", got, code, harness.Tail(p.Out.String(), 2000))
	}
	for _, want := range stderr {
		if !strings.Contains(p.Log.String(), want) {
			s.t.Errorf("stderr lacks %q", want)
		}
	}
	return strings.TrimSpace(p.Out.String())
}

// expect runs a script that must succeed and print want.
func (s *slurmSession) expect(script, want string, stderr ...string) {
	s.t.Helper()
	if got := s.finish(s.start(script), 0, stderr...); got != want {
		s.t.Errorf("stdout is %q, want %q", got, want)
	}
}

// await waits until a script of root prints want.
func (s *slurmSession) await(script, want string) {
	s.t.Helper()
	harness.PollSlowly(s.t, slurmTimeout, script, func() string {
		if got := s.root(script); got != want {
			return fmt.Sprintf("got %q, want %q", got, want)
		}
		return ""
	})
}

// lines returns the lines of a file in the working directory, of which there may be none.
func (s *slurmSession) lines(name string) []string {
	b, _ := os.ReadFile(filepath.Join(s.dir, s.cwd, name))
	return strings.FieldsFunc(string(b), func(c rune) bool { return c == '\n' })
}

// awaitLine waits until a file in the working directory has n lines, and returns line n.
func (s *slurmSession) awaitLine(p *harness.Process, name string, n int) string {
	s.t.Helper()
	harness.PollSlowly(s.t, slurmTimeout, name, func() string {
		if isRunning, got := p.Running(), len(s.lines(name)); got < n && !isRunning {
			s.t.Fatalf("the script has exited, and %s has %d lines, want %d", name, got, n)
		} else if got < n {
			return fmt.Sprintf("%d lines, want %d", got, n)
		}
		return ""
	})
	return s.lines(name)[n-1]
}

func (s *slurmSession) awaitStderr(p *harness.Process, want string) {
	s.t.Helper()
	harness.Poll(s.t, slurmTimeout, "stderr", func() string {
		if isRunning := p.Running(); strings.Contains(p.Log.String(), want) {
			return ""
		} else if !isRunning {
			s.t.Fatalf("the script has exited without printing %q", want)
		}
		return "lacks " + want
	})
}

// awaitClean waits until ann has no Slurm job, process, temporary file or probe file.
func (s *slurmSession) awaitClean() {
	s.t.Helper()
	s.await(`squeue -h -u ann; grep -ls '^Uid:.2277' /proc/[0-9]*/status; find /tmp -mindepth 1 -maxdepth 1 -user ann 2>/dev/null; find . -name '.workmanager-*'`, "")
}
