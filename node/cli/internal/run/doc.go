// Package run implements the runner's commands: run, runs, parallel and dashboard.
//
//	run.go          the command "run", which turns its flags into a runner.Config
//	flags.go        the flags of "run"
//	hosts.go        applies the flags about ssh and Slurm
//	resources.go    computes the number of slots from cores, memory and GPUs
//	screens.go      the progress screen
//	jobcontrol.go   suspends and resumes a run on Ctrl-Z
//	report.go       --report; reportfile.go checks its destination, and redact.go removes secrets
//	parallel.go     the command "parallel"; package node/runner/parallel parses its options
//	runs.go         the command "runs"
//	dashboard.go    the command "dashboard"
//	privatenode.go  opens the node of --node @own
package run
