package private

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/client"
)

// process is a Node that stands for one process of a host.
type process struct {
	*Node
	notices chan string
	isLost  atomic.Bool
}

func newProcess(t *testing.T, dir, host string) *process {
	p := &process{notices: make(chan string, 100)}
	p.Node = New(Config{
		Dir: dir, MaxOutput: 1 << 20, Log: slog.New(slog.DiscardHandler),
		Notice: func(text string) { p.notices <- text }, Lost: func(error) { p.isLost.Store(true) },
	})
	p.owner.self.host, p.owner.self.boot = host, "boot-"+host
	p.expireBudget = time.Hour
	t.Cleanup(p.Close)
	return p
}

func (p *process) submit(ctx context.Context) (jobs.View, error) {
	cl := p.Client()
	cl.Rounds = 1
	defer cl.Close()
	return cl.Submit(ctx, client.Task{Kind: "k", Key: rand.Text()})
}

// submitAsync submits a job in the background.
func (p *process) submitAsync(t *testing.T) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := p.submit(t.Context())
		done <- err
	}()
	return done
}

func (p *process) wantNotice(t *testing.T, done <-chan error, words ...string) {
	t.Helper()
	select {
	case err := <-done:
		t.Fatalf("the request did not wait: %v", err)
	case text := <-p.notices:
		for _, word := range append(words, "XDG_STATE_HOME") {
			if !strings.Contains(text, word) {
				t.Errorf("no %q in the notice %q", word, text)
			}
		}
	case <-time.After(2 * time.Minute):
		t.Fatal("no notice")
	}
}

func deadPID(t *testing.T) int {
	cmd := exec.Command("true")
	jobstest.Check(t, cmd.Run())
	return cmd.Process.Pid
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	jobstest.Check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	jobstest.Check(t, os.WriteFile(path, []byte(text), 0o600))
}

func TestNode_secondHostWaitsForAllProcessesOfTheFirst(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a1, a2, b := newProcess(t, dir, "a"), newProcess(t, dir, "a"), newProcess(t, dir, "b")
	jobstest.Check(t, a1.Start(t.Context()))
	jobstest.Check(t, a2.Start(t.Context()))
	done := b.submitAsync(t)
	a1.Close()
	b.wantNotice(t, done, fmt.Sprintf("process %d on a", os.Getpid()))
	job, err := a2.submit(t.Context()) // takes the node over
	jobstest.Check(t, err)
	a2.Close()
	jobstest.Check(t, <-done)
	_, err = b.Client().Job(t.Context(), job.ID, 0)
	jobstest.Check(t, err)
}

func TestNode_suspendHandsOverAndResumeReconnects(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 30)) // too long for a socket
	a, b := newProcess(t, dir, "a"), newProcess(t, dir, "b")
	jobstest.Check(t, a.Start(t.Context()))
	a.Suspend()
	done := a.submitAsync(t)
	jobstest.Check(t, <-b.submitAsync(t))
	b.Close()
	jobstest.Check(t, a.Resume(t.Context()))
	jobstest.Check(t, <-done)
}

func TestNode_namesHolderWithoutRecord(t *testing.T) {
	t.Parallel()
	for want, isListening := range map[string]bool{"waiting for the lock": false, "does not respond": true} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			dir, err := os.MkdirTemp("", "state") // short enough for a socket
			jobstest.Check(t, err)
			t.Cleanup(func() { os.RemoveAll(dir) })
			writeFile(t, filepath.Join(dir, lockName), fmt.Sprint(os.Getppid()))
			lock, err := os.Open(filepath.Join(dir, lockName))
			jobstest.Check(t, err)
			jobstest.Check(t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
			defer lock.Close()
			if isListening {
				l, err := net.Listen("unix", filepath.Join(dir, socketName))
				jobstest.Check(t, err)
				defer l.Close()
			}
			p := newProcess(t, dir, "a")
			p.wantNotice(t, p.submitAsync(t), want, fmt.Sprintf("process %d on a", os.Getppid()))
		})
	}
}

func TestNode_writesNothingAfterLosingItsRecord(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := newProcess(t, dir, "a")
	jobstest.Check(t, <-a.submitAsync(t))
	database := func() map[string]string {
		files := map[string]string{}
		for _, name := range []string{"workmanager.db", "workmanager.db-wal"} {
			text, err := os.ReadFile(filepath.Join(dir, dataName, name))
			jobstest.Check(t, err)
			files[name] = string(text)
		}
		return files
	}
	before := database()
	jobstest.Check(t, os.Remove(a.owner.path(a.owner.self)))
	a.owner.lastHeartbeat.Store(new(time.Now().Add(-time.Minute))) // as after a stop
	if _, err := a.submit(t.Context()); err == nil || !a.isLost.Load() {
		t.Errorf("submit: %v; loss reported: %t", err, a.isLost.Load())
	}
	if a.Close(); !maps.Equal(before, database()) {
		t.Error("the database has changed")
	}
}

func TestNode_evictsFrozenHostThatHoldsAllLocks(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "state") // short enough for a socket
	jobstest.Check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	a, b := newProcess(t, dir, "a"), newProcess(t, dir, "b")
	a.owner.interval, b.owner.interval = time.Hour, 50*time.Millisecond // a's heartbeat stands still
	job, err := a.submit(t.Context())
	jobstest.Check(t, err)
	for _, name := range []string{"workmanager.db", "workmanager.db-wal"} {
		held, err := os.OpenFile(filepath.Join(dir, dataName, name), os.O_WRONLY, 0)
		jobstest.Check(t, err)
		defer held.Close()
		defer func() {
			before, _ := held.Stat()
			if after, err := os.Stat(held.Name()); err != nil || os.SameFile(before, after) {
				t.Errorf("%s: a can still write to it: %v", name, err)
			}
		}()
	}
	jobstest.Check(t, b.Start(t.Context()))
	a.owner.lastHeartbeat.Store(new(time.Time{}))
	if _, err := b.Client().Job(t.Context(), job.ID, 0); err != nil || b.hostedNode == nil {
		t.Errorf("the job of a: %v; b hosts the node: %t", err, b.hostedNode != nil)
	}
}

func newOwner(t *testing.T, dir, host string) *owner {
	p := newProcess(t, dir, host)
	jobstest.Check(t, p.prepare())
	p.owner.isLocal = false
	return p.owner
}

func TestOwner_takesOver(t *testing.T) {
	t.Parallel()
	const never, interval = -1, 20 * time.Millisecond
	pid, dead := os.Getpid(), deadPID(t)
	_, space := kernelIDs()
	for name, tc := range map[string]struct {
		other   record
		isLocal bool
		age     time.Duration
		beats   time.Duration // until the record is deleted
	}{
		"dead process of this host":     {other: record{"a", dead, "boot-a", space, "x"}},
		"this host before a reboot":     {other: record{"a", pid, "old", space, "x"}, isLocal: true},
		"live process of this host":     {other: record{"a", pid, "boot-a", space, "x"}, age: time.Hour, beats: never},
		"container on a local disk":     {other: record{"b", dead, "boot-a", "1", "x"}, isLocal: true, beats: never},
		"container on a network mount":  {other: record{"b", dead, "boot-a", "1", "x"}, beats: staleHeartbeats},
		"other host with the same name": {other: record{"a", dead, "other", space, "x"}, beats: staleHeartbeats},
		"clock that is ahead":           {other: record{"b", pid, "boot-b", space, "x"}, age: -time.Hour, beats: staleHeartbeats},
		"clock that is behind":          {other: record{"b", pid, "boot-b", space, "x"}, age: time.Hour, beats: staleHeartbeatsIfOld},
	} {
		t.Run(name, func(t *testing.T) {
			o := newOwner(t, t.TempDir(), "a")
			o.interval, o.isLocal = interval, tc.isLocal
			writeFile(t, o.path(tc.other), "heartbeat")
			jobstest.Check(t, os.Chtimes(o.path(tc.other), time.Time{}, time.Now().Add(-tc.age)))
			began, polls := time.Now(), 0
			for ; ; polls++ {
				holder, err := o.tryAcquire()
				if jobstest.Check(t, err); holder == nil {
					break
				}
				time.Sleep(interval / 4)
			}
			_, err := os.Stat(o.path(tc.other))
			if took := time.Since(began); isGone(err) != (tc.beats != never) || (polls > 0) != (tc.beats > 0) || took < tc.beats*interval {
				t.Errorf("acquired after %d polls and %s; the other record: %v", polls, took, err)
			}
		})
	}
}

func TestOwner_changingHeartbeatIsNeverStale(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, b := newOwner(t, dir, "a"), newOwner(t, dir, "b")
	b.interval = time.Nanosecond // every poll counts as a heartbeat
	_, err := a.tryAcquire()
	jobstest.Check(t, err)
	for range 3 * staleHeartbeats {
		jobstest.Check(t, a.renewRecord())
		jobstest.Check(t, os.Chtimes(a.path(a.self), time.Time{}, time.Unix(1, 0)))
		if holder, err := b.tryAcquire(); holder == nil {
			t.Fatalf("b took over: %v", err)
		}
	}
}

func TestOwner_excludesWithoutFlock(t *testing.T) {
	t.Parallel()
	for name, hosts := range map[string]string{"hosts": "abcd", "processes": "aaaa"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			var inside atomic.Int32
			var all sync.WaitGroup
			for _, host := range hosts {
				o := newOwner(t, dir, string(host))
				all.Go(func() {
					for entered := 0; entered < 25; o.release() {
						holder, err := o.tryAcquire()
						if holder == nil && err == nil && name == "processes" {
							err = o.Lock()
						}
						if err != nil && !errors.Is(err, node.ErrInUse) {
							t.Error(err)
							return
						}
						if holder == nil && err == nil {
							if entered++; inside.Add(1) > 1 {
								t.Error("two owners at once")
							}
							time.Sleep(100 * time.Microsecond)
							inside.Add(-1)
						}
					}
				})
			}
			all.Wait()
		})
	}
}

func TestStart_expiresAndShrinks(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const day = 24 * time.Hour
	for name, age := range map[string]time.Duration{"nothing": day, "outputs": 8 * day, "jobs": 31 * day} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			dataDir := filepath.Join(dir, dataName)
			parts := node.Parts{Now: func() time.Time { return time.Now().Add(-age) }}
			past := nodetest.Start(t, parts, func(cfg *node.Config) { cfg.Name, cfg.DataDir = "own", dataDir })
			ctx := t.Context()
			cl := &client.Client{URLs: []string{past.Addr()}}
			var tasks []client.Task
			for range 200 {
				tasks = append(tasks, client.Task{Kind: "k", Key: rand.Text()})
			}
			owned, err := cl.SubmitOwnBatch(ctx, tasks, "w", time.Minute)
			jobstest.Check(t, err)
			unfinished := owned[0]
			var reports []client.OwnReport
			for i, o := range owned[1:] { // the first output is a file, and the others are rows
				reports = append(reports, client.OwnReport{Lease: o.Lease, Output: fmt.Appendf(nil, "%*d", 4000+50_000/(50_000*i+1), i)})
			}
			refused, err := cl.ReportOwn(ctx, reports)
			jobstest.Check(t, errors.Join(append(refused, err)...))
			cl.Close()
			past.Stop()

			usage := func() (size int64, blobs int) {
				info, err := os.Stat(filepath.Join(dataDir, "workmanager.db"))
				jobstest.Check(t, err)
				files, _ := filepath.Glob(filepath.Join(dataDir, "*", "??", "*"))
				return info.Size(), len(files)
			}
			before, _ := usage()
			p := newProcess(t, dir, "a")
			cl = p.Client()
			_, err = cl.Job(t.Context(), unfinished.ID, 0)
			jobstest.Check(t, err)
			_, err = cl.Job(t.Context(), owned[1].ID, 0)
			cl.Close()
			p.Close()
			after, blobs := usage()
			if hasShrunk := name != "nothing"; (after < before/2) != hasShrunk || (blobs == 0) != hasShrunk || (err != nil) != (name == "jobs") {
				t.Errorf("database from %d to %d bytes, %d blobs left; the finished job: %v", before, after, blobs, err)
			}
		})
	}
}
