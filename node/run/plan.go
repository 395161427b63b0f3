package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/jobs"
	"workmanager/node/run/output"
	"workmanager/node/run/template"
)

// plan is a validated Config, and turns records (inputs) into jobs without contacting a node.
// Config.Frontend is set by "workmanager parallel", which builds the commands itself. Elsewhere means that nothing
// runs on this machine, Jobs limits the programs that run here at once, and Hosts are ssh or Slurm machines.
type plan struct {
	Config
	syntax  template.Syntax
	command *template.Command
	// isInputInArgs is set if the program gets the input as an argument and not on stdin. quotesInput is
	// set if the input becomes part of a shell script.
	isInputInArgs, quotesInput bool
	path                       string             // of the program; "" if nothing runs on this machine
	workDir                    string             // the current directory without symbolic links
	environ                    []string           // of the programs
	returns                    []template.Pattern // of Config.Return: the files to copy back from hosts
	instance                   int                // distinguishes concurrent invocations of "workmanager parallel"
}

func newPlan(cfg Config) (*plan, error) {
	p := &plan{Config: cfg, syntax: template.Syntax{Markers: []string{cmp.Or(cfg.Placeholder, template.Default)}, Columns: cfg.Columns}}
	p.command = p.syntax.Parse(cfg.Command)
	p.parseReturns()
	if cfg.Frontend != nil {
		p.isInputInArgs, p.environ = true, cfg.Frontend.Environ
	} else {
		p.isInputInArgs, p.quotesInput = p.command.NamesInput(), p.command.HasInputInScript()
		p.environ = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WORKMANAGER_") })
		if err := p.findProgram(); err != nil {
			return nil, err
		}
	}
	if cfg.Halt.Percent > 0 && !cfg.Inputs.IsRepeatable() {
		return nil, errors.New("--halt with a percentage needs the number of inputs, which a stream does not have; save the list to a file, or give a number of jobs")
	}
	if err := jobs.CheckKind("flag", p.Kind); err != nil {
		return nil, err
	}
	dir, err := os.Getwd()
	if err == nil {
		p.workDir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("find the current directory: %w", err)
	}
	return p, nil
}

// findProgram sets the program's path and the default kind, the name by which workers ask for jobs.
func (p *plan) findProgram() error {
	if len(p.Command) == 0 {
		if p.Elsewhere && p.Kind != "" {
			return nil // the workers of the kind have the command
		}
		return errors.New("no command given")
	}
	name := p.Command[0]
	path, err := exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) {
		err = nil
	}
	switch {
	case err != nil && strings.ContainsAny(name, " |;<>"):
		return fmt.Errorf(`program %q not found; do not quote the command as a whole, or name a shell: -- sh -c 'LINE with "$1"' sh {}`, name)
	case p.command.HasPlaceholder(0):
		return fmt.Errorf("the program %q has a placeholder; it must be the same for every input", name)
	}
	p.Kind = cmp.Or(p.Kind, kindOf(name))
	if p.Elsewhere || p.Hosts != nil && p.Jobs == 0 {
		return nil
	}
	if _, isFunction := os.LookupEnv("BASH_FUNC_" + name + "%%"); err != nil && isFunction {
		return fmt.Errorf(`%s is an exported shell function, not a program; call it through bash: -- bash -c '%s "$1"' bash {}`, name, name)
	}
	if err != nil && p.Hosts != nil {
		return fmt.Errorf("cannot run the program %q on this machine: %w; --elsewhere uses only the hosts", name, errors.Unwrap(err))
	}
	if err != nil {
		return fmt.Errorf("cannot run the program %q: %w", name, errors.Unwrap(err))
	}
	if p.path, err = filepath.Abs(path); err != nil {
		return fmt.Errorf("find the program: %w", err)
	}
	return nil
}

// kindOf derives a valid kind from the name of a program.
func kindOf(program string) string {
	kind := strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune("._+@-", c) {
			return c
		}
		return '-'
	}, program[strings.LastIndexByte(program, '/')+1:])
	return kind[:min(len(kind), jobs.MaxKindBytes)]
}

// newTargets returns the output files of one pass over the inputs, or nil without Out.
func (p *plan) newTargets() *output.Targets {
	if p.Out == "" {
		return nil
	}
	return output.NewTargets(p.Out, p.syntax, p.workDir, slices.Concat(p.Lists, p.With))
}

// jobs yields a job for each input. An invalid job has err set. An error of the sequence concerns
// the whole run, and ends the sequence.
func (p *plan) jobs(ctx context.Context, targets *output.Targets) iter.Seq2[*job, error] {
	return func(yield func(*job, error) bool) {
		occurrences := map[string]int{}
		var only *job // with a constant --out, held back until the inputs have ended
		for r, err := range p.Inputs.Records(ctx) {
			if err == nil && only != nil {
				err = fmt.Errorf("--out %s names the same file for both %q and %q; add a placeholder, as in --out '{.}.out'", p.Out, only.name, r.Name())
			}
			if err != nil {
				yield(nil, err)
				return
			}
			name := r.Name()
			occurrences[name]++
			j := newJob(jobSpec{Record: r, name: name, occurrence: occurrences[name]})
			j.err = p.expand(j, targets)
			if targets != nil && !targets.HasPlaceholder() {
				only = j
			} else if !yield(j, nil) {
				return
			}
		}
		if only != nil {
			yield(only, nil)
		}
	}
}

// expand fills in the placeholders of a job's command and of the job's target (file of --out).
func (p *plan) expand(j *job, targets *output.Targets) (err error) {
	if p.Frontend != nil {
		j.words = p.Frontend.Launcher.Words(j.Record)
		j.args = j.words
		return nil
	}
	if err := p.command.Check(j.Record); err != nil {
		return err
	}
	j.words = p.command.Words(j.Record)
	j.args = j.words
	if targets != nil {
		if j.target, err = targets.Assign(j.Record); err != nil {
			return err
		}
	}
	if len(p.returns) > 0 {
		if j.returns, err = p.returnPatterns(j.Record); err != nil {
			return err
		}
	}
	if p.quotesInput && (j.IsFile || p.Columns != nil || exists(j.name)) {
		j.isQuoted = true
		j.args, err = p.command.QuotedWords(j.Record)
	}
	return err
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// checkInput returns the description of a job's input file, or why the file cannot be an input.
func (p *plan) checkInput(j *job) (os.FileInfo, error) {
	info, err := os.Stat(j.name)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case info.IsDir() && !p.isInputInArgs:
		return nil, fmt.Errorf("%s is a directory, which cannot be stdin; pass its name with {}, or list the files in it", j.name)
	case info.Mode().Type() == os.ModeNamedPipe: // readable only once, and may never have a writer
		return nil, fmt.Errorf("%s is a pipe; save its data to a file first", j.name)
	}
	return info, nil
}

// DryRun prints the command of each job as a line for a shell, and runs nothing.
func DryRun(ctx context.Context, cfg Config, w io.Writer) error {
	p, err := newPlan(cfg)
	if err != nil {
		return err
	}
	a := advisor{plan: p}
	a.checkCommand()
	for j, err := range p.jobs(ctx, p.newTargets()) {
		if err == nil {
			err = j.err
		}
		if err == nil && j.IsFile {
			_, err = p.checkInput(j)
		}
		if err != nil {
			return err
		}
		a.checkJob(j)
		if _, err := fmt.Fprintln(w, p.shellLine(j)); err != nil {
			return fmt.Errorf("print the commands: %w", err)
		}
	}
	return nil
}

// shellLine returns the equivalent of a job as a line for a POSIX shell.
func (p *plan) shellLine(j *job) string {
	line := cmp.Or(template.Join(j.args), template.Quote(p.Kind))
	switch {
	case p.isInputInArgs:
	case j.IsFile:
		line += " < " + template.Quote(j.name)
	default:
		line = `printf '%s\n' ` + template.Quote(j.name) + " | " + line
	}
	if j.target != nil && !j.namesTarget() {
		line += " > " + template.Quote(j.target.Name)
	}
	return line
}
