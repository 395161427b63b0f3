// Package run executes a command over many inputs, one job each, so that finished work survives the
// loss of this process or the machine. An invocation is one process's work on a run; a later invocation
// resumes the run.
//
// A job takes this path:
//
//	frontend   turns an input into a jobSpec (command.go, frontend.go)
//	planner    asks plan whether the recorded result is still valid, and otherwise claims the job (planner.go, plan.go)
//	backend    executes the job, or restores its result (local.go; node.go for --node)
//	slots      waits for a slot and the gate, runs the program, and applies the RetryRule (slots.go, gate.go, retry.go)
//	recorder   asks judge what an attempt has produced, places it and writes the journal (recorder.go, judge.go)
//	printer    prints outputs, errors and the job log (printer.go)
//
// engine.go drives the jobs along this path, and invocation.go opens and finishes the run. The differences
// between "workmanager run" and "workmanager parallel" are the fields of Policy.
package run
