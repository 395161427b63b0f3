package cli

import (
	"cmp"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/lazyregexp"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/wire"
)

const stderrTailLines = 3

// printProgramJob prints a program job for "job get". node is the --node argument for suggested commands.
func (p *program) printProgramJob(v jobs.View, d api.JobDetails, node string) error {
	var b strings.Builder
	field := func(name string, lines ...string) {
		for _, line := range lines {
			if line != "" {
				fmt.Fprintf(&b, "%-10s%s\n", name, display.Printable(line))
				name = ""
			}
		}
	}
	j, t := wire.JobOf(v), v.Task
	state := string(v.State())
	switch {
	case v.Purged:
		state += ", purged"
	case v.Rank == jobs.Open || v.Rank == jobs.Failed:
		state = joinNonEmpty(", ", state, jobDetail(v))
	}
	if j.FinishedAt != nil {
		state += ", " + clockTime(*j.FinishedAt, time.TimeOnly)
	}
	field("name", j.Name)
	field("state", state)
	if !t.RunAt.IsZero() {
		field("run at", t.RunAt.Local().Format(time.RFC3339))
	}
	if v.Rank == jobs.Failed {
		field("cause", failureCause(t, d))
	}
	field("command", shellLine(d.Command...))
	if len(d.Command) == 0 || d.Command[0] != j.Kind {
		field("kind", j.Kind) // the name under which workers ask for the job
	}
	field("files", shellLine(d.Files...))
	field("env", shellLine(d.Env...))
	if j.Run != "" {
		field("run", joinNonEmpty(", by ", runTitle(j.Run), j.Owner))
	} else {
		field("owner", j.Owner)
	}
	if t.Tags.Label != runTitle(j.Run) {
		field("label", t.Tags.Label)
	}
	if j.Priority > 0 {
		field("priority", fmt.Sprint(j.Priority))
	}
	in, out := cmp.Or(d.Input, &api.JobContent{}), cmp.Or(d.Output, &api.JobContent{})
	input, output := "none", "none"
	if t.Input.Size > 0 {
		input = joinNonEmpty(", ", humanize.IBytes(uint64(t.Input.Size)), in.Type)
	} else if t.Needs.Arch == jobs.NoArch { // matches no worker: only the submitter can run the job
		input = "not uploaded; it is on the machine of the run"
	}
	if v.Rank == jobs.Completed {
		if output = joinNonEmpty(", ", humanize.IBytes(uint64(max(t.Output.Size, 0))), cmp.Or(t.OutputType, out.Type), out.Name); t.Delivered {
			output += ", stored only in that file"
		} else if t.Expired {
			output += ", expired"
		}
	}
	field("input", input)
	field("output", output)
	field("attempts", attemptLines(t.Tries)...)
	stderr := strings.FieldsFunc(d.StderrTail, func(r rune) bool { return r == '\n' || r == '\r' })
	if len(stderr) > stderrTailLines {
		stderr = append(stderr[len(stderr)-stderrTailLines:], fmt.Sprintf("(last %d lines; all: workmanager job stderr %s)", stderrTailLines, j.ID+node))
	}
	field("stderr", stderr...)
	if in.Type != "" || j.Run != "" && len(d.Command) > 0 {
		field("reproduce", reproduceCommand(&j, &d, node)...)
		if len(d.Command) == 1 && d.Command[0] == j.Kind && d.Dir == "" && !j.LocalOnly {
			field("", "(or the command that your workers run for this kind)")
		}
		field("directory", d.Dir)
	}
	if v.Rank == jobs.Failed && j.LocalOnly {
		field("retry", "run the same 'workmanager run' command again; no worker can take this job")
	}
	field("stored", j.Durability+reason(j.DurabilityReason)) // on both nodes' disks, or on one
	field("id", j.ID)
	_, err := io.WriteString(p.stdout, b.String())
	return err
}

// reproduceCommand returns the lines of a shell command that reproduces a job. The output file is
// named after the job ID, so no existing file is overwritten.
func reproduceCommand(j *api.Job, d *api.JobDetails, node string) []string {
	command, out := shellLine(d.Command...), " > "+j.ID+".out"
	switch {
	case d.Input != nil && d.Input.Type != "": // the node still has the input
		return []string{"workmanager job input " + j.ID + node + ` \`, "| " + command + out}
	case d.Stdin == api.StdinLine:
		return []string{`printf '%s\n' ` + shellLine(j.Name) + " | " + command + out}
	case d.Stdin == api.StdinFile:
		return []string{command + " < " + shellLine(j.Name) + out}
	case d.Stdin == api.StdinUnknown:
		return []string{command + " < INPUT" + out, "(replace INPUT with the job's input file; the node has no copy)"}
	}
	return []string{command + " < /dev/null" + out}
}

// nodeArg returns the --node argument that a suggested command needs to reach the same node, or ""
// if it needs none.
func nodeArg(c *cli.Context) string {
	nodes := c.StringSlice("node")
	if len(nodes) == 0 || nodes[0] == defaultNode || os.Getenv(envPrefix+"NODE") == strings.Join(nodes, ",") {
		return ""
	}
	if u, err := url.Parse(nodes[0]); err == nil && u.User != nil { // never print a password
		return ""
	}
	return " --node " + shellLine(nodes[0])
}

func attemptLines(tries []jobs.Try) (lines []string) {
	for i, try := range tries {
		lines = append(lines, fmt.Sprintf("%d  %s  %s  %s  %s", i+1, clockTime(try.At, time.TimeOnly), display.Duration(display.Seconds(try.Secs)), cmp.Or(try.Worker, "?"), display.Fit(cmp.Or(try.Error, "ok"), 60)))
		if usage := describeUsage(try.Usage); usage != "" {
			lines = append(lines, "   "+usage)
		}
	}
	return lines
}

// failureCause returns a diagnosis of a failed job from its input type and attempts, or "".
func failureCause(t *jobs.Task, d api.JobDetails) string {
	typeNote := ""
	if d.Input != nil {
		if actual := screen.TypeMismatch(t.Name, d.Input.Type); actual != "" {
			typeNote = "the input looks like " + actual
		}
	}
	if t.IsLocalOnly() { // the run is the only worker, whichever hosts it used
		return typeNote
	}
	where, _ := screen.FailedWhere(t.Tries, t.Name, "")
	return joinNonEmpty("; ", typeNote, where)
}

func joinNonEmpty(sep string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), sep)
}

var bareWord = lazyregexp.New(`^[\w@%+:,./-]+$`)

// shellLine quotes words for a shell, using only printable characters.
func shellLine(all ...string) string {
	out := make([]string, len(all))
	for i, word := range all {
		switch {
		case bareWord.MatchString(word):
			out[i] = word
		case display.Printable(word) == word:
			out[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		default:
			b := []byte("$'")
			for _, c := range []byte(word) {
				if c < ' ' || c > '~' || c == '\'' || c == '\\' {
					b = fmt.Appendf(b, `\%03o`, c)
				} else {
					b = append(b, c)
				}
			}
			out[i] = string(b) + "'"
		}
	}
	return strings.Join(out, " ")
}
