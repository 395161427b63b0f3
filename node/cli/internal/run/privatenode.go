package run

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/own/private"
	"workmanager/web/api"
	"workmanager/web/client"
)

// PrivateNode is a command's access to the node of --node @own, which is opened on first use.
type PrivateNode struct {
	ui         *term.Terminal
	node       *private.Node // nil until a command uses it
	jobControl jobControl
}

// NewPrivateNode returns a PrivateNode that prints its notices on ui. The caller must close it.
func NewPrivateNode(ui *term.Terminal) *PrivateNode { return &PrivateNode{ui: ui} }

// Close closes the node if it was used.
func (p *PrivateNode) Close() {
	p.jobControl.close()
	if p.node != nil {
		p.node.Close()
	}
}

// Exists reports whether this user has a private node.
func (*PrivateNode) Exists() bool {
	dir, err := private.StateDir()
	return err == nil && private.Exists(dir)
}

// Client returns a client for the node.
func (p *PrivateNode) Client(c *cli.Context) *client.Client {
	dir, _ := private.StateDir() // Exists or the check of --node has ruled out an error
	return p.open(c, dir).Client()
}

// open returns this process's handle to the private node in dir.
func (p *PrivateNode) open(c *cli.Context, dir string) *private.Node {
	if p.node != nil {
		return p.node
	}
	p.node = private.New(private.Config{
		Dir: dir, MaxOutput: exec.MaxOutput,
		Log:    slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
		Notice: func(text string) { p.ui.Say("%s", display.Printable(text)) },
		// Lost is called if another machine has taken over the directory (on NFS). Exit at once, because an orderly
		// shutdown would damage the files.
		Lost: func(err error) {
			lost := &term.Failure{Exit: term.ExitFailed, Code: "failed", Err: err, Hint: "repeat the command to resume, or " + private.Hint}
			os.Exit(p.ui.Report(c.Context, lost, term.WantsJSON(os.Args)))
		},
	})
	p.jobControl.start(c.Context, func() (resume func(context.Context)) {
		p.node.Suspend()
		return func(ctx context.Context) { _ = p.node.Resume(ctx) } // the next request reports the error
	})
	return p.node
}

// start waits until the private node in dir is ready and returns a client for it.
func (p *PrivateNode) start(c *cli.Context, dir string) (*client.Client, error) {
	privateNode := p.open(c, dir)
	if err := privateNode.Start(c.Context); err != nil {
		return nil, &client.Trouble{Err: err, Next: private.Hint}
	}
	return privateNode.Client(), nil
}

// PrivateHintTimeout bounds how long HasOtherRuns waits for the private node. It is shorter than the delay after
// which that node tells the user that the command is waiting. It is a variable so that a test can raise it.
var PrivateHintTimeout = 900 * time.Millisecond

// HasOtherRuns reports whether the private node has a run, or is too busy to respond. It reports
// false if the command has already used that node.
func (p *PrivateNode) HasOtherRuns(c *cli.Context) bool {
	if p.node != nil {
		return false
	}
	dir, err := private.StateDir()
	if err != nil || !private.Exists(dir) {
		return false
	}
	if private.HasLocalRuns(dir) { // avoids starting the node and importing the journals
		return true
	}
	privateNode := p.open(c, dir)
	ctx, cancel := context.WithTimeout(c.Context, PrivateHintTimeout)
	defer cancel()
	if err := privateNode.Start(ctx); err != nil {
		return errors.Is(err, context.DeadlineExceeded)
	}
	cl := privateNode.Client()
	defer cl.Close()
	ctx, cancel = context.WithTimeout(c.Context, PrivateHintTimeout)
	defer cancel()
	list, err := cl.Runs(ctx, api.JobFilter{}, 1)
	return err != nil || len(list.Runs) > 0
}

// ResolveRunID returns the unique name of the run that "runs" lists with this ID. It returns any other
// text unchanged.
func (*PrivateNode) ResolveRunID(text string) string {
	dir, err := private.StateDir()
	if err != nil || len(text) != shortRunIDLength || strings.Trim(text, "0123456789abcdef") != "" {
		return text
	}
	for _, list := range []func(string) ([]journal.Info, error){journal.List, journal.ListHistory} {
		infos, _ := list(dir) // an unreadable directory is reported by the command "runs"
		for _, info := range infos {
			if strings.HasPrefix(info.ID, text) && info.Invocation.Tag != "" {
				return info.Invocation.Tag
			}
		}
	}
	return text
}
