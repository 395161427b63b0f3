package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	// logPollInterval is the time between two reads of "job logs --follow", and logExplainInterval the
	// time between two requests for the reason why the job is queued.
	logPollInterval    = 200 * time.Millisecond
	logExplainInterval = time.Second
)

func logsCommand(ui *term.Terminal, private PrivateNode) *cli.Command {
	return &cli.Command{
		Name: "logs", Usage: "print a job's stdout and stderr, also while it runs", ArgsUsage: "ID|NAME",
		Description: "Prints the latest attempt's stdout to stdout and its stderr to stderr, at most the last\n" +
			"1 MiB of each. Logs are live for the jobs that 'run' and 'parallel' execute on this\n" +
			"machine or on hosts, and with --follow for handler processes; other workers' logs appear\n" +
			"when the attempt ends. After an attempt, the node keeps 64 KiB of stderr, shared with the\n" +
			"stdout of a failed attempt.\n\n" +
			"On a terminal, control characters are shown as escapes; a pipe gets the exact bytes.\n" +
			"-o json prints the bytes in base64, with --follow as one document per line. The exit\n" +
			"code does not depend on the job's outcome.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "print new output, across retries, until the job has ended", DisableDefaultText: true},
			term.NodeFlag(), term.OutputFlag(term.FormatTable, term.FormatJSON, term.FormatJSONL),
		},
		BashComplete: completeIDs(ui, private),
		Action:       clientAction(ui, private, jobLogs),
	}
}

func jobLogs(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl, done := clientOrPrivate(c, private)
	defer done()

	id, err := jobArg(c, ui, cl)
	if err != nil {
		return err
	}

	out := &logPrinter{
		ui: ui, format: term.Format(c), follows: c.Bool("follow"),
		stdout: logStream{name: "stdout", w: ui.Stdout, isTerminal: screen.IsTerminal(ui.Stdout)},
		stderr: logStream{name: "stderr", w: ui.Stderr, isTerminal: screen.IsTerminal(ui.Stderr)},
	}
	defer out.close()

	for cursor := ""; ; {
		part, err := cl.Logs(c.Context, id, cursor)
		switch {
		case err != nil && (cursor == "" || term.Classify(c.Context, err).Exit != term.ExitUnreachable):
			return err
		case err != nil:
			out.wait("Waiting for the node: " + err.Error())
		default:
			if part.State == string(jobs.StateQueued) {
				part.Waiting = out.explain(c.Context, cl, id)
			}
			if err := out.print(&part); err != nil || part.Ended || !out.follows {
				return err
			}

			isFirst := cursor == ""
			// Read again at once after the first response. The node recognizes a follower only when it sends a cursor.
			if cursor = part.Cursor; isFirst {
				continue
			}
		}

		if err := ctxtime.Sleep(c.Context, logPollInterval); err != nil {
			return err
		}
	}
}

// logPrinter prints the responses of "job logs". Its own messages go to stderr.
type logPrinter struct {
	ui             *term.Terminal
	format         string
	follows        bool
	stdout, stderr logStream

	state       string // the job's state in the previous response
	waiting     string // the last reason for a wait, without numbers
	explanation string // why the job is queued, cached for logExplainInterval
	explainedAt time.Time
}

// logStream is the destination of a job's stdout or stderr.
type logStream struct {
	name       string
	w          io.Writer
	isTerminal bool
	escaper    display.Escaper
	isMidLine  bool
}

func (s *logStream) write(data []byte, isLast bool) error {
	if s.isTerminal {
		data = s.escaper.Escape(data, isLast)
	}
	if len(data) == 0 {
		return nil
	}
	s.isMidLine = data[len(data)-1] != '\n'
	_, err := s.w.Write(data)
	return err
}

// explain returns why a job is queued, or "".
func (l *logPrinter) explain(ctx context.Context, cl *client.Client, id jobs.ID) string {
	// A job also shows as queued between the end of its program and the report of its outcome. So if it was leased just
	// now, wait before asking why it is queued.
	if l.state == string(jobs.StateLeased) {
		l.explanation, l.explainedAt = "", time.Now()
	}
	if time.Since(l.explainedAt) >= logExplainInterval {
		l.explanation, l.explainedAt = "", time.Now()
		// An error is ignored here, since the next read of the log reports it.
		if e, err := cl.Explain(ctx, id); err == nil && e.State == string(jobs.StateQueued) {
			l.explanation = e.Text
		}
	}
	return l.explanation
}

func (l *logPrinter) print(part *api.JobLogs) error {
	hasChanged := part.State != l.state || part.Ended || part.NewAttempt || part.Error != "" || hasContent(&part.Stdout) || hasContent(&part.Stderr)
	l.state = part.State

	switch {
	case l.format == term.FormatTable:
	case !l.follows:
		return term.PrintJSON(l.ui.Stdout, l.format, part)
	case l.isNewWait(part.Waiting) || hasChanged:
		return term.PrintJSON(l.ui.Stdout, term.FormatJSONL, part)
	default:
		return nil
	}

	if part.NewAttempt {
		l.printNotice("a new attempt has started")
	}
	if err := errors.Join(l.printChunk(&l.stdout, &part.Stdout), l.printChunk(&l.stderr, &part.Stderr)); err != nil {
		return err
	}

	if part.Error != "" {
		l.printNotice("the attempt failed: " + part.Error)
	}
	if part.Ended && part.State == string(jobs.StateCancelled) {
		l.printNotice("the job was cancelled")
	}
	l.wait(part.Waiting)
	return nil
}

func hasContent(c *api.LogChunk) bool { return len(c.Data) > 0 || c.Missing > 0 || c.Note != "" }

func (l *logPrinter) printChunk(to *logStream, c *api.LogChunk) error {
	if c.Missing > 0 {
		l.printNotice(fmt.Sprintf("skipped %s of %s; only the end is kept", jobs.Plural(c.Missing, "byte"), to.name))
	}
	if c.Note != "" {
		l.printNotice(c.Note)
	}
	return to.write(c.Data, false)
}

// isNewWait reports whether reason differs from the previous one by more than a count or a time.
func (l *logPrinter) isNewWait(reason string) bool {
	previous := l.waiting
	l.waiting = strings.Join(strings.FieldsFunc(reason, unicode.IsDigit), "")
	return reason != "" && l.waiting != previous
}

// wait prints why the command is waiting, if the reason is new. It does not block.
func (l *logPrinter) wait(reason string) {
	if l.isNewWait(reason) {
		l.printNotice(reason)
	}
}

// printNotice prints a message on a line of its own.
func (l *logPrinter) printNotice(text string) {
	if l.stderr.isMidLine || l.stdout.isMidLine && l.stdout.isTerminal && l.stderr.isTerminal {
		fmt.Fprintln(l.ui.Stderr)
		l.stdout.isMidLine, l.stderr.isMidLine = false, false
	}
	l.ui.Say("%s", display.Printable(text))
}

// close ends the last line on a terminal.
func (l *logPrinter) close() {
	for _, s := range []*logStream{&l.stdout, &l.stderr} {
		if _ = s.write(nil, true); s.isTerminal && s.isMidLine { // a write error cannot be reported here
			fmt.Fprintln(s.w)
		}
	}
}
