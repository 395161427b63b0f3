// Package harness builds the binary, and starts and queries its processes for the end-to-end tests. It needs Linux.
//
//	main.go      the build, the environment variables and the required tools
//	process.go   a process that dies with its test
//	node.go      a node's process
//	client.go    requests to a node, and hash jobs
//	programs.go  program jobs
//	keys.go      nodes with TLS and tokens
//	guest.go     fake EC2 instances, which run their user data as local processes
//	poll.go      waiting for a state
//	files.go     the files of the repository and of a test
//	manual.go    the outputs that the manual shows
package harness
