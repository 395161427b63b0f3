package runner

import (
	"context"
	"io"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/input"
	"workmanager/node/runner/joblog"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/template"
)

// Config describes one invocation of a run.
type Config struct {
	Command     []string // the program and its arguments, with placeholders
	Placeholder string   // stands for the whole input; "" means {}, and refuses a column that the table lacks
	Inputs      input.Source
	Columns     *template.Columns // nil unless the inputs have columns
	Lists       []string          // the files from which Inputs reads; no output may overwrite them
	Kind        string            // the name by which workers select the jobs; "" means the name of the program
	Label       string
	Key         string // if set, no job runs twice, even after the run has finished
	Fresh       bool   // discard the progress of earlier invocations
	Resume      bool   // reuse the results of earlier invocations even if they are outdated
	// Update skips the jobs whose results of Out and Return are up to date.
	Update bool
	Needs  []string // patterns, with placeholders, for further inputs of each job

	Out       string // the pattern of the output files; "" prints the outputs to Stdout
	Stdout    io.Writer
	MaxOutput int64 // size limit of one job's output, in bytes
	// LiftOutLimit exempts output files from MaxOutput if no copy of the output has to be stored.
	LiftOutLimit bool
	Tag          bool        // begin each printed line with the job's input and a tab
	LineBuffer   bool        // print the lines of local programs at once, in any order
	JobLog       *joblog.Log // may be nil

	Jobs         int // the maximum number of concurrent programs on this machine
	Retries      int
	Timeout      time.Duration // time limit for one attempt; 0 is no limit
	WaitChildren bool          // see command.Command
	Priority     int
	// Delay is the minimum time between two program starts. Delay and Halt require Shared to be false.
	Delay time.Duration
	Halt  Halt // ends the run early after enough jobs have failed, succeeded or finished
	// Conditions delay starts while this machine is busy. They need Shared to be false, and Hosts to be nil.
	Conditions Conditions
	// Drain, once it is cancelled, ends the run like a Halt that lets the running programs finish. It may be nil.
	Drain    context.Context
	Executor *exec.Executor
	// GPUs, unless empty, has the value of CUDA_VISIBLE_DEVICES for each slot of this machine.
	GPUs    []string
	Threads int // see exec.LimitThreads

	State string // the directory of the journals
	// TempDir holds the outputs that wait to be stored or printed; "" means State.
	TempDir string
	// DropsHistory deletes the records of a finished run, unless Key is set.
	DropsHistory bool
	Worker       string // the name of this process in attempts and leases

	// Node has the URLs of a shared node, and is part of the run's identity. "" is a local run, which needs no Client.
	Node   string
	Client Node
	// NodeAliases has other values of Node that may name the same pair.
	NodeAliases []string
	// NodeLimit is the node's size limit for an input or output; 0 is unknown.
	NodeLimit int64

	// Shared offers the jobs to the node's workers. The fields below apply to shared runs.
	Shared    bool
	Elsewhere bool     // execute nothing on this machine
	Detach    bool     // only submit the jobs
	With      []string // files to upload in addition to the files named by the command
	Env       []string // the variables of --env, which are passed to other machines
	Cores     int      // CPU cores per program; 0 means 1
	Memory    int64    // bytes per program; 0 is unknown

	// Hosts, unless nil, adds the slots of other machines, and Jobs may then be 0. Hosts get the
	// files of With and the variables of Env. Shared must be false.
	Hosts   Hosts
	Sharing pool.Sharing // whether the hosts share this machine's file system
	HostDir string       // see link.Setup.WorkRoot
	// Return has patterns, with placeholders, for the files that each job must write. The files are
	// copied from hosts. Shared must be false.
	Return []string

	// BeforeCleanup, unless nil, is called after the last job, while the journal still has the jobs. It is not called if
	// the run is refused before the first job.
	BeforeCleanup func(Summary)

	Observer Observer
	Frontend *Frontend // set for "workmanager parallel"; nil for "workmanager run"
}

// ControlsStarts reports whether the run decides when each job starts, which it cannot on workers.
func (c *Config) ControlsStarts() bool {
	return c.Delay > 0 || c.Halt != Halt{} || c.Conditions != Conditions{}
}

// Observer receives the events of a run. The methods are called concurrently, and only Log may
// block.
type Observer interface {
	// Planned reports the number of slots and inputs. total is -1 while the inputs are a stream,
	// and Planned is called again at the end of the stream.
	Planned(slots, total int)
	// Started and Stopped are called before and after each attempt on this machine.
	Started(input.Record)
	Stopped(input.Record)
	Ended(Result)
	Notice(text string)
	// Warn reports that a result may be wrong or incomplete. The summary has the text too.
	Warn(text string)
	// Waiting reports why no job makes progress, or "" when progress resumes.
	Waiting(reason string)
	// Log receives the stderr of one attempt, and the stdout of a failed attempt.
	Log(io.Reader)
}

// Result is the outcome of one job.
type Result struct {
	Input  input.Record
	ID     jobs.ID
	Target string // the output file; "" means Stdout
	Bytes  int64
	Before bool  // an earlier invocation did the job
	Err    error // nil if the output is complete
	// Brief is Err without the parts that Observer.Log and Observer.Notice have already shown.
	Brief string
	// Retracts is set if this Result replaces an earlier report of success, because the output was then lost.
	Retracts bool
}

// Summary is the outcome of an invocation.
type Summary struct {
	Run          string // the run's name in lists
	Worker       string // the name of this process in attempts and leases
	Done, Failed int
	Bytes        int64
	Before       int            // how many of Done come from earlier invocations
	Outdated     int            // how many of Before come from an older version of the program
	Changed      []string       // the files changed since the older version
	Elsewhere    int            // jobs left to workers, running or queued, after an interruption
	CutOff       []string       // inputs whose programs were stopped
	Warnings     []string       // problems during the clean-up after the last job
	Doubts       []string       // the texts of Observer.Warn
	LostFiles    []string       // files left on workers by jobs
	Hosts        map[string]int // with Config.Hosts, the successful attempts by machine
	IsHalted     bool           // the condition of Config.Halt was met, or Config.Drain is done
	// Slowest has the longest duration and Largest the highest peak memory. Each is zero if unknown.
	Slowest, Largest Peak
}

// Peak is the last attempt of the job with the run's longest duration or highest memory use.
type Peak struct {
	Input   string  `json:"input"`
	ID      jobs.ID `json:"id"`
	Seconds float64 `json:"seconds"`
	jobs.Usage
}
