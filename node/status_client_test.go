package node_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/rights"
	"workmanager/node/internal/hooks"
	"workmanager/node/service/fleet"
	"workmanager/node/service/status"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
)

// testCloud is a fleet.Cloud on a fake EC2.
type testCloud struct {
	*ec2test.EC2
	cfg fleet.Config
}

func (c testCloud) Begin(context.Context) (ec2.Config, ec2.Deps, error) {
	cfg, err := c.cfg.Plan("test")
	cfg.Interval, cfg.Lead = 100*time.Millisecond, time.Second
	cfg.Subnets = []ec2.Subnet{{ID: "subnet-a"}}
	return cfg, ec2.Deps{Cloud: c.Cloud("1")}, err
}

func (testCloud) End() error { return nil }

// If the fleet cannot launch, the forecast and the explanation show clients the limit and a fix.
// Only operators see the messages of the scheduler and of EC2.
func TestStatus_hidesCloudErrorsFromClients(t *testing.T) {
	tier.Long(t)
	const secret = "sir-secret-of-EC2"
	for name, c := range map[string]struct {
		code string
		want string
	}{
		"no capacity": {"InsufficientInstanceCapacity", "is limited to 0 workers by instance types that have run out. The fleet retries automatically; add to --types"},
		"not allowed": {"UnauthorizedOperation", "Launches are paused: " + api.PausedForNow + "."},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, _ := nodetest.StartVirtual(t)
				in := hooks.InsideOf(n.Node)
				cloud := ec2test.New(ec2test.Options{Fault: func(call ec2test.Call) *ec2test.Fault {
					if call.Action != "RunInstances" {
						return nil
					}
					return &ec2test.Fault{Code: c.code, Text: secret, Status: 500}
				}})
				job := jobstest.Fresh(t, 1<<50, 0)
				jobstest.Must(in.Queue.Enqueue(t.Context(), []jobs.Job{job}, jobs.AckDefault))
				cfg := fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}
				f, err := fleet.New(cfg, fleet.Deps{
					Node: "a", DataDir: t.TempDir(), Backlog: in.Queue, JobTable: in.Store.JobTable, Pair: in.Pair, Now: time.Now, Log: slog.New(slog.DiscardHandler), Cloud: testCloud{cloud, cfg},
				})
				if err != nil {
					t.Fatal(err)
				}
				ctx, stop := context.WithCancel(t.Context())
				ended := make(chan error, 1)
				go func() { ended <- f.Run(ctx) }()
				defer func() {
					stop()
					if err := <-ended; err != nil {
						t.Error(err)
					}
				}()
				jobstest.Eventually(t, "the scheduler names its limit", func() bool { st := f.Status(1); return len(st.Decisions) > 0 && st.Held+st.Paused != "" })
				reader := status.New(status.Config{Node: "a", Now: time.Now, Queue: in.Queue, Store: in.Store.Parts, Pair: in.Pair, Fleet: f.Status})
				st, err := reader.Status(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if !strings.Contains(st.Forecast.Reason+st.Fleet.Paused, c.code) {
					t.Errorf("an operator does not see the message of EC2: %q, %q", st.Forecast.Reason, st.Fleet.Paused)
				}
				client, err := reader.Explain(rights.WithOwner(t.Context(), "ci"), job.ID)
				if err != nil {
					t.Fatal(err)
				}
				operator, err := reader.Explain(t.Context(), job.ID)
				if err != nil {
					t.Fatal(err)
				}
				if text := strings.Join(operator.Reasons, " "); !strings.Contains(text, c.code) {
					t.Errorf("an operator does not see why the job waits: %q", text)
				}
				st.Fleet = st.Fleet.Totals()
				fleetJSON, err := json.Marshal(st.Fleet)
				if err != nil {
					t.Fatal(err)
				}
				for _, text := range []string{st.Plain.Reason, strings.Join(client.Reasons, " ")} {
					if !strings.Contains(text, c.want) {
						t.Errorf("a client sees %q, want %q", text, c.want)
					}
				}
				for _, text := range []string{st.Plain.Text, st.Plain.Reason, client.Text, strings.Join(client.Reasons, " "), string(fleetJSON)} {
					if strings.Contains(text, secret) || strings.Contains(text, "slot") || strings.Contains(text, c.code) {
						t.Errorf("a client sees a message of the scheduler or EC2: %q", text)
					}
				}
			})
		})
	}
}
