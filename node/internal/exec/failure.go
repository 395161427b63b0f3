package exec

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"syscall"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/jobs/lib/lazyregexp"
)

// Cause classifies a failure by whether another attempt can succeed.
type Cause int

const (
	// Unknown failures may be transient.
	Unknown Cause = iota
	// Missing failures come from a program, an interpreter or a library absent from this machine.
	Missing
	// Permanent failures recur on every machine: a limit was exceeded, for example.
	Permanent
)

// Failure is the error of an unsuccessful program.
type Failure struct {
	// The embedded Failed has the reason and, in its Stderr field, the encoded jobs.Log to send to the node.
	joberr.Failed
	Cause Cause
	// Stdout is the end of the program's stdout, which had StdoutSize bytes.
	Stdout     []byte
	StdoutSize int64
	// Err is the underlying error, such as command.ErrTooLarge, or nil.
	Err error
}

func (f *Failure) Unwrap() []error {
	errs := []error{&f.Failed}
	if f.Cause == Permanent {
		errs = append(errs, joberr.ErrFinal)
	}
	if f.Err != nil {
		errs = append(errs, f.Err)
	}
	return errs
}

// Crash describes a process that has failed, and that its Executor did not stop.
type Crash struct {
	Exit
	Jobs int // how many jobs the process was running
}

// CrashOf returns the Crash of a process with one job, from the results of Execute. It returns nil if the process
// has succeeded, or was ended by its context, its timeout or another limit.
func CrashOf(r *Result, err error) *Crash {
	f, ok := errors.AsType[*Failure](err)
	if !ok || f.Cause == Permanent || r.TimedOut {
		return nil
	}
	return &Crash{Exit: r.Exit, Jobs: 1}
}

// WithoutQuote returns the text of an error without the line that it quotes from the program's stderr.
func WithoutQuote(err error) string {
	failed, ok := errors.AsType[*joberr.Failed](err)
	if !ok {
		return err.Error()
	}
	stderr := jobs.DecodeLog(failed.Stderr).Stderr
	_, quote, _ := strings.Cut(failed.Reason, ": ")
	if !bytes.Contains(stderr, []byte(quote)) { // the reason may have a hint after the quoted line
		quote = command.LastLine(stderr)
	}
	if quote == "" {
		return err.Error()
	}
	return strings.Replace(err.Error(), ": "+quote, "", 1)
}

const maxFailedStdout = 1 << 20

// NewFailure returns the Failure of a program that has ended with r. err may be nil.
func NewFailure(reason string, r *Result, err error) *Failure {
	f := &Failure{Reason: reason, Cause: CauseOf(reason), Err: err}
	if r.Output != nil {
		f.StdoutSize = r.Output.Size()
		f.Stdout, _ = io.ReadAll(io.NewSectionReader(r.Output, max(0, f.StdoutSize-maxFailedStdout), maxFailedStdout)) // a partial read only shortens the excerpt
	}
	f.Stderr = EncodeLog(f.Stdout, f.StdoutSize, r.Stderr)
	return f
}

// EncodeLog returns the jobs.Log of a failed attempt: the tail of stdout, unless binary, and the tail of stderr. If
// both are long, each gets half of jobs.MaxLogBytes.
func EncodeLog(stdout []byte, stdoutSize int64, stderr []byte) []byte {
	if stdoutSize == 0 {
		return stderr
	}
	if !IsText(Tail(stdout, jobs.MaxStderrBytes)) {
		stdout = nil
	}
	stdout = Tail(stdout, max(jobs.MaxLogBytes/2, jobs.MaxLogBytes-len(stderr)))
	return jobs.Log{Stdout: stdout, StdoutSize: stdoutSize, Stderr: Tail(stderr, jobs.MaxLogBytes-len(stdout))}.Encode()
}

// Tail returns at most the last n bytes of b, without splitting a UTF-8 sequence.
func Tail(b []byte, n int) []byte {
	if len(b) <= n {
		return b
	}
	b = b[len(b)-n:]
	for i := 1; i < utf8.UTFMax && len(b) > 0 && !utf8.RuneStart(b[0]); i++ {
		b = b[1:]
	}
	return b
}

// IsText reports whether b looks like text, in any ASCII-compatible encoding.
func IsText(b []byte) bool {
	controls := 0
	for _, c := range b {
		if c == 0 {
			return false
		}
		if c < ' ' && !strings.ContainsRune("\t\n\r\f\b\x1b", rune(c)) {
			controls++
		}
	}
	return controls <= len(b)/100
}

// TimeoutReason is the prefix of the failure reason of an attempt that has exceeded Spec.Timeout.
const TimeoutReason = "ended after its limit of"

// cutOutputReason is the prefix of the failure reason of Result.CheckOutput.
const cutOutputReason = "the output may be incomplete: "

// missingModule matches the start of the line with which Perl, Node.js, Ruby, R, Lua, Java and
// macOS report a missing library. That line is not the last of stderr.
const missingModule = `Can't locate \S+ in @INC|Error(?: \[\w+\])?: Cannot find (?:module|package) |.*cannot load such file -- .*\(LoadError\)|` +
	`(?:Error.*)?there is no package called|lua[\d.]*: .*module '.*' not found|Error: Could not find or load main class|dyld.*Library not loaded`

var (
	missingModuleLine = lazyregexp.New(`(?m)^(?:` + missingModule + `).*`)
	// missingReason matches the reasons of failures whose Cause is Missing.
	missingReason = lazyregexp.New(`^(?:exit \d+|ended by signal abort[\w ]*): (?:` + missingModule +
		`|(?:ModuleNotFoundError|ImportError): (?:No module named|.*cannot open shared object file)|\S*python[\d.]*: No module named` +
		`|.*error while loading shared libraries|.*version .GLIBC\w*_[\d.]+' not found)` +
		`|^exit 127: .*(?i:not found|no such file|symbol lookup error)` +
		`|^exit 126: .*(?i:permission denied|cannot execute|exec format error|bad interpreter: no such|is a directory)` +
		`|^there is no program |^worker \S+ has no program `)
	// permanentReason matches the reasons of failures whose Cause is Permanent.
	permanentReason = lazyregexp.New(`(?i)^(?:exit \d+: .*|ended by signal )(?:argument list too long|file ?size limit exceeded|file too large|cpu ?time limit exceeded)|` +
		`^exit \d+: .*(?:/dev/tty.*(?:no such device|not configured)|(?:no such device|not configured).*/dev/tty|a terminal is required)|` +
		// The wordings other than "exceeded" occur only in stored attempts.
		`^(?:exceeded|it was beyond|it reached|the files that it wrote filled) its limit of `)
)

// legacyFinalText is the text of joberr.ErrFinal in the reasons that 0.2.0 and 0.3.0 have stored.
const legacyFinalText = "no other try can help"

// CauseOf classifies the stored reason of a failed attempt.
func CauseOf(reason string) Cause {
	isExit := strings.HasPrefix(reason, "exit ")
	isStart := !isExit && strings.Contains(reason, command.ErrStart.Error())
	switch {
	case strings.HasPrefix(reason, TimeoutReason):
		return Unknown
	case !isExit && strings.Contains(reason, command.ErrTooLarge.Error()),
		isStart && strings.Contains(reason, syscall.E2BIG.Error()),
		strings.HasPrefix(reason, command.TerminalFailure),
		strings.HasPrefix(reason, cutOutputReason),
		strings.HasPrefix(reason, joberr.ErrFinal.Error()),
		strings.HasPrefix(reason, legacyFinalText),
		permanentReason.MatchString(reason):
		return Permanent
	case isStart, missingReason.MatchString(reason):
		return Missing
	}
	return Unknown
}

// IsFinal reports whether err is a failure after which a job is not retried.
func IsFinal(err error) bool { return errors.Is(err, joberr.ErrFinal) }

// ErrRelease, wrapped in the error of an attempt, means that the attempt does not count.
var ErrRelease = errors.New("the job was not attempted")
