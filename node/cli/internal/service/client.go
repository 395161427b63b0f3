package service

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/hash/hashworker"
	"workmanager/node"
	"workmanager/node/cli/internal/term"
	"workmanager/web/client"
)

// PrivateNode is the node of --node @own, which lists the user's local runs. The runner implements it.
type PrivateNode interface {
	term.PrivateNode
	Exists() bool
	// HasOtherRuns reports whether the node may have runs, and the command has not used it.
	HasOtherRuns(*cli.Context) bool
	// ResolveRunID returns the name of the local run with this ID, or else text.
	ResolveRunID(text string) string
}

// clientAction returns the action of a command that takes --node.
func clientAction(ui *term.Terminal, private PrivateNode, f func(*cli.Context, *term.Terminal, PrivateNode) error) cli.ActionFunc {
	return func(c *cli.Context) error { return f(c, ui, private) }
}

// printClientTokenHint explains an empty result if cl has a client's token. items is "jobs" or "schedules".
func printClientTokenHint(c *cli.Context, ui *term.Terminal, cl *client.Client, items string) {
	if isTableFormat(c) && strings.HasPrefix(cl.Token, "wm_client_") {
		ui.Say("hint: this token sees only its own client's %s; an operator's token sees all", items)
	}
}

func isTableFormat(c *cli.Context) bool {
	format := term.Format(c)
	return format == term.FormatTable || format == formatWide
}

const nodeProbeTimeout = time.Second

// clientOrPrivate returns a client and a function that closes it. If --node is not set and no node
// listens at the default address, the client connects to the private node.
func clientOrPrivate(c *cli.Context, private PrivateNode) (*client.Client, func()) {
	cl := term.SelectedClient(c, private)
	probing, cancel := context.WithTimeout(c.Context, nodeProbeTimeout)
	defer cancel()
	if !c.IsSet("node") && private.Exists() && isNodeAbsent(probing, term.DefaultNode) {
		cl = private.Client(c)
	}
	return cl, cl.Close
}

// isNodeAbsent reports whether nothing listens at url, or only the AirPlay receiver of macOS, whose port is 5000 too.
func isNodeAbsent(ctx context.Context, url string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/healthz", nil)
	if err != nil {
		return false
	}

	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusForbidden && strings.HasPrefix(resp.Header.Get("Server"), "AirTunes")
}

// startPrivateWorker computes hash jobs until stop is called, if --node selects the private node.
// That node has no worker, so waiting for a hash job would otherwise never end.
func startPrivateWorker(c *cli.Context, ui *term.Terminal, private PrivateNode) (stop func()) {
	if !term.IsPrivateNodeSelected(c) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(c.Context)
	cl := term.SelectedClient(c, private)
	cfg := hashworker.Config{
		Name: "own-" + strconv.Itoa(os.Getpid()), Instance: strconv.FormatInt(time.Now().UnixNano(), 16), Version: node.Version(), Cores: hashworker.CPUs(),
		HeartbeatInterval: term.WorkerHeartbeat, Nice: true, Log: slog.New(slog.DiscardHandler),
	}
	var computing sync.WaitGroup
	computing.Go(func() {
		defer cl.Close()
		if err := hashworker.Run(ctx, cfg, cl); err != nil && ctx.Err() == nil {
			ui.Say("cannot compute hash jobs: %v", err)
		}
	})
	return func() {
		cancel()
		computing.Wait()
	}
}
