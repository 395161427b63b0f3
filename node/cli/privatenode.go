package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/worker"
	"workmanager/node"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/run/own/private"
	"workmanager/web/client"
)

// privateAddress is the value of --node that selects the private node: a single node without tokens that
// lists one user's local runs. The node lives inside whichever workmanager process needs the node first.
const privateAddress = "@own"

const defaultNodeDialTimeout = time.Second

func isPrivateNodeSelected(c *cli.Context) bool {
	return slices.Equal(c.StringSlice("node"), []string{privateAddress})
}

// checkNodeFlag rejects a --node that begins with @ unless the command can use the private node.
func checkNodeFlag(c *cli.Context) error {
	nodes := c.StringSlice("node")
	switch {
	case !isClientCommand(c.Command) || !slices.ContainsFunc(nodes, func(s string) bool { return strings.HasPrefix(s, "@") }):
		return nil
	case !isPrivateNodeSelected(c):
		return usagef("invalid --node %s: give either %s alone, for the private node, or URLs", strings.Join(nodes, ","), privateAddress)
	case c.Command.Name == "worker" && (c.Bool("programs") || c.Bool("registered") || c.Bool("ec2")):
		return usagef("--programs, --registered and --ec2 need a node with tokens, and the private node has none: give --node URL")
	case strings.HasSuffix(c.Command.HelpName, " program add") || strings.HasSuffix(c.Command.HelpName, " program rm"):
		return usagef("registered programs need a node with tokens, and the private node has none: give --node URL")
	}
	_, err := private.StateDir()
	return err
}

// privateNode returns this process's handle to the private node in dir. Main closes the handle.
func (p *program) privateNode(c *cli.Context, dir string) *private.Node {
	if p.private != nil {
		return p.private
	}
	p.private = private.New(private.Config{
		Dir: dir, MaxOutput: exec.MaxOutput,
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
		Notice: func(text string) {
			if screen := p.screen.Load(); screen != nil {
				screen.Notice(text)
			} else if c.Command.Name != runName || format(c) == formatTable && !c.Bool("quiet") {
				p.say("%s", display.Printable(text))
			}
		},
		// Another machine took over the directory (on NFS); an orderly shutdown would damage the files.
		Lost: func(err error) {
			lost := &failure{exit: exitFailed, code: "failed", err: err, hint: "repeat the command to resume, or " + private.Hint}
			os.Exit(p.report(c.Context, lost, wantsJSON(os.Args)))
		},
	})
	p.jobControl.add(c.Context, func() (resume func(context.Context)) {
		p.private.Suspend()
		return func(ctx context.Context) { _ = p.private.Resume(ctx) } // the next request reports the error
	})
	return p.private
}

// startPrivateNode waits until the private node in dir is ready and returns a client for it.
func (p *program) startPrivateNode(c *cli.Context, dir string) (*client.Client, error) {
	own := p.privateNode(c, dir)
	if err := own.Start(c.Context); err != nil {
		return nil, &client.Trouble{Err: err, Next: private.Hint}
	}
	return own.Client(), nil
}

// clientOrPrivate returns a client and a function that closes it. If --node is not set and nothing
// listens at the default address, the client connects to the private node.
func (p *program) clientOrPrivate(c *cli.Context) (*client.Client, func()) {
	cl := p.client(c)
	if dir, err := private.StateDir(); err == nil && !c.IsSet("node") && private.Exists(dir) && isDefaultNodeAbsent() {
		cl = p.privateNode(c, dir).Client()
	}
	return cl, cl.Close
}

func isDefaultNodeAbsent() bool {
	conn, err := net.DialTimeout("tcp", strings.TrimPrefix(defaultNode, "http://"), defaultNodeDialTimeout)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// startPrivateWorker computes hash jobs until stop is called, if --node selects the private node.
// That node has no worker, so waiting for a hash job would otherwise never end.
func (p *program) startPrivateWorker(c *cli.Context) (stop func()) {
	if !isPrivateNodeSelected(c) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(c.Context)
	cl := p.client(c)
	cfg := worker.Config{
		Name: "own-" + strconv.Itoa(os.Getpid()), Instance: strconv.FormatInt(time.Now().UnixNano(), 16), Version: node.Version(), Cores: worker.CPUs(),
		HeartbeatInterval: workerHeartbeat, Nice: true, Log: slog.New(slog.DiscardHandler),
	}
	var computing sync.WaitGroup
	computing.Go(func() {
		defer cl.Close()
		if err := worker.Run(ctx, cfg, cl); err != nil && ctx.Err() == nil {
			p.say("cannot compute hash jobs: %v", err)
		}
	})
	return func() {
		cancel()
		computing.Wait()
	}
}
