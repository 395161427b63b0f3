//go:build linux

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// smallPair is a pair with tokens, a file system for each node, and a worker. A job's input is the size of its output.
type smallPair struct {
	*closedPair
	ns      *namespace
	clients map[string]*client.Client // by role
}

// idleSmallPair returns a pair that has its keys and file systems, but has not started.
func idleSmallPair(t *testing.T, mountOptions string) *smallPair {
	canMount(t)
	p := &smallPair{closedPair: idleClosedPair(t), ns: newNamespace(t), clients: map[string]*client.Client{}}
	p.prefix = p.ns.enter()
	for _, name := range []string{"a", "b"} {
		mnt := filepath.Join(p.data, name)
		jobstest.Check(t, os.Mkdir(mnt, 0o700))
		if err := p.ns.run("mount", "-t", "tmpfs", "-o", mountOptions, "tmpfs", mnt); err != nil {
			t.Skipf("unsupported: %v", err)
		}
	}
	return p
}

func newSmallPair(t *testing.T, mountOptions string, flags ...string) *smallPair {
	p := idleSmallPair(t, mountOptions)
	p.a, p.b = p.start("a", flags...), p.start("b", flags...)
	p.awaitHealthy()
	for role, token := range p.made.Tokens {
		p.clients[role] = &client.Client{URLs: []string{"https://" + p.a.Addr}, Token: token, CAFile: filepath.Join(p.keys, "ca.crt"), Rounds: 1}
		t.Cleanup(p.clients[role].Close)
	}
	var worker sync.WaitGroup
	t.Cleanup(worker.Wait)
	worker.Go(func() {
		opt := client.ServeOptions{Concurrency: 50, Lease: 10 * time.Second, ShutdownTimeout: -1, Log: slog.New(slog.DiscardHandler)}
		err := p.clients["operator"].Serve(t.Context(), "x", opt, func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
			var size int64
			_, err := fmt.Fscan(input, &size)
			return io.LimitReader(rand.Reader, size), err
		})
		if t.Context().Err() == nil {
			t.Errorf("the worker ended: %v", err)
		}
	})
	return p
}

func (p *smallPair) start(name string, flags ...string) *harness.Node {
	dir := filepath.Join(p.data, name, "data")
	p.flags = append([]string{"--data-dir", dir, "--workers", "0", "--log-level", "info"}, flags...)
	n := p.up(name)
	n.Dir = dir
	return n
}

func (p *smallPair) remount(options string, names ...string) {
	for _, name := range names {
		jobstest.Check(p.t, p.ns.run("mount", "-o", "remount,"+options, filepath.Join(p.data, name)))
	}
}

// command runs workmanager as an operator of n, and returns its output if it fails.
func (p *smallPair) command(n *harness.Node, args ...string) string {
	access := []string{"--node", "https://" + n.Addr, "--ca", filepath.Join(p.keys, "ca.crt"), "--token", p.made.Tokens["operator"]}
	if c := harness.Command(p.t, slices.Concat(args, access)...); c.Code != 0 {
		return c.Out.String() + c.Log.String()
	}
	return ""
}

func (p *smallPair) awaitHealthy() {
	p.t.Helper()
	harness.PollSlowly(p.t, convergeTimeout, "both nodes are healthy", func() string {
		return p.command(p.a, "status", "--check", "--max-lag", "0") + p.command(p.b, "status", "--check", "--max-lag", "0")
	})
}

// awaitAdvice waits until the checks of both nodes fail, and give the advice.
func (p *smallPair) awaitAdvice(advice string) {
	p.t.Helper()
	for _, n := range []*harness.Node{p.a, p.b} {
		harness.PollSlowly(p.t, time.Minute, n.Name+" advises "+advice, func() string {
			out := p.command(n, "status", "--check")
			if !strings.Contains(out, advice) {
				return "the check prints: " + out
			}
			return ""
		})
	}
}

// submit submits a job for each output size.
func (p *smallPair) submit(role string, task *client.Task, sizes ...int) {
	p.t.Helper()
	var batch []client.Submission
	for _, size := range sizes {
		batch = append(batch, client.Submission{Data: []byte(strconv.Itoa(size)), Task: task})
	}
	for s, err := range p.clients[role].Batch(p.t.Context(), slices.Values(batch), jobs.AckDefault) {
		if err != nil || s.Err != nil {
			p.t.Fatalf("a job was refused: %v, %v", err, s.Err)
		}
	}
}

// run runs a job for each output size.
func (p *smallPair) run(role string, sizes ...int) {
	p.t.Helper()
	p.submit(role, &client.Task{Kind: "x"}, sizes...)
	harness.PollEvery(p.t, 50*time.Millisecond, time.Minute, "the batch has run", func() string {
		if s := p.status(p.a); s.AllKinds.Jobs.Queued+s.AllKinds.Jobs.Leased+s.AllKinds.Jobs.Failed > 0 {
			return fmt.Sprintf("%+v, warning: %v", s.AllKinds, s.SpaceWarning)
		}
		return ""
	})
}

// growDatabase adds cancelled jobs with large rows until the database of a has the given size.
func (p *smallPair) growDatabase(size int) {
	p.t.Helper()
	const rowBytes = 60_000
	task := &client.Task{Kind: "large", Args: []string{strings.Repeat("x", rowBytes)}}
	for p.status(p.a).StoreBytes < int64(size) {
		p.submit("operator", task, make([]int, min(size/rowBytes/20+1, 50))...)
		// Jobs that all ended at once would also be deleted at once.
		if out := p.command(p.a, "job", "cancel", "--kind", task.Kind); out != "" {
			p.t.Fatal(out)
		}
	}
}

// Guarantee: full-disks.
func TestDisk_outputsAndAnOutageLeaveRoom(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	// Only on a disk of about 1 GiB is the history too large for the node to compact.
	diskBytes := harness.EnvInt(t, "WORKMANAGER_E2E_DISK_MIB", 1024) << 20
	flags := []string{"--min-retention", "1s"}
	p := newSmallPair(t, fmt.Sprint("size=", diskBytes), flags...)
	sizes := []int{0, 100, 4000, 5000, 20_000, diskBytes / 1000, diskBytes / 100}
	fillShareTwice := func() {
		for range 23 {
			p.run("client", sizes...)
			harness.Poll(t, time.Minute, "the outputs have yielded", func() string {
				if w := p.status(p.a).SpaceWarning; w != nil {
					return w.Problem
				}
				return ""
			})
		}
		p.awaitHealthy()
		for _, n := range []*harness.Node{p.a, p.b, p.a, p.b} {
			jobstest.Check(t, p.ns.backUp(n))
		}
	}
	fillShareTwice()

	p.b.Kill()
	p.run("client", sizes...)
	p.growDatabase(diskBytes / 2)
	p.b = p.start("b", flags...)
	p.awaitHealthy()
	for _, n := range []*harness.Node{p.a, p.b} {
		harness.Poll(t, convergeTimeout, "the file has shrunk", func() string {
			if s := p.status(n); s.StoreBytes > int64(diskBytes/4) {
				return fmt.Sprintf("%d bytes, of which %d are free", s.StoreBytes, s.ReusableBytes)
			}
			return ""
		})
		t.Logf("the database of %s has %d MiB", n.Name, p.status(n).StoreBytes>>20)
	}
	fillShareTwice()
}

// Guarantee: full-disks.
func TestDisk_warningPrecedesRefusalAndItsAdviceWorks(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	restart := func(flags ...string) func(*smallPair) {
		return func(p *smallPair) {
			p.a.Stop()
			p.b.Stop()
			p.a, p.b = p.start("a", flags...), p.start("b", flags...)
		}
	}
	remedies := map[string]func(*smallPair){
		"--purge": func(p *smallPair) {
			if out := p.command(p.a, "job", "cancel", "--purge", "--state", "completed", "--kind", "x"); out != "" {
				p.t.Fatal(out)
			}
		},
		"--min-retention":     restart("--min-retention", "1s"),
		"--max-content-bytes": restart("--max-content-bytes", "56MiB"),
		"enlarge":             func(p *smallPair) { p.remount("size=128m,nr_inodes=2000", "a", "b") },
	}

	_, runbook, _ := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs/troubleshooting.md")), "## The disk is full\n")
	runbook, _, _ = strings.Cut(runbook, "\n## ")

	for limit, load := range map[string]struct {
		role        string
		size, count int
		firstAdvice string
	}{
		"share":  {"client", 600_000, 1, "--max-content-bytes"},
		"files":  {"operator", 2_000_000, 1, "--max-content-bytes"},
		"inodes": {"operator", 5000, 10, "enlarge"},
	} {
		for advice, follow := range remedies {
			if limit == "inodes" && advice == "--max-content-bytes" {
				continue
			}
			t.Run(limit+" "+advice, func(t *testing.T) {
				t.Parallel()
				p := newSmallPair(t, "size=64m,nr_inodes=300")
				sizes := slices.Repeat([]int{load.size}, load.count)
				for p.status(p.a).SpaceWarning == nil || p.status(p.b).SpaceWarning == nil {
					p.run(load.role, sizes...)
				}

				// A warning names two remedies, and the manual has the others.
				if advice == "--purge" || advice == load.firstAdvice {
					p.awaitAdvice(advice)
				} else {
					p.awaitAdvice(load.firstAdvice)
					if !strings.Contains(runbook, advice) {
						t.Errorf("neither the warning nor its section of troubleshooting.md advises %s", advice)
					}
				}

				follow(p)
				p.awaitHealthy()
				p.run(load.role, sizes...)
			})
		}
	}
}

// Guarantee: full-disks.
func TestDisk_bothNodesNameTheDiskThatIsTooSmall(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for name, fill := range map[string]func(*smallPair){
		"rows":  func(p *smallPair) { p.growDatabase(20 << 20) },
		"files": func(p *smallPair) { p.run("operator", slices.Repeat([]int{1 << 20}, 20)...) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newSmallPair(t, "size=96m")
			p.b.Stop()
			p.remount("size=16m", "b")
			fill(p)
			p.b = p.start("b")
			p.awaitAdvice("enlarge the disk of node b")
			// After a failed commit, b may store a few more rows. The advice pauses while it does.
			harness.PollSlowly(t, time.Minute, "doctor advises a larger disk instead of waiting", func() string {
				out := p.command(p.a, "doctor")
				if strings.Contains(out, "keep both nodes running") || !strings.Contains(out, "enlarge the disk of node b") {
					return "doctor prints: " + out
				}
				return ""
			})
			p.remount("size=96m", "b")
			p.awaitHealthy()
		})
	}
}

func TestDisk_otherFilesDoNotHideAStuckPeer(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := newSmallPair(t, "size=96m")
	p.b.Stop()
	p.remount("size=16m", "b")
	p.growDatabase(20 << 20)

	filler := strconv.FormatInt(p.status(p.a).DiskFreeBytes-3<<20, 10)
	jobstest.Check(t, p.ns.run("fallocate", "-l", filler, filepath.Join(p.data, "a", "other")))
	harness.PollSlowly(t, time.Minute, "a warns of other files", func() string {
		if out := p.command(p.a, "status", "--check"); !strings.Contains(out, "remove other files") {
			return "the check prints: " + out
		}
		return ""
	})

	p.b = p.start("b")
	p.awaitAdvice("node b cannot store replicated jobs")
}

// The purge overwrites more than the disk has room for in the WAL, at this node and then at its peer.
//
// Guarantee: full-disks.
func TestDisk_purgeOfLargeJobsFreesAFullPair(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const count = 300
	p := newSmallPair(t, "size=96m")
	p.submit("operator", &client.Task{Kind: "large", Args: []string{strings.Repeat("x", 60_000)}}, make([]int, count)...)
	p.awaitHealthy()
	for _, n := range []*harness.Node{p.a, p.b} {
		n.Stop() // empties the WAL
	}
	for _, name := range []string{"a", "b"} {
		mnt := filepath.Join(p.data, name)
		volume := jobstest.Must(disk.Stat(p.ns.path(mnt)))
		jobstest.Check(t, p.ns.run("fallocate", "-l", fmt.Sprint(volume.Free-volume.Reserve()), filepath.Join(mnt, "other")))
	}
	p.a, p.b = p.start("a"), p.start("b")
	harness.Poll(t, convergeTimeout, "the nodes are full and in sync", func() string {
		if s := p.status(p.a); s.Writable || !s.Peer.InStep {
			return fmt.Sprintf("writable: %v, peer: %+v", s.Writable, s.Peer)
		}
		return ""
	})

	if out := p.command(p.a, "job", "cancel", "--purge", "--kind", "large"); out != "" {
		t.Fatal(out)
	}
	for _, n := range []*harness.Node{p.a, p.b} {
		harness.Poll(t, convergeTimeout, n.Name+" has purged all jobs", func() string {
			if s := p.status(n); s.AllKinds.Jobs.Cancelled != count || !s.Writable {
				return fmt.Sprintf("%+v, write problem: %s", s.AllKinds.Jobs, s.WriteProblem)
			}
			return ""
		})
	}
	p.run("operator", 100)
}
