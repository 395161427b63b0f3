package run

import (
	"fmt"
	"os"

	"workmanager/node/run/template"
)

// maxLinesChecked is how many input lines an advisor compares with the file system.
const maxLinesChecked = 100

// advisor warns of probable mistakes in a command, once for each mistake.
type advisor struct {
	*plan
	warnedOfSyntax, warnedOfFiles bool
}

func (a *advisor) checkCommand() {
	if a.Frontend != nil { // "workmanager parallel", which has its own placeholders
		return
	}
	if text := a.Columns.Unknown(append([]string{a.Out}, a.Command...)); text != "" {
		a.Observer.Notice(fmt.Sprintf("warning: %s is not a column and is passed to the program as text; the first row has: %s", text, ListText(a.Columns.FirstRow)))
	}
	switch text := a.command.Unsupported(); text {
	case "":
	case ":::", "::::":
		a.Observer.Notice(fmt.Sprintf("warning: %s is passed to the program as text; inputs go before the --", text))
	default:
		a.Observer.Notice(fmt.Sprintf("warning: %s is not a placeholder and is passed to the program as text; the placeholders are {} {.} {/} {//} {/.} {#}", text))
	}
}

// checkJob checks a job whose input is a line of text, j.name. quotesInput means that the command has a placeholder
// in a shell script, where only file names and columns are quoted (isQuoted). j.target is the file of --out.
func (a *advisor) checkJob(j *job) {
	if j.IsFile {
		return
	}
	if !a.warnedOfSyntax && !j.isQuoted && a.quotesInput && template.HasShellSyntax(j.name) {
		a.warnedOfSyntax = true
		a.Observer.Notice(fmt.Sprintf(`warning: the line %q contains shell syntax and becomes part of the script; to pass it as data, write: sh -c '... "$1" ...' sh {}`, j.name))
	}
	if !a.warnedOfFiles && j.N <= maxLinesChecked && !a.isInputInArgs && (j.target == nil || j.target.Name != j.name) {
		if info, err := os.Stat(j.name); err == nil && info.Mode().IsRegular() {
			a.warnedOfFiles = true
			a.Observer.Notice(fmt.Sprintf("warning: the line %q names a file, but the program gets the line itself on stdin; use --files-from to pass the file's content, or {} to pass its name", j.name))
		}
	}
}
