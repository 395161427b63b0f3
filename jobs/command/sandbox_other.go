//go:build !linux

package command

import (
	"context"
	"fmt"
	"time"
)

func runSandboxed(context.Context, Command, *streams, time.Duration) (Exit, error) {
	return Exit{}, fmt.Errorf("%w: Linux is required", ErrSandbox)
}

// sandboxInit does nothing: sandboxes need Linux.
func sandboxInit() {}
