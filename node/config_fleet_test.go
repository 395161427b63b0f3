package node

import (
	"strings"
	"testing"
	"time"

	"workmanager/node/service/fleet"
)

func TestConfig_rejectsInvalidFleetSettings(t *testing.T) {
	for name, c := range map[string]struct {
		fleet   fleet.Config
		cluster string
		want    []string // parts of the error; empty: valid
	}{
		"none":                     {fleet.Config{}, "", nil},
		"none, by name":            {fleet.Config{Kind: fleet.None, MaxWorkers: -3}, "", nil},
		"another kind":             {fleet.Config{Kind: "k8s"}, "", []string{"--fleet must be none, process or ec2", "k8s"}},
		"processes":                {fleet.Config{Kind: fleet.Process}, "", nil},
		"processes of any cluster": {fleet.Config{Kind: fleet.Process}, "A Name No Token Takes!", nil},
		"processes, wrong": {fleet.Config{Kind: fleet.Process, MaxWorkers: 5000, BudgetPerDay: 5, Spot: true, Image: "ami-1", Types: []string{"x"}}, "",
			[]string{"--max-workers must be from 0 to 200: 5000 given", "--budget-per-day is for --fleet ec2", "--spot is for", "--ami is for", "--types is for"}},
		"instances, what is not given is found": {fleet.Config{Kind: fleet.EC2}, "test", nil},
		"instances": {fleet.Config{Kind: fleet.EC2, MaxWorkers: 20, MinWorkers: 1, Drain: time.Minute, BudgetPerDay: 10, Prices: []string{"c7a.large=0.1026"}, Image: "ami-0abc",
			Subnets: []string{"subnet-1", "subnet-2=eu-central-1b"}, Types: []string{"c7a.large", "m7g.2xlarge"}, SecurityGroup: "sg-1", Nodes: []string{"https://10.0.0.1:5000"}}, "test", nil},
		"none of all":                   {fleet.Config{Kind: fleet.EC2, MaxWorkers: fleet.Nothing, LaunchesPerHour: fleet.Nothing, BudgetPerDay: fleet.Nothing}, "test", nil},
		"a small disk":                  {fleet.Config{Kind: fleet.EC2, DiskGiB: 7}, "test", []string{"--worker-disk-gib must be from 8 to 16384: 7 given"}},
		"a disk for processes":          {fleet.Config{Kind: fleet.Process, DiskGiB: 30}, "", []string{"--worker-disk-gib is for --fleet ec2"}},
		"instances without a cluster":   {fleet.Config{Kind: fleet.EC2}, "", []string{"--fleet ec2 needs --cluster NAME"}},
		"a cluster that no token takes": {fleet.Config{Kind: fleet.EC2}, "My Cluster", []string{"My Cluster", "lower-case"}},
		"instances, all wrong": {fleet.Config{Kind: fleet.EC2, MaxWorkers: 2, MinWorkers: 3, Drain: -time.Second, LaunchesPerHour: -2, BudgetPerDay: -2, Prices: []string{"c7a.large"}, Image: "debian",
			Subnets: []string{"net"}, Types: []string{"large"}, SecurityGroup: "default", Nodes: []string{"10.0.0.1:5000"}}, "test",
			[]string{"--min-workers must be", "--drain-seconds must be", "--max-launches-per-hour must not", "--budget-per-day must not", "--prices must be", "--ami must be", "--subnets must be", "--types must be", "--worker-sg must be", "--worker-node must be"}},
	} {
		cfg := Default()
		cfg.Fleet, cfg.Cluster = c.fleet, c.cluster
		err := cfg.Validate()
		if len(c.want) == 0 && err != nil {
			t.Errorf("%s: Validate() = %v", name, err)
		}
		for _, want := range c.want {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: Validate() = %v, want it to say %q", name, err, want)
			}
		}
	}
	c := Default()
	if c.Cores() == 0 {
		t.Error("without a fleet nothing computes")
	}
	c.Fleet.Kind = fleet.Process
	if c.Cores() != 0 {
		t.Errorf("with a fleet %d cores compute in the node, want none", c.Cores())
	}
	c.Workers = 2
	if c.Cores() != 2 {
		t.Errorf("with --workers 2 %d cores compute", c.Cores())
	}
}
