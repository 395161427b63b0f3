//go:build !linux

package command

import (
	"errors"
	"os"
)

func unnamed(dir string) (*os.File, error) { return unnamedByHand(dir) }

func widen(*os.File) {}

// Link makes the output a file of that name. It fails where that cannot be done.
func (o *Output) Link(name string) error {
	if o.file == nil {
		return os.WriteFile(name, o.Bytes, 0o600)
	}
	return errors.ErrUnsupported
}

// Pipe is os.Pipe.
func Pipe(bool) (read, write *os.File, err error) { return os.Pipe() }
