// Package bench measures this machine for 'workmanager bench': the hash kernels, and the queue and
// program jobs with real processes, sockets and disks.
//
//	hash.go      the hash kernels, and the description of the machine
//	queue.go     the queue of hash jobs; load.go generates its load, and remote.go adds a remote worker
//	programs.go  program jobs: programs_local.go without a node, and programs_shared.go with one
//	small*.go    a queue of small jobs: the workloads, groups and requests
//	slots.go     simulated workers that start no programs
//	cluster.go   starts nodes and workers; process*.go start and measure a process
package bench
