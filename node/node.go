package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
	"workmanager/jobs/lib/disk"
	"workmanager/jobs/rights"
	"workmanager/jobs/store"
	"workmanager/node/service/browse"
	"workmanager/node/service/fleet"
	"workmanager/node/service/hashjobs"
	"workmanager/node/service/keys"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/status"
	peersync "workmanager/sync"
	"workmanager/sync/gossip"
	"workmanager/web/server"
	"workmanager/web/server/auth"
)

// Parts are a node's external dependencies. The zero value uses the real clock and discards the log.
type Parts struct {
	Now func() time.Time
	Log *slog.Logger
	// Reload triggers a reread of the keys; if nil, the node only watches the files.
	Reload <-chan os.Signal
	// Hurry, unless nil, ends a shutdown's wait for the jobs of the node's worker processes when it is done.
	Hurry context.Context
	// Notify sends the node's state to the service manager, in the format of sd_notify; nil outside a
	// service manager. Watchdog is the service manager's watchdog timeout, 0 for none.
	Notify   func(state string) error
	Watchdog time.Duration
	// StoreDSN is appended to the database's data source name; tests use it to select a file system that fails.
	StoreDSN string
	// Owner, if not nil, guards a data directory shared with other hosts.
	Owner Owner
	// Index is nil except for the private node.
	Index Index

	cloud         func(Config) fleet.Cloud                                       // for tests: replaces the fleet's cloud
	dial          func(ctx context.Context, addr, node string) (net.Conn, error) // for tests: replaces the network to the peer
	gossip        gossip.Transport                                               // for tests: see sync.Config
	statDisk      func(dir string) (disk.Space, error)                           // for tests: see store.Options
	beforeFeedRow func()                                                         // for tests: see store.Options
	protocol      int                                                            // for tests: see sync.Config
	systemNow     func() time.Time                                               // for tests: see sync.Config
	// FleetUnconfined is why workers of a process fleet have no sandbox here, or "". See api.Unconfined.
	FleetUnconfined string
}

// Node is one node: a store, a queue, an API and the workers in this process.
type Node struct {
	cfg           Config
	log           *slog.Logger
	now           func() time.Time
	store         *store.Store
	queue         *hashjobs.Queue
	tasks         *programjobs.Queue
	browser       *browse.Browser
	pair          *peersync.Engine
	handover      *handoverMark
	fleet         *fleet.Manager // nil without a fleet
	api           *server.Server
	server        *http.Server
	listener      net.Listener
	keys          *keys.Keys // nil without authentication
	reload        <-chan os.Signal
	hurry         context.Context
	programs      *fleet.Programs // binaries that instances download
	status        *status.Reader
	debug         *debugServer     // nil if off
	lastQueueStep func() time.Time // returns when the queue's loop last ran
	notifier      notifier
	index         Index
}

// New opens the resources of a node and builds its parts. Nothing starts before Run, which also closes the resources.
func New(cfg Config, parts Parts) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	b := newBuilder(cfg, parts)
	for _, step := range []func() error{
		b.openKeys,     // certificates and tokens
		b.openPrograms, // the binaries that instances download
		b.openDataDir,  // the store, and the files beside it
		b.openListener, // the API's address
		b.buildPair,    // replication
		b.buildQueue,   // hash jobs
		b.buildTasks,   // program jobs
		b.buildFleet,   // the scheduler of workers
		b.gossip,       // the address that the peer joins
		b.buildStatus,  // snapshot, forecast and history
		b.buildBrowser, // lists and bulk actions
		b.buildAPI,     // routes for clients, workers and the peer
		b.buildServers, // HTTP for the API and for profiles
	} {
		if err := step(); err != nil {
			return nil, errors.Join(err, b.close())
		}
	}
	return b.Node, nil
}

// The replication engine finds the last three interfaces by type assertion, so a missing method would go unnoticed.
var _ interface {
	peersync.Store
	peersync.Contents
	peersync.InputCache
	peersync.Comparer
} = (*store.Replica)(nil)

// Owner is a claim on a data directory that does not depend on file locks.
type Owner = store.Owner

// ErrInUse is returned if another process is using the data directory.
var ErrInUse = store.ErrInUse

// unixPrefix begins the address of a socket in the file system.
const unixPrefix = "unix:"

// listen opens the address of the API: HOST:PORT, or unix:PATH for this user alone.
func listen(addr string) (net.Listener, error) {
	path, local := strings.CutPrefix(addr, unixPrefix)
	if !local {
		return net.Listen("tcp", addr)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket { // left by a killed process
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// openStore opens the store, and extends the service manager's timeout meanwhile.
func (n *Node) openStore(opt store.Options) (*store.Store, error) {
	var extender sync.WaitGroup
	defer extender.Wait()
	opened := make(chan struct{})
	defer close(opened)
	if n.notifier.send != nil {
		opt.OnMigrate = sync.OnceFunc(func() {
			_ = n.notifier.send("STATUS=Migrating the database.") // extendTimeout logs failures
		})
		extender.Go(func() { n.extendTimeout(opened) })
	}
	return store.Open(context.Background(), n.cfg.DataDir, opt)
}

// openKeys reads the keys, if any, and warns if other machines can reach a node without keys.
func (n *Node) openKeys() error {
	if open := n.cfg.exposedAddrs(); len(open) > 0 && n.cfg.Keys.Dir == "" {
		n.log.Warn("insecure: anyone who can reach this node can submit, read and cancel jobs, impersonate the peer and read all traffic", "at", strings.Join(open, " "))
	}
	if !n.cfg.Keys.Given() {
		return nil
	}
	k, err := keys.Open(n.cfg.Keys, n.now, n.log)
	if err != nil {
		return err
	}
	if k.Name() != n.cfg.Name {
		return fmt.Errorf("the certificate is for node %q, but this is node %q: give --name %s, or the --keys of %s", k.Name(), n.cfg.Name, k.Name(), n.cfg.Name)
	}
	n.keys = k
	return nil
}

// checkCertificate warns if clients cannot verify the certificate at the advertised
// address.
func (n *Node) checkCertificate(advertisedAddr string) {
	host, _, err := net.SplitHostPort(advertisedAddr)
	if n.keys == nil || err != nil || host == "" {
		return
	}
	if err := n.keys.Covers(host); err != nil {
		n.log.Warn("clients and workers will reject this node: its certificate does not include its address; 'workmanager init --renew --node "+n.cfg.Name+"="+host+"' issues a new certificate", "address", host, "err", err)
	}
}

// authenticator returns the verifier of credentials, or nil for a node without keys.
func (n *Node) authenticator() auth.Keeper {
	if n.keys == nil {
		return nil
	}
	return guardedKeys{n.keys, n, n.fleet.Instances() != nil}
}

// guardedKeys wraps the node's keys to keep workers from enrolling under reserved names, and to store logouts.
type guardedKeys struct {
	*keys.Keys
	n            *Node
	hasInstances bool // instances authenticate by their identity at EC2
}

// Enrol exchanges a token for a worker's credential. See auth.Keeper.
func (g guardedKeys) Enrol(token, worker string) (string, time.Time, bool) {
	if !g.mayEnrol(worker) {
		return "", time.Time{}, false
	}
	return g.Keys.Enrol(token, worker)
}

// mayEnrol reports whether a worker that presents a token may enrol under the given name. A node's name is reserved
// for that node's built-in worker. The name of an EC2 instance is reserved for the instance, which must prove its
// identity instead.
func (g guardedKeys) mayEnrol(worker string) bool {
	for _, node := range []string{g.n.cfg.Name, g.n.pair.Peer().Node} {
		if strings.EqualFold(worker, node) {
			return false
		}
	}
	return !g.hasInstances || !ec2.InstanceName(worker)
}

// gossip opens the address for the peer to join. With GossipOptional a failure is only logged, because the default
// address may be in use by another program.
func (n *Node) gossip() error {
	if n.cfg.Gossip == "" {
		return nil
	}
	err := n.pair.Gossip(n.cfg.Gossip)
	if err != nil && n.cfg.GossipOptional {
		n.log.Warn("no peer can join this node", "gossip", n.cfg.Gossip, "err", err)
		return nil
	}
	return err
}

// newID returns a job's ID: derived from the Idempotency-Key and the owner, or else random.
func (n *Node) newID(ctx context.Context, key string) (jobs.ID, error) {
	if key != "" {
		return jobs.KeyID(n.cfg.Cluster, rights.OwnerOf(ctx), key), nil
	}
	return jobs.NewID(n.now(), rand.Reader)
}

// ownURL returns the URL at which processes of this machine reach the API.
func (n *Node) ownURL(advertise string) string {
	at := n.Addr()
	if host, _, err := net.SplitHostPort(advertise); err == nil && host != "" {
		at = advertise // the certificate covers this address
	} else if host, port, err := net.SplitHostPort(at); err == nil {
		if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
			at = net.JoinHostPort("127.0.0.1", port)
		}
	}
	if n.keys != nil {
		return "https://" + at
	}
	return "http://" + at
}

// Addr returns the address the API listens on.
func (n *Node) Addr() string { return n.listener.Addr().String() }

// Handler returns the API. It serves while Run runs.
func (n *Node) Handler() http.Handler { return n.api }

// GossipAddr returns the address that the peer joins, "" if there is none.
func (n *Node) GossipAddr() string { return n.pair.GossipAddr() }

// apiTasks implements server.Tasks.
type apiTasks struct {
	*programjobs.Dispatcher
	*programjobs.Blobs
}

// apiRegistry implements server.Registry and server.Limiter.
type apiRegistry struct {
	*programjobs.Catalog
	*programjobs.Registrar
}

// fleetTasks implements fleet.Tasks.
type fleetTasks struct {
	*programjobs.Catalog
	*programjobs.Workers
}

// quarantine implements server.Quarantine for the workers of both hash jobs and program jobs.
type quarantine struct {
	*hashjobs.Queue
	workers *programjobs.Workers
}

func (q quarantine) OrderQuarantine(ctx context.Context, do, worker, by, reason string) error {
	return q.workers.OrderQuarantine(ctx, do, worker, by, reason)
}
