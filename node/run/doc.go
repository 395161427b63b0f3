// Package run executes a command over many inputs, one job each, so that finished work survives the
// loss of this process or the machine. An invocation is one process's work on a run; a later invocation
// resumes the run.
//
// Run (run.go) validates the Config (setup.go), opens the journal (invocation.go) and checks the inputs
// (survey.go). engine.feed (feed.go) then reads the inputs, and engine.resolve (engine.go) takes each job along this path:
//
//	frontend   turns an input into a JobSpec (command.go for "run", frontend.go for "parallel")
//	planner    asks rules.Plan whether the recorded result is still valid, and otherwise claims the job (planner.go)
//	backend    executes the job, or restores its result (local.go; package shared for --node)
//	slots      waits for a slot of package pool and for the gate, runs the program, and applies rules.Retry (slots.go, gate.go)
//	recorder   asks rules.Judge what an attempt has produced, places it and writes the journal (recorder.go, place.go)
//	printer    passes the attempt to the Sink (printer.go; textsink.go is the Sink of "run")
//
// assemble.go connects these parts. Other machines take part through the interfaces Hosts and Node (remote.go), which
// packages hosts and shared implement. The exported methods of the parts are for those two packages. The fence delays
// an attempt until the last one is dead (fence.go).
//
// The Sink of "parallel" prints stdout when the attempt ends. For "run", engine.deliver prints it from the
// record, in the order of the inputs. This and the other differences between the two are fields of Policy.
// A job whose record is plainly valid takes a shortcut from feed to the backend (engine.check).
package run
