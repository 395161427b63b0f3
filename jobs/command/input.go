package command

import (
	"errors"
	"os"
)

// InputFile returns an unnamed regular file with the given data, for Command.Stdin. The file is in
// memory where possible, and otherwise in dir.
func InputFile(dir string, data []byte) (*os.File, error) {
	f, err := createInMemory(dir)
	if err != nil {
		return nil, err
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
