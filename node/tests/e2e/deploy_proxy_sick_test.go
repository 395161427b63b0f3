//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/disk"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// frontedPair is a pair behind both nginx and HAProxy, as the manual sets them up.
type frontedPair struct {
	*smallPair
	nginxEnv, haproxyEnv []string       // the variables of a client that has only that address
	atB                  *client.Client // bypasses the proxies
}

func startFrontedPair(t *testing.T) *frontedPair {
	harness.Need(t, false, "nginx", "haproxy")
	p := &frontedPair{smallPair: idleSmallPair(t, "size=96m")}
	addBalancerName(t, p.keys, "127.0.0.1", "127.0.0.2,127.0.0.1")
	p.a, p.b = p.start("a", "--trusted-proxies", "127.0.0.1"), p.start("b", "--trusted-proxies", "127.0.0.1")
	p.awaitHealthy()

	ca, token := filepath.Join(p.keys, "ca.crt"), p.made.Tokens["operator"]
	proxy := startReverseProxy(t, p.keys, p.made.Tokens, []*harness.Node{p.a, p.b})
	balancer := startBalancer(t, p.keys, p.a.Addr, p.b.Addr)
	p.nginxEnv = []string{"WORKMANAGER_NODE=" + proxy.base + "/", "WORKMANAGER_CA=" + proxy.root, "WORKMANAGER_TOKEN=" + token}
	p.haproxyEnv = []string{"WORKMANAGER_NODE=https://" + balancer.Addr, "WORKMANAGER_CA=" + ca, "WORKMANAGER_TOKEN=" + token}

	p.atB = &client.Client{URLs: []string{"https://" + p.b.Addr}, CAFile: ca, Token: token}
	t.Cleanup(p.atB.Close)
	return p
}

// submitAtB submits copies of a job, and returns the ID of the last.
func (p *frontedPair) submitAtB(t *testing.T, task client.Task, count int) (last jobs.ID) {
	batch := slices.Repeat([]client.Submission{{Data: []byte("input"), Task: &task}}, count)
	for s, err := range p.atB.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		jobstest.Check(t, err)
		jobstest.Check(t, s.Err)
		last = s.ID
	}
	return last
}

func (p *frontedPair) awaitWritableA(t *testing.T, want bool) {
	harness.Poll(t, harness.SyncTimeout, fmt.Sprint("a is writable: ", want), func() string {
		if s := p.status(p.a); s.Writable != want {
			return "its write problem is: " + s.WriteProblem
		}
		return ""
	})
}

// commandLine returns a driver whose commands are those of workmanager.
func commandLine(t *testing.T, env ...string) driver {
	home := t.TempDir()
	return driver{t: t, argv: []string{harness.Binary}}.with(env...).with("XDG_STATE_HOME="+home, "XDG_CACHE_HOME="+home)
}

// Both proxies alternate between the nodes, so one of two requests, or of two connections, reaches node a.
//
// Guarantee: deployment.
func TestDeploy_clientsOfAProxyGetPastASickNode(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := startFrontedPair(t)
	t.Run("full_disk", p.testSubmitsBesideAFullNode)

	watched := p.submitAtB(t, client.Task{Kind: "watched"}, 1)
	var pollers []*harness.Process
	for _, d := range currentDrivers(t, p.haproxyEnv...) {
		for range 2 {
			poller := d.start("poll", watched.String())
			poller.AwaitText("queued")
			pollers = append(pollers, poller)
		}
	}

	database := p.ns.path(filepath.Join(p.a.Dir, "workmanager.db"))
	jobstest.Check(t, os.Rename(database, database+".away"))
	p.awaitWritableA(t, false)

	t.Run("workers_behind_nginx", p.testWorkersBesideAStaleNode)
	t.Run("polls_behind_haproxy", func(t *testing.T) {
		commandLine(t, p.nginxEnv...).start("worker", "--kind", "watched=cat", "--cores", "1")
		for _, poller := range pollers {
			harness.Poll(t, harness.SyncTimeout, "a poll shows the job's end", func() string {
				if out := poller.Out.String(); !strings.Contains(out, "completed") {
					return "it prints " + harness.Tail(out, 30)
				}
				return ""
			})
		}
	})
}

func (p *frontedPair) testSubmitsBesideAFullNode(t *testing.T) {
	mnt := filepath.Join(p.data, "a")
	filler := filepath.Join(mnt, "other")
	volume := jobstest.Must(disk.Stat(p.ns.path(mnt)))
	jobstest.Check(t, p.ns.run("fallocate", "-l", fmt.Sprint(volume.Free-volume.Reserve()), filler))
	defer func() {
		jobstest.Check(t, p.ns.run("rm", filler))
		p.awaitWritableA(t, true)
	}()
	p.awaitWritableA(t, false)

	input := inputFile(t, "input", "small")
	for proxy, env := range map[string][]string{"nginx": p.nginxEnv, "HAProxy": p.haproxyEnv} {
		submitTwice := func(d driver, args ...string) {
			for range 2 {
				if c := d.start(args...); c.Wait(harness.SyncTimeout) != 0 {
					t.Errorf("%s behind %s: %s", filepath.Base(d.argv[0]), proxy, c.Log.String())
				}
			}
		}
		submitTwice(commandLine(t, env...), "enqueue", "--kind", "small", input)
		for _, d := range currentDrivers(t, env...) {
			submitTwice(d, "submit", "small", input, "{}")
		}
	}
}

// The jobs of a group run one at a time. A worker that sleeps after each 503 takes over a second for each.
func (p *frontedPair) testWorkersBesideAStaleNode(t *testing.T) {
	const count = 60
	finish := func(kind string, d driver, args ...string) {
		last := p.submitAtB(t, client.Task{Kind: kind, Group: kind}, count)
		worker := d.start(args...)
		if job, err := p.atB.Job(t.Context(), last, count/2*time.Second); err != nil || !job.Ended() {
			t.Errorf("%s has not run %d jobs in %d s: %v", kind, count, count/2, err)
		}
		worker.Signal(syscall.SIGKILL)
		worker.Wait(harness.DownTimeout)
	}

	finish("command", commandLine(t, p.nginxEnv...), "worker", "--kind", "command=cat", "--cores", "1")
	for _, d := range currentDrivers(t, p.nginxEnv...) {
		finish(d.argv[0], d, "work", d.argv[0], "0")
	}
}
