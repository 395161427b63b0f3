package cli

import (
	"context"
	"fmt"
	"log/slog"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/node/agent"
	"workmanager/web/api"
)

// checkFleetSandbox returns why the workers of a process fleet would have no sandbox, or "".
// They inherit the node's restrictions, so the node can check before the first one starts.
func checkFleetSandbox(ctx context.Context, cfg node.Config, log *slog.Logger) string {
	if cfg.Fleet.Kind != "process" || !cfg.Keys.Given() { // without keys the fleet runs no programs
		return ""
	}
	err := command.CheckSandbox(ctx)
	if err == nil || ctx.Err() != nil {
		return ""
	}
	cause := agent.UnconfinedCause()
	log.Warn("the fleet will run registered programs without a sandbox, as this node's user", "err", err, "hint", agent.SandboxHint(cause))
	return cause
}

// describeUnconfined returns a sentence about workers without a sandbox.
func describeUnconfined(u api.Unconfined) string {
	where := jobs.Plural(u.Workers, "worker")
	if u.Fleet {
		where = "the workers of --fleet process"
	}
	text := "registered programs run without a sandbox on " + where
	if u.Cause != api.CauseOther {
		text += fmt.Sprintf(": sysctl %s forbids user namespaces", u.Cause)
	}
	return text
}
