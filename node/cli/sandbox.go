package cli

import (
	"context"
	"log/slog"

	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/node/agent"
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
