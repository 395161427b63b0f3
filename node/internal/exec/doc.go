// Package exec runs one program in a slot, for local runs and for workers, and explains its failure.
// It also measures the machine's memory and load.
//
//	executor.go   runs a program
//	workdir.go    work directories, and the removal of abandoned ones
//	libraries.go  links the libraries of a registered program
//	threads.go    limits the threads of numerical libraries
//	failure.go    whether another attempt can succeed
//	diagnose.go   explains a failed start or an exit; noexec_*.go detect a noexec mount
//	lostfiles.go  names the files that a job left behind on a worker
//	image.go      warns of a registered program that may not run on workers
//	memory.go     the machine's memory; load.go measures its load
//	oom.go        counts the processes that the kernel has killed for lack of memory
package exec
