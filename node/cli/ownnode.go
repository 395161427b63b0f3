package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"workmanager/node"
	"workmanager/web/client"

	"github.com/urfave/cli/v2"
)

// stateDir returns where this user's own node and unfinished runs are kept.
func stateDir() (string, error) {
	dir := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(dir) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("find a folder for what runs have done: %w; set HOME or XDG_STATE_HOME", err)
		}
		dir = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(dir, "workmanager"), nil
}

// ownData is the data folder of the user's own node, in that of the state.
const ownData = "node"

// ownInbox is the folder through which runs hand it large outputs without a copy.
const ownInbox = "outputs"

// ownNode is the node of this user that runs share: the first of them has it in its
// process, and when that ends another takes over. It listens at a socket that only this
// user can open.
type ownNode struct {
	dir, socket string

	mu     sync.Mutex // guards the rest
	stop   context.CancelFunc
	ended  chan struct{}
	result error
}

func newOwnNode(dir string) *ownNode { return &ownNode{dir: dir, socket: filepath.Join(dir, "socket")} }

// client returns a client of the node, wherever it is.
func (o *ownNode) client() *client.Client {
	t := &http.Transport{
		DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return o.dial(ctx) },
		MaxIdleConnsPerHost: 64, DisableCompression: true,
		ExpectContinueTimeout: time.Second, // so a refusal comes before the data, and is read
	}
	return &client.Client{URLs: []string{"http://localhost"}, HTTP: &http.Client{Transport: t}}
}

// start finds out whether there is a node, or can be one.
func (o *ownNode) start(ctx context.Context) error {
	if most := len(syscall.RawSockaddrUnix{}.Path) - 1; len(o.socket) > most {
		return fmt.Errorf("the socket %s has a name of %d bytes, and %d are the most: set XDG_STATE_HOME to a folder with a shorter name", o.socket, len(o.socket), most)
	}
	c, err := o.dial(ctx)
	if err != nil {
		return fmt.Errorf("start a node of your own in %s: %w", o.dir, err)
	}
	_ = c.Close() // nothing was sent
	return nil
}

// takeOverPoll is how often a process looks whether the node of another one is gone.
const takeOverPoll = 10 * time.Millisecond

// dial connects to the node, and starts it here if no other process has it.
func (o *ownNode) dial(ctx context.Context) (net.Conn, error) {
	for {
		c, err := (&net.Dialer{}).DialContext(ctx, "unix", o.socket)
		if err == nil {
			return c, nil
		}
		if err := o.serve(); err != nil && !errors.Is(err, node.ErrInUse) {
			return nil, err
		} else if err != nil { // it starts, or stops, elsewhere
			select {
			case <-time.After(takeOverPoll):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
}

// serve starts the node in this process, unless it runs here.
func (o *ownNode) serve() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop != nil {
		select {
		case <-o.ended:
			return fmt.Errorf("your own node has ended: %w", errors.Join(o.result, errors.New("see its disk")))
		default:
			return nil
		}
	}
	cfg := node.Default()
	cfg.Name, cfg.DataDir, cfg.Listen = "own", filepath.Join(o.dir, ownData), "unix:"+o.socket
	cfg.Inbox = filepath.Join(o.dir, ownInbox)
	if err := os.MkdirAll(cfg.Inbox, 0o700); err != nil {
		return fmt.Errorf("make a folder for outputs: %w", err)
	}
	cfg.Workers, cfg.CacheEntries, cfg.AuditRate = 0, 0, 0
	cfg.Limits.InputBytes = maxOutput
	n, err := node.New(cfg, node.Parts{Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))})
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	o.stop, o.ended = stop, make(chan struct{})
	go func() {
		defer close(o.ended)
		o.result = n.Run(ctx)
	}()
	return nil
}

// close ends the node if it is here. Other runs go on with one of their own.
func (o *ownNode) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop != nil {
		o.stop()
		<-o.ended
	}
}

// dialDefault is how long the node at the default address may take to accept.
const dialDefault = time.Second

// ownAddress, as --node, is the user's own node, whatever listens at the default address.
const ownAddress = "@own"

// anyClient returns a client for commands that look at jobs, and what ends it. Without
// --node, and if nobody listens at the default address, it is one of the user's own node,
// which has the jobs of runs.
func (p *program) anyClient(c *cli.Context) (*client.Client, func()) {
	dir, err := stateDir()
	named := slices.Equal(c.StringSlice("node"), []string{ownAddress})
	if named && err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil || !named && (c.IsSet("node") || !onlyOwnNode(dir)) {
		cl := p.client(c)
		return cl, cl.Close
	}
	own := newOwnNode(dir)
	cl := own.client()
	return cl, func() {
		cl.Close()
		own.close()
	}
}

// onlyOwnNode reports whether there was a run, and nobody listens at the default address.
func onlyOwnNode(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, ownData)); err != nil {
		return false
	}
	conn, err := net.DialTimeout("tcp", strings.TrimPrefix(defaultNode, "http://"), dialDefault)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
