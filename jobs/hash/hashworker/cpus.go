package hashworker

import "runtime"

// cpus is read before nodes and workers raise GOMAXPROCS for threads that do I/O.
var cpus = runtime.GOMAXPROCS(0)

// CPUs returns how many processors this process may use: fewer than the machine
// has if a container's quota, its affinity or GOMAXPROCS limits it. Go turns a
// quota below 2 into 2.
func CPUs() int { return cpus }
