// Package command runs users' programs and kills leftover processes.
//
// A supervisor process starts all programs of a [Runner], each in a separate process group, which is
// killed when the job ends, unless [Command.SparesGroup] objects. Descendants that left the group are
// killed when the Runner is closed or the Runner's process dies, or after every job if the Runner is
// exclusive. The supervisor is this binary, started with [Argument]: main calls [Supervise] first.
//
// On Linux the supervisor is a subreaper, and so also finds descendants whose parents have exited. On
// other systems such a daemon survives, but cannot delay the end of the job.
//
// A program inherits no descriptors except stdin, stdout, stderr and Runner.ExtraFiles, and no
// variables except Command.Env and Command.ExtraEnv.
//
// Untrusted programs run in a [Sandbox] instead. Each gets new namespaces with this binary as
// PID 1, which builds the root file system, starts the program without privileges and enforces
// the limits.
//
// Rejected alternatives:
//
//   - A process group alone: a child that calls setsid stays alive, and so does every program
//     after kill -9 of this process.
//   - A cgroup per sandbox: an ordinary user cannot create cgroups without delegation.
//   - A PID namespace for every program: costs 2 to 5 ms, and is forbidden in containers.
//   - A supervisor per program: needs 4 MB and starts more slowly than most programs.
//
// # Files
//
// In the caller's process:
//
//	runner.go         Runner, Command and Exit
//	connection.go     the connection to the supervisor; protocol.go has its messages
//	input.go          stdin; inherit.go passes on further descriptors
//	streams.go        pipes; capture.go and output_*.go store the output, and tail.go shows it live
//	changes.go        lists the files that a program has changed
//	clock.go          the clock of timeouts, which stops while programs are suspended
//	terminate.go      passes on the SIGTERM of a batch system
//
// In the supervisor:
//
//	supervisor.go     starts, reaps and kills programs
//	process*.go       finds descendants in the process table
//	usage*.go         measures CPU time and memory
//	watchdog.go       ends the programs within a known time after the last renewal
//
// The sandbox:
//
//	sandbox*.go       the limits, and the creation of the namespaces
//	init_linux.go     PID 1; meter_linux.go checks the limits
//	rootfs_linux.go   the root file system
//	confine_linux.go  drops privileges, and filters system calls
//	sysctl.go         finds the kernel setting that forbids the sandbox
package command
