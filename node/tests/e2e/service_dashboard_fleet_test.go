//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

func TestDashboard_showsTheFleetAsItIs(t *testing.T) {
	t.Parallel() // it mostly waits
	needSandbox(t)
	m := newTeam(t, "--fleet", "process", "--min-workers", "2", "--max-workers", "2")
	defer m.node.Stop() // also stops its workers
	m.runScript("operator", "workmanager program add --node "+m.url+" nap -- sleep 3")
	m.login("operator")
	m.script(watchRequests)
	m.open("#/machines")

	status := func() (s api.Status) {
		harness.Decode(m.t, m.call("operator", "GET", "v1/status", ""), &s)
		return s
	}
	awaitWorkers := func(without string) (first string) {
		harness.Poll(m.t, fleetTimeout, "two other workers ask for jobs", func() string {
			s := status()
			ready := fmt.Sprint(s.Fleet.Instances)
			if s.Fleet.Running != 2 || len(s.Fleet.Instances) != 2 || s.AllKinds.ProgramWorkers < 2 || strings.Contains(ready, without) {
				return ready
			}
			first = s.Fleet.Instances[0].ID
			return ""
		})
		return first
	}
	// A worker that has ended would count for longer than this, if only its silence showed that.
	const soon = 25 * time.Second

	m.part(t, "a replaced worker is not counted", func(*testing.T) {
		old := awaitWorkers("no worker")
		m.press("Drain " + old)
		m.tap("Drain", 1)
		awaitWorkers(old)
		m.open("#/")
		m.until(soon, "#machines", ": 2 program workers")
	})

	m.part(t, "a worker that is set aside has its error beside Drain", func(t *testing.T) {
		// The test answers for the worker, on a kind that the fleet does not run.
		broken := awaitWorkers("no worker")
		harness.Poll(t, fleetTimeout, "the worker is set aside", func() string {
			m.submitJob("mara", "mail", "retries=0", "{}")
			if r := m.call("operator", "POST", "v1/work/mail?wait=1s&worker="+broken, ""); r.Status == http.StatusOK {
				m.call("operator", "DELETE", "v1/leases/"+r.Header.Get(api.HeaderLease)+"?reason=no+route+to+the+mail+server", "")
				m.submitJob("mara", "mail", "retries=0", "{}")
			}
			m.call("operator", "PUT", m.lease("mail", "healthy"), "sent")
			if status().AllKinds.SetAside == 0 {
				return "not yet"
			}
			return ""
		})

		m.open("#/machines")
		m.says(`#fleet tr:has([aria-label="Drain `+broken+`"])`, "set aside", "no route to the mail server")
		m.lacks("#fleet", "terminate automatically")
		if table := m.runScript("operator", "workmanager fleet ls -o table --node "+m.url); !strings.Contains(table, "no route to the mail server") {
			t.Errorf("fleet ls lacks the error:\n%s", table)
		}

		m.checkPage(t, "the fleet")
		m.phone(true)
		m.check("Drain and Terminate fit a phone", `[...document.querySelectorAll("#fleet td button")].every((el) => el.getBoundingClientRect().right <= innerWidth)`)
		m.phone(false)
	})

	m.part(t, "after Stop all, launches are paused", func(t *testing.T) {
		for range 200 {
			m.submitJob("mara", "nap", "", "")
		}
		m.open("#/machines")
		m.until(time.Minute, "#forecast-text", "nap jobs left")
		m.tap("Stop all", 1)
		m.says("dialog[open]", "Stop all 2?")
		m.tap("Stop all", 1)
		m.until(fleetTimeout, "#fleet", "No worker is running")

		m.open("#/")
		m.until(soon, "#forecast.bad", "queued, and launches are paused", "See the fleet")
		m.lacks("#forecast", "Start a worker")
		if s := status(); !s.Forecast.LaunchesPaused || s.Forecast.LeftSeconds > 0 {
			t.Errorf("forecast = %+v, want paused launches and no estimate", s.Forecast)
		}
		m.open("#/kind/nap")
		m.says("#kind", "Launches are paused")
		m.lacks("#kind", "2 workers")
	})
}
