package run

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"workmanager/jobs/command"
	"workmanager/node/agent"
)

// Slot executes one program at a time.
type Slot interface {
	// Execute runs an attempt to its end. Its results are those of agent.Executor.Execute.
	Execute(ctx context.Context, a Attempt) (*agent.Result, error)
}

// Attempt is one execution of a job's command.
type Attempt struct {
	Args []string
	// Stdin is the file StdinFile if that is set, and otherwise StdinText.
	StdinFile, StdinText string
	// Stderr receives all of the program's stderr.
	Stderr    io.Writer
	MaxOutput int64
	// Spill, unless nil, returns the file for an output that is too large for memory.
	Spill func() (*os.File, error)
}

// localSlot executes programs on this machine.
type localSlot struct{ *plan }

func (s *localSlot) Execute(ctx context.Context, a Attempt) (*agent.Result, error) {
	stdin, err := openStdin(a)
	if err != nil {
		return nil, explainOpenFiles(fmt.Errorf("read the input: %w", err))
	}
	if a.StdinFile != "" || a.StdinText != "" {
		defer stdin.Close()
	}
	var before os.FileInfo
	if a.StdinFile != "" {
		if before, err = stdin.Stat(); err != nil {
			return nil, fmt.Errorf("read the input: %w", err)
		}
	}
	result, err := s.Executor.Execute(ctx, agent.Spec{
		Command: command.Command{Path: s.path, Args: a.Args, Env: s.environ, Stdin: stdin, WaitChildren: s.WaitChildren, Spill: a.Spill, CopyStderr: a.Stderr},
		Timeout: s.Timeout, MaxOutput: a.MaxOutput, TempDir: s.State,
	})
	if err == nil && before != nil && before.Mode().IsRegular() {
		if after, err := stdin.Stat(); err != nil || after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime()) {
			result.Close()
			return result, errors.New("the file changed while the program read it")
		}
	}
	return result, explainOpenFiles(err)
}

func explainOpenFiles(err error) error {
	if errors.Is(err, syscall.EMFILE) {
		return fmt.Errorf("%w; lower --jobs, or raise 'ulimit -n'", err)
	}
	return err
}

// devNull is the stdin of all programs that have no input. It stays open.
var devNull = sync.OnceValues(func() (*os.File, error) { return os.Open(os.DevNull) })

// minPipeBuffer is the number of bytes that every pipe accepts without a reader.
const minPipeBuffer = 512

// openStdin returns the stdin of an attempt. Closing a pipe ends its writer.
func openStdin(a Attempt) (*os.File, error) {
	switch {
	case a.StdinFile != "":
		return os.Open(a.StdinFile)
	case a.StdinText == "":
		return devNull()
	}
	r, w, err := command.Pipe()
	if err != nil {
		return nil, err
	}
	fill := func() {
		_, _ = w.WriteString(a.StdinText) // a program need not read its input
		_ = w.Close()
	}
	if len(a.StdinText) <= minPipeBuffer {
		fill()
	} else {
		go fill()
	}
	return r, nil
}
