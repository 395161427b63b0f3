//go:build !linux

package slotdir

// hasReliableTimes is false because POSIX lets a write through a shared mapping update a file's times late.
func hasReliableTimes(string) bool { return false }
