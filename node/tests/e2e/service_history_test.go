//go:build linux

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// pairOnSmallDisks is idlePair with a file system of the given size for each node.
func pairOnSmallDisks(t *testing.T, size int, flags ...string) (*pair, *namespace) {
	canMount(t)
	ns := newNamespace(t)
	p := idlePair(t, flags...)
	for _, n := range p.nodes() {
		mnt := t.TempDir()
		if err := ns.run("mount", "-t", "tmpfs", "-o", fmt.Sprint("size=", size), "tmpfs", mnt); err != nil {
			t.Skipf("unsupported: %v", err)
		}
		n.Dir, n.prefix = filepath.Join(mnt, "data"), ns.enter()
	}
	return p, ns
}

// backUp writes a backup to the node's own disk, as a deployment's timer does.
func (ns *namespace) backUp(n *harness.Node) error {
	return ns.run("sh", "-c", `mkdir -p "$1-backups" && "$0" backup --data-dir "$1" --out "$1-backups" --keep 7`, harness.Binary, n.Dir)
}

// Guarantee: full-disks.
func TestDisk_historyYieldsToNewJobs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const diskBytes, outputBytes, batchJobs = 48 << 20, 4000, 100
	p, ns := pairOnSmallDisks(t, diskBytes, "--workers", "0", "--min-retention", "1s")
	p.a.up()
	p.b.up()
	p.inStep()
	c := &client.Client{URLs: []string{p.b.URL(""), p.a.URL("")}}
	defer c.Close()

	var mu sync.Mutex
	runs := map[jobs.ID]int{}
	ctx, stop := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() {
		opt := client.ServeOptions{Concurrency: batchJobs, Log: slog.New(slog.DiscardHandler)}
		err := c.Serve(ctx, "x", opt, func(_ context.Context, _ io.Reader, j client.Leased) (io.Reader, error) {
			mu.Lock()
			defer mu.Unlock()
			runs[j.ID]++
			return bytes.NewReader(bytes.Repeat(j.ID[:], outputBytes/len(j.ID))), nil
		})
		if ctx.Err() == nil {
			t.Errorf("the worker ended: %v", err)
		}
	})
	if _, err := c.SetSchedule(ctx, "", "tick", api.ScheduleSpec{Cron: "* * * * *", Kind: "x"}); err != nil {
		t.Fatal(err)
	}
	delayed, err := c.Submit(ctx, client.Task{Kind: "x", Delay: 24 * time.Hour})
	if err != nil {
		t.Fatal(err)
	}

	// The jobs of the minimum retention must fit, which bounds the rate.
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	batch := slices.Repeat([]client.Submission{{Data: make([]byte, 900), Task: &client.Task{Kind: "x"}}}, batchJobs)
	for i := range tier.Repeats(1, 10) * diskBytes / outputBytes / batchJobs {
		<-pace.C
		harness.Poll(t, time.Minute, "the history has yielded", func() string { // a busy machine may delay that by seconds
			for _, n := range p.nodes() {
				if kept := n.Status().AllKinds.Jobs.Completed; kept*outputBytes > diskBytes/5 && !tier.IsSoak() {
					return fmt.Sprintf("%s keeps %d jobs", n.label, kept)
				}
			}
			return ""
		})
		var ids []jobs.ID
		for s, err := range c.Batch(ctx, slices.Values(batch), jobs.AckDefault) {
			if err != nil || s.Err != nil {
				t.Fatalf("batch %d was refused: %v, %v", i, err, s.Err)
			}
			ids = append(ids, s.ID)
		}
		harness.Poll(t, time.Minute, "the batch has run", func() string {
			mu.Lock()
			defer mu.Unlock()
			if at := slices.IndexFunc(ids, func(id jobs.ID) bool { return runs[id] == 0 }); at >= 0 {
				return ids[at].String() + " has not"
			}
			return ""
		})
		if i%40 != 39 {
			continue
		}
		for _, n := range p.nodes() {
			size := n.Status().StoreBytes
			t.Logf("%d jobs: the database of %s has %d KiB", (i+1)*batchJobs, n.label, size>>10)
			if err := ns.backUp(n.Node); err != nil || size > diskBytes/3 {
				t.Fatalf("the database has %d bytes, on a disk of %d; backup: %v", size, diskBytes, err)
			}
		}
	}

	for _, n := range p.nodes() {
		if j := n.Job(delayed.ID.String()); j.State != "queued" {
			t.Errorf("the delayed job is %s at %s", j.State, n.label)
		}
	}
	if list, err := c.Schedules(ctx, ""); err != nil || len(list.Schedules) != 1 {
		t.Errorf("schedules: %+v, %v", list, err)
	}
	stop()
	worker.Wait()
	for id, n := range runs {
		if n > 1 {
			t.Errorf("job %s ran %d times", id, n)
		}
	}
}

// Guarantee: full-disks.
func TestDisk_shorterRetentionFreesAFullDisk(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, count := range map[string]int{"one node": 1, "a pair": 2} {
		t.Run(name, func(t *testing.T) {
			p, ns := pairOnSmallDisks(t, 12<<20, "--workers", "0")
			nodes := p.nodes()[:count]
			up := func(flags ...string) {
				if count == 1 {
					p.a.Node = harness.StartNode(t, p.a.Dir, p.a.prefix, flags...)
					return
				}
				p.a.up(flags...)
				p.b.up(flags...)
			}
			up()
			// A job of one iteration is completed when it is submitted.
			batch := strings.Repeat(`{"data":"aGk=","iterations":1}`+"\n", 100)
			var clients sync.WaitGroup
			for _, n := range nodes {
				clients.Go(func() {
					for range 1000 {
						r, err := n.Ask("POST", "/v1/jobs/batch", strings.NewReader(batch), "Content-Type", "application/x-ndjson")
						if err == nil && bytes.Contains(r.Body, []byte("the disk is full")) {
							return
						}
					}
					t.Errorf("the disk of %s never filled", n.label)
				})
			}
			clients.Wait()
			for _, n := range nodes {
				n.Stop()
			}

			up("--retention", "1s")
			for _, n := range nodes {
				harness.Poll(t, time.Minute, "the space is back", func() string {
					if s := n.Status(); s.Completed > 0 || !s.Writable || s.StoreBytes > 6<<20 {
						return fmt.Sprintf("%d jobs in %d bytes; %s", s.Completed, s.StoreBytes, s.WriteProblem)
					}
					return ""
				})
			}
			for _, n := range nodes {
				n.Must(http.StatusOK, "PUT", "/enqueue?iterations=1", strings.NewReader("small"))
				n.Submit("x", strings.Repeat(n.label, 100_000))
				if err := ns.backUp(n.Node); err != nil {
					t.Error(err)
				}
			}
		})
	}
}
