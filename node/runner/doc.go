// Package runner executes a command over many inputs, one job each, so that finished work survives the
// loss of this process or the machine. An invocation is one process's work on a run; a later invocation
// resumes the run.
//
// A job's record is its latest entry in the journal, and its target is its --out file. Its declared results are the target
// and the files of --return. A stamp is a file's size and times, which reveal a change. A cell is one column of an input
// row. An attempt is cut off if it is stopped before it ends by itself.
//
// Run (run.go) validates the Config (setup.go), opens the journal (invocation.go) and checks the inputs
// (survey.go). engine.feed (feed.go) then reads the inputs, and engine.resolve (engine.go) takes each job along this path:
//
//	frontend   turns an input into a JobSpec (command.go for "run", frontend.go for "parallel")
//	planner    uses rules.Plan to decide whether the recorded result is still valid, and otherwise claims the job (planner.go)
//	backend    executes the job, or restores its result (local.go; package shared for --node)
//	slots      waits for a slot of package pool and for the gate, runs the program, and applies rules.Retry (slots.go, gate.go)
//	recorder   uses rules.Judge to decide what an attempt has produced, places it and writes the journal (recorder.go, place.go)
//	printer    passes the attempt to the Sink (printer.go; textsink.go is the Sink of "run")
//
// assemble.go connects these components. Other machines take part through the interfaces Hosts and Node (remote.go), which
// packages hosts and shared implement. The exported methods of the parts are for those two packages. The fence delays
// an attempt until earlier attempts that may still be writing have exited (fence.go).
//
// The Sink of "parallel" prints stdout when the attempt ends. For "run", engine.deliver prints it from the
// record, in the order of the inputs. This and the other differences between the two are fields of Policy.
// A job whose record is valid without hashing any file takes a shortcut from feed to the backend (engine.restoreOrReplan).
//
// # Other files
//
// The run as a whole:
//
//	config.go       Config, Observer and Summary; policy.go has Policy
//	key.go          the stored names of runs and jobs
//	ledger.go       writes the journal, and stops the run or continues after a write error
//	window.go       how many jobs may be in progress
//	conditions.go   delays starts while the machine is busy
//	halt.go         ends a run early
//	tally.go        the totals and the progress; waits.go reports why there is no progress
//	explain.go      reports why each job would run, and runs nothing
//
// The command and its inputs:
//
//	source.go       turns inputs into jobs; job.go has JobSpec and Job
//	commandline.go  the parsed command; commandfiles.go finds the files that it names
//	files.go        a job's further inputs and declared results; currentdir.go converts their names
//	returns.go      expands the patterns of --return, and limits where they may lead
//	with.go         finds the files of --with; attachments.go hashes them
//	advisor.go      warns of likely mistakes in the command or the inputs, and of names that a script computes
//	environment.go  finds what the command uses here that other machines lack
//	suggest.go      suggests --with after a failure on another machine
//
// Whether a recorded result is still valid (package rules decides, and these gather the facts):
//
//	stamper.go      reads the size, time and hash of inputs
//	versions.go     detects a changed program or script; variables.go does so for variables and functions
//	resume.go       refuses to reuse an outdated result
//	update.go       the facts for --update
//	accepted.go     records a touched result again, and warns if its inputs have changed
//	renew.go        keeps the records that a run relies on from expiring
//	owners.go       assigns a file without a record that the wildcards of several jobs match
//	baseline.go     watches a file again that has changed during a run
//	adopt.go        finds a result in another run, or in a record stored up to 0.3.0
//
// An attempt and its results:
//
//	slot.go         executes one program; execution.go describes the attempt for the Sink and the job log
//	localshare.go   this machine's part in a job at a node
//	livelog.go      buffers the log of a watched job
//	deliver.go      prints the outputs in order; digest.go hashes them
//	evidence.go     inspects a job's files after an attempt, and before a result is reused
//	contests.go     fails a job that has written the result of another
//	receipts.go     which job has returned a file from a host
//	doubts.go       collects the warnings that a result may be wrong or incomplete
//	storeddoubts.go repeats such a warning while its result is reused
//	results.go      the journal of results; resultnames.go has the names of files in it
//	resultdirs.go   creates the directories of results
package runner
