//go:build !linux

package hashchain

import "time"

// threadTime returns wall time, because a thread's CPU time is not available on this system.
func threadTime() time.Duration { return time.Since(start) }
