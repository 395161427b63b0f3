//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// ec2Hurry is by how much the times of a fleet and of its instances are shorter
// than in earnest.
const ec2Hurry = 10

// ec2Pair is a closed pair with a fleet of instances, which run here.
type ec2Pair struct {
	*closedPair
	guests *harness.Guests
}

// asClientOf lets all processes of the test ask that EC2, with keys that are
// worth nothing.
func asClientOf(t *testing.T, endpoint string) {
	for k, v := range map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ENDPOINT_URL_EC2": "", "AWS_REGION": "us-east-1", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
		"AWS_SESSION_TOKEN": "", "AWS_PROFILE": "", "AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": "/dev/null", "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
	} {
		t.Setenv(k, v)
	}
}

// fakeEC2 serves a fake whose instances have the address that their processes here
// send from, so that nodes look at it as they always do.
func fakeEC2(t *testing.T) (*ec2test.EC2, string) {
	t.Helper()
	fake := ec2test.New(ec2test.Options{
		Zones: map[string]string{"subnet-a": "zone-1", "subnet-b": "zone-2"}, Shutdown: time.Second,
		Address: func(int) string { return "127.0.0.1" },
	})
	s := httptest.NewServer(fake)
	t.Cleanup(s.Close)
	asClientOf(t, s.URL)
	return fake, s.URL
}

// ec2Flags are the flags of a node whose fleet is in a fake EC2.
var ec2Flags = []string{"--fleet", "ec2", "--cluster", "test", "--ami", "ami-1", "--subnets", "subnet-a=zone-1,subnet-b=zone-2",
	"--types", "c7a.large", "--worker-sg", "sg-1", "--drain-seconds", "5", "--checkpoint-interval", "1s", "--fleet-hurry", fmt.Sprint(ec2Hurry)}

// newEC2Pair starts the pair at a fake EC2.
func newEC2Pair(t *testing.T, deaf func(n int) bool, flags ...string) (*ec2Pair, *ec2test.EC2) {
	t.Helper()
	fake, endpoint := fakeEC2(t)
	p := newClosedPair(t, slices.Concat(ec2Flags, flags)...)
	return &ec2Pair{closedPair: p, guests: harness.StartGuests(t, endpoint, ec2Hurry, deaf)}, fake
}

// fleet asks a node as an operator.
func (p *ec2Pair) fleet(n *harness.Node) (st api.FleetStatus) {
	p.t.Helper()
	r, err := n.AskTLS("GET", "/v1/fleet", "", p.made.Tokens["operator"])
	if err == nil {
		err = json.Unmarshal(r.Body, &st)
	}
	if err != nil {
		p.t.Fatalf("fleet of %s: %v", n.Name, err)
	}
	return st
}

// working waits until so many instances hold leases, and returns them. Those
// that another node launched have no slot here until this one has looked.
func (p *ec2Pair) working(n int) (is []api.Instance) {
	p.t.Helper()
	harness.PollSlowly(p.t, 3*time.Minute, fmt.Sprintf("%d instances are at work", n), func() string {
		is = slices.DeleteFunc(p.fleet(p.a).Instances, func(i api.Instance) bool { return i.State != "working" || i.Slot < 0 })
		if len(is) == n {
			return ""
		}
		return fmt.Sprintf("%+v", p.fleet(p.a))
	})
	return is
}

// submit enqueues a job at a node, perhaps with more parameters, and returns its ID.
func (p *ec2Pair) submit(n *harness.Node, data string, iterations uint64, more ...string) string {
	p.t.Helper()
	r, err := n.AskTLS("PUT", fmt.Sprintf("/enqueue?iterations=%d%s", iterations, strings.Join(more, "")), data, p.made.Tokens["client"])
	if err != nil || r.Status != http.StatusOK {
		p.t.Fatalf("enqueue: %v, %v", r, err)
	}
	var w api.WorkID
	harness.Decode(p.t, r, &w)
	return w.ID
}

// submitAll enqueues the lines of a batch, so many, and returns their IDs.
func (p *ec2Pair) submitAll(n *harness.Node, lines string, count int) (ids []string) {
	p.t.Helper()
	r, err := n.AskTLS("POST", "/v1/jobs/batch", lines, p.made.Tokens["client"])
	if err != nil || r.Status != http.StatusOK {
		p.t.Fatalf("batch: %v, %v", r, err)
	}
	for text := range strings.Lines(string(r.Body)) {
		var l api.BatchLine
		if err := json.Unmarshal([]byte(text), &l); err != nil || l.Error != nil {
			p.t.Fatalf("batch: %v: %s", err, text)
		}
		ids = append(ids, l.ID)
	}
	if len(ids) != count {
		p.t.Fatalf("batch: %d lines answered, want %d", len(ids), count)
	}
	return ids
}

func (p *ec2Pair) job(n *harness.Node, id string) (j api.Job) {
	p.t.Helper()
	r, err := n.AskTLS("GET", "/v1/jobs/"+id, "", p.made.Tokens["client"])
	if err == nil {
		err = json.Unmarshal(r.Body, &j)
	}
	if err != nil {
		p.t.Fatalf("job %s at %s: %v", id, n.Name, err)
	}
	return j
}

// completed waits until a node has the right value of a job.
func (p *ec2Pair) completed(n *harness.Node, id, value string) {
	p.t.Helper()
	harness.PollSlowly(p.t, 3*time.Minute, "job "+id+" is computed", func() string {
		j := p.job(n, id)
		if j.State != "completed" {
			return fmt.Sprintf("%+v", j)
		}
		if j.Value != value {
			p.t.Fatalf("%s: job %s has the value %s, want %s", n.Name, id, j.Value, value)
		}
		return ""
	})
}

func (p *ec2Pair) cancel(ids []string) {
	p.t.Helper()
	for _, id := range ids {
		if r, err := p.a.AskTLS("DELETE", "/v1/jobs/"+id, "", p.made.Tokens["client"]); err != nil || r.Status != http.StatusOK {
			p.t.Fatalf("cancel %s: %v, %v", id, r, err)
		}
	}
}

// left waits until no instance is left, and no process of one.
func (p *ec2Pair) left() {
	p.t.Helper()
	harness.PollSlowly(p.t, 3*time.Minute, "all instances are gone", p.guests.Gone)
}

// TestFleet_onEC2: with a backlog instances are launched and boot from what the
// nodes give them, with nothing but what they are to be let in by; what they
// compute is right at either node; without work they power themselves off.
func TestFleet_onEC2(t *testing.T) {
	tier.Soak(t)
	heavy(t)
	p, fake := newEC2Pair(t, nil, "--max-workers", "2")
	// All at once: an instance that has done the short ones before the others are
	// there is one too many.
	var batch strings.Builder
	const short, endlessly = 24, 48 // more than the lanes of one
	for i := range short {
		batch.WriteString(line(fmt.Sprintf("%s/%d", t.Name(), i), 200_000))
	}
	for i := range endlessly {
		batch.WriteString(line(fmt.Sprintf("a chain without an end %d", i), endless))
	}
	ids := p.submitAll(p.a, batch.String(), short+endlessly)
	want, long := map[string]string{}, ids[short:]
	for i, id := range ids[:short] {
		want[id] = harness.Chain(fmt.Sprintf("%s/%d", t.Name(), i), 200_000)
	}
	for _, i := range p.working(2) {
		if i.Type != "c7a.large" || !strings.HasPrefix(i.Zone, "zone-") || i.Address != "127.0.0.1" || i.Lanes == 0 {
			t.Errorf("the fleet shows %+v", i)
		}
	}
	for id, value := range want {
		p.completed(p.b, id, value)
	}
	p.cancel(long)
	p.left()
	for _, i := range fake.All() {
		if i.UserData == "" || !i.ShutdownTerminates || i.Tags["workmanager:cluster"] != "test" || i.Alive() {
			t.Errorf("instance %+v", i)
		}
	}
	if n := len(fake.All()); n != 2 {
		t.Errorf("%d instances were launched, want 2", n)
	}
	for _, x := range p.guests.All() {
		if calls := x.Read("calls"); !strings.Contains(calls, "workmanager-worker.service ended with 0") || !strings.Contains(calls, "\npoweroff\n") {
			t.Errorf("guest %s did:\n%s", x.ID, calls)
		}
	}
	for _, n := range []*harness.Node{p.a, p.b} {
		n.Stop()
	}
}

// TestFleet_onEC2WithDeletedImage: both nodes warn and take orders, and the fleet launches once the image is back.
func TestFleet_onEC2WithDeletedImage(t *testing.T) {
	tier.Soak(t)
	var isRestored atomic.Bool
	fake := ec2test.New(ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "DescribeImages" && !isRestored.Load() {
			return ec2test.ImageNotFound()
		}
		return nil
	}})
	server := httptest.NewServer(fake)
	t.Cleanup(server.Close)
	asClientOf(t, server.URL)
	p := &ec2Pair{closedPair: newClosedPair(t, slices.Concat(ec2Flags, []string{"--min-workers", "1", "--workers", "1"})...)}
	await := func(n *harness.Node, code int, want string, args ...string) {
		t.Helper()
		args = append(args, "--node", "https://"+n.Addr, "--ca", filepath.Join(p.keys, "ca.crt"), "--token", p.made.Tokens["operator"])
		harness.PollSlowly(t, time.Minute, n.Name+" prints "+want, func() string {
			if c := harness.Command(t, args...); c.Code != code || !strings.Contains(c.Out.String(), want) {
				return fmt.Sprintf("exit code %d: %s%s", c.Code, c.Out.String(), c.Log.String())
			}
			return ""
		})
	}
	for _, n := range []*harness.Node{p.a, p.b} {
		await(n, 1, "no image ami-1 exists", "status", "--check")
		if r, err := n.AskTLS("GET", "/metrics", "", p.made.Tokens["client"]); err != nil || !strings.Contains(string(r.Body), "\nworkmanager_fleet_paused 1\n") {
			t.Errorf("%s: workmanager_fleet_paused is not 1: %v", n.Name, err)
		}
	}
	await(p.b, 0, "", "fleet", "pause")
	await(p.a, 1, "an operator asked", "status", "--check")
	await(p.a, 0, "", "fleet", "resume")
	await(p.b, 1, "no image ami-1 exists", "status", "--check")
	if n := fake.Calls("RunInstances"); n > 0 {
		t.Errorf("%d launches without an image", n)
	}
	isRestored.Store(true)
	harness.PollSlowly(t, time.Minute, "the fleet launches", func() string {
		if paused := p.fleet(p.a).Paused + p.fleet(p.b).Paused; paused != "" || len(fake.All()) == 0 {
			return "not yet: " + paused
		}
		return ""
	})
}
