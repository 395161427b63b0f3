package e2e

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

func TestDashboard_showsDelayedJobsAndLimits(t *testing.T) {
	tier.Long(t)
	const wait = 20 * time.Second
	n := newPair(t, "--workers", "0").a
	r, err := n.ask("POST", "/v1/kinds/mail/jobs?delay=3h", strings.NewReader("hello"))
	var job api.Job
	if err != nil || json.Unmarshal([]byte(r.body), &job) != nil || job.ID == "" {
		t.Fatalf("submit: %+v, %v", r, err)
	}
	n.must(http.StatusOK, "PUT", "/v1/kinds/mail/limit", strings.NewReader(`{"concurrency":4}`), "Content-Type", "application/json")

	b := browse(t, n.url("/"))
	b.until(wait, "#forecast-text", "Nothing due, 1 job delayed")
	b.until(wait, ".tiles", "1 delayed")
	b.open("#/kinds")
	b.until(wait, "#kinds", "idle", "1 delayed, limited to 4 at once")
	b.open("#/job/" + job.ID)
	b.until(wait, "#job", "Scheduled for", "in 3 h")
	b.until(wait, "#here", "Runs at")

	n.submit("mail", "now")
	b.open("#/kinds")
	b.until(wait, "#kinds", "No worker offers mail")
}
