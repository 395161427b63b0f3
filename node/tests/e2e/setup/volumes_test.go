//go:build linux

package setup

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// addNode launches a node's instance without setup, with a volume of the given size.
func (d *deployer) addNode(t *testing.T, cluster, node, subnet string, gib int) {
	t.Helper()
	form := url.Values{
		"Action": {"RunInstances"}, "ImageId": {ownImage}, "InstanceType": {"t3.small"}, "SubnetId": {subnet},
		"MetadataOptions.HttpTokens":          {"required"},
		"BlockDeviceMapping.1.Ebs.Encrypted":  {"true"},
		"BlockDeviceMapping.1.Ebs.VolumeSize": {fmt.Sprint(gib)},
		"TagSpecification.1.ResourceType":     {"instance"},
	}
	for i, tag := range [][2]string{{"cluster", cluster}, {"role", "node"}, {"node", node}} {
		form.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Key", i+1), "workmanager:"+tag[0])
		form.Set(fmt.Sprintf("TagSpecification.1.Tag.%d.Value", i+1), tag[1])
	}
	d.ask(t, form)
}

func TestDeploy_replacementIsNoSmallerThanItsPeer(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	deploy := func(t *testing.T, cluster string, a, b int) place {
		t.Helper()
		p, _ := d.placeWithGroups(t, cluster)
		writeSSHKey(t, p.state)
		harness.WriteText(t, filepath.Join(p.state, "settings"), harness.ReadText(t, p.state, "settings")+"volume=16\n")
		if a > 0 {
			d.addNode(t, cluster, "a", "subnet-a", a)
		}
		if b > 0 {
			d.addNode(t, cluster, "b", "subnet-b", b)
		}
		return p
	}
	const ssh = "--ssh-cidr=203.0.113.7/32"
	for i, row := range []struct {
		name        string
		a, b        int // GiB, or 0 if the node is lost
		flags, want string
		warns       bool
		offers      int // nodes that the plan offers to terminate
	}{
		{name: "a_is_lost", b: 160, flags: "--max-input-bytes 20GiB", want: "volume of 160 GiB"},
		{name: "less_is_requested", a: 160, flags: "--volume-gib 16", want: "node b gets 16 GiB, but node a has 160 GiB", warns: true},
		{name: "more_is_requested", a: 160, flags: "--volume-gib 200", want: "volume of 200 GiB", offers: 1},
		{name: "one_has_grown", a: 160, b: 16, want: "no node"},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := deploy(t, fmt.Sprintf("abcde%x", i), row.a, row.b)
			r := d.run(t, p, "setup.sh", append(strings.Fields(row.flags), "--dry-run", ssh)...)
			wantRun(t, r, 0, row.want)
			if got := strings.Contains(r.out, "delete history early"); got != row.warns {
				t.Errorf("warns: %v, want %v: %s", got, row.warns, r)
			}
			if got := strings.Count(r.out, "terminate-instances"); got != row.offers {
				t.Errorf("offers to terminate %d nodes, want %d: %s", got, row.offers, r)
			}
		})
	}
	t.Run("launch_follows_the_plan", func(t *testing.T) {
		p := deploy(t, "abcdef", 160, 0)
		d.proxy.refuse(map[string]string{"RunInstances": "UnauthorizedOperation"}) // node a has no host to deliver to
		r := d.run(t, p, "setup.sh", "--yes", ssh)
		wantRun(t, r, 1, "volume of 160 GiB", "ec2:RunInstances is required")
		for _, c := range callsOf(r.calls, "RunInstances") {
			if got := c.form.Get("BlockDeviceMapping.1.Ebs.VolumeSize"); got != "160" {
				t.Errorf("launches with %s GiB, want 160", got)
			}
		}
	})
}
