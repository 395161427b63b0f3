package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/service/status"
	"workmanager/node/tools/doctor"
)

func checkFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "check", Usage: "print a one-line health summary; exit 0 ok, 1 warning, 2 critical, 3 unknown", Category: groupCheck, DisableDefaultText: true},
		&cli.BoolFlag{Name: "live", Usage: "check only /healthz, as a container's health check does; needs no token or CA; exit 0 or 1", Category: groupCheck, DisableDefaultText: true},
		&cli.DurationFlag{Name: "max-oldest", Usage: "warn if a job has been queued, or a kind has had no worker, for `DURATION`; 0 disables the check", Value: time.Hour, Category: groupCheck},
		&cli.DurationFlag{Name: "max-lag", Usage: "warn if a change is still unreplicated after `DURATION`", Value: 5 * time.Second, Category: groupCheck},
		&cli.IntFlag{Name: "min-nodes", Usage: "report critical if fewer than `N` nodes (1 or 2) are up", Value: 1, Category: groupCheck},
	}
}

const groupCheck = "MONITORING"

func statusCheck(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	nodes := c.Int("min-nodes")
	if nodes < 1 || nodes > 2 {
		return term.Usagef("--min-nodes must be 1 or 2: %d given", nodes)
	}

	clients := splitClient(c, term.SelectedClient(c, private))
	defer clients.close()
	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	answers, err := clients.status(ctx)
	if c.Context.Err() != nil {
		return c.Context.Err()
	}

	var out doctor.Health
	switch {
	case err == nil:
		limits := status.Thresholds{MaxQueueAge: c.Duration("max-oldest"), MaxLag: c.Duration("max-lag")}
		check := doctor.HealthCheck{Thresholds: limits, MinNodes: nodes, NamesNodes: len(clients) > 1}
		out = doctor.CheckHealth(answers.statuses, check)
		out.AddFailures(answers.failures)
	case slices.ContainsFunc(answers.failures, doctor.IsCertificateExpired):
		out.AddFailures(answers.failures)
	default:
		out = doctor.UnknownHealth(err)
	}

	if f := term.FormatOrTable(c); f != term.FormatTable {
		if err := term.PrintJSON(ui.Stdout, f, out); err != nil {
			return err
		}
	} else {
		fmt.Fprintf(ui.Stdout, "%s: %s\n", out.State, out.Summary)
	}
	if out.Code == doctor.HealthOK {
		return nil
	}
	return &term.Failure{Exit: out.Code, Code: "check", IsPrinted: true, Err: errors.New(out.Summary)}
}

// checkTimeout is shorter than the usual timeout of monitoring systems.
const checkTimeout = 8 * time.Second
