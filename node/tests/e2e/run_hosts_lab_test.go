//go:build linux

package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
)

// sshTimeout bounds every wait in an ssh lab.
const sshTimeout = 2 * time.Minute

// sshLab is a laptop and the hosts h1 and h2, each with its own processes, /home and /tmp, on the
// loopback device of a private network. The user ann has a key for both hosts, and the password sesame.
type sshLab struct {
	t           testing.TB
	network     *netsim.Host
	lap, h1, h2 *sshMachine
}

// sshMachine is a set of namespaces. It sees its directory as /srv, and the binary as /srv/bin/workmanager.
type sshMachine struct {
	t    testing.TB
	dir  string
	ip   string
	init *harness.Process
}

const (
	sshUID = "2277"

	sshMachineScript = `cd "$1"
mkdir -p bin home/ann/.ssh; mkdir -m 1777 tmp vartmp; touch bin/workmanager; chmod 755 . bin home
{ grep -v ^ann: /etc/passwd; echo 'ann:$5$lab$TzUS939E5JfHJ00FkDi.gCHVaqFT/kL7BGAQ0o4IbiB:2277:2277::/home/ann:/bin/bash'; } >passwd
chmod 644 passwd; chown -R 2277:2277 home/ann
hostname "$2"
mount --bind . /srv; cd /srv
mount --bind "$3" bin/workmanager; mount --bind passwd /etc/passwd; mount --bind /dev/null /etc/shadow
mount --bind home /home; mount --bind tmp /tmp; mount --bind vartmp /var/tmp; mount -t tmpfs -o mode=755 run /run; mkdir /run/sshd
echo ready
while :; do sleep 3600 & wait; done`

	sshdConfig = `HostKey /srv/key
AuthorizedKeysFile /srv/key.pub
PidFile /run/sshd.pid
UsePAM no
StrictModes no
DisableForwarding yes
MaxStartups 100
SetEnv AWS_EC2_METADATA_DISABLED=true
`
	// Port 2200 is that of sshLab.relay.
	sshConfig = `Host h1 h1-*
  HostName 127.0.0.11
Host h2 h2-*
  HostName 127.0.0.12
Host *-slow
  Port 2200
Host *-master
  ControlMaster auto
  ControlPath /tmp/master-%n
  ControlPersist 60
Host *-new
  UserKnownHostsFile /tmp/known-%n
  PubkeyAuthentication no
Host *
  HostKeyAlias lab
  IdentityFile ~/.ssh/key
  KexAlgorithms curve25519-sha256
`
)

// newSSHLab starts a lab whose hosts already have the binary in their caches.
func newSSHLab(t testing.TB) *sshLab {
	t.Helper()
	if err := exec.Command("unshare", "--net", "--mount", "--uts", "--pid", "--fork", "--mount-proc", "test", "-w", "/dev/net/tun").Run(); err != nil {
		t.Skipf("unsupported: needs root, namespaces and /dev/net/tun: %v", err)
	}
	for _, tool := range []string{"ssh", "ssh-keygen", "/usr/sbin/sshd", "nsenter", "setpriv", "ip", "bash"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("needs %s, which is not installed", tool)
		}
	}
	l := &sshLab{t: t}
	dir := t.TempDir()
	script := filepath.Join(dir, "machine.sh")
	if err := os.WriteFile(script, []byte(sshMachineScript), 0o600); err != nil {
		t.Fatal(err)
	}
	l.network = netsim.Start(t, 1).Host("10.77.0.1")
	start := func(name, ip string) *sshMachine {
		m := &sshMachine{t: t, dir: filepath.Join(dir, name), ip: ip}
		if err := os.Mkdir(m.dir, 0o700); err != nil {
			t.Fatal(err)
		}
		m.init = harness.LaunchBy(t, l.network.Start, name, "unshare", "--mount", "--uts", "--mount-proc", "sh", "-e", script, m.dir, name, harness.Binary)
		awaitOutput(m.init, "ready")
		return m
	}
	l.lap, l.h1, l.h2 = start("lap", ""), start("h1", "127.0.0.11"), start("h2", "127.0.0.12")
	// One key serves as the user's and as that of both hosts.
	key := l.lap.sh(`ssh-keygen -q -t ed25519 -N '' -f .ssh/key; echo "lab $(cat .ssh/key.pub)" >.ssh/known_hosts; printf %s "$1" >.ssh/config; chmod 600 .ssh/config; cat .ssh/key`, sshConfig)
	for _, h := range []*sshMachine{l.h1, l.h2} {
		h.root(`umask 077; echo "$1" >/srv/key; umask 022; ssh-keygen -y -f /srv/key >/srv/key.pub; printf %s "$2" >/srv/sshd_config`, key, sshdConfig)
		h.sh(`mkdir -p "$1"; ln -s /srv/bin/workmanager "$1"`, filepath.Dir(cachedBinary()))
		h.startSSHD()
	}
	return l
}

// cachedBinary returns the path of the binary on a host, relative to the home directory.
var cachedBinary = sync.OnceValue(func() string {
	b, _ := os.ReadFile(harness.Binary) // every other use fails too
	return fmt.Sprintf(".cache/workmanager/bin/%.16x/workmanager", sha256.Sum256(b))
})

func (m *sshMachine) startSSHD() {
	m.root(`rm -f /run/sshd.pid; /usr/sbin/sshd -f /srv/sshd_config -o ListenAddress="$1" -E /srv/sshd.log; until [ -s /run/sshd.pid ]; do sleep 0.01; done`, m.ip)
}

// enter returns a command that runs args in the machine, in a session without a terminal.
func (m *sshMachine) enter(args ...string) []string {
	return append([]string{"nsenter", "-t", livePID(m.init), "-n", "-m", "-u", "-p", "setsid", "-w"}, args...)
}

func (m *sshMachine) asUser(script string, args ...string) []string {
	return m.enter(append([]string{"setpriv", "--reuid", sshUID, "--regid", sshUID, "--clear-groups", "env", "-i", "HOME=/home/ann", "PATH=/srv/bin:/usr/bin:/bin",
		"LANG=C.UTF-8", "TERM=xterm", "SHELL=/bin/sh", "AWS_EC2_METADATA_DISABLED=true", "sh", "-ec", "cd; umask 022; " + script, "sh"}, args...)...)
}

// start starts a script as ann.
func (m *sshMachine) start(script string, args ...string) *harness.Process {
	return m.startBy(harness.StartHere, script, args...)
}

func (m *sshMachine) startBy(start func(*exec.Cmd) error, script string, args ...string) *harness.Process {
	p := harness.LaunchBy(m.t, start, m.init.Name, m.asUser(script, args...)...)
	m.t.Cleanup(func() { // killing p would end only nsenter, which has to reap the script
		_, _ = m.init.Cmd.Process.Kill(), p.Cmd.Process.Signal(syscall.SIGCONT) // both may have ended
		<-p.Exited
	})
	return p
}

// sh runs a script as ann, and returns its output. The script must succeed.
func (m *sshMachine) sh(script string, args ...string) string {
	m.t.Helper()
	return m.output(m.asUser(script, args...))
}

func (m *sshMachine) root(script string, args ...string) string {
	m.t.Helper()
	return m.output(m.enter(append([]string{"sh", "-ec", script, "sh"}, args...)...))
}

func (m *sshMachine) output(args []string) string {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), sshTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stderr, cmd.WaitDelay = &stderr, sshTimeout
	out, err := cmd.Output()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", m.init.Name, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// lines returns the lines of a file in ann's home directory.
func (m *sshMachine) lines(name string) []string {
	b, _ := os.ReadFile(filepath.Join(m.dir, "home/ann", name)) // a missing file has no lines
	return strings.Fields(string(b))
}

func (m *sshMachine) awaitLines(name string, n int) {
	m.t.Helper()
	harness.Poll(m.t, sshTimeout, fmt.Sprintf("%s has %d lines in %s", m.init.Name, n, name), func() string {
		if got := m.lines(name); len(got) < n {
			return fmt.Sprint(got)
		}
		return ""
	})
}

// processes returns the "(name) state" of the machine's live processes by their ID on the real
// machine, without the first process and its sleep.
func (m *sshMachine) processes() map[int]string {
	first := m.init.Cmd.Process.Pid
	own, err := os.Readlink("/proc/" + livePID(m.init) + "/ns/pid")
	if err != nil {
		m.t.Fatal(err)
	}
	if own == jobstest.Must(os.Readlink("/proc/self/ns/pid")) { // signalAll would reach every real process
		m.t.Fatal("the machine has no PID namespace of its own")
	}

	found := map[int]string{}
	entries, _ := os.ReadDir("/proc") // the link above was readable
	for _, e := range entries {
		pid, _ := strconv.Atoi(e.Name())
		if namespace, _ := os.Readlink("/proc/" + e.Name() + "/ns/pid"); pid == 0 || pid == first || namespace != own {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat") // the process may have ended
		args, _ := os.ReadFile("/proc/" + e.Name() + "/cmdline")
		if end := strings.LastIndexByte(string(stat), ')'); end > 0 && stat[end+2] != 'Z' && string(args) != "sleep\x003600\x00" {
			found[pid] = string(stat[strings.IndexByte(string(stat), '(') : end+3])
		}
	}
	return found
}

// signalAll signals the machine's processes. SIGKILL is a crash, and SIGSTOP a hang or a sleep.
func (m *sshMachine) signalAll(s syscall.Signal) {
	if s == syscall.SIGKILL {
		m.signalAll(syscall.SIGSTOP) // so that no process sees another die
	}
	for range 3 { // a process may fork meanwhile
		for pid := range m.processes() {
			_ = syscall.Kill(pid, s) // it may have ended
		}
	}
}

// awaitClean waits until the machine has no process but those of sshd, and no temporary file.
func (m *sshMachine) awaitClean() {
	m.t.Helper()
	harness.PollSlowly(m.t, sshTimeout, m.init.Name+" is clean", func() string {
		left, _ := filepath.Glob(m.dir + "/*tmp/*") // the pattern is valid
		running := m.processes()
		maps.DeleteFunc(running, func(_ int, name string) bool { return strings.HasPrefix(name, "(sshd") })
		if len(left) > 0 || len(running) > 0 {
			return fmt.Sprint(running, left)
		}
		return ""
	})
}

// AwaitOutput waits until the stdout or stderr of p has the text.
func awaitOutput(p *harness.Process, text string) {
	p.T.Helper()
	harness.Poll(p.T, sshTimeout, fmt.Sprintf("the output has %q", text), func() string {
		isRunning := p.Running()
		all := p.Out.String() + p.Log.String()
		if strings.Contains(all, text) {
			return ""
		} else if !isRunning {
			p.T.Fatalf("%s ended without printing %q:\n%s", p.Name, text, all)
		}
		return fmt.Sprintf("%q", all)
	})
}

// expectExit waits for p, and checks its exit code, the words of its stdout, and parts of its stderr.
func expectExit(p *harness.Process, code int, stdout string, stderr ...string) {
	p.T.Helper()
	if got := p.Wait(sshTimeout); got != code || strings.Join(strings.Fields(p.Out.String()), " ") != stdout {
		p.T.Fatalf("exit code %d and stdout %q, want %d and %q", got, p.Out.String(), code, stdout)
	}
	for _, want := range stderr {
		if !strings.Contains(p.Log.String(), want) {
			p.T.Errorf("stderr lacks %q", want)
		}
	}
}

// relay forwards port 2200 of both hosts to their sshd. It delays each direction, and limits it to
// bytesPerSecond unless that is 0.
func (l *sshLab) relay(delay time.Duration, bytesPerSecond int) {
	var running sync.WaitGroup
	l.t.Cleanup(running.Wait)
	ctx := l.t.Context()
	for _, h := range []*sshMachine{l.h1, l.h2} {
		var listener net.Listener
		var err error
		if l.network.Do(func() { listener, err = net.Listen("tcp", h.ip+":2200") }); err != nil {
			l.t.Fatal(err)
		}
		closeWhenDone := func(c io.Closer) { running.Go(func() { <-ctx.Done(); c.Close() }) }
		closeWhenDone(listener)
		running.Go(func() {
			for {
				near, err := listener.Accept()
				if err != nil {
					return
				}
				closeWhenDone(near)
				if far, err := l.network.Dial(ctx, "tcp", h.ip+":22"); err == nil {
					closeWhenDone(far)
					running.Go(func() { copyDelayed(far, near, delay, bytesPerSecond) })
					running.Go(func() { copyDelayed(near, far, delay, bytesPerSecond) })
				}
			}
		})
	}
}

func copyDelayed(to, from net.Conn, delay time.Duration, bytesPerSecond int) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer close(chunks)
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- chunk{append([]byte(nil), buffer[:n]...), time.Now().Add(delay)}
		}
	}()
	defer to.Close()
	for c := range chunks {
		harness.Pause(time.Until(c.due))
		_, _ = to.Write(c.data) // the other direction then closes from
		if bytesPerSecond > 0 {
			harness.Pause(time.Duration(len(c.data)) * time.Second / time.Duration(bytesPerSecond))
		}
	}
}

// terminal starts an interactive shell on a pseudo-terminal of the laptop, and returns its keyboard.
func (l *sshLab) terminal() (screen *harness.Process, typeKeys func(string)) {
	if _, err := exec.LookPath("script"); err != nil {
		l.t.Skip("needs script, which is not installed")
	}
	var keyboard io.Writer
	screen = l.lap.startBy(func(cmd *exec.Cmd) (err error) {
		if keyboard, err = cmd.StdinPipe(); err != nil {
			return err
		}
		return harness.StartHere(cmd)
	}, `exec script -qfec 'stty cols 120 rows 40; PS1="ready> " exec bash --norc --noediting -i' /dev/null`)
	awaitOutput(screen, "ready> ")
	return screen, func(keys string) {
		if _, err := io.WriteString(keyboard, keys); err != nil {
			l.t.Fatal(err)
		}
	}
}
