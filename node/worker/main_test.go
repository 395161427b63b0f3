package worker

import (
	"os"
	"testing"

	"workmanager/jobs/command"
)

func TestMain(m *testing.M) {
	command.Supervise()
	if len(os.Args) > 1 && os.Args[1] == fakeArgument {
		runFakeHandler()
		return
	}
	os.Exit(m.Run())
}
