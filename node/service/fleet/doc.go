// Package fleet connects the scheduler of package ec2 to a node: the settings, the cloud (EC2 or
// local processes), the binaries for instances to download, and the authentication of workers on
// instances.
//
//	fleet.go     Manager, which runs the scheduler; broadcaster.go wakes the waiters for a decision
//	config.go    the settings, and their checks
//	backlog.go   the waiting jobs, as the scheduler's demand
//	ec2.go       the cloud of --fleet ec2, and the user data of instances; shapes.go has their sizes
//	process.go   the cloud of --fleet process
//	programs.go  the binaries that instances download
//	admit.go     authenticates the workers on instances
//	handlers.go  the state of handler programs, and the wait for a rollout
//	limits.go    describes the limits that prevent a launch
package fleet
