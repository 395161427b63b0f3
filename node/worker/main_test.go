package worker

import (
	"os"
	"testing"

	"workmanager/jobs/command"
)

func TestMain(m *testing.M) {
	command.Supervise()
	os.Exit(m.Run())
}
