//go:build !linux

package command

import (
	"context"
	"fmt"
	"time"
)

func runSandboxed(context.Context, Command, *streams, time.Duration) (Exit, error) {
	return Exit{}, fmt.Errorf("%w: it needs Linux", ErrSandbox)
}

// sandboxInit does nothing: sandboxes need Linux.
func sandboxInit() {}
