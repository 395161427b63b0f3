//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

var alertsPage = jobstest.Path("web/docs/alerts.md")

const alertTimeout = 2 * time.Minute

var (
	prometheusConfig = regexp.MustCompile("(?s)```yaml\n(# prometheus.yml\n.*?)```")
	alertWait        = regexp.MustCompile(`(?m)^( +for:) \w+$`)
)

// prometheusServer is a running Prometheus that scrapes a pair.
type prometheusServer struct {
	t    *testing.T
	addr string
}

// startPrometheus runs Prometheus with the manual's configuration, on the files in dir. Only the
// targets, the intervals and the waits of the rules differ.
func startPrometheus(t *testing.T, dir string, p *closedPair) *prometheusServer {
	t.Helper()
	config := prometheusConfig.FindStringSubmatch(harness.ReadText(t, alertsPage))[1]
	config = strings.NewReplacer("10.0.0.1:5000", p.addr["a"], "10.0.0.2:5000", p.addr["b"], "15s", "1s").Replace(config)
	harness.WriteText(t, filepath.Join(dir, "prometheus.yml"), config)
	harness.WriteText(t, filepath.Join(dir, "alerts.yml"), alertWait.ReplaceAllString(harness.ReadText(t, jobstest.Path("web/alerts.yml")), "$1 0s"))
	s := &prometheusServer{t: t, addr: jobstest.ReserveAddr(t)}
	harness.Launch(t, "prometheus", "prometheus", "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", t.TempDir(), "--web.listen-address", s.addr)
	return s
}

// get decodes the data of a response of Prometheus's API.
func (s *prometheusServer) get(path string, data any) error {
	res, err := http.Get("http://" + s.addr + "/api/v1/" + path)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, res.Status)
	}
	return json.NewDecoder(res.Body).Decode(&struct{ Data any }{data})
}

// query returns the series that match an expression now.
func (s *prometheusServer) query(expr string) ([]any, error) {
	var data struct{ Result []any }
	err := s.get("query?query="+url.QueryEscape(expr), &data)
	return data.Result, err
}

// await waits until an expression matches a series.
func (s *prometheusServer) await(expr string) {
	s.t.Helper()
	harness.PollSlowly(s.t, alertTimeout, expr, func() string {
		if series, err := s.query(expr); len(series) == 0 {
			return fmt.Sprintf("no series, error %v", err)
		}
		return ""
	})
}

// awaitEvaluation waits until the rules have been evaluated on the present state of both nodes.
func (s *prometheusServer) awaitEvaluation() {
	s.t.Helper()
	s.await(fmt.Sprintf("count(timestamp(workmanager_writable) > %d / 1000) == 2", time.Now().UnixMilli()))
	scrapedAt := time.Now()
	harness.PollSlowly(s.t, alertTimeout, "the rules are evaluated", func() string {
		var data struct {
			Groups []struct {
				LastEvaluation time.Time
				Rules          []struct{ Name, LastError string }
			}
		}
		if err := s.get("rules", &data); err != nil {
			return err.Error()
		}
		for _, rule := range data.Groups[0].Rules {
			if rule.LastError != "" {
				return rule.Name + ": " + rule.LastError
			}
		}
		if at := data.Groups[0].LastEvaluation; at.Before(scrapedAt) {
			return "last evaluated at " + at.String()
		}
		return ""
	})
}

// requireSilent fails the test if one of the alerts fires, or has ever fired.
func (s *prometheusServer) requireSilent(alerts ...string) {
	s.t.Helper()
	s.awaitEvaluation()
	series, err := s.query(fmt.Sprintf(`count_over_time(ALERTS{alertname=~"Workmanager(%s)"}[1h])`, strings.Join(alerts, "|")))
	if err != nil || len(series) > 0 {
		s.t.Fatalf("alerts before their cause: %v, error %v", series, err)
	}
}

func (s *prometheusServer) awaitFiring(alert string) {
	s.t.Helper()
	s.await(fmt.Sprintf(`ALERTS{alertname="Workmanager%s", alertstate="firing"}`, alert))
}

// TestDocs_alertsFireForProgramJobs sets up Prometheus as the manual says, and causes the
// situation of each alert in turn. The fleet is in a fake EC2 whose instances never boot.
func TestDocs_alertsFireForProgramJobs(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "prometheus")

	var isImageDeleted atomic.Bool
	cloud := httptest.NewServer(ec2test.New(ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if isImageDeleted.Load() && c.Action == "DescribeImages" {
			return ec2test.ImageNotFound()
		}
		return nil
	}}))
	t.Cleanup(cloud.Close)
	p := &ec2Pair{closedPair: idleClosedPair(t)}
	p.prefix = []string{"env"}
	for name, value := range ec2test.Environment(cloud.URL) {
		p.prefix = append(p.prefix, name+"="+value)
	}
	p.flags = slices.Concat(ec2Flags, []string{"--min-workers", "1", "--max-workers", "2", "--prices", "c7a.large=0.1"})

	dir := filepath.Dir(p.keys)
	commands := harness.CodeBlock.FindStringSubmatch(harness.ReadText(t, alertsPage))[3]
	setup := harness.Launch(t, "setup", "sh", "-ec", fmt.Sprintf("cd %s\nworkmanager() { %s \"$@\"; }\n%s", shellWord(dir), shellWord(harness.Binary), commands))
	if code := setup.Wait(time.Minute); code != 0 {
		t.Fatalf("the manual's commands: exit code %d", code)
	}
	p.a, p.b = p.up("a"), p.up("b")
	prom := startPrometheus(t, dir, p.closedPair)
	submit := func(n *harness.Node, query string, count int) {
		t.Helper()
		for range count {
			if problem := n.Answers(p.made.Tokens["client"], "PUT", "/enqueue?"+query, http.StatusOK); problem != "" {
				t.Fatal(problem)
			}
		}
	}

	t.Log("The fleet keeps one instance for --min-workers.")
	prom.await("count(workmanager_fleet_cost_dollars_per_hour == 0.1) == 2")
	prom.requireSilent("KindUnserved", "FleetIdle")

	t.Log("A kind has no worker.")
	submit(p.a, "kind=report", 1)
	prom.awaitFiring("KindUnserved")
	prom.await(`workmanager_kind_jobs{kind="report", state="queued"} == 1`)

	t.Log("A second instance is launched for jobs that are then cancelled.")
	p.awaitOutput("operator", "resize@1", "program", "add", "resize", "cat", "--expect", "1h")
	submit(p.a, "kind=resize", 8)
	prom.await("workmanager_fleet_cost_dollars_per_hour == 0.2")
	p.awaitOutput("client", "", "job", "cancel", "--kind", "resize")
	prom.awaitEvaluation()
	prom.awaitFiring("FleetIdle")

	t.Log("A job fails.")
	worker := harness.Launch(t, "worker", p.as("client", "worker", "--cores", "25", "--kind", "broken=exit 1", "--kind", "mail=exec sleep 300")...)
	prom.requireSilent("JobsFail")
	submit(p.a, "kind=broken&retries=0", 1)
	prom.awaitFiring("JobsFail")

	t.Log("A worker is killed while it runs 25 jobs.")
	submit(p.a, "kind=mail", 13)
	submit(p.b, "kind=mail", 12)
	prom.await(`workmanager_kind_jobs{kind="mail", state="leased"} == 25`)
	prom.requireSilent("LeasesLost", "QueueOld", "FleetPaused")
	worker.Signal(syscall.SIGKILL)
	prom.awaitFiring("LeasesLost")

	t.Log("The nodes restart an hour later, and the workers' image has been deleted.")
	isImageDeleted.Store(true)
	for _, n := range []*harness.Node{p.a, p.b} {
		n.Stop()
		execute(t, n.Dir, fmt.Sprintf("UPDATE tasks SET created_at = created_at - %d WHERE kind = 'report'", time.Hour.Microseconds()))
	}
	p.a, p.b = p.up("a"), p.up("b")
	for _, n := range []*harness.Node{p.a, p.b} {
		harness.PollSlowly(t, alertTimeout, n.Name+" reports the image", func() string {
			if reason := p.fleet(n).Paused; !strings.Contains(reason, "image") {
				return "paused: " + reason
			}
			return ""
		})
	}
	prom.awaitEvaluation()
	prom.awaitFiring("FleetPaused")
	prom.awaitFiring("QueueOld")
}
