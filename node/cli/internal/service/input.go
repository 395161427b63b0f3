package service

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"workmanager/node/cli/internal/term"
	"workmanager/web/client"
)

// jobInput is the data of one job: a file or stdin.
type jobInput struct {
	name string
	data client.Data
}

// maxStdinMemoryBytes is the largest stdin that is held in memory. A larger one is copied to a temporary file.
const maxStdinMemoryBytes = 8 << 20

// openInputs opens each named file, to detect a wrong name before any upload, and buffers stdin
// for "-". cleanup releases the buffer.
func openInputs(ui *term.Terminal, names []string) (in []jobInput, cleanup func(), err error) {
	cleanup = func() {}
	defer func() {
		if err != nil {
			cleanup()
			cleanup = func() {}
		}
	}()

	stdin := false
	for _, name := range names {
		if name == "-" {
			if stdin {
				return nil, cleanup, term.Usagef("- is given twice, but stdin can be read only once")
			}
			stdin = true
			data, free, err := spool(ui.Stdin)
			if err != nil {
				return nil, cleanup, err
			}
			cleanup = free
			in = append(in, jobInput{name: "-", data: data})
			continue
		}

		data := client.File(name)
		body, _, err := data()
		if err != nil {
			return nil, cleanup, err
		}
		body.Close()
		in = append(in, jobInput{name: name, data: data})
	}

	return in, cleanup, nil
}

// spool buffers all of r, so that the data can be read repeatedly. Data larger than maxStdinMemoryBytes
// goes to a temporary file. The data is often key material, so the file has mode 0600 and is unlinked at
// once where the system allows.
func spool(r io.Reader) (client.Data, func(), error) {
	head, err := io.ReadAll(io.LimitReader(r, maxStdinMemoryBytes+1))
	if err != nil {
		return nil, nil, fmt.Errorf("read stdin: %w", err)
	}
	if len(head) <= maxStdinMemoryBytes {
		return client.Bytes(head), func() {}, nil
	}

	f, err := os.CreateTemp("", "workmanager-stdin-*")
	if err != nil {
		return nil, nil, fmt.Errorf("buffer stdin in a temporary file: %w", err)
	}
	unlinked := os.Remove(f.Name()) == nil
	free := func() {
		f.Close()
		if !unlinked {
			_ = os.Remove(f.Name()) // best effort; the command is exiting
		}
	}

	n, err := io.Copy(f, io.MultiReader(bytes.NewReader(head), r))
	if err != nil {
		free()
		return nil, nil, fmt.Errorf("buffer stdin in a temporary file: %w", err)
	}

	return func() (io.ReadCloser, int64, error) {
		return io.NopCloser(io.NewSectionReader(f, 0, n)), n, nil
	}, free, nil
}
