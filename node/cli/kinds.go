package cli

import (
	"cmp"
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

// chainKind is the kind that tables show for a chain of hashes.
const chainKind = "sha512"

// printKinds prints jobs of which some are of users' own kinds.
func (p *program) printKinds(list []jobs.View) error {
	rows := make([][]any, len(list))
	for i, v := range list {
		name := ""
		if v.Task != nil {
			name = printable(v.Task.Name)
		}
		rows[i] = []any{v.ID, name, cmp.Or(v.Kind, chainKind), v.State(), what(v), v.CreatedAt.Local().Format(time.DateTime)}
	}
	return p.printTable([]string{"ID", "NAME", "KIND", "STATE", "WHAT", "CREATED"}, rows)
}

// what says in a few words how a job is.
func what(v jobs.View) string {
	t := v.Task
	switch {
	case t == nil || v.Purged:
		return strings.TrimSpace(share(v.Done, v.Iterations) + " " + printable(note(v)))
	case v.Rank == jobs.Completed && t.Expired && !t.Delivered:
		return "its output is no longer kept"
	case v.Rank == jobs.Completed:
		return humanize.IBytes(uint64(max(t.Output.Size, 0)))
	case v.Leased && t.Done > 0:
		return fmt.Sprintf("%.0f%%, on %s", 100*t.Done, v.Worker)
	case v.Leased:
		return "on " + v.Worker
	case v.Rank == jobs.Open && len(t.Tries) > 0:
		return "again after " + printable(t.Tries[len(t.Tries)-1].Error)
	}
	return printable(v.Err)
}

// contentCommand prints one of the contents of a job.
func (p *program) contentCommand(name, usage string, of func(*client.Client) func(*cli.Context, jobs.ID, io.Writer) error) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, ArgsUsage: "ID|NAME",
		Flags: []cli.Flag{
			nodeFlag(), outputFlag(formatTable, formatJSON, formatJSONL),
			&cli.StringFlag{Name: "out", Usage: "write to `FILE`, which gets its name once it is whole", DefaultText: "standard output"},
		},
		BashComplete: p.completeIDs,
		Action: func(c *cli.Context) error {
			cl, done := p.anyClient(c)
			defer done()
			id, err := p.oneJob(c, cl)
			if err != nil {
				return err
			}
			write := func(w io.Writer) error { return of(cl)(c, id, w) }
			if format(c) != formatTable {
				write = func(w io.Writer) error { return writeData(w, id, func(w io.Writer) error { return of(cl)(c, id, w) }) }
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

// contentCommands are those of 'job' for the contents of jobs of kinds.
func (p *program) contentCommands() []*cli.Command {
	return []*cli.Command{
		p.contentCommand("output", "print the output of a job of a kind", func(cl *client.Client) func(*cli.Context, jobs.ID, io.Writer) error {
			return func(c *cli.Context, id jobs.ID, w io.Writer) error { return cl.Output(c.Context, id, w) }
		}),
		p.contentCommand("input", "print its input, as long as it is kept", func(cl *client.Client) func(*cli.Context, jobs.ID, io.Writer) error {
			return func(c *cli.Context, id jobs.ID, w io.Writer) error { return cl.Input(c.Context, id, w) }
		}),
		p.contentCommand("stderr", "print the end of what its program said", func(cl *client.Client) func(*cli.Context, jobs.ID, io.Writer) error {
			return func(c *cli.Context, id jobs.ID, w io.Writer) error { return cl.Stderr(c.Context, id, w) }
		}),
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
