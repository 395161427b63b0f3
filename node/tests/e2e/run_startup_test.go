//go:build linux

package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"workmanager/node/tests/e2e/harness"
)

// Every command and every supervisor pays for package initialization. Unlike time, allocations do
// not depend on the machine's load.
func TestRun_startupAllocatesLittle(t *testing.T) {
	const maxAllocs, maxBytes = 200, 20 << 10 // for each package
	cmd := exec.CommandContext(t.Context(), harness.Binary, "--help")
	cmd.Env = []string{"GODEBUG=inittrace=1", "GOGC=off"}
	trace, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, trace)
	}
	found := 0
	for line := range strings.Lines(string(trace)) {
		var name string
		var start, took float64
		var bytes, allocs int
		_, err := fmt.Sscanf(line, "init workmanager/%s @%f ms, %f ms clock, %d bytes, %d allocs", &name, &start, &took, &bytes, &allocs)
		if err != nil {
			continue
		}
		found++
		if allocs > maxAllocs || bytes > maxBytes {
			t.Errorf("initializing %s allocates %d times, %d bytes; use lazyregexp or sync.OnceValue for its variables", name, allocs, bytes)
		}
	}
	if found == 0 {
		t.Errorf("no package of this module in the trace:\n%s", trace)
	}
}
