package workloop

import "time"

// DefaultShutdownTimeout is how long running jobs may continue after their worker has begun to stop. It ends before the
// 30 s after which Kubernetes kills a process.
const DefaultShutdownTimeout = 25 * time.Second
