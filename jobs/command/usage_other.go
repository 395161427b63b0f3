//go:build !linux

package command

// measureProcess is not implemented, so only wait4 reports usage.
func measureProcess(int) Usage { return Usage{} }

func shrinkResidentSet() {}
