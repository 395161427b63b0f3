package runner_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/lib/ctxtime"
	. "workmanager/node/runner"
	"workmanager/web/api"
	"workmanager/web/client"
)

// followLogs returns the streams of the only open job, and calls onPart after each response.
func followLogs(t *testing.T, c *client.Client, onPart func(stdout string)) (stdout, stderr string) {
	var open jobs.List
	var part api.JobLogs
	var err error
	for err == nil && !part.Ended {
		if len(open.Jobs) == 0 {
			open, _, err = c.Find(t.Context(), client.Search{JobFilter: api.JobFilter{State: string(jobs.StateLeased)}})
		} else if part, err = c.Logs(t.Context(), open.Jobs[0].ID, part.Cursor); err == nil {
			stdout, stderr = stdout+string(part.Stdout.Data), stderr+string(part.Stderr.Data)
			onPart(stdout)
		}
		err = errors.Join(err, ctxtime.Sleep(t.Context(), 5*time.Millisecond))
	}
	if err != nil {
		t.Error(err)
	}
	return stdout, stderr
}

func testLiveLog(t *testing.T, m *testbed, run func(script string)) {
	var want strings.Builder
	want.WriteString("early\n")
	for i := range 50_000 { // needs a pooled buffer, which the end of the attempt releases
		fmt.Fprintln(&want, i+1)
	}
	var followers, attached sync.WaitGroup
	attached.Add(2)
	for range 2 {
		followers.Go(func() {
			attach := sync.OnceFunc(attached.Done)
			defer attach()
			stdout, stderr := followLogs(t, m.client, func(stdout string) {
				if stdout == "early\n" {
					attach()
				}
			})
			if stdout != want.String() || stderr != "warning\nlast" {
				t.Errorf("got %d of %d bytes of stdout, and the stderr %q", len(stdout), want.Len(), stderr)
			}
		})
	}
	followers.Go(func() {
		attached.Wait()
		writeFile(t, "go", "")
	})
	run(`echo early; echo warning >&2; until test -e "$GO"; do sleep 0.01; done; seq 50000; printf last >&2`)
	followers.Wait()
}

func TestRun_followersGetLiveLogToTheLastByte(t *testing.T) {
	tier.Long(t)
	m := newNodeTestbed(t)
	m.test(t, "local", func(t *testing.T) {
		testLiveLog(t, m, func(script string) {
			m.run(t, 0, Config{Inputs: abc[:1], Out: "{}.out"}, "sh", "-c", withGo(t, script))
		})
	})
	m.test(t, "host", func(t *testing.T) {
		installOnHosts(t)
		testLiveLog(t, m, func(script string) { m.runOnHosts(t, 0, Config{Inputs: abc[1:2]}, withGo(t, script), "sh") })
	})
}

// withGo replaces $GO with the absolute path of the file "go", since a host has a directory of its own.
func withGo(t *testing.T, script string) string {
	path, err := filepath.Abs("go")
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(script, "$GO", path)
}
