package machine

import (
	"context"
	"log/slog"

	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/node/worker"
)

// checkFleetSandbox returns why the workers that a node starts on its own machine (--fleet process) have
// no sandbox, or "". The workers inherit the node's restrictions, so a sandbox that
// works for the node works for them too.
func checkFleetSandbox(ctx context.Context, cfg node.Config, log *slog.Logger) string {
	if cfg.Fleet.Kind != "process" || !cfg.Keys.Given() { // without --keys (authentication) the workers run only hash jobs
		return ""
	}
	err := command.CheckSandbox(ctx)
	if err == nil || ctx.Err() != nil {
		return ""
	}
	cause := worker.UnconfinedCause()
	log.Warn("the fleet has no sandbox, and will fail the jobs of registered programs", "err", err, "hint", command.SandboxHint(cause))
	return cause
}
