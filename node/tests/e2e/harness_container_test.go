//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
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

// containerImage is the output of scripts/container/build, unpacked by buildah.
type containerImage struct {
	buildah []string // the command, with its private storage
	name    string   // of buildah's container
	root    string
	config  struct {
		User                 string
		Env, Entrypoint, Cmd []string
		Volumes              map[string]struct{}
		Healthcheck          struct{ Test []string }
	}
}

// buildImage builds the image around the binary under test.
func buildImage(t *testing.T) *containerImage {
	t.Helper()
	dir := t.TempDir()
	harness.OutputIn(t, dir, `"$1" "$2" "$3" v1.2.3 image.tar`, jobstest.Path("scripts/container/build"), harness.Binary, runtime.GOARCH)
	im := &containerImage{buildah: []string{"buildah", "--root", dir + "/storage", "--runroot", dir + "/run", "--storage-driver", "vfs"}}
	im.name = harness.OutputIn(t, dir, `"$@" from --quiet docker-archive:image.tar`, im.buildah...)
	im.root = harness.OutputIn(t, dir, `"$@" mount `+im.name, im.buildah...)
	parseJSON(t, harness.OutputIn(t, dir, `"$@" inspect --format '{{printf "%s" .Config}}' `+im.name, im.buildah...), &struct{ Config any }{&im.config})
	return im
}

func parseJSON(t *testing.T, text string, out any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), out); err != nil {
		t.Fatalf("%v in %s", err, harness.Tail(text, 2000))
	}
}

// newVolume returns a directory like a new volume of Docker, which has the owner and mode of the image's directory.
func (im *containerImage) newVolume(t *testing.T, target string) string {
	dir := filepath.Join(t.TempDir(), "volume")
	harness.OutputIn(t, "/", `cp -a "$1" "$2"`, filepath.Join(im.root, target), dir)
	return dir
}

type bindMount struct {
	source, target string
	isReadOnly     bool
}

// containerSpec is what an engine gets from Compose or Kubernetes.
type containerSpec struct {
	args, env []string // in addition to the image's entry point and environment
	user      syscall.Credential
	mounts    []bindMount
	grace     time.Duration // from SIGTERM to SIGKILL
	stdin     io.Reader
}

// parseUser parses UID:GID.
func parseUser(t *testing.T, s string) (user syscall.Credential) {
	t.Helper()
	if _, err := fmt.Sscanf(s, "%d:%d", &user.Uid, &user.Gid); err != nil {
		t.Fatalf("user %q: %v", s, err)
	}
	return user
}

// container is a process that runs as PID 1 on its own host, in the image's read-only root.
type container struct {
	*harness.Process
	image *containerImage
	spec  containerSpec
	host  *netsim.Host
	root  string
}

func (im *containerImage) start(t *testing.T, name string, h *netsim.Host, spec containerSpec) *container {
	t.Helper()
	c := &container{image: im, spec: spec, host: h, root: t.TempDir()}
	mounts := slices.Concat([]bindMount{{im.root, "/", true}, {"/proc", "/proc", false}, {"/dev/null", "/dev/null", false}}, spec.mounts)
	for _, m := range mounts {
		harness.OutputIn(t, "/", `umask 022; if [ -d "$1" ]; then mkdir -p "$2"; else mkdir -p "${2%/*}"; touch "$2"; fi`, m.source, filepath.Join(im.root, m.target))
		var err error
		h.Do(func() {
			target := filepath.Join(c.root, m.target)
			err = syscall.Mount(m.source, target, "", syscall.MS_BIND|syscall.MS_REC, "")
			if m.isReadOnly {
				err = errors.Join(err, syscall.Mount("", target, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
			}
		})
		if err != nil {
			t.Fatalf("mount %s: %v", m.target, err)
		}
	}
	c.Process = c.exec(t, name, slices.Concat(im.config.Entrypoint, spec.args))
	return c
}

func (c *container) exec(t *testing.T, name string, argv []string) *harness.Process {
	t.Helper()
	return harness.LaunchBy(t, func(cmd *exec.Cmd) error {
		cmd.Dir = "/"
		cmd.Stdin = c.spec.stdin
		cmd.Env = slices.Concat(c.image.config.Env, c.spec.env, []string{"AWS_EC2_METADATA_DISABLED=true"})
		cmd.SysProcAttr.Chroot = c.root
		cmd.SysProcAttr.Credential = &c.spec.user
		return c.host.Start(cmd)
	}, name, argv...)
}

// checkBackup streams a backup out of the container into the shell's queue.backup, with the command of install.md.
func (c *container) checkBackup(t *testing.T, shell *userShell) {
	t.Helper()
	manualBlock(t, "workmanager backup --out - >queue.backup")
	p := c.exec(t, c.Name+" backup", slices.Concat(c.image.config.Entrypoint, []string{"backup", "--out", "-"}))
	<-p.Exited
	if p.Code != 0 {
		t.Fatalf("the backup in %s: exit code %d: %s", c.Name, p.Code, p.Log.String())
	}
	file := filepath.Join(shell.dir, "queue.backup")
	harness.WriteText(t, file, p.Out.String())
	shell.output(`workmanager backup verify "$1"`, file)
}

// awaitHealthy runs the image's health check until it passes.
func (c *container) awaitHealthy(t *testing.T) {
	t.Helper()
	harness.PollSlowly(t, harness.UpTimeout, c.Name+" is healthy", func() string {
		if !c.Running() {
			t.Fatalf("%s has exited", c.Name)
		}
		p := c.exec(t, "health check", c.image.config.Healthcheck.Test[1:])
		if p.Wait(harness.DownTimeout) != 0 {
			return p.Log.String()
		}
		return ""
	})
}

// checkModes runs doctor in a node's container, and expects no complaint about the modes of its mounts.
func (c *container) checkModes(t *testing.T) {
	t.Helper()
	p := c.exec(t, "doctor", slices.Concat(c.image.config.Entrypoint, []string{"doctor", "--keys", "/keys"}))
	p.Wait(harness.DownTimeout)
	if out := p.Out.String(); strings.Contains(out, "chmod") || !strings.Contains(out, "/keys is complete") {
		t.Errorf("doctor in %s:\n%s", c.Name, out)
	}
}

// stop ends the container as an engine does, and checks its log.
func (c *container) stop(t *testing.T) {
	t.Helper()
	c.Signal(syscall.SIGTERM)
	if code := c.Wait(c.spec.grace); code != 0 {
		t.Errorf("%s: exit code %d after SIGTERM", c.Name, code)
	}
	for line := range strings.Lines(c.Log.String()) {
		var record struct{ Level, Msg string }
		parseJSON(t, line, &record)
		for _, mistake := range []string{"environment variable", "key file", "certificate", "insecure"} {
			if record.Level != "INFO" && strings.Contains(record.Msg, mistake) {
				t.Errorf("%s: %s", c.Name, line)
			}
		}
	}
}

// manualBlock returns the commands of install.md that contain text.
func manualBlock(t *testing.T, text string) string {
	t.Helper()
	for _, m := range harness.CodeBlock.FindAllStringSubmatch(harness.ReadText(t, jobstest.Path("web/docs/install.md")), -1) {
		if strings.Contains(m[3], text) {
			return m[3]
		}
	}
	t.Fatalf("install.md has no commands with %q", text)
	return ""
}

// userShell runs a user's commands on a host, in one directory.
type userShell struct {
	t    *testing.T
	host *netsim.Host
	dir  string
	env  []string
}

func newUserShell(t *testing.T, h *netsim.Host) *userShell {
	t.Helper()
	s := &userShell{t: t, host: h, dir: t.TempDir()}
	if err := os.Symlink(harness.Binary, filepath.Join(s.dir, "workmanager")); err != nil {
		t.Fatal(err)
	}
	s.env = []string{"HOME=" + s.dir, "PATH=" + s.dir + ":" + os.Getenv("PATH"), "AWS_EC2_METADATA_DISABLED=true"}
	return s
}

func (s *userShell) start(script string, args ...string) *harness.Process {
	s.t.Helper()
	return harness.LaunchBy(s.t, func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.Env = s.dir, s.env
		return s.host.Start(cmd)
	}, "shell", append([]string{"bash", "-euc", script, "bash"}, args...)...)
}

// output runs a script that must succeed.
func (s *userShell) output(script string, args ...string) string {
	s.t.Helper()
	p := s.start(script, args...)
	if code := p.Wait(convergeTimeout); code != 0 {
		s.t.Fatalf("%s: exit code %d: %s", script, code, p.Log.String())
	}
	return strings.TrimSpace(p.Out.String())
}

// await repeats a command until it succeeds.
func (s *userShell) await(command string) {
	s.t.Helper()
	s.output("until " + command + "; do sleep 0.2; done")
}

// useResolver makes a file the /etc/resolv.conf of the user's machine.
func (s *userShell) useResolver(file string) {
	s.t.Helper()
	var err error
	s.host.Do(func() { err = syscall.Mount(file, "/etc/resolv.conf", "", syscall.MS_BIND, "") })
	if err != nil {
		s.t.Fatal(err)
	}
}

// hostIP returns the nth address of the test's network.
func hostIP(n int) string { return "10.9.0." + strconv.Itoa(n) }

// publishPort forwards the connections to an address of h, as Docker's proxy does.
func publishPort(t *testing.T, h *netsim.Host, from, to string) {
	t.Helper()
	var l net.Listener
	var err error
	h.Do(func() { l, err = net.Listen("tcp", from) })
	if err != nil {
		t.Fatal(err)
	}
	var copying sync.WaitGroup
	forward := func(dst, src net.Conn) {
		defer dst.Close()
		defer context.AfterFunc(t.Context(), func() { src.Close() })()
		_, _ = io.Copy(dst, src) // the client reports a failure
	}
	copying.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := h.Dial(t.Context(), "tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			copying.Go(func() { forward(in, out) })
			copying.Go(func() { forward(out, in) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		copying.Wait()
	})
}
