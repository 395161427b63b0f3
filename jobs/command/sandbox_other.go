//go:build !linux

package command

import (
	"context"
	"fmt"
)

func runSandboxed(context.Context, Command) (Exit, error) {
	return Exit{}, fmt.Errorf("%w: it needs Linux", ErrSandbox)
}
