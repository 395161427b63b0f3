// Package run executes a command over many inputs, each as a job of a node, so that finished
// work survives the loss of this process, the node or the machine.
//
// A run submits its jobs a few ahead and executes them in its own slots. It executes only the
// command that it holds in memory, never one that a node returns. Every job has an idempotency
// key derived from the run and the input, so submitting it again finds the earlier result.
//
// The node stores outputs. The run's journal, on this machine, stores what only this machine
// can know: the state of each input after its job, and which programs were cut off. The two
// together decide whether a result is still valid (admit.go).
//
// Each job is driven by one state machine (machine.go) that depends on two interfaces, Queue
// and Slot. Outputs are printed in the order of the inputs.
package run
