package run

import (
	"fmt"
	"slices"
	"strings"

	"workmanager/node/run/hosts/link"
	"workmanager/node/run/input"
	"workmanager/node/run/output"
)

// Frontend adapts a run to another command line, such as "workmanager parallel", which builds the commands
// and prints the outputs itself. Config.Command then only identifies and describes the run.
type Frontend struct {
	Policy
	Launcher Launcher
	Sink     Sink
	Environ  []string  // of all programs, without the variables of Launch.Env
	HostPlan link.Plan // for Config.Hosts; the run sets WorkDir
}

// Launcher builds the commands of a Frontend, and is called concurrently.
type Launcher interface {
	// Words returns the command that identifies a job, independently of the slot.
	Words(input.Record) []string
	// Launch returns the command of a job for a slot on a host, or on this machine if host is nil.
	Launch(r input.Record, slot int, host *link.Host) (Launch, error)
}

// Launch is a command ready to be executed.
type Launch struct {
	Path string
	Args []string
	Env  []string // added to the environment of the run
	Dir  string   // "" means the current directory
	Line string   // the command as a line for a shell; set only for printing or logging

	// On a host, Remote and Files replace Dir. The run sets the slot, the command and the limits in Remote.
	Remote link.Job
	Files  []link.File
}

// frontend turns inputs into commands.
type frontend interface {
	// expand sets the command and the result files of a job. targets is nil without Config.Out.
	expand(j *jobSpec, targets *output.Targets) error
	// asFile returns a job as it would be if its input named a file.
	asFile(j *jobSpec) (*jobSpec, error)
	// namedFiles lists the further inputs of a job.
	namedFiles(j *jobSpec) []namedFile
	// checkCommand and checkJob warn of probable mistakes.
	checkCommand()
	checkJob(j *jobSpec)
	// launch returns the command of a job in a slot.
	launch(j *jobSpec, s *slot) (Launch, error)
	// hostPlan returns what every host needs.
	hostPlan() (link.Plan, error)
}

// launcherFrontend is the frontend of a Frontend.
type launcherFrontend struct{ *Frontend }

// maxListedArg bounds an argument that is stored only for lists.
const maxListedArg = 4 << 10

func (f launcherFrontend) expand(j *jobSpec, _ *output.Targets) error {
	j.words = f.Launcher.Words(j.Record)
	j.args = slices.Clone(j.words)
	for i, arg := range j.args {
		if len(arg) > maxListedArg {
			j.args[i] = strings.ToValidUTF8(arg[:maxListedArg], "") + fmt.Sprintf(" [%d more bytes]", len(arg)-maxListedArg)
		}
	}
	return nil
}

func (launcherFrontend) asFile(j *jobSpec) (*jobSpec, error) { return j, nil }
func (launcherFrontend) namedFiles(*jobSpec) []namedFile     { return nil }
func (launcherFrontend) checkCommand()                       {}
func (launcherFrontend) checkJob(*jobSpec)                   {}
func (f launcherFrontend) hostPlan() (link.Plan, error)      { return f.HostPlan, nil }

func (f launcherFrontend) launch(j *jobSpec, s *slot) (Launch, error) {
	return f.Launcher.Launch(j.Record, s.number, s.host)
}
