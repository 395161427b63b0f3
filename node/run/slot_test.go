package run_test

import (
	"testing"

	. "workmanager/node/run"
)

// leavesChildren is a script with two children that hold neither stdout nor stderr. One writes a file
// after the script has exited, and the other does not end.
const leavesChildren = `exec >/dev/null 2>&1; (while kill -0 $$; do sleep 0.01; done; echo late >late) & sleep 600 &`

func TestRun_waitsForTheProcessGroupAndNamesWhatItKills(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		m.run(t, 0, Config{Inputs: abc[:1]}, "sh", "-c", leavesChildren)
		m.expect(t, "", "killed sleep (pid ")
		expectFile(t, "late", "late\n")
	})
}
