//go:build linux

package setup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_setupAndTeardown takes two deployments up and down as their operator does, side by
// side in one account: what the scripts ask of AWS a fake answers, and the
// nodes they install are real.
//
// Guarantee: deployment.
func TestDeploy_setupAndTeardown(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	one := d.place("one")

	t.Run("a_dry_run_makes_nothing", func(t *testing.T) {
		r := d.run(t, one, "setup.sh", "--dry-run", "--allow-cidr", "203.0.113.7/32")
		if r.code != 0 || !strings.Contains(r.out, "Cost ") {
			t.Fatalf("exit code %d: %s", r.code, r)
		}
		if w := writes(r.calls); len(w) > 0 {
			t.Errorf("it asks for %v", w)
		}
		if _, err := os.Stat(one.state); err == nil {
			t.Error("there is a state folder")
		}
	})
	if t.Failed() {
		return
	}

	up := d.run(t, one, "setup.sh", "--yes", "--allow-cidr", "203.0.113.7/32", "--node-workers", "1")
	if up.code != 0 || !strings.Contains(up.out, "value correct") || !strings.Contains(up.out, "Ready in") {
		t.Fatalf("setup: exit code %d: %s", up.code, up)
	}
	cluster := one.setting(t, "cluster")
	t.Logf("setup: %d calls, %v", len(up.calls), up.took)

	t.Run("it_points_to_the_steps_for_a_browser", func(t *testing.T) {
		const heading = "Trust the certificate in a browser"
		wantRun(t, up, 0, "import "+one.state+"/keys/ca.crt", `"`+heading+`" in web/docs/pair.md`)
		if strings.Contains(up.out, "fingerprint") {
			t.Errorf("got a fingerprint, want none, since a browser shows another: %s", up)
		}
		if !strings.Contains(harness.ReadText(t, jobstest.Path("web/docs/pair.md")), "\n## "+heading+"\n") {
			t.Errorf("pair.md lacks the heading %q", heading)
		}
	})
	t.Run("what_it_asked_for", func(t *testing.T) {
		launches := callsOf(up.calls, "RunInstances")
		if len(launches) != 2 {
			t.Fatalf("%d launches, want 2", len(launches))
		}
		for i, c := range launches {
			node := string(rune('a' + i))
			for key, want := range map[string]string{
				"MetadataOptions.HttpTokens": "required", "MetadataOptions.HttpPutResponseHopLimit": "1", "ClientToken": "wm-" + cluster + "-node-" + node + "-1",
				"InstanceInitiatedShutdownBehavior": "stop", "BlockDeviceMapping.1.Ebs.Encrypted": "true", "MinCount": "1", "MaxCount": "1", "UserData": "",
			} {
				if got := c.form.Get(key); got != want {
					t.Errorf("node %s: %s = %q, want %q", node, key, got, want)
				}
			}
			for _, kind := range []string{"instance", "volume"} {
				if tags := c.tags(kind); tags["workmanager:cluster"] != cluster || tags["workmanager:role"] != "node" || tags["workmanager:node"] != node {
					t.Errorf("node %s: tags of its %s: %v", node, kind, tags)
				}
			}
		}
		for _, i := range d.account.ec2.All()[:2] {
			if !d.account.hasElasticIP(i) || i.Image != debianImages["debian-13-amd64-2*"] {
				t.Errorf("want Debian 13 and an Elastic IP: %+v", i)
			}
		}
		for _, c := range up.calls {
			for key, values := range c.form {
				if strings.HasSuffix(key, "CidrIp") && !strings.HasSuffix(values[0], "/32") && (values[0] != "0.0.0.0/0" || c.action != "AuthorizeSecurityGroupEgress") {
					t.Errorf("%s: %s = %s", c.action, key, values[0])
				}
				if strings.Contains(values[0], "PassRole") {
					t.Errorf("%s asks for PassRole", c.action)
				}
			}
		}
		first := slices.IndexFunc(up.calls, func(c awsCall) bool { return c.action == "RunInstances" && c.form.Get("DryRun") != "true" })
		seen := slices.IndexFunc(up.calls, func(c awsCall) bool { return c.action == "DescribeInstances" })
		if seen < 0 || seen > first {
			t.Error("a node is launched before it was looked for")
		}
	})
	t.Run("it_asks_for_no_other_right", func(t *testing.T) { allowed(t, up.calls) })
	t.Run("port_22_is_closed_again", func(t *testing.T) {
		rules := d.rules(t, cluster)
		for _, r := range rules {
			if strings.Contains(r, "22") && strings.Contains(r, " 22 ") {
				t.Errorf("rule %s", r)
			}
		}
		if want := d.wanted(t, "203.0.113.7/32"); !slices.Equal(rules, want) {
			t.Errorf("rules:\n%s\nwant:\n%s", strings.Join(rules, "\n"), strings.Join(want, "\n"))
		}
	})
	t.Run("nothing_secret_is_told", func(t *testing.T) {
		secrets := map[string]string{}
		for _, name := range []string{"client.token", "operator.token", "worker.token", "a/node.key", "a/gossip.key", "b/node.key", "b/credential.key", "ca.key", "../ssh_key"} {
			b, err := os.ReadFile(filepath.Join(one.state, "keys", name))
			if err != nil {
				t.Fatal(err)
			}
			text := strings.TrimSpace(string(b))
			if strings.HasPrefix(text, "-----BEGIN") {
				text = strings.Split(text, "\n")[1] // of the key itself
			}
			secrets[name] = text
		}
		logs := map[string]string{"setup's output": up.out, "setup's log": harness.ReadText(t, one.state, "log")}
		for _, host := range d.hosts(t) {
			logs["the node's log on "+host] = harness.ReadText(t, d.folder, host, "log")
			logs["sudo's log on "+host] = harness.ReadText(t, d.folder, host, "sudo.log")
		}
		for name, secret := range secrets {
			for where, log := range logs {
				if strings.Contains(log, secret) {
					t.Errorf("%s is in %s", name, where)
				}
			}
			for _, c := range up.calls {
				if strings.Contains(c.body, secret) {
					t.Errorf("%s is in a call, %s", name, c.action)
				}
			}
		}
		wantPrivate(t, one.state)
		for _, host := range d.hosts(t) {
			if left, _ := filepath.Glob(filepath.Join(d.folder, host, "home", "*")); len(left) > 0 {
				t.Errorf("the delivery is still there: %v", left)
			}
		}
	})

	t.Run("elsewhere", func(t *testing.T) { testElsewhere(t, d, one) })

	t.Run("again_nothing_is_made_twice", func(t *testing.T) {
		loseModes(t, one.state)
		moved := d.run(t, one, "setup.sh", "--dry-run", "--allow-cidr", "198.51.100.9/32")
		wantRun(t, moved, 0, "port 22 to 198.51.100.9/32")
		if got := jobstest.Must(os.Stat(filepath.Join(one.state, "ssh_key"))).Mode(); got != 0o644 {
			t.Errorf("after a dry run, ssh_key has mode %#o, want 0644 as before", got)
		}

		before := d.pids(t)
		r := d.run(t, one, "setup.sh", "--yes")
		if r.code != 0 || strings.Count(r.out, "no change, not restarted") != 2 {
			t.Fatalf("exit code %d: %s", r.code, r)
		}
		wantRun(t, r, 0, "Restarts      node a", "Restarts      node b", "Will create   no node\n")
		wantPrivate(t, one.state)
		for _, c := range writes(r.calls) {
			if !strings.Contains(c, "SecurityGroupIngress") && c != "PutRolePolicy" { // port 22, and the same policy again
				t.Errorf("it asks for %s", c)
			}
		}
		if after := d.pids(t); !slices.Equal(before, after) {
			t.Errorf("processes %v, before %v", after, before)
		}
	})

	two := d.place("two")
	if r := d.run(t, two, "setup.sh", "--yes", "--ssh-cidr", "203.0.113.7/32", "--node-workers", "1"); r.code != 0 {
		t.Fatalf("a second deployment: exit code %d: %s", r.code, r)
	}
	other := two.setting(t, "cluster")
	t.Run("another_deployment_shares_nothing", func(t *testing.T) {
		if cluster == other {
			t.Fatal("both are", cluster)
		}
		mine, its := d.inventory(t, cluster), d.inventory(t, other)
		if len(mine) != len(its) || len(mine) < 2+2+2+1+1+1 {
			t.Errorf("inventories %v and %v", mine, its)
		}
		for _, thing := range mine {
			if slices.Contains(its, thing) {
				t.Errorf("both have %s", thing)
			}
		}
		if r := d.rules(t, other); slices.ContainsFunc(r, func(s string) bool { return strings.Contains(s, "203.0.113.7") }) {
			t.Errorf("its API is open to somebody: %v", r)
		}
	})

	loseModes(t, one.state)
	down := d.run(t, one, "teardown.sh", "--yes")
	if down.code != 0 || !strings.Contains(down.out, "0 left of "+cluster) {
		t.Fatalf("teardown: exit code %d: %s", down.code, down)
	}
	t.Logf("teardown: %d calls, %v", len(down.calls), down.took)
	for _, want := range []string{"node a has stopped launching", "node b has stopped launching"} {
		if !strings.Contains(down.out, want) {
			t.Errorf("it does not say %q: %s", want, down)
		}
	}
	t.Run("taking_down_asks_for_no_other_right", func(t *testing.T) { allowed(t, down.calls) })
	t.Run("taken_down_in_order", func(t *testing.T) {
		last := -1
		for _, step := range []string{"TerminateInstances", "DescribeInstances", "DeleteNetworkInterface", "ReleaseAddress", "RevokeSecurityGroupIngress", "DeleteSecurityGroup", "DeleteKeyPair", "RemoveRoleFromInstanceProfile", "DeleteInstanceProfile", "DeleteRolePolicy", "DeleteRole"} {
			i := -1
			for n, c := range down.calls {
				if c.action == step && n > last {
					i = n
					break
				}
			}
			if i < 0 {
				t.Fatalf("no %s after the step before it: %v", step, actions(down.calls))
			}
			last = i
		}
		deleted := slices.IndexFunc(down.calls, func(c awsCall) bool { return c.action == "DeleteSecurityGroup" })
		for _, c := range down.calls[deleted:] {
			if strings.HasPrefix(c.action, "Revoke") || c.action == "TerminateInstances" {
				t.Errorf("%s after a group was deleted", c.action)
			}
		}
		if left := d.inventory(t, cluster); len(left) > 0 {
			t.Errorf("left: %v", left)
		}
	})
	t.Run("the_other_one_goes_on", func(t *testing.T) {
		if got := len(d.inventory(t, other)); got < 9 {
			t.Errorf("%d things of it are left", got)
		}
		r := d.run(t, two, "setup.sh", "--yes")
		if r.code != 0 || strings.Count(r.out, "no change, not restarted") != 2 {
			t.Errorf("exit code %d: %s", r.code, r)
		}
	})
	t.Run("taken_down_again", func(t *testing.T) {
		r := d.run(t, one, "teardown.sh", "--yes")
		if r.code != 0 || !strings.Contains(r.out, "0 left") || len(writes(r.calls)) > 0 {
			t.Errorf("exit code %d, calls %v: %s", r.code, actions(r.calls), r)
		}
		r = d.run(t, one, "teardown.sh", "--yes", "--cluster", cluster, "--region", "us-east-1")
		if r.code != 0 || !strings.Contains(r.out, "0 left of "+cluster) || len(writes(r.calls)) > 0 {
			t.Errorf("by its ID: exit code %d, calls %v: %s", r.code, actions(r.calls), r)
		}
	})
	t.Run("taken_down_without_its_state", func(t *testing.T) {
		if err := os.RemoveAll(two.state); err != nil {
			t.Fatal(err)
		}
		r := d.run(t, two, "teardown.sh", "--yes", "--cluster", other, "--region", "us-east-1")
		if r.code != 0 || !strings.Contains(r.out, "0 left of "+other) || !strings.Contains(r.out, "terminated first") {
			t.Errorf("exit code %d: %s", r.code, r)
		}
		if left := d.inventory(t, other); len(left) > 0 {
			t.Errorf("left: %v", left)
		}
	})
}

// TestDeploy_interrupted kills setup.sh after a call that changes something, before
// it hears the answer, and runs it again, until it gets to its end; then
// teardown.sh the same way. In between there is one deployment, and at the end
// none. Each run is killed at its first such call, so that all are covered.
//
// Guarantee: deployment.
func TestDeploy_interrupted(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	d := newDeployer(t, "us-east-1")
	p := d.place("cut")
	through := func(script string, args ...string) (cuts []string, r scriptRun) {
		for range 60 {
			d.proxy.cutAt(1)
			r = d.run(t, p, script, args...)
			if d.proxy.wasCut() == "" {
				return cuts, r
			}
			if r.code != -1 {
				t.Fatalf("%s was not killed after %s: exit code %d: %s", script, d.proxy.wasCut(), r.code, r)
			}
			cuts = append(cuts, d.proxy.wasCut())
		}
		t.Fatalf("%s does not get to its end: %v", script, cuts)
		return nil, r
	}
	// The rules of port 22 and the policy are made anew by each run; they come
	// first only once.
	d.proxy.skipCut = func(seen map[string]int, c awsCall) bool {
		return c.action == "PutRolePolicy" && seen[c.action] > 0 || strings.Contains(c.body, "203.0.113.7") && seen[c.action] > 2 ||
			strings.HasPrefix(c.action, "Revoke") && seen[c.action] > 2
	}
	cuts, r := through("setup.sh", "--yes", "--ssh-cidr", "203.0.113.7/32", "--node-workers", "1")
	if r.code != 0 || !strings.Contains(r.out, "value correct") {
		t.Fatalf("the last run: exit code %d: %s", r.code, r)
	}
	t.Logf("setup was killed after %v", cuts)
	if len(cuts) < 2 {
		t.Errorf("it was killed %d times", len(cuts))
	}
	for _, want := range []string{
		"ImportKeyPair", "CreateSecurityGroup", "AuthorizeSecurityGroupIngress", "RevokeSecurityGroupEgress", "CreateRole", "PutRolePolicy", "CreateInstanceProfile", "AddRoleToInstanceProfile",
		"CreateNetworkInterface", "AllocateAddress", "AssociateAddress", "RunInstances",
	} {
		if !slices.Contains(cuts, want) {
			t.Errorf("it was never killed after %s", want)
		}
	}
	cluster := p.setting(t, "cluster")
	kinds := map[string]int{}
	for _, thing := range d.everything(t) {
		kind, _, _ := strings.Cut(thing, " ")
		kinds[kind]++
	}
	if kinds["instance"] != 2+len(d.living(t, cluster, "worker")) || kinds["security-group"] != 2 || kinds["key-pair"] != 1 || kinds["role"] != 1 || kinds["instance-profile"] != 1 {
		t.Errorf("there is %v, want one deployment: %v", kinds, d.everything(t))
	}
	if kinds["network-interface"] != 2 || kinds["elastic-ip"] != 2 {
		t.Errorf("there is %v, want one lasting address for each node", kinds)
	}
	if want := d.wanted(t, ""); !slices.Equal(d.rules(t, cluster), want) {
		t.Errorf("rules %v, want %v", d.rules(t, cluster), want)
	}

	d.proxy.skipCut = nil
	cuts, r = through("teardown.sh", "--yes")
	if r.code != 0 || !strings.Contains(r.out, "0 left") {
		t.Fatalf("the last run: exit code %d: %s", r.code, r)
	}
	t.Logf("teardown was killed after %v", cuts)
	if len(cuts) < 2 {
		t.Errorf("it was killed %d times", len(cuts))
	}
	for _, want := range []string{"TerminateInstances", "DeleteNetworkInterface", "ReleaseAddress", "RevokeSecurityGroupIngress", "DeleteSecurityGroup", "DeleteKeyPair", "DeleteInstanceProfile", "DeleteRole"} {
		if !slices.Contains(cuts, want) {
			t.Errorf("it was never killed after %s", want)
		}
	}
	if left := d.everything(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}
