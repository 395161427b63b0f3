package term

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

// The exit codes.
const (
	ExitDone        = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitJobFailed   = 3
	ExitAuth        = 4
	ExitUnreachable = 5
	ExitNotFound    = 6
	ExitTimeout     = 7
	ExitMismatch    = 8
	ExitInterrupted = 130
)

// Failure is an error with an exit code, a code for JSON output and an optional hint.
type Failure struct {
	Exit      int
	Code      string
	Err       error
	Hint      string
	IsPrinted bool // the error is already printed; only the exit code is needed
}

func (f *Failure) Error() string { return f.Err.Error() }
func (f *Failure) Unwrap() error { return f.Err }

// WithNotFoundHint replaces the hint of a not-found error. Other errors are returned unchanged.
func WithNotFoundHint(err error, hint string) error {
	if jobs.CodeOf(err) != jobs.CodeNotFound {
		return err
	}
	return &Failure{Exit: ExitNotFound, Code: string(jobs.CodeNotFound), Err: err, Hint: hint}
}

// Classify returns the exit code and the hint for an error.
func Classify(ctx context.Context, err error) *Failure {
	f := classifyByType(ctx, err)
	if t, ok := errors.AsType[*client.Trouble](err); ok && !f.IsPrinted && f.Exit != ExitInterrupted && f.Exit != ExitTimeout {
		f.Hint = t.Next
	}
	return f
}

// classifyByType classifies an error by type and code, ignoring the client's hint.
func classifyByType(ctx context.Context, err error) *Failure {
	if f, ok := errors.AsType[*Failure](err); ok {
		return &Failure{Exit: f.Exit, Code: f.Code, Err: err, Hint: f.Hint, IsPrinted: f.IsPrinted}
	}

	f := &Failure{Exit: ExitFailed, Code: "failed", Err: err}
	switch {
	case errors.Is(err, client.ErrUnreachable):
		f.Exit, f.Code = ExitUnreachable, "unreachable"
		f.Hint = "is a node running there? Start one with 'workmanager node', or choose another with --node URL"
		return f
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return &Failure{Exit: ExitInterrupted, Code: "interrupted", Err: errors.New("interrupted")}
	}
	if e, ok := errors.AsType[cli.ExitCoder](err); ok { // from urfave/cli: unknown help topic
		return &Failure{Exit: ExitUsage, Code: "usage", Err: e, Hint: "workmanager --help"}
	}

	e, ok := errors.AsType[*jobs.Error](err)
	if !ok {
		return f
	}

	f.Code = string(e.Code)
	switch e.Code {
	case jobs.CodeInvalid:
		f.Exit = ExitUsage
	case jobs.CodeAuth, jobs.CodeForbidden:
		f.Exit = ExitAuth
		f.Hint = "set WORKMANAGER_TOKEN or --token; 'workmanager token create --role ROLE' creates a token"
	case jobs.CodeNotFound:
		f.Exit = ExitNotFound
		f.Hint = "'workmanager job ls' lists the jobs; finished jobs are deleted after the retention period"
	case jobs.CodeLimited, jobs.CodeBusy, jobs.CodeStopping, jobs.CodeUnavailable:
		f.Exit = ExitUnreachable
		f.Hint = "try again later"
		if e.RetryAfter > 0 {
			f.Hint = fmt.Sprintf("try again in %s", e.RetryAfter)
		}
	case jobs.CodeDiskFull:
		f.Hint = "free space on the node's disk; reads still work"
	case jobs.CodeTooLarge:
		namesOtherFlag := strings.Contains(e.Msg, "--max-") && !strings.Contains(e.Msg, "--max-data-bytes")
		if !namesOtherFlag {
			f.Hint = "'workmanager node --max-data-bytes' raises the limit"
		}
	case jobs.CodeInternal:
		f.Hint = "see the node's log"
	case jobs.CodeNoRoute, jobs.CodeMethod:
		f.Hint = "check that --node names a workmanager node"
	}
	return f
}

// jsonReport is what a command with JSON output prints on stderr when it ends.
type jsonReport struct {
	Error    *jsonError `json:"error,omitempty"`
	Warnings []string   `json:"warnings,omitempty"`
}

type jsonError struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
}

// reportJSON prints e and the held warnings, if there are any.
func (t *Terminal) reportJSON(e *jsonError) {
	if e != nil || len(t.warnings) > 0 {
		_ = json.NewEncoder(t.Stderr).Encode(jsonReport{e, t.warnings}) // stderr's errors cannot be reported
	}
}

// Report prints err and the held warnings, and returns the exit code.
func (t *Terminal) Report(ctx context.Context, err error, asJSON bool) int {
	if err == nil {
		t.reportJSON(nil)
		return ExitDone
	}

	f := Classify(ctx, err)
	if f.IsPrinted {
		t.reportJSON(nil)
		return f.Exit
	}
	if asJSON {
		t.reportJSON(&jsonError{f.Code, f.Err.Error(), f.Hint})
		return f.Exit
	}

	if t.Log != nil {
		attrs := []any{"err", f.Err.Error(), "code", f.Code}
		if f.Hint != "" {
			attrs = append(attrs, "hint", f.Hint)
		}
		t.Log.Error("exiting", attrs...)
		return f.Exit
	}
	for line := range strings.SplitSeq(f.Err.Error(), "\n") { // errors.Join separates errors with newlines
		t.Say("%s", display.Printable(line)) // the line may quote a job's error
	}
	if f.Hint != "" {
		t.Say("hint: %s", f.Hint)
	}
	return f.Exit
}

// WantsJSON reports whether errors are to be printed as JSON.
func WantsJSON(args []string) bool {
	format := RawFlag(args, "output", "o")
	return format == FormatJSON || format == FormatJSONL
}

// RawFlag returns the value of a Choice flag, or else of its environment variable. It reads the unparsed arguments,
// because the error to be reported may be that they cannot be parsed. names are the flag's name and aliases.
func RawFlag(args []string, names ...string) string {
	result := os.Getenv(EnvPrefix + strings.ToUpper(strings.ReplaceAll(names[0], "-", "_")))
	for i, arg := range args {
		if arg == "--" {
			break
		}
		name, value, hasValue := strings.Cut(Undashed(arg), "=")
		if !strings.HasPrefix(arg, "-") || !slices.Contains(names, name) {
			continue
		}

		switch {
		case hasValue:
			result = value
		case i+1 < len(args):
			result = args[i+1]
		}
	}

	return strings.ToLower(strings.TrimSpace(result))
}

func Usagef(format string, args ...any) error {
	return &Failure{Exit: ExitUsage, Code: "usage", Err: fmt.Errorf(format, args...)}
}
