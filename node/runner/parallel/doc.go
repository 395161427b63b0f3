// Package parallel runs command lines of GNU parallel on the engine of package runner, which schedules,
// records and executes the jobs. The behavior follows the manual of GNU parallel and its observed
// results; no code is shared.
//
// Parse reads the options:
//
//	options.go      Options, and the table of supported options
//	*_options.go    the options for load, placeholders, semaphores and streams
//	parse.go        the command line, $PARALLEL and the configuration files
//	names.go        all options of GNU parallel, and their abbreviations; version.go names its release
//	values.go       parses sizes, durations and numbers of slots
//
// An Invocation (parallel.go) turns the inputs into records, one per job:
//
//	sources.go      the input sources, and their combinations
//	groups.go       several values in one job (-n, -N)
//	blocks.go       splits a stream for --pipe; parts.go splits a file for --pipepart
//	roundrobin.go   --round-robin
//	resume.go       the jobs that a job log lets it skip
//
// It builds the command of each record:
//
//	template.go     parses and expands templates; placeholders.go has {} and the like
//	launcher.go     the command line of a job; shell.go finds the shell, and prelude.go adds code before it
//	expressions.go  the placeholders that are Perl code; perl_jobs.go applies them to jobs
//	evaluator.go    caches their results; perl.go starts the process that evaluates them
//	logins.go       parses the machines of -S; hosts.go prepares the jobs for them
//
// It runs the jobs and prints their outputs:
//
//	run.go          Run, and the exit code; policy.go configures the engine
//	sink.go         buffers, tags and prints outputs
//	results.go      --results; files.go has --files
//	semaphore.go    --semaphore, which does not use the engine
package parallel
