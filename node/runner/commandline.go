package runner

import (
	"cmp"
	"fmt"
	"os"
	"slices"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/template"
)

// CommandLine is the parsed command of a run.
type CommandLine struct {
	syntax        template.Syntax
	Parsed        *template.Command
	kind          string // printed in place of the command if the workers supply it
	hash          string // see hashCommand
	IsInputInArgs bool   // otherwise the input is the program's stdin
}

// hashCommand hashes the words of the command, independently of the inputs and the directory.
func hashCommand(cfg *Config, syntax template.Syntax) string {
	if len(cfg.Command) == 0 { // the workers for this kind supply the command
		return journal.Identity(cfg.Kind)
	}
	return journal.Identity(slices.Concat(syntax.Markers, cfg.Command)...)
}

// checkInput stats a job's input file, and returns an error if the file cannot be an input.
func (c *CommandLine) checkInput(j *JobSpec) (os.FileInfo, error) {
	info, err := os.Stat(j.Name)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the input: %w", err)
	case info.IsDir() && !c.IsInputInArgs:
		return nil, fmt.Errorf("%s is a directory, which cannot be stdin; pass its name with {}, or list the files in it", j.Name)
	case info.Mode().Type() == os.ModeNamedPipe: // readable only once, and may never have a writer
		return nil, fmt.Errorf("%s is a pipe; save its data to a file first", j.Name)
	}
	return info, nil
}

// shellLine returns the equivalent of a job as a line for a POSIX shell.
func (c *CommandLine) shellLine(j *JobSpec) string {
	line := cmp.Or(template.Join(j.Args), template.Quote(c.kind))
	switch {
	case c.IsInputInArgs:
	case j.Input.IsFile:
		line += " < " + template.Quote(j.Name)
	default:
		line = `printf '%s\n' ` + template.Quote(j.Name) + " | " + line
	}
	if j.Target != nil && !j.namesTarget() {
		line += " > " + template.Quote(j.Target.Name)
	}
	return line
}
