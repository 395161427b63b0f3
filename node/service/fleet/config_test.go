package fleet

import (
	"math"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/registry"
)

func TestFleet_plan(t *testing.T) {
	cfg, err := Config{Kind: EC2, Subnets: []string{"subnet-2=zone-b", "subnet-1"}, Prices: []string{"c7a.large=0.1", "c6a.large=.09"}, Drain: 90 * time.Second}.Plan("x")
	if err != nil || cfg.Subnets[0].Zone != "zone-b" || cfg.Subnets[1].ID != "subnet-1" || cfg.Prices["c6a.large"] != 0.09 || cfg.Drain != 90*time.Second || cfg.Max != 10 || cfg.Cluster != "x" {
		t.Errorf("Plan() = %+v, %v", cfg, err)
	}
	cfg, err = Config{Kind: Process}.Plan("")
	if err != nil || cfg.Validate() != nil || cfg.Drain != 10*time.Second || cfg.HourLimit() != 3600 {
		t.Errorf("Plan() of processes = %+v, %v, %v", cfg, err, cfg.Validate())
	}
	cfg, err = Config{Kind: Process, MaxWorkers: Nothing, LaunchesPerHour: Nothing}.Plan("")
	if err != nil || cfg.Validate() != nil || cfg.Max != 0 || cfg.HourLimit() != 0 {
		t.Errorf("Plan() of no processes = %+v, %v, %v", cfg, err, cfg.Validate())
	}
}

func TestConfig_checksSettingsForHandlers(t *testing.T) {
	const handlers = registry.RunsHandlers
	for _, row := range []struct {
		cfg  Config
		want string // "": valid
	}{
		{Config{Kind: EC2, Runs: registry.RunsBoth, Packages: []string{"g++", "python3.11-venv"}, PublicIP: true, Profile: "a_B+=,.@-"}, ""},
		{Config{Kind: EC2, Packages: []string{"jq"}}, "--worker-packages needs --fleet ec2 with --fleet-runs handlers or both"},
		{Config{Kind: EC2, PublicIP: true}, "--worker-public-ip needs"},
		{Config{Kind: Process, Runs: handlers, Profile: "photos"}, "--worker-profile needs"},
		{Config{Kind: EC2, Runs: handlers, Packages: []string{"jq", "a b"}}, `"a b" given`},
		{Config{Kind: EC2, Runs: handlers, Profile: "arn:aws:iam::1:instance-profile/a"}, "not its ARN"},
	} {
		err := row.cfg.Check("test")
		if (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%+v: Check() = %v, want %q", row.cfg, err, row.want)
		}
	}
}

func TestConfig_pricesIncludePublicAddress(t *testing.T) {
	cfg, err := Config{Kind: EC2, Prices: []string{"c7a.large=0.1"}, PublicIP: true}.Plan("x")
	if got := cfg.Prices["c7a.large"]; err != nil || math.Abs(got-0.105) > 1e-9 {
		t.Errorf("price = %v, %v, want 0.105", got, err)
	}
}
