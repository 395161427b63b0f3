package runner

import (
	"fmt"
	"slices"
	"strings"

	"workmanager/node/runner/input"
	"workmanager/node/runner/output"
	"workmanager/node/runner/pool"
)

// Frontend adapts a run to another command line, such as "workmanager parallel", which builds the commands
// and prints the outputs itself. Config.Command then only identifies and describes the run.
type Frontend struct {
	Policy
	Launcher Launcher
	Sink     Sink
	Environ  []string // the environment of all programs, excluding the variables of Launch.Env
}

// Launcher builds the commands of a Frontend, and is called concurrently.
type Launcher interface {
	// Words returns the command that identifies a job, independently of the slot.
	Words(input.Record) []string
	// Launch returns the command of a job for a slot on a host, or on this machine if host is "".
	Launch(r input.Record, slot int, host string) (Launch, error)
}

// Launch is a command ready to be executed.
type Launch struct {
	Path string
	Args []string
	Env  []string // added to the environment of the run
	Dir  string   // "" means the current directory
	Line string   // the command as a shell line; set only for printing or logging
}

// frontend turns inputs into commands.
type frontend interface {
	// expand sets the command and the result files of a job. targets is nil without Config.Out.
	expand(j *JobSpec, targets *output.Targets) error
	// asFile returns a job as it would be if its input named a file.
	asFile(j *JobSpec) (*JobSpec, error)
	// namedFiles lists the further inputs of a job.
	namedFiles(j *JobSpec) []NamedFile
	// checkCommand, checkJob and checkEndedJob warn of probable mistakes.
	checkCommand()
	checkJob(j *JobSpec)
	checkEndedJob(j *Job)
	// warnOfUnmatchedNeeds is called after namedFiles has seen all jobs.
	warnOfUnmatchedNeeds()
	// launch returns the command of a job in a slot. host is "" for this machine.
	launch(j *JobSpec, s *pool.Slot, host string) (Launch, error)
}

// launcherFrontend implements the interface frontend with the Launcher of Config.Frontend.
type launcherFrontend struct{ *Frontend }

// maxListedArg is the length at which an argument is truncated if it is stored only for display.
const maxListedArg = 4 << 10

func (f launcherFrontend) expand(j *JobSpec, _ *output.Targets) error {
	j.Words = f.Launcher.Words(j.Input)
	j.Args = slices.Clone(j.Words)
	for i, arg := range j.Args {
		if len(arg) > maxListedArg {
			j.Args[i] = strings.ToValidUTF8(arg[:maxListedArg], "") + fmt.Sprintf(" [%d more bytes]", len(arg)-maxListedArg)
		}
	}
	return nil
}

func (launcherFrontend) asFile(j *JobSpec) (*JobSpec, error) { return j, nil }
func (launcherFrontend) namedFiles(*JobSpec) []NamedFile     { return nil }
func (launcherFrontend) warnOfUnmatchedNeeds()               {}
func (launcherFrontend) checkCommand()                       {}
func (launcherFrontend) checkJob(*JobSpec)                   {}
func (launcherFrontend) checkEndedJob(*Job)                  {}

func (f launcherFrontend) launch(j *JobSpec, s *pool.Slot, host string) (Launch, error) {
	return f.Launcher.Launch(j.Input, s.Number, host)
}
