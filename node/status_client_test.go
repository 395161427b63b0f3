package node

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/rights"
	"workmanager/node/service/fleet"
	"workmanager/node/service/status"
	"workmanager/web/api"
)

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
		runOnPair(t, name, false, func(t *testing.T, d *nodePair) {
			cloud := newTestCloud(ec2test.Options{Fault: func(call ec2test.Call) *ec2test.Fault {
				if call.Action != "RunInstances" {
					return nil
				}
				return &ec2test.Fault{Code: c.code, Text: secret, Status: 500}
			}})
			id := d.enqueue(d.a, 1, 1<<50, jobs.AckDefault)[0]
			cfg := Config{Cluster: "test", Fleet: fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}}
			f, err := fleet.New(cfg.Fleet, fleet.Deps{
				Node: "a", DataDir: t.TempDir(), Backlog: d.a.queue, JobTable: d.a.store.JobTable, Pair: d.a.pair, Now: time.Now, Log: slog.New(slog.DiscardHandler), Cloud: cloud.of(cfg),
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
			d.until("the scheduler names its limit", func() bool { st := f.Status(1); return len(st.Decisions) > 0 && st.Held+st.Paused != "" })
			s := d.a.store
			parts := s.Parts
			reader := status.New(status.Config{Node: "a", Now: time.Now, Queue: d.a.queue, Store: parts, Pair: d.a.pair, Fleet: f.Status})
			st, err := reader.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(st.Forecast.Reason+st.Fleet.Paused, c.code) {
				t.Errorf("an operator does not see the message of EC2: %q, %q", st.Forecast.Reason, st.Fleet.Paused)
			}
			client, err := reader.Explain(rights.WithOwner(t.Context(), "ci"), id)
			if err != nil {
				t.Fatal(err)
			}
			operator, err := reader.Explain(t.Context(), id)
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
	}
}
