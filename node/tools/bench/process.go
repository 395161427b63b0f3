package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"workmanager/ec2/awscloud"
)

// command returns a command without this process's WORKMANAGER_ settings. When ctx is done, the
// command and its children get SIGTERM.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "WORKMANAGER_") })
	cmd.Env = append(cmd.Env, "WORKMANAGER_LOG_LEVEL=warn", awscloud.NoMetadata)
	cmd.SysProcAttr = newSession()
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// child is a process under measurement.
type child struct {
	cmd   *exec.Cmd
	url   string // base URL, if the process is a server
	begin time.Time

	done  chan struct{} // closed after the exit, once the fields below are set
	err   error
	usage usage
}

// usage is the cost of a process and of all descendants that it has waited for.
type usage struct {
	wall, cpu time.Duration
	written   float64 // bytes written to files, even if deleted before they reached the disk; NaN if unknown
	memory    float64 // peak bytes, if watched; see watchMemory
}

func start(cmd *exec.Cmd) (*child, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	c := &child{cmd: cmd, begin: time.Now(), done: make(chan struct{})}
	name := filepath.Base(cmd.Path) + " " + cmd.Args[1]
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		defer close(c.done)
		if err := cmd.Wait(); err != nil {
			c.err = fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(stderr.Bytes()[max(stderr.Len()-2000, 0):]))
		}
		c.usage = usage{wall: time.Since(c.begin), written: math.NaN()}
		if state := cmd.ProcessState; state != nil {
			c.usage.cpu = state.UserTime() + state.SystemTime()
			// Oublock counts 512-byte blocks only on Linux; other systems count operations. On tmpfs it stays 0.
			if r, ok := state.SysUsage().(*syscall.Rusage); ok && runtime.GOOS == "linux" && r.Oublock > 0 {
				c.usage.written = 512 * float64(r.Oublock)
			}
		}
	}()
	return c, nil
}

func (c *child) wait() error {
	<-c.done
	return c.err
}

// stop interrupts the process and waits.
func (c *child) stop() error {
	_ = c.cmd.Process.Signal(os.Interrupt) // fails if the process has exited
	return c.wait()
}

// spawn starts this binary as a server, and also returns the start-up time.
func spawn(ctx context.Context, args ...string) (*child, time.Duration, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, 0, fmt.Errorf("find this binary: %w", err)
	}
	c, err := startServer(command(ctx, self, args...), http.DefaultClient, "http")
	if err != nil {
		return nil, 0, err
	}
	return c, time.Since(c.begin), nil
}

// spawnNode starts a node without gossip. At the default gossip address, a node of the user could join it and
// replicate the benchmark's jobs.
func spawnNode(ctx context.Context, dir string, args ...string) (*child, time.Duration, error) {
	return spawn(ctx, append([]string{"node", "--data-dir", dir, "--gossip", ""}, args...)...)
}

// startServer starts cmd with --listen on a free port, and waits for a response.
func startServer(cmd *exec.Cmd, client *http.Client, scheme string) (*child, error) {
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	cmd.Args = append(cmd.Args, "--listen", addr)
	c, err := start(cmd)
	if err != nil {
		return nil, err
	}
	c.url = scheme + "://" + addr
	for time.Since(c.begin) < time.Minute {
		if res, err := client.Get(c.url + "/readyz"); err == nil {
			_ = res.Body.Close()
			return c, nil
		}
		select {
		case <-c.done:
			return nil, errors.Join(fmt.Errorf("%s exited at start-up", cmd.Args[1]), c.err)
		case <-time.After(5 * time.Millisecond):
		}
	}
	return nil, errors.Join(fmt.Errorf("%s did not respond within a minute", cmd.Args[1]), c.stop())
}

func freeAddr() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("find a free port: %w", err)
	}
	return l.Addr().String(), l.Close()
}

// procStatus returns the numeric fields of /proc/PID/status, or none if the file is missing.
func procStatus(pid string) map[string]int64 {
	text, _ := os.ReadFile("/proc/" + pid + "/status")
	fields := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		name, value, _ := strings.Cut(line, ":")
		if n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64); err == nil {
			fields[name] = n
		}
	}
	return fields
}

// rssBytes returns the process's resident memory in bytes, or 0 if unknown.
func (c *child) rssBytes() int64 { return procStatus(strconv.Itoa(c.cmd.Process.Pid))["VmRSS"] << 10 }

func (c *child) cpuSeconds() float64 { return cpuSeconds(c.cmd.Process.Pid) }

// cpuSeconds returns the CPU time that a running process has used, or NaN if unknown.
func cpuSeconds(pid int) float64 {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if err != nil || len(fields) < 13 {
		return math.NaN()
	}
	user, _ := strconv.ParseFloat(fields[11], 64) // user and system time are in ticks of 10 ms
	system, _ := strconv.ParseFloat(fields[12], 64)
	return (user + system) / 100
}

// watchMemory samples the resident memory of the process and of its supervisors, the child processes that run the same
// binary. When the process exits, it returns the peak of their sum in bytes, or NaN without /proc. The pages of the
// binary, which they share, count once.
func (c *child) watchMemory() float64 {
	self := strconv.Itoa(c.cmd.Process.Pid)
	binary, _ := os.Stat(c.cmd.Path) // if it is gone, no supervisor matches
	isMeasured := map[string]bool{self: true}
	var peak int64
	for {
		var private, shared int64
		entries, _ := os.ReadDir("/proc")
		for _, e := range entries {
			pid := e.Name()
			if _, isKnown := isMeasured[pid]; !isKnown {
				exe, err := os.Stat("/proc/" + pid + "/exe")
				isMeasured[pid] = err == nil && os.SameFile(exe, binary) && procStatus(pid)["PPid"] == int64(c.cmd.Process.Pid)
			}
			if isMeasured[pid] {
				status := procStatus(pid)
				private, shared = private+status["RssAnon"]+status["RssShmem"], max(shared, status["RssFile"])
			}
		}
		peak = max(peak, private+shared)
		select {
		case <-c.done:
			if peak == 0 {
				return math.NaN()
			}
			return float64(peak << 10)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
