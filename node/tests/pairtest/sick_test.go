package pairtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/keys"
	"workmanager/node/tools/doctor"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// blobFailureTime is how long blob files must be unwritable before a node counts as unable to store.
	blobFailureTime = 10 * time.Second
	// sickTimeout bounds an activity. It is shorter than a long poll of jobs.MaxWait.
	sickTimeout = 30 * time.Second
	// certificateTime is how long the sick node's certificate is valid.
	certificateTime = time.Minute
)

// sickPair is a pair whose node x becomes sick, and stays so.
type sickPair struct {
	*virtualPair
	ctx     context.Context // ends sickTimeout after the sickness has begun
	keys    *pairKeys       // nil without TLS
	user    *client.Client  // knows both nodes, and prefers x
	healthy *client.Client  // knows only y
}

// sickness is a fault of a node that still responds.
type sickness struct {
	name    string
	hasKeys bool
	begin   func(*virtualNode)
}

var sicknesses = []sickness{
	{name: "full disk", begin: func(n *virtualNode) { n.setShort(true) }},
	{name: "stalled disk", begin: func(n *virtualNode) { n.fuse.stall.Store(&n.p.ctx) }},
	{name: "moved database", begin: func(n *virtualNode) {
		_, err := moveDatabase(n.cfg.DataDir)
		n.p.must(err)
	}},
	{name: "unwritable blobs", begin: func(n *virtualNode) { n.breakBlobs() }},
	{name: "expired certificate", hasKeys: true, begin: func(n *virtualNode) { n.p.sleep(certificateTime) }},
}

// breakBlobs puts a file in the place of the blob directory. Permissions would not stop a test that runs as root.
func (n *virtualNode) breakBlobs() (repair func()) {
	dir := filepath.Join(n.cfg.DataDir, "content")
	n.p.must(os.MkdirAll(dir, 0o700))
	n.p.must(os.Rename(dir, dir+".away"))
	n.p.must(os.WriteFile(dir, nil, 0o600))
	return func() {
		n.p.must(os.Remove(dir))
		n.p.must(os.Rename(dir+".away", dir))
	}
}

// activities prepare on the healthy pair, and return what the user does once x is sick.
var activities = map[string]func(*sickPair) func() error{
	"small submit": func(p *sickPair) func() error { return func() error { return p.submitAndRun(smallBlob) } },
	"large submit": func(p *sickPair) func() error { return func() error { return p.submitAndRun(largeBlob) } },

	"lease and report": func(p *sickPair) func() error {
		early, late := p.submitJob(), p.submitJob()
		taken, err := p.user.Take(p.ctx, "k", client.WorkOptions{Lease: time.Hour})
		p.must(err)
		return func() error {
			defer taken.Close()
			report := func() error { return taken.Lease.Complete(p.ctx, client.Bytes(sickOutput), nil) }
			p.must(client.SendReport(p.ctx, report))
			p.work(p.user)
			p.wantOutput(p.healthy, early)
			p.wantOutput(p.healthy, late)
			return nil
		}
	},

	"wait": func(p *sickPair) func() error {
		id := p.submitJob()
		waited := make(chan error, 1)
		return func() error {
			p.pending.Go(func() {
				v, err := p.user.Job(p.ctx, id, jobs.MaxWait)
				if err == nil && !v.Ended() {
					err = fmt.Errorf("the job is %s", v.State())
				}
				waited <- err
			})
			p.work(p.healthy)
			p.must(<-waited)
			p.wantOutput(p.user, id)
			return nil
		}
	},

	"repeated get": func(p *sickPair) func() error {
		id := p.submitJob()
		return func() error {
			p.work(p.healthy)
			p.repeatUntil(func() (bool, error) {
				v, err := p.newClient(p.keys, p.x, p.y).Job(p.ctx, id, 0) // each command has a new client
				return v.Ended(), err
			})
			return nil
		}
	},

	"feed": func(p *sickPair) func() error {
		id := p.submitJob()
		return func() error {
			p.work(p.healthy)
			for entry, err := range p.user.FollowEnded(p.ctx, "k", "") {
				p.require(err != nil || entry.ID == id, "got job %s, want %s", entry.ID, id)
				return err
			}
			return nil
		}
	},

	"results": func(p *sickPair) func() error {
		return func() error {
			id := p.completeHashJob()
			page, err := p.user.Results(p.ctx, jobs.ResultsQuery{Wait: jobs.MaxWait})
			p.require(err != nil || hasResult(page.Results, id), "got %v, want the result of %s", page.Results, id)
			return err
		}
	},

	"consuming pull": func(p *sickPair) func() error {
		return func() error {
			id := p.completeHashJob()
			p.repeatUntil(func() (bool, error) {
				results, err := p.user.Consume(p.ctx, 10, "")
				return hasResult(results, id), err
			})
			return nil
		}
	},
}

// sickOutput is the output of every job. It needs a file.
var sickOutput = bytes.Repeat([]byte("o"), largeBlob)

func (p *sickPair) submitJob() jobs.ID {
	v, err := p.user.Submit(p.ctx, client.Task{Kind: "k", Input: client.Bytes(p.newBlob(smallBlob))})
	p.must(err)
	return v.ID
}

func (p *sickPair) submitAndRun(inputBytes int) error {
	v, err := p.user.Submit(p.ctx, client.Task{Kind: "k", Input: client.Bytes(p.newBlob(inputBytes))})
	if err != nil {
		return err
	}
	p.work(p.healthy)
	p.wantOutput(p.healthy, v.ID)
	return nil
}

func (p *sickPair) completeHashJob() jobs.ID {
	id, _, err := p.healthy.Enqueue(p.ctx, client.Bytes(p.newBlob(smallBlob)), 1, client.EnqueueOptions{})
	p.must(err)
	return id
}

// work completes one job through c.
func (p *sickPair) work(c *client.Client) {
	handle := func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return bytes.NewReader(sickOutput), nil
	}
	p.repeatUntil(func() (bool, error) { return c.Work(p.ctx, "k", client.WorkOptions{Wait: 5 * time.Second}, handle) })
}

func (p *sickPair) wantOutput(c *client.Client, id jobs.ID) {
	_, err := c.Job(p.ctx, id, jobs.MaxWait)
	p.must(err)

	var out bytes.Buffer
	p.must(c.Output(p.ctx, id, &out))
	p.require(bytes.Equal(out.Bytes(), sickOutput), "got an output of %d bytes, want %d", out.Len(), len(sickOutput))
}

// repeatUntil calls f every second until it returns true. No call may fail.
func (p *sickPair) repeatUntil(f func() (bool, error)) {
	for {
		isDone, err := f()
		p.must(err)
		if isDone {
			return
		}
		time.Sleep(time.Second)
	}
}

// check is "workmanager status --check" with both addresses.
func (p *sickPair) check() doctor.Health {
	var statuses []api.Status
	var failures []error
	for _, n := range p.nodes() {
		if st, err := p.newClient(p.keys, n).Status(p.virtualPair.ctx); err != nil {
			failures = append(failures, err)
		} else {
			statuses = append(statuses, st)
		}
	}

	health := doctor.CheckHealth(statuses, doctor.HealthCheck{})
	health.AddFailures(failures)
	return health
}

func startSickPair(virtual *virtualPair, s sickness) *sickPair {
	p := &sickPair{virtualPair: virtual, ctx: virtual.ctx}
	if s.hasKeys {
		p.keys = p.useKeys()
		_, err := keys.Renew(p.keys.dir, []keys.Host{p.x.keysHost()}, certificateTime, time.Now())
		p.must(err)
	}

	p.x.replaceDisk()
	p.y.replaceDisk()
	p.settle()
	p.user, p.healthy = p.newClient(p.keys, p.x, p.y), p.newClient(p.keys, p.y)
	return p
}

// Guarantee: hung-nodes.
func TestSickNode_usersGetTheirOutcomeFromThePeer(t *testing.T) {
	for _, s := range sicknesses {
		for name, prepare := range activities {
			t.Run(s.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				runOnBothNodes(t, func(virtual *virtualPair) {
					p := startSickPair(virtual, s)
					act := prepare(p)
					p.sleep(time.Second)
					s.begin(p.x)

					ctx, cancel := context.WithTimeout(virtual.ctx, sickTimeout)
					defer cancel()
					p.ctx = ctx
					err := act()
					if s.name == "full disk" && name == "large submit" {
						p.wantCode(err, jobs.CodeDiskFull)
					} else {
						p.must(err)
					}

					if s.name == "unwritable blobs" { // an activity that writes no file has not shown the fault
						_, _ = p.newClient(nil, p.x).Upload(virtual.ctx, client.Bytes(p.newBlob(largeBlob)))
					}
					p.sleep(blobFailureTime + noticeTime)
					health := p.check()
					p.require(health.Code != doctor.HealthOK, "the check is OK: %s", health.Summary)
				})
			})
		}
	}
}

// runOnBothNodes runs a scenario with the arbiter as x, and in the soak also with the other node.
func runOnBothNodes(t *testing.T, scenario func(*virtualPair)) {
	for seed := 1; seed <= tier.Repeats(1, 2); seed++ {
		if err := runUnstartedPair(t, seed, scenario); err != nil {
			t.Error(err)
		}
	}
}

func (n *virtualNode) isReady() bool {
	resp, _ := n.request("GET", "/readyz", "")
	return resp.StatusCode == http.StatusOK
}

// failUpload lets n fail to write a blob file.
func (n *virtualNode) failUpload() {
	_, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(n.p.newBlob(largeBlob)))
	n.p.require(err != nil, "%s has stored a blob", n)
}

// requireFor checks a condition every 100 ms for a time.
func (p *virtualPair) requireFor(d time.Duration, what string, ok func() bool) {
	for end := time.Now().Add(d); time.Now().Before(end); p.sleep(100 * time.Millisecond) {
		p.require(ok(), "%s: not true %v before the end", what, time.Until(end))
	}
}

func TestUnwritableBlobs(t *testing.T) {
	isUnable := func(n *virtualNode) bool { return !n.isReady() && n.pair.Stale() != nil }
	isServing := func(n *virtualNode) bool { return n.isReady() && n.pair.Behind() == nil }
	const noticed = blobFailureTime + 4*time.Second

	runOnNewPairs(t, []scenario{
		{name: "the state begins after 10 s, lasts without requests, and ends by itself", run: func(p *virtualPair) {
			repair := p.x.breakBlobs()
			p.x.failUpload()
			p.requireFor(blobFailureTime, "x serves", func() bool { return isServing(p.x) })
			p.sleep(noticed - blobFailureTime)
			p.require(!p.y.submitNew().isOnBoth, "y answered both")
			p.requireFor(20*time.Second, "only y serves", func() bool { return isUnable(p.x) && isServing(p.y) })

			repair()
			p.settle()
			p.require(isServing(p.x) && p.y.submitNew().isOnBoth, "x has not recovered")
		}},

		{name: "a short failure changes nothing", run: func(p *virtualPair) {
			repair := p.x.breakBlobs()
			p.x.failUpload()
			p.sleep(blobFailureTime / 2)
			repair()
			p.requireFor(noticed, "x serves", func() bool { return isServing(p.x) })
		}},

		{name: "a lack of room does not count", run: func(p *virtualPair) {
			var uploads []jobs.Upload
			for range blobRoomBytes/maxBlobBytes + 1 {
				if u, err := p.x.tasks.Blobs.Receive(p.ctx, bytes.NewReader(p.newBlob(maxBlobBytes))); err == nil {
					uploads = append(uploads, u)
				}
			}
			p.requireFor(noticed, "x refuses uploads, and serves", func() bool {
				_, err := p.x.tasks.Blobs.Receive(p.ctx, bytes.NewReader(p.newBlob(maxBlobBytes)))
				return jobs.CodeOf(err) == jobs.CodeDiskFull && isServing(p.x)
			})
			for _, u := range uploads {
				u.Release()
			}
		}},

		{name: "a node serves while its peer is down or cannot store", run: func(p *virtualPair) {
			repair := p.x.breakBlobs()
			p.x.failUpload()
			p.sleep(noticed)
			p.y.crash()
			p.await("x serves alone", func() bool { return isServing(p.x) })
			st, err := p.x.status.Status(p.ctx)
			p.require(err == nil && !st.Writable, "the status hides the fault: %v", err)

			p.y.start()
			p.await("x leaves the work to y", func() bool { return isUnable(p.x) && isServing(p.y) })
			p.y.setShort(true)
			p.x.submitHashJobs(1, 1)
			p.sleep(noticed)
			p.requireFor(noticed, "x serves beside a full peer", func() bool { return isServing(p.x) })
			repair()
		}},

		{name: "two nodes that fail at once do not alternate", run: func(p *virtualPair) {
			repairs := []func(){p.x.breakBlobs(), p.y.breakBlobs()}
			p.x.failUpload()
			p.y.failUpload()
			p.sleep(2 * noticed)

			states := func() []bool { return []bool{isServing(p.x), isServing(p.y)} }
			settled := states()
			p.require(slices.Contains(settled, true), "no node serves")
			p.requireFor(2*noticed, "the states stay", func() bool { return slices.Equal(states(), settled) })
			for _, n := range p.nodes() {
				_, err := n.tasks.Blobs.ReceiveOutput(p.ctx, "", bytes.NewReader(p.newBlob(largeBlob)))
				p.wantCode(err, jobs.CodeInternal) // a worker would repeat a 503 for ever
			}
			for _, repair := range repairs {
				repair()
			}
		}},
	})
}

// A released client ignores the header. Behind a TCP balancer it reaches the peer through a new connection.
func TestStaleNode_marksResponsesAndClosesConnections(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		open, ended := p.x.submitNew(), p.x.submitNew()
		p.x.run(ended)
		p.settle()

		targets := []string{
			"/healthz", "/v1/status", "/no-such-route",
			jobPath(open.id), jobPath(ended.id) + "/output",
			jobPath(ended.id) + "?wait=2s", jobPath(open.id) + "?wait=2s",
			"/v1/ended?wait=2s", "/v1/results?kind=none&wait=2s",
		}
		statuses := map[string]int{}
		for _, target := range targets {
			resp, _ := p.x.request("GET", target, "")
			statuses[target] = resp.StatusCode
			p.require(resp.Header.Get(api.HeaderStale) == "" && !resp.Close, "%s at a healthy node: %v", target, resp.Header)
		}

		p.x.makeStale()
		for _, target := range targets {
			resp, _ := p.x.request("GET", target, "")
			p.require(resp.StatusCode == statuses[target], "%s: got status %d, want %d", target, resp.StatusCode, statuses[target])
			p.require(resp.Header.Get(api.HeaderStale) == "true", "%s: got the header %v", target, resp.Header)
			p.require(resp.Close, "%s: the connection stays open", target)
		}

		resp, _ := p.x.request("POST", "/v1/work/k", "")
		p.require(resp.StatusCode == http.StatusServiceUnavailable, "a lease: got status %d, want 503", resp.StatusCode)
		p.require(resp.Header.Get("Retry-After") != "", "a lease: got the header %v, want Retry-After", resp.Header)

		p.y.crash()
		p.await("x, which is alone, marks nothing", func() bool {
			resp, _ := p.x.request("GET", "/healthz", "")
			return resp.Header.Get(api.HeaderStale) == ""
		})
		p.y.start()
	})
	if err != nil {
		t.Error(err)
	}
}

func TestFullNode_marksA507WhileItsPeerMayHaveRoom(t *testing.T) {
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		isMarked := func() bool {
			resp, body := p.x.request("PUT", "/enqueue?kind=k", string(p.newBlob(maxBlobBytes)))
			p.require(resp.StatusCode == http.StatusInsufficientStorage, "got %d %s, want 507", resp.StatusCode, body)
			p.require(resp.Header.Get("Retry-After") != "", "got the header %v, want Retry-After", resp.Header)
			return resp.Header.Get(api.HeaderPeerInSync) == "true"
		}
		p.settle()

		free := p.x.fillDisk()
		p.require(isMarked(), "beside a peer in sync, the 507 is not marked")
		p.require(p.x.pair.Stale() == nil, "the node is stale, although it stores its peer's rows")
		free()

		p.x.makeStale()
		p.require(isMarked(), "the 507 of a stale node is not marked")

		p.y.crash()
		p.await("x, which is alone, marks nothing", func() bool { return !isMarked() })
		p.y.start()
	})
	if err != nil {
		t.Error(err)
	}
}
