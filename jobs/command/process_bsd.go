//go:build !linux && !darwin

package command

// listProcesses is not implemented, so only process groups are cleaned up.
func listProcesses() []process { return nil }
