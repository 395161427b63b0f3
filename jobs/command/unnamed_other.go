//go:build !linux

package command

import (
	"errors"
	"os"
)

func unnamed(dir string) (*os.File, error) { return unnamedByHand(dir) }

func widen(int) {}

// Link makes the output a file of that name. It fails where that cannot be done.
func (o *Output) Link(name string) error {
	if o.file == nil {
		return os.WriteFile(name, o.Bytes, 0o600)
	}
	return errors.ErrUnsupported
}
