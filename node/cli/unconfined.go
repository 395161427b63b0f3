package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node"
	"workmanager/web/api"
)

// unconfinedCause returns the api.Unconfined cause for this machine, whose sandbox check has failed.
func unconfinedCause() string { return cmp.Or(command.BlockingSysctl(), api.CauseOther) }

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
	cause := unconfinedCause()
	log.Warn("the fleet will run registered programs without a sandbox, as this node's user", "err", err, "hint", sandboxHint(cause))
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

// sandboxHint returns the fix for a sandbox that fails for the given cause.
func sandboxHint(cause string) string {
	switch cause {
	case command.SysctlAppArmor:
		return "load the package's AppArmor profile, or run 'sysctl " + cause + "=0'"
	case command.SysctlClone:
		return "run 'sysctl " + cause + "=1'"
	case command.SysctlMaxNamespaces:
		return "run 'sysctl " + cause + "=15000'"
	}
	return "the sandbox needs Linux 5.14 or later and permission to create user namespaces and mount /proc: check the container or systemd unit, and the sysctls " +
		command.SysctlAppArmor + ", " + command.SysctlClone + " and " + command.SysctlMaxNamespaces
}
