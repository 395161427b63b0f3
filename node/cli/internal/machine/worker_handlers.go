package machine

import (
	"runtime"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/worker"
)

// workerHandlers returns the handler processes that the flags and arguments describe, or nil without --handlers.
func workerHandlers(c *cli.Context) (*worker.Handlers, error) {
	if !c.Bool("handlers") {
		for _, name := range []string{"jobs", "per-process", "max-rss"} {
			if c.IsSet(name) {
				return nil, term.Usagef("--%s needs --handlers; other workers are sized with --cores", name)
			}
		}
		return nil, term.NoArgs(c)
	}
	for _, name := range []string{"kind", "programs", "registered", "ec2", "allow-args", "snooze-exit"} {
		if c.IsSet(name) {
			return nil, term.Usagef("--handlers cannot be used with --%s: the handlers name their kinds, and decide what a job does", name)
		}
	}
	if err := term.CheckHandlerLimits(c, "jobs"); err != nil {
		return nil, err
	}
	h := &worker.Handlers{Command: c.Args().Slice(), PerProcess: c.Int("per-process"), MaxRSS: c.Generic("max-rss").(*term.Size).Bytes}
	switch {
	case len(h.Command) == 0:
		return nil, term.Usagef("--handlers needs a command; example: workmanager worker --handlers -j 4 -- python3 worker.py")
	case h.MaxRSS > 0 && runtime.GOOS != "linux":
		return nil, term.Usagef("--max-rss needs Linux")
	case term.IsPrivateNodeSelected(c):
		return nil, term.Usagef("--handlers needs a node that the handlers' clients can reach: give --node URL")
	case strings.HasPrefix(c.Generic("token").(*term.Secret).Text, "wm_worker_"):
		return nil, term.Usagef("--handlers needs a client token, which the handlers get too; a worker token cannot lease their jobs")
	}
	return h, nil
}
