package runner

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/dustin/go-humanize"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/input"
	"workmanager/node/runner/rules"
	"workmanager/node/runner/template"
)

// maxLinesChecked is how many input lines checkJob compares with the file system.
const maxLinesChecked = 100

// checkCommand warns of text that looks like a placeholder, of skipped title rows, of more jobs than fit in memory, and of
// a file name that the script computes, if the run has hosts.
func (f *commandFrontend) checkCommand() {
	if f.cfg.Hosts != nil {
		f.checkComputedName()
	}

	if f.cfg.Memory > 0 && !f.cfg.Elsewhere && !f.cfg.Detach {
		if text := memoryWarning(f.cfg.Jobs, f.cfg.Memory, exec.MachineMemory()); text != "" {
			f.cfg.Observer.Notice(text)
		}
	}

	if table, ok := f.cfg.Inputs.(*input.Table); ok {
		table.Warn = f.resultWarnings.warn
		if table.HeaderLine != "" {
			f.cfg.Observer.Notice(fmt.Sprintf("skipping %s above the header %.200q", jobs.Plural(f.cfg.Columns.TitleLines, "line"), table.HeaderLine))
		}
	}

	if text := f.cfg.Columns.Ambiguous(f.cfg.Templates()); text != "" {
		f.cfg.Observer.Notice(fmt.Sprintf("warning: several columns are named %s, and the first is used; a number such as {2} selects another", text))
	}
	if text := f.cfg.Columns.Unknown(f.cfg.Templates()); text != "" {
		f.cfg.Observer.Notice(fmt.Sprintf("warning: %s is not a column and is passed to the program as text; the first row has: %s", text, display.List(f.cfg.Columns.FirstRow)))
	}
	if text := f.cfg.Columns.Repetition(f.cfg.Templates()); text != "" {
		f.resultWarnings.warn(fmt.Sprintf("{%[1]s} is replaced by column %[1]s, but looks like a repetition; write {%[1]s,%[1]s} for the repetition, or use the column's name", strings.Trim(text, "{}")))
	}

	switch text := f.command.Parsed.Unsupported(); text {
	case "":
	case ":::", "::::":
		f.cfg.Observer.Notice(fmt.Sprintf("warning: %s is passed to the program as text; inputs go before the --", text))
	default:
		f.cfg.Observer.Notice(fmt.Sprintf("warning: %s is not a placeholder and is passed to the program as text; the placeholders are {} {.} {/} {//} {/.} {#}", text))
	}
}

// checkComputedName warns once if the script may read a file whose name it computes, unless the user has declared the inputs.
func (f *commandFrontend) checkComputedName() {
	if len(f.cfg.Needs) > 0 {
		return
	}
	f.computedNotice.Do(func() {
		if word := f.command.Parsed.ComputedWord(f.returns); word != "" {
			f.resultWarnings.warn(fmt.Sprintf("the script computes the name %.200s, and run cannot watch that file or send it to hosts; "+
				"declare it with --needs PATTERN, which runs the jobs again. --needs {} means that there are no further inputs", word))
		}
	})
}

// Templates returns the command words and patterns that may contain column placeholders.
func (c *Config) Templates() []string {
	return slices.Concat(c.Command, c.patterns())
}

// patterns returns the values of --out, --return and --needs.
func (c *Config) patterns() []string { return slices.Concat([]string{c.Out}, c.Return, c.Needs) }

// memoryWarning returns a warning if one program per slot would not fit in memory, and otherwise "". need is the memory of
// one program and total is that of the machine, in bytes. A total of 0 means that it is unknown.
func memoryWarning(slots int, need, total int64) string {
	fitting := total / need
	if total == 0 || int64(slots) <= fitting {
		return ""
	}
	return fmt.Sprintf("warning: --jobs %d overrides --memory, although this machine's %s have room for only %s of %s",
		slots, humanize.IBytes(uint64(total)), jobs.Plural(int(fitting), "job"), humanize.IBytes(uint64(need)))
}

// checkJob warns, once each, of a value with invisible padding, of an empty cell that gets lost, and of a
// line that was probably meant as a file name.
func (f *commandFrontend) checkJob(j *JobSpec) {
	if j.Input.IsFile {
		return
	}
	f.checkPadding(j)
	f.checkEmptyCells(j)
	isTarget := j.Target != nil && j.Target.Name == j.Name
	if j.Input.N > maxLinesChecked || f.command.IsInputInArgs || isTarget {
		return
	}
	if info, err := os.Stat(j.Name); err == nil && info.Mode().IsRegular() {
		f.fileNotice.Do(func() {
			f.cfg.Observer.Notice(fmt.Sprintf("warning: the line %q names a file, but the program gets the line itself on stdin; use --files-from to pass the file's content, or {} to pass its name", j.Name))
		})
	}
}

// checkEndedJob warns of reasons why a reused result may be wrong.
func (f *commandFrontend) checkEndedJob(j *Job) {
	if j.err != nil || j.Origin != FromEarlier {
		return
	}
	f.checkEmptyCells(j.JobSpec)
	f.checkComputedName()
	source := j.Record.Source
	if source != nil && source.Invocation != nil && hasDroppedCell(f.command, j.JobSpec, source.Invocation.Programs) {
		f.resultWarnings.warn(f.cfg.describeOutdated([]string{emptyCellChange}, rules.Reuse))
	}
}

// checkEmptyCells warns of an empty cell that gets lost in the command or in the name of a result.
func (f *commandFrontend) checkEmptyCells(j *JobSpec) {
	if f.cfg.Columns == nil || j.invalid != nil {
		return
	}
	f.checkDroppedCell(j)
	f.checkResultName(j, "--out", f.cfg.Out, f.out)
	for i, p := range f.returns {
		f.checkResultName(j, "--return", f.cfg.Return[i], p)
	}
}

// checkDroppedCell warns once of an empty cell that a second shell drops from the arguments.
func (f *commandFrontend) checkDroppedCell(j *JobSpec) {
	cell := f.command.Parsed.DroppedCell(j.Input)
	if cell == "" {
		return
	}
	f.droppedNotice.Do(func() {
		f.resultWarnings.warn(fmt.Sprintf(`%[1]s is empty in the row %.200[2]q, and a second shell, as behind ssh or eval, drops that argument; `+
			`quote it for that shell, as in: ssh HOST "PROGRAM '%[1]s'"`, cell, j.Name))
	})
}

// checkResultName warns once of an empty cell that makes a result a hidden file, or puts it in another directory. p is
// parsed from text, the value of flag.
func (f *commandFrontend) checkResultName(j *JobSpec, flag, text string, p template.Pattern) {
	cell := p.MissingName(j.Input)
	if cell == "" {
		return
	}
	f.resultNameNotice.Do(func() {
		f.resultWarnings.warn(fmt.Sprintf("%s is empty in the row %.200q, so %s %s gives %.200q; fill in the cell, or put other text before %[1]s",
			cell, j.Name, flag, text, p.Expand(j.Input)))
	})
}

// checkPadding warns if a cell that the command uses has trailing white space or a byte order mark. The value is not
// trimmed, since those characters may be data.
func (f *commandFrontend) checkPadding(j *JobSpec) {
	if !slices.ContainsFunc(j.Input.Fields, isPadded) {
		return
	}
	values := f.command.Parsed.Values(j.Input)
	if i := slices.IndexFunc(values, isPadded); i >= 0 && !Exists(values[i]) {
		f.paddingNotice.Do(func() {
			f.resultWarnings.warn(fmt.Sprintf("%.200q has trailing white space or a byte order mark, which the program gets too", values[i]))
		})
	}
}

// isPadded reports whether a value has characters at either end that an editor does not show.
func isPadded(value string) bool {
	return strings.TrimRightFunc(value, unicode.IsSpace) != value || strings.HasPrefix(value, "\uFEFF")
}
