// Package run executes a command over many inputs, each as a job of a node, so finished work
// survives the loss of this process, the node or the machine.
//
// A run submits a few jobs ahead and executes the jobs in local slots. The command always comes from
// memory, never from a node's response. Every job has an idempotency key derived from the run and the
// input, so a repeated submission finds the earlier result. An invocation is one process's work on a
// run; a later invocation resumes the run.
//
// The node stores outputs. The run's journal, on this machine, stores the local facts: the state of
// each input after the job, and which programs were interrupted. The two together decide whether a
// result is still valid (admit.go).
//
// Each job is driven by a state machine (machine.go) over two interfaces, Queue and Slot. Outputs
// are printed in the order of the inputs.
package run
