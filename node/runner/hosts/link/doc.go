// Package link runs programs on other machines through any command that provides the stdin and
// stdout of a shell there, such as ssh or srun.
//
// The near end (a run) sends a script to that shell. The script installs this binary and starts
// it as the far end (boot.go). The two ends then use unencrypted HTTP/2 over the pipes (conn.go,
// message.go). Both ends are the same build, so the protocol has no versions.
//
// A [Host] is the near end of one link, and [Serve] is the far end. The far end only serves
// requests: it has no token, port or address of a node, and when the link closes or times out
// it ends its programs and deletes its files. The near end treats every response as untrusted input.
//
// A [Group] keeps links to a list of hosts, or requests Slurm allocations while jobs wait (slurm.go).
// Slurm's commands run at the far end of a link to the login node (spawn.go), even if that is this
// machine, so that allocations are withdrawn when the run is killed.
//
// The near end:
//
//	group.go          Group: the hosts of a run; spec.go parses the name of a host
//	host.go           opens and closes a link; loss.go explains why it has ended
//	process*.go       the local command, such as ssh, that carries a link
//	binary.go         finds and sends the binary for the host's platform
//	execute.go        sends a job, and receives its outputs
//	slurm.go          requests allocations; slurm_args.go parses their options
//	slurm_refusal.go  whether a refused request is made again
//	slurm_job.go      queries Slurm about an unresponsive host
//	slurm_steps.go    hosts from an existing allocation
//	export.go         the variables that Slurm passes on
//
// The far end:
//
//	server.go         Serve; server_job.go executes a job
//	workroot.go       its own directory; slotdir.go has the directories of jobs
//	machine.go        the Slurm step in which it runs, and its deadline
//
// Both ends:
//
//	archive.go        copies files as tar archives
//	fence.go          bounds how long programs outlive their link
//	gpus.go           divides a host's GPUs among its slots
package link
