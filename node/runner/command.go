package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec/gpu"
	"workmanager/node/runner/output"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/template"
)

// SlotVariable is the environment variable with the number of a program's slot on its machine, from 1.
const SlotVariable = "WORKMANAGER_SLOT"

// commandFrontend is the frontend of "workmanager run": a command with placeholders.
type commandFrontend struct {
	cfg            *Config
	dir            Dir
	command        *CommandLine
	resultWarnings *resultWarnings

	path        string             // the program's absolute path; "" if nothing runs on this machine
	quotesInput bool               // the input becomes part of a shell script
	out         template.Pattern   // parsed from Config.Out
	returns     []template.Pattern // parsed from Config.Return
	needs       []template.Pattern // parsed from Config.Needs
	paths       []template.Path    // the command's words that may name files
	expanded    []template.Path    // possible file names with wildcards or shell variables, or from DerivedPaths; see expandPaths
	lexed       []template.Path    // possible file names that only the lexer finds; see findPaths
	quoted      []template.Path    // possible file names with variables that a second shell may expand; see findPaths

	hasNeedMatched []atomic.Bool // for each pattern in needs, whether it has matched a file for any job

	// These limit the warnings of checkPadding, checkJob and checkComputedName to one each.
	paddingNotice, fileNotice, computedNotice sync.Once
	// These do the same for checkDroppedCell and checkResultName.
	droppedNotice, resultNameNotice sync.Once
}

func newCommandFrontend(cfg *Config, dir Dir, c *CommandLine, warnings *resultWarnings) (*commandFrontend, error) {
	f := &commandFrontend{cfg: cfg, dir: dir, command: c, resultWarnings: warnings, quotesInput: c.Parsed.HasInputInScript()}
	f.findPaths()
	syntax := c.syntax
	syntax.Markers = append([]string{template.Default}, syntax.Markers...)
	f.out = syntax.ParsePattern(cfg.Out)
	for _, text := range cfg.Return {
		f.returns = append(f.returns, syntax.ParsePattern(text))
	}
	for _, text := range cfg.Needs {
		f.needs = append(f.needs, syntax.ParsePattern(text))
	}
	f.hasNeedMatched = make([]atomic.Bool, len(f.needs))
	if err := f.checkColumns(); err != nil {
		return f, err
	}
	return f, f.findProgram()
}

// checkColumns returns an error if the command names a column that the table lacks, unless the user has chosen the placeholder.
func (f *commandFrontend) checkColumns() error {
	if f.cfg.Placeholder != "" {
		return nil
	}
	name := f.cfg.Columns.Missing(f.cfg.Command, f.cfg.patterns())
	if name == "" {
		return nil
	}
	return fmt.Errorf("%s is not a column; the first row has: %s; correct the name, or add -I {} to pass it to the program as text",
		name, display.List(f.cfg.Columns.FirstRow))
}

// findProgram sets the program's path and the default kind.
func (f *commandFrontend) findProgram() error {
	if len(f.cfg.Command) == 0 {
		if f.cfg.Elsewhere && f.cfg.Kind != "" {
			return nil // the workers for this kind supply the command
		}
		return errors.New("no command given")
	}

	name := f.cfg.Command[0]
	path, err := exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) {
		err = nil
	}
	switch {
	case err != nil && strings.ContainsAny(name, " |;<>"):
		return fmt.Errorf(`program %q not found; do not quote the command as a whole, or name a shell: -- sh -c 'LINE with "$1"' sh {}`, name)
	case f.command.Parsed.HasPlaceholder(0):
		return fmt.Errorf("the program %q has a placeholder; it must be the same for every input", name)
	}

	f.cfg.Kind = cmp.Or(f.cfg.Kind, kindOf(name))
	usesOnlyHosts := f.cfg.Hosts != nil && f.cfg.Jobs == 0
	if f.cfg.Elsewhere || usesOnlyHosts {
		return nil
	}

	if _, isFunction := os.LookupEnv("BASH_FUNC_" + name + "%%"); err != nil && isFunction {
		return fmt.Errorf(`%s is an exported shell function, not a program; call it through bash: -- bash -c '%s "$1"' bash {}`, name, name)
	}
	if err != nil && f.cfg.Hosts != nil {
		return fmt.Errorf("cannot run the program %q on this machine: %w; --elsewhere uses only the hosts", name, errors.Unwrap(err))
	}
	if err != nil {
		return fmt.Errorf("cannot run the program %q: %w", name, errors.Unwrap(err))
	}

	if f.path, err = filepath.Abs(path); err != nil {
		return fmt.Errorf("find the program: %w", err)
	}
	return nil
}

// kindOf derives a valid kind from the name of a program.
func kindOf(program string) string {
	kind := strings.Map(func(c rune) rune {
		isAlphanumeric := unicode.IsLetter(c) || unicode.IsDigit(c)
		if c < utf8.RuneSelf && isAlphanumeric {
			return c
		}
		if strings.ContainsRune("._+@-", c) {
			return c
		}
		return '-'
	}, program[strings.LastIndexByte(program, '/')+1:])

	if kind == jobs.ChainKind { // a node reserves it for hash jobs
		return kind + "-program"
	}
	return kind[:min(len(kind), jobs.MaxKindBytes)]
}

func (f *commandFrontend) expand(j *JobSpec, targets *output.Targets) (err error) {
	if err := f.command.Parsed.Check(j.Input); err != nil {
		return err
	}

	j.Words = f.command.Parsed.Words(j.Input)
	j.Args = j.Words
	if targets != nil {
		if j.Target, err = targets.Assign(j.Input); err != nil {
			return err
		}
	}

	if j.Returns, err = f.returnPatterns(j.Input); err != nil {
		return err
	}
	if err := f.checkNeeds(j); err != nil {
		return err
	}

	if !f.quotesInput {
		return nil
	}
	if j.Input.IsFile || f.cfg.Columns != nil || Exists(j.Name) {
		return f.quote(j)
	}
	j.Args, err = f.command.Parsed.LineWords(j.Input)
	return err
}

// quote sets the job's arguments with its input quoted for the shell script.
func (f *commandFrontend) quote(j *JobSpec) (err error) {
	j.IsQuoted = true
	j.Args, err = f.command.Parsed.QuotedWords(j.Input)
	return err
}

func (f *commandFrontend) asFile(j *JobSpec) (*JobSpec, error) {
	if j.IsQuoted || !f.quotesInput {
		return j, nil
	}
	quoted := *j
	err := f.quote(&quoted)
	return &quoted, err
}

func (f *commandFrontend) launch(j *JobSpec, s *pool.Slot, host string) (Launch, error) {
	l := Launch{Path: f.path, Args: j.Args, Env: []string{SlotVariable + "=" + strconv.Itoa(s.Index+1)}}
	if f.cfg.JobLog != nil {
		l.Line = f.command.shellLine(j)
	}
	if gpus := f.cfg.GPUs; len(gpus) > 0 && host == "" {
		l.Env = append(l.Env, gpu.Variable+"="+gpus[s.Index])
	}
	return l, nil
}

// Exists reports whether a name exists, perhaps as a dangling link.
func Exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// DryRun prints the command of each job as a line for a shell, and runs nothing.
func DryRun(ctx context.Context, cfg Config, w io.Writer) error {
	s, err := newSetup(cfg)
	if err != nil {
		return err
	}

	s.front.checkCommand()
	for j, err := range s.source.jobs(ctx, s.source.newTargets()) {
		if err == nil {
			err = j.invalid
		}
		if err == nil && j.Input.IsFile {
			_, err = s.command.checkInput(j)
		}
		if err != nil {
			return err
		}

		s.front.checkJob(j)
		if _, err := fmt.Fprintln(w, s.command.shellLine(j)); err != nil {
			return fmt.Errorf("print the commands: %w", err)
		}
	}
	return nil
}
