package jobstest

import (
	"os"
	"runtime/debug"
)

// Tests have little live data, so by default they collect garbage very often. They use the setting of node.Tune
// instead, except under the race detector, which multiplies the size of the heap.
func init() {
	if os.Getenv("GOGC") == "" && !IsRace() {
		debug.SetGCPercent(300)
	}
}
