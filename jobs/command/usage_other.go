//go:build !linux

package command

// measureProcess is not implemented, so only wait4 reports usage.
func measureProcess(int) Usage { return Usage{} }

func residentBytes(int) int64 { return 0 }

func shrinkResidentSet() {}
