package pairtest

import (
	"context"
	"slices"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/node"
	"workmanager/node/internal/hooks"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/status"
	peersync "workmanager/sync"
	"workmanager/web/server"
)

// testNode is a node with its unexported parts.
type testNode struct {
	*node.Node
	inside hooks.Inside
	cfg    node.Config
	now    func() time.Time
	store  *store.Store
	queue  *hashjobs.Queue
	tasks  *programjobs.Queue
	pair   *peersync.Engine
	api    *server.Server
	status *status.Reader
}

func newNode(cfg node.Config, parts node.Parts, f hooks.Fakes) (*testNode, error) {
	hooks.SetFakes(&parts, f)
	n, err := node.New(cfg, parts)
	if err != nil {
		return nil, err
	}
	in := hooks.InsideOf(n)
	return &testNode{
		Node: n, inside: in, cfg: cfg, now: parts.Now,
		store: in.Store, queue: in.Queue, tasks: in.Tasks, pair: in.Pair, api: in.API, status: in.Status,
	}, nil
}

// openNode returns a single node that does not run.
func openNode(t *testing.T, parts node.Parts) *testNode {
	t.Helper()
	cfg := node.Default()
	cfg.Listen, cfg.Gossip, cfg.DataDir, cfg.Workers = "127.0.0.1:0", "", dbtest.Dir(t), 0
	n, err := newNode(cfg, parts, hooks.Fakes{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		(*n.inside.Listener).Close()
		n.store.Close()
	})
	return n
}

func hasResult(list []jobs.Result, id jobs.ID) bool {
	return slices.ContainsFunc(list, func(r jobs.Result) bool { return r.ID == id })
}

func sameResults(a, b []jobs.Result) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(r jobs.Result) bool { return !hasResult(b, r.ID) })
}

// testCloud is a fleet.Cloud on a fake EC2.
type testCloud struct {
	*ec2test.EC2
	cfg  node.Config
	lead time.Duration // see ec2.Config
}

func (c testCloud) Begin(context.Context) (ec2.Config, ec2.Deps, error) {
	cfg, err := c.cfg.Fleet.Plan(c.cfg.Cluster)
	cfg.Interval, cfg.Lead = 100*time.Millisecond, c.lead
	cfg.Subnets = []ec2.Subnet{{ID: "subnet-a"}}
	return cfg, ec2.Deps{Cloud: c.Cloud("1")}, err
}

func (testCloud) End() error { return nil }
