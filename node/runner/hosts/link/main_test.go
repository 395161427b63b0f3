package link

import (
	"os"
	"testing"

	"workmanager/jobs/command"
)

const testVersion = "v0.0.0-test"

// TestMain makes the test binary a far end and a supervisor.
func TestMain(m *testing.M) {
	command.Supervise()
	Serve(testVersion)
	os.Exit(m.Run())
}
