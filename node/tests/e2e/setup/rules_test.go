//go:build linux

package setup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
)

// ruleLine matches the lines of a plan that are about DNS, or about what stays and what is removed.
var ruleLine = regexp.MustCompile(`^(Keeps|Removes|WARNING rule) |DNS`)

func TestDeploy_planListsRemovedAndForeignRules(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	d.mac = newMacTools(t)
	d.account.setDNSServers("AmazonProvidedDNS", "10.0.0.2", "fd00::53")
	const (
		nodesDNS   = "port 53 from nodes to the VPC's DNS servers: 10.0.0.2/32, fd00::53/128"
		allDNS     = "port 53 from nodes and workers to the VPC's DNS servers: 10.0.0.2/32, fd00::53/128"
		unknownDNS = "no new rule for DNS, and existing ones stay: reading the VPC's DNS servers needs ec2:DescribeDhcpOptions"
		weakens    = " stays, and weakens the workers' isolation"
		ours       = " " + setupDescription
	)
	for i, row := range []struct {
		name, flags string
		denyDHCP    bool
		// The fate of each existing rule: "" if the plan omits it, or the label of its line.
		rules map[string]string
		dns   string
	}{
		{name: "foreign_rules_stay", flags: "--allow-cidr 10.0.0.0/16", dns: nodesDNS, rules: map[string]string{
			"node in tcp 5000 worker":                          "",
			"node in tcp 5000 sg-0a0a0a0a":                     "Keeps",
			"node in tcp 5000 pl-0a0a0a0a":                     "Keeps",
			"node in tcp 5000 fd00::/64":                       "Keeps",
			"node in tcp 5000-5001 10.0.0.0/16":                "Keeps",
			"node in tcp 5000 10.0.0.0/16 our app":             "Keeps",
			"node in tcp 22 10.0.0.0/16 workmanager setup too": "Keeps",
			"node out tcp 25 10.0.0.0/16":                      "",
			"worker in tcp 9100 node":                          "WARNING",
			"worker out tcp 5432 10.1.0.0/16":                  "WARNING",
			"worker out tcp 1-1024 0.0.0.0/0":                  "WARNING",
			"worker out tcp 443 0.0.0.0/0 proxy":               "WARNING",
		}},
		{name: "our_surplus_rules_are_removed", flags: "--allow-cidr 198.51.100.1/32 --fleet-runs handlers --worker-egress 443", dns: allDNS, rules: map[string]string{
			"node in tcp 5000 198.51.100.1/32":     "",
			"node in tcp 5000 10.0.0.0/16":         "Removes",
			"node in tcp 5000 10.1.0.0/16" + ours:  "Removes",
			"node in tcp 9999 10.1.0.0/16" + ours:  "Removes",
			"node in tcp 22 203.0.113.7/32":        "Removes",
			"node out all 0.0.0.0/0":               "Removes",
			"worker out all ::/0":                  "Removes",
			"worker out tcp 443 ::/0":              "",
			"worker out tcp 5432 0.0.0.0/0":        "Removes",
			"worker out udp 53 fd00::53/128":       "",
			"worker out udp 53 10.0.0.3/32" + ours: "Removes",
		}},
		{name: "workers_lose_DNS_without_egress", flags: "--keep-ssh", dns: nodesDNS, rules: map[string]string{
			"node in tcp 22 203.0.113.7/32":  "",
			"node in tcp 22 198.51.100.1/32": "Removes",
			"node out udp 53 10.0.0.2/32":    "",
			"worker out udp 53 10.0.0.2/32":  "Removes",
		}},
		{name: "unknown_DNS_rules_stay", flags: "--fleet-runs handlers --worker-egress 443", denyDHCP: true, dns: unknownDNS, rules: map[string]string{
			"node out udp 53 10.0.0.3/32" + ours: "",
			"worker out tcp 53 10.0.0.3/32":      "",
			"worker out tcp 53 0.0.0.0/0" + ours: "Removes",
		}},
		{name: "workers_lose_unknown_DNS_without_egress", denyDHCP: true, dns: unknownDNS, rules: map[string]string{
			"node out tcp 53 10.0.0.3/32":   "",
			"worker out tcp 53 10.0.0.3/32": "Removes",
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			p, groups := d.placeWithGroups(t, fmt.Sprintf("abcde%x", i))
			want := []string{row.dns}
			for line, label := range row.rules {
				role, rule := parseRule(line, groups)
				d.account.addRule(groups[role], rule)
				shown := strings.TrimSuffix(line, " "+rule.description)
				if rule.description != "" && rule.description != setupDescription {
					shown += " (" + rule.description + ")"
				}
				if label == "WARNING" {
					shown += weakens
				}
				if label != "" {
					want = append(want, label+" rule "+shown)
				}
			}
			if row.denyDHCP {
				d.proxy.refuse(map[string]string{"DescribeDhcpOptions": "UnauthorizedOperation"})
				defer d.proxy.refuse(nil)
			}
			r := d.run(t, p, "setup.sh", strings.Fields("--dry-run --ssh-cidr 203.0.113.7/32 "+row.flags)...)
			if r.code != 0 || len(writes(r.calls)) > 0 {
				t.Fatalf("exit code %d, calls %v: %s", r.code, actions(r.calls), r)
			}
			var got []string
			for line := range strings.Lines(r.out) {
				line = strings.Join(strings.Fields(line), " ")
				if ruleLine.MatchString(line) {
					got = append(got, line)
				}
			}
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("the plan has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		})
	}
}

// placeWithGroups creates a deployment that has only settings and two security groups without
// rules. It returns the IDs of the groups by role.
func (d *deployer) placeWithGroups(t *testing.T, cluster string) (place, map[string]string) {
	t.Helper()
	p := d.place(cluster)
	if err := os.MkdirAll(p.state, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(p.state, "settings"), []byte("region=us-east-1\ncluster="+cluster+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	groups := map[string]string{}
	for _, role := range []string{"node", "worker"} {
		id := "sg-" + cluster + role
		tags := map[string]string{"workmanager:cluster": cluster, "workmanager:role": role}
		d.account.mu.Lock()
		d.account.groups[id] = &accountGroup{resource: resource{tags: tags}, name: "wm-" + cluster + "-" + role, vpc: defaultVPC, rules: map[string]groupRule{}}
		d.account.mu.Unlock()
		groups[role] = id
	}
	return p, groups
}

// parseRule parses a rule in the notation of a plan, followed by its description.
func parseRule(line string, groups map[string]string) (role string, r groupRule) {
	f := strings.Fields(strings.Replace(line, " all ", " -1 -1 ", 1))
	r = groupRule{egress: f[1] == "out", protocol: f[2], port: f[3], description: strings.Join(f[5:], " ")}
	switch peer := f[4]; {
	case strings.Contains(peer, "/"):
		r.cidr = peer
	case strings.HasPrefix(peer, "pl-"):
		r.prefixList = peer
	default:
		r.with = cmp.Or(groups[peer], peer)
	}
	return f[0], r
}
