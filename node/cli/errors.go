package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

// The exit codes.
const (
	exitDone        = 0
	exitFailed      = 1
	exitUsage       = 2
	exitJobFailed   = 3
	exitAuth        = 4
	exitUnreachable = 5
	exitNotFound    = 6
	exitTimeout     = 7
	exitMismatch    = 8
	exitInterrupted = 130
)

// failure is an error with an exit code, a code for JSON output and an optional hint.
type failure struct {
	exit int
	code string
	err  error
	hint string
	said bool // the error is already printed; only the exit code is needed
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// withNotFoundHint replaces the hint of a not-found error. Other errors are returned unchanged.
func withNotFoundHint(err error, hint string) error {
	if jobs.CodeOf(err) != jobs.CodeNotFound {
		return err
	}
	return &failure{exit: exitNotFound, code: string(jobs.CodeNotFound), err: err, hint: hint}
}

// withTimeout applies --timeout to ctx; 0 disables the timeout. hint is added to the timeout error.
func withTimeout(ctx context.Context, d time.Duration, hint string) (context.Context, context.CancelFunc) {
	if d <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, d, &failure{
		exit: exitTimeout, code: "timeout", err: fmt.Errorf("timed out after %s (--timeout)", d), hint: hint})
}

// classify returns the exit code and the hint for an error.
func classify(ctx context.Context, err error) *failure {
	f := classifyByType(ctx, err)
	if t, ok := errors.AsType[*client.Trouble](err); ok && !f.said && f.exit != exitInterrupted && f.exit != exitTimeout {
		f.hint = t.Next
	}
	return f
}

// classifyByType classifies an error by type and code, ignoring the client's hint.
func classifyByType(ctx context.Context, err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return &failure{exit: f.exit, code: f.code, err: err, hint: f.hint, said: f.said}
	}
	f := &failure{exit: exitFailed, code: "failed", err: err}
	switch {
	case errors.Is(err, client.ErrUnreachable):
		f.exit, f.code = exitUnreachable, "unreachable"
		f.hint = "is a node running there? Start one with 'workmanager node', or choose another with --node URL"
		return f
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		f.exit, f.code, f.err = exitInterrupted, "interrupted", errors.New("interrupted")
		return f
	}
	if e, ok := errors.AsType[cli.ExitCoder](err); ok { // from urfave/cli: unknown help topic
		f.exit, f.code, f.err, f.hint = exitUsage, "usage", e, "workmanager --help"
		return f
	}
	e, ok := errors.AsType[*jobs.Error](err)
	if !ok {
		return f
	}
	f.code = string(e.Code)
	switch e.Code {
	case jobs.CodeInvalid:
		f.exit = exitUsage
	case jobs.CodeAuth, jobs.CodeForbidden:
		f.exit = exitAuth
		f.hint = "set WORKMANAGER_TOKEN or --token; 'workmanager token create' creates a token"
	case jobs.CodeNotFound:
		f.exit = exitNotFound
		f.hint = "'workmanager job ls' lists the jobs; finished jobs are deleted after the retention period"
	case jobs.CodeLimited, jobs.CodeBusy, jobs.CodeStopping, jobs.CodeUnavailable:
		f.exit = exitUnreachable
		f.hint = "try again later"
		if e.RetryAfter > 0 {
			f.hint = fmt.Sprintf("try again in %s", e.RetryAfter)
		}
	case jobs.CodeDiskFull:
		f.hint = "free space on the node's disk; reads still work"
	case jobs.CodeTooLarge:
		if !strings.Contains(e.Msg, "--max-") { // unless the message already names the flag
			f.hint = "'workmanager node --max-data-bytes' raises the limit"
		}
	case jobs.CodeInternal:
		f.hint = "see the node's log"
	case jobs.CodeNoRoute, jobs.CodeMethod:
		f.hint = "check that --node names a workmanager node"
	}
	return f
}

// report prints err and returns the exit code.
func (p *program) report(ctx context.Context, err error, asJSON bool) int {
	if err == nil {
		return exitDone
	}
	f := classify(ctx, err)
	if f.said {
		return f.exit
	}
	if asJSON {
		type body struct {
			Code    string `json:"code"`
			Message string `json:"message"`
			Hint    string `json:"hint,omitempty"`
		}
		text, jerr := json.Marshal(map[string]body{"error": {f.code, f.err.Error(), f.hint}})
		if jerr == nil {
			fmt.Fprintf(p.stderr, "%s\n", text)
			return f.exit
		}
	}
	for line := range strings.SplitSeq(f.err.Error(), "\n") { // errors.Join separates errors with newlines
		p.say("%s", display.Printable(line)) // the line may quote a job's error
	}
	if f.hint != "" {
		p.say("hint: %s", f.hint)
	}
	return f.exit
}

// say prints one line on stderr, above any progress bars.
func (p *program) say(format string, args ...any) {
	line := "workmanager: " + escapeFor(p.stderr, fmt.Sprintf(format, args...))
	if p.activeMeter != nil {
		p.activeMeter.Println(line)
		return
	}
	fmt.Fprintln(p.stderr, line)
}

// wantsJSON reports whether errors are to be printed as JSON. It reads the raw
// arguments, since the error may be in parsing them.
func wantsJSON(args []string) bool {
	format := os.Getenv("WORKMANAGER_OUTPUT")
	for i, arg := range args {
		if arg == "--" {
			break
		}
		name, value, hasValue := strings.Cut(undashed(arg), "=")
		if !strings.HasPrefix(arg, "-") || name != "o" && name != "output" {
			continue
		}
		switch {
		case hasValue:
			format = value
		case i+1 < len(args):
			format = args[i+1]
		}
	}
	return format == formatJSON || format == formatJSONL
}
