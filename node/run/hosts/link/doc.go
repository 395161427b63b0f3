// Package link runs programs on other machines through any command that provides the stdin and
// stdout of a shell there, such as ssh or srun.
//
// The near end (a run) sends a script to that shell. The script installs this binary and starts
// it as the far end (boot.go). The two ends then speak unencrypted HTTP/2 over the pipes (conn.go,
// message.go). Both ends are the same build, so the protocol has no versions.
//
// A [Host] is the near end of one link, and [Serve] is the far end. The far end only answers
// requests: it has no token, port or address of a node, and when the link closes or falls silent
// it ends its programs and deletes its files. The near end treats every response as untrusted input.
//
// A [Group] keeps links to a list of hosts, or requests Slurm allocations while jobs wait (slurm.go).
// Slurm's commands run at the far end of a link to the login node (spawn.go), even if that is this
// machine, so that allocations are withdrawn when the run is killed.
package link
