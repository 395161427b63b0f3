package cli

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
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/durable"
	"workmanager/web/api"
	"workmanager/web/client"
)

// printKinds prints jobs of which some are of users' own kinds.
func (p *program) printKinds(list []jobs.View) error {
	rows := make([][]any, len(list))
	for i, v := range list {
		name := ""
		if v.Task != nil {
			name = printable(v.Task.Name)
		}
		rows[i] = []any{v.ID, name, cmp.Or(v.Kind, jobs.ChainKind), v.State(), what(v), v.CreatedAt.Local().Format(time.DateTime)}
	}
	return p.printTable([]string{"ID", "NAME", "KIND", "STATE", "DETAIL", "CREATED"}, rows)
}

// what says in a few words how a job is.
func what(v jobs.View) string {
	t := v.Task
	switch {
	case t == nil || v.Purged:
		return strings.TrimSpace(share(v.Done, v.Iterations) + " " + printable(note(v)))
	case v.Rank == jobs.Completed && t.Expired && !t.Delivered:
		return "output expired"
	case v.Rank == jobs.Completed:
		return humanize.IBytes(uint64(max(t.Output.Size, 0)))
	case v.Leased && t.Done > 0:
		return fmt.Sprintf("%.0f%%, on %s", 100*t.Done, v.Worker)
	case v.Leased:
		return "on " + v.Worker
	case v.Rank == jobs.Open && len(t.Tries) > 0:
		return "retrying after " + printable(t.Tries[len(t.Tries)-1].Error)
	}
	return printable(v.Err)
}

// blobCommand returns a command that prints the data that download fetches for a job.
func (p *program) blobCommand(name, usage string, download func(*client.Client, context.Context, jobs.ID, io.Writer) error) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, ArgsUsage: "ID|NAME",
		Flags: []cli.Flag{
			nodeFlag(), outputFlag(formatTable, formatJSON, formatJSONL),
			&cli.StringFlag{Name: "out", Usage: "write to `FILE` atomically", DefaultText: "stdout"},
		},
		BashComplete: p.completeIDs,
		Action: func(c *cli.Context) error {
			cl, done := p.anyClient(c)
			defer done()
			id, err := p.oneJob(c, cl)
			if err != nil {
				return err
			}
			fetch := func(w io.Writer) error { return download(cl, c.Context, id, w) }
			write := fetch
			if format(c) != formatTable {
				write = func(w io.Writer) error { return writeData(w, id, fetch) }
			}
			if c.String("out") == "" {
				return write(p.stdout)
			}
			return writeWhole(c.String("out"), write)
		},
	}
}

// writeData writes a content as JSON, as an enqueue takes it.
func writeData(w io.Writer, id jobs.ID, write func(io.Writer) error) error {
	begun := false
	begin := func() error {
		if begun {
			return nil
		}
		begun = true
		_, err := fmt.Fprintf(w, `{"id":%q,"data":"`, id)
		return err
	}
	coded := base64.NewEncoder(base64.StdEncoding, writerFunc(func(b []byte) (int, error) {
		if err := begin(); err != nil {
			return 0, err
		}
		return w.Write(b)
	}))
	if err := write(coded); err != nil {
		return err
	}
	if err := errors.Join(coded.Close(), begin()); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, `"}`)
	return err
}

type writerFunc func([]byte) (int, error)

// Write calls f.
func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func (p *program) contentCommands() []*cli.Command {
	return []*cli.Command{
		p.blobCommand("output", "print the output of a program job", (*client.Client).Output),
		p.blobCommand("input", "print the input of a program job, if it is still stored", (*client.Client).Input),
		p.blobCommand("stderr", "print the last 64 KiB of a job's stderr", (*client.Client).Stderr),
	}
}

// writeWhole writes a file that has its name only when it is whole. Anything that is no
// file, such as a pipe, is written as it is.
func writeWhole(name string, write func(io.Writer) error) error {
	mode := os.FileMode(0o666) // less what umask takes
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

// kindRows are the rows of the table of kinds in a status.
func kindRows(kinds []api.KindStatus) [][]any {
	rows := make([][]any, len(kinds))
	for i, k := range kinds {
		run := "-"
		if k.RunSeconds > 0 {
			run = roughly(inSeconds(k.RunSeconds))
		}
		rows[i] = []any{k.Kind, k.Queued, k.Leased, k.Workers, k.Completed, k.Failed, run}
	}
	return rows
}
