package jobs

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// MaxOutputWait is how long a node may refuse a job's output for lack of space before the job fails.
const MaxOutputWait = 10 * time.Minute

// ErrOutputWait begins the failure reason after MaxOutputWait.
var ErrOutputWait = errors.New("the node had no room for the output for 10 minutes")

// IsNoRoom reports whether an upload was refused for lack of space or quota, and may succeed later.
func IsNoRoom(err error) bool {
	code := CodeOf(err)
	return code == CodeDiskFull || code == CodeLimited
}

// OutputTooLarge returns the failure reason for an output refused with CodeTooLarge.
func OutputTooLarge(refusal error) error {
	if e, ok := errors.AsType[*Error](refusal); ok && e.Foreign {
		return fmt.Errorf("the output is too large: %w; raise the proxy's body limit (client_max_body_size in nginx)", refusal)
	}
	return fmt.Errorf("the output is too large: %w", refusal)
}

// RunWorkerPrefix begins the worker name of a "workmanager run" that executes its own jobs.
const RunWorkerPrefix = "run-"

// IsLeasedToRun reports whether the current attempt is executed by the submitting "workmanager run".
func (t Task) IsLeasedToRun() bool { return t.IsRun(t.Worker) }

// IsRun reports whether a worker is the "workmanager run" that submitted the program job t. No other worker
// can execute a local-only job. Tags.Run is the run's name, or "" for a job without a run.
func (t Task) IsRun(worker string) bool {
	return t.IsLocalOnly() || t.Tags.Run != "" && strings.HasPrefix(worker, RunWorkerPrefix)
}
