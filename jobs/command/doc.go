// Package command runs users' programs and kills leftover processes.
//
// A supervisor process starts all programs of a [Runner], each in a separate process group, which is
// killed when the job ends. Descendants that left the group are killed when the Runner is closed or
// the Runner's process dies, or after every job if the Runner is exclusive. The supervisor is this
// binary, started with [Argument]: main calls [Supervise] first.
//
// On Linux the supervisor is a subreaper, and so also finds descendants whose parents have exited. On
// other systems such a daemon survives, but cannot delay the end of the job.
//
// A program inherits no descriptors except stdin, stdout and stderr, and no variables except
// Command.Env.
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
package command
