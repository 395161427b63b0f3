package service

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lib/durable"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/web/client"
)

// blobCommand returns a command that prints a program job's input, output or stderr, using download.
func blobCommand(ui *term.Terminal, private PrivateNode, name, usage string, download func(*client.Client, context.Context, jobs.ID, io.Writer) error) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, ArgsUsage: "ID|NAME",
		Description: "On a terminal, control characters are shown as escapes; a pipe or a file gets the exact bytes.",
		Flags: []cli.Flag{
			term.NodeFlag(), term.OutputFlag(term.FormatTable, term.FormatJSON, term.FormatJSONL),
			&cli.StringFlag{Name: "out", Usage: "write to `FILE` atomically", DefaultText: "stdout"},
		},
		BashComplete: completeIDs(ui, private),
		Action: func(c *cli.Context) error {
			cl, done := clientOrPrivate(c, private)
			defer done()
			id, err := jobArg(c, ui, cl)
			if err != nil {
				return err
			}
			fetch := func(w io.Writer) error { return download(cl, c.Context, id, w) }
			write := fetch
			if term.Format(c) != term.FormatTable {
				write = func(w io.Writer) error { return writeBase64JSON(w, id, fetch) }
			}
			if c.String("out") == "" {
				return printBytes(ui.Stdout, write)
			}
			return writeOutputFile(c.String("out"), write)
		},
	}
}

// printBytes prints the job data that write produces. If stdout is a terminal, control characters are
// shown as escapes; otherwise the bytes are printed unchanged.
func printBytes(stdout io.Writer, write func(io.Writer) error) error {
	if !screen.IsTerminal(stdout) {
		return write(stdout)
	}
	out := logStream{w: stdout, isTerminal: true}
	err := write(writerFunc(func(b []byte) (int, error) { return len(b), out.write(b, false) }))
	return cmp.Or(err, out.write(nil, true))
}

// writeBase64JSON writes {"id":...,"data":BASE64} with the bytes that write produces. If write
// fails before its first byte, nothing is written.
func writeBase64JSON(w io.Writer, id jobs.ID, write func(io.Writer) error) error {
	started := false
	begin := func() error {
		if started {
			return nil
		}
		started = true
		_, err := fmt.Fprintf(w, `{"id":%q,"data":"`, id)
		return err
	}
	encoder := base64.NewEncoder(base64.StdEncoding, writerFunc(func(b []byte) (int, error) {
		if err := begin(); err != nil {
			return 0, err
		}
		return w.Write(b)
	}))
	if err := write(encoder); err != nil {
		return err
	}
	if err := errors.Join(encoder.Close(), begin()); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, `"}`)
	return err
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func blobCommands(ui *term.Terminal, private PrivateNode) []*cli.Command {
	return []*cli.Command{
		blobCommand(ui, private, "output", "print the output of a program job", (*client.Client).Output),
		blobCommand(ui, private, "input", "print the input of a program job, if it is still stored", (*client.Client).Input),
		blobCommand(ui, private, "stderr", "print the last 64 KiB of a job's stderr", (*client.Client).Stderr),
	}
}

// writeOutputFile replaces the file name atomically, keeping its mode and following symbolic links.
// A pipe or device is written directly.
func writeOutputFile(name string, write func(io.Writer) error) error {
	mode := os.FileMode(0o666) // before the umask
	if info, err := os.Stat(name); err == nil {
		if !info.Mode().IsRegular() {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				return fmt.Errorf("write %s: %w", name, err)
			}
			return errors.Join(write(f), f.Close())
		}
		if name, err = filepath.EvalSymlinks(name); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
		mode = info.Mode().Perm()
	}
	part := filepath.Join(filepath.Dir(name), "."+filepath.Base(name)+"."+strings.ToLower(rand.Text()[:8])+".part")
	f, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return durable.Replace(name, f, write)
}
