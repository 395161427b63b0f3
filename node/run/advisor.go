package run

import (
	"fmt"
	"os"

	"workmanager/node/run/template"
)

// maxLinesChecked is how many input lines checkJob compares with the file system.
const maxLinesChecked = 100

// checkCommand warns of text that looks like a placeholder.
func (f *commandFrontend) checkCommand() {
	if text := f.Columns.Unknown(append([]string{f.Out}, f.Command...)); text != "" {
		f.Observer.Notice(fmt.Sprintf("warning: %s is not a column and is passed to the program as text; the first row has: %s", text, ListText(f.Columns.FirstRow)))
	}
	switch text := f.command.Unsupported(); text {
	case "":
	case ":::", "::::":
		f.Observer.Notice(fmt.Sprintf("warning: %s is passed to the program as text; inputs go before the --", text))
	default:
		f.Observer.Notice(fmt.Sprintf("warning: %s is not a placeholder and is passed to the program as text; the placeholders are {} {.} {/} {//} {/.} {#}", text))
	}
}

// checkJob warns, once each, of a line that becomes shell code and of a line that was meant as a file.
func (f *commandFrontend) checkJob(j *jobSpec) {
	if j.IsFile {
		return
	}
	if !j.isQuoted && f.quotesInput && template.HasShellSyntax(j.name) {
		f.syntaxNotice.Do(func() {
			f.Observer.Notice(fmt.Sprintf(`warning: the line %q contains shell syntax and becomes part of the script; to pass it as data, write: sh -c '... "$1" ...' sh {}`, j.name))
		})
	}
	isTarget := j.target != nil && j.target.Name == j.name
	if j.N > maxLinesChecked || f.isInputInArgs || isTarget {
		return
	}
	if info, err := os.Stat(j.name); err == nil && info.Mode().IsRegular() {
		f.fileNotice.Do(func() {
			f.Observer.Notice(fmt.Sprintf("warning: the line %q names a file, but the program gets the line itself on stdin; use --files-from to pass the file's content, or {} to pass its name", j.name))
		})
	}
}
