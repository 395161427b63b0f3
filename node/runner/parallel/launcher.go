package parallel

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"workmanager/node/runner"
	"workmanager/node/runner/input"
)

// values returns what placeholders such as {} and {%} expand to in a job of "workmanager parallel", which
// follows GNU parallel. r is the job's input, and slot numbers the concurrent jobs from 1.
func (inv *Invocation) values(r input.Record, slot int) *jobValues {
	return &jobValues{values: r.Fields, seq: r.Number(), slot: slot, total: inv.total, slotCount: inv.slots}
}

// valuesOn returns the placeholder values of a job on the named host; "" means this machine.
func (inv *Invocation) valuesOn(host string, r input.Record, slot int) *jobValues {
	j := inv.values(r, slot)
	j.login = inv.loginOf(host)
	return j
}

// line returns the command of a job as a line for the shell.
func (inv *Invocation) line(r input.Record, slot int) string {
	return inv.command.line(inv.values(r, slot), inv.shell.quote)
}

// slotOf returns the slot number shown for a job that was not launched.
func (inv *Invocation) slotOf(r input.Record) int { return (r.N-1)%inv.slots + 1 }

// Words returns the command that identifies a job. The slot is always 1, to keep the identity stable.
func (inv *Invocation) Words(r input.Record) []string {
	words := []string{"sh", "-c", inv.line(r, 1)}
	if inv.opts.workDir != "" {
		words[2] = "cd " + inv.shell.quote(inv.workDir.expand(inv.values(r, 1), verbatim)) + "; " + words[2]
	}
	return words
}

// Launch returns the command of a job for a remote host, or for this machine if host is "".
func (inv *Invocation) Launch(r input.Record, slot int, host string) (runner.Launch, error) {
	l := runner.Launch{Line: inv.line(r, slot), Env: []string{"PARALLEL_SEQ=" + strconv.Itoa(r.Number()), "PARALLEL_JOBSLOT=" + strconv.Itoa(slot)}}
	if name := inv.opts.slotVariable; name != "" {
		l.Env = append(l.Env, name+"="+strconv.Itoa(slot-1))
	}

	j := inv.valuesOn(host, r, slot)
	// {host} and {sshlogin} normally become shell variables. The shell expands none in a quoted command, so build the
	// line again with the host's values.
	if inv.command.quotesWords {
		l.Line = inv.command.line(j, inv.shell.quote)
	}
	if host != "" { // hostFrontend does the rest
		return l, nil
	}

	l.Dir = inv.workDir.expand(j, verbatim)
	if l.Dir == temporaryDir { // "--wd ...": a directory per job
		home, err := os.UserHomeDir()
		if err != nil {
			return l, fmt.Errorf("--wd ...: %w", err)
		}
		host, _ := os.Hostname() // after an error, the process ID keeps the name unique
		l.Dir = filepath.Join(home, ".parallel", "tmp", fmt.Sprintf("%s-%d-%d", host, os.Getpid(), r.Number()))
	}
	if l.Dir != "" {
		if err := os.MkdirAll(l.Dir, 0o777); err != nil {
			return l, fmt.Errorf("--wd: %w", err)
		}
	}

	l.Path, l.Args = inv.shell.command(l.Line, l.Dir == "")
	if inv.nice != nil {
		l.Path, l.Args = inv.nice[0], slices.Concat(inv.nice, l.Args)
	}
	return l, nil
}

// niceCommand returns the words that run a program at the given niceness.
func niceCommand(niceness int) ([]string, error) {
	path, err := exec.LookPath("nice")
	if err != nil {
		return nil, fmt.Errorf("--nice: %w", err)
	}
	out, _ := exec.Command(path).Output() // only some versions print the present niceness
	current, _ := strconv.Atoi(strings.TrimSpace(string(out)))
	return []string{path, "-n", strconv.Itoa(niceness - current)}, nil
}

// environ returns the variables common to all jobs.
func (o *Options) environ() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"PARALLEL_SEQ", "PARALLEL_JOBSLOT", preludeVariable, o.slotVariable}, name)
	})
	if o.tempDir != "" {
		env = append(env, "TMPDIR="+o.tempDir)
	}
	return append(env, "PARALLEL_PID="+strconv.Itoa(os.Getpid()), "PARALLEL_SSHHOST=:", "PARALLEL_SSHLOGIN=:")
}
