//go:build linux

package setup

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

var deployPage = jobstest.Path("web/docs/aws.md")

// TestDeploy_page runs what the page on deployment says, in its order: plan, make, use,
// change, renew, a second deployment, teardown. In between a node is lost for good, and
// launched again as the page says.
//
// Guarantee: deployment.
func TestDeploy_page(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "bash", "sed")
	d := newDeployer(t, "us-east-1")
	dir := t.TempDir()
	scripts := jobstest.Path("scripts")
	if err := os.Mkdir(filepath.Join(dir, "scripts"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, flags := range map[string]string{"setup.sh": "--yes --no-smoke-worker --node-type t3.small --binaries " + d.build, "teardown.sh": "--yes"} {
		text := fmt.Sprintf("#!/bin/sh\nexec %s/%s \"$@\" %s\n", scripts, name, flags)
		if err := harness.WriteExecutable(filepath.Join(dir, "scripts", name), []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	for from, to := range map[string]string{filepath.Join(scripts, "deploy"): "scripts/deploy", harness.Binary: "workmanager", filepath.Join(scripts, "../README.md"): "README.md"} {
		if err := os.Symlink(from, filepath.Join(dir, to)); err != nil {
			t.Fatal(err)
		}
	}
	var blocks []string
	for _, m := range harness.CodeBlock.FindAllStringSubmatch(harness.ReadText(t, deployPage), -1) {
		blocks = append(blocks, m[3])
	}
	if len(blocks) != 5 {
		t.Fatalf("the page has %d blocks for this test, want 5", len(blocks))
	}
	run := func(text string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "bash", "-eo", "pipefail", "-c", "git() { echo \"left out: git $*\"; }\nset -x\n"+text)
		cmd.Dir = dir
		for _, v := range harness.Environment() {
			if !strings.HasPrefix(v, "AWS_") && !strings.HasPrefix(v, "PATH=") && !strings.HasPrefix(v, "HOME=") {
				cmd.Env = append(cmd.Env, v)
			}
		}
		cmd.Env = append(append(cmd.Env, d.env...), "HOME="+dir, "PATH="+d.path+":"+dir+":"+os.Getenv("PATH"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		var out jobstest.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := harness.StartHere(cmd); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Wait(); err != nil {
			t.Fatalf("%v: %s", err, harness.Tail(out.String(), 8000))
		}
		return out.String()
	}
	says := func(out string, wants ...string) {
		t.Helper()
		rest := out
		for _, want := range wants { // in this order
			_, after, found := strings.Cut(rest, want)
			if !found {
				t.Fatalf("it does not say %q where it should: %s", want, harness.Tail(out, 6000))
			}
			rest = after
		}
	}
	p := place{filepath.Join(dir, ".workmanager", "prod")}

	// A tiny job launches no worker, so the nodes remain the only processes to count below.
	setUp := strings.Replace(blocks[0], " -n 1000000 ", " -n 1 ", 1)
	says(run(setUp), "Cost  ", "Cost  ", "value correct", "Ready in", `"session": "sync"`)
	cluster := p.setting(t, "cluster")
	if b, err := os.ReadFile(filepath.Join(p.state, "settings")); err != nil || !strings.Contains(string(b), "\nimage_amd64=") {
		t.Errorf("the settings have no image_…, which the page names: %v", err)
	}

	d.account.addProfile("photos", "/", "photos")
	says(run(strings.TrimSpace(blocks[1])+" --dry-run"), "install python3-pil", "role/photos", "TCP 443")

	says(run(strings.ReplaceAll(blocks[2], "file://", "file://"+dir+"/")), "workmanager-deploy") // the AWS CLI of the tests is in another folder
	if b, err := os.ReadFile(filepath.Join(dir, "operator.json")); err != nil || strings.Contains(string(b), "@") || !json.Valid(b) {
		t.Errorf("operator.json: %v: %s", err, b)
	}

	before := d.pids(t)
	said := run(blocks[3])
	says(said, "at most 20", "node a: changed", "node b: changed", "the nodes are in sync", "no change, not restarted", "retention=168h", "node b: changed", "renewed: ", "node a: 2 files sent", "node a: no change", "0 left of ")
	after := d.pids(t)
	if len(before) != 2 || len(after) < 2 {
		t.Errorf("processes %v, then %v, want two each", before, after)
	}
	for _, pid := range before {
		if slices.Contains(after, pid) {
			t.Errorf("process %d was not restarted for the new settings", pid)
		}
	}
	token, err := os.ReadFile(filepath.Join(dir, "alice.token"))
	if err != nil {
		t.Fatal(err)
	}
	asAlice := "set -a; . ~/.workmanager/prod/client.env; set +a; export WORKMANAGER_TOKEN=" + strings.TrimSpace(string(token)) + "\n"
	id := strings.TrimSpace(lastLine(run(asAlice + "printf kept | workmanager enqueue - -n 1")))

	// Node b is lost, disk and all.
	host, instance := d.nodeOf(t, cluster, "b")
	clientEnv := harness.ReadText(t, p.state, "client.env")
	says(run("aws ec2 terminate-instances --instance-ids "+instance+"\nscripts/setup.sh"), "node b i-", "launched", "node b: changed", "node a: no change", "the nodes are in sync", "value correct", "Ready in")
	if again, _ := d.nodeOf(t, cluster, "b"); again != host || harness.ReadText(t, p.state, "client.env") != clientEnv {
		t.Errorf("node b moved from %s to %s, or client.env has changed", host, again)
	}
	says(run(asAlice+"workmanager job get "+id+" --node $(sed -n 's/^WORKMANAGER_NODE=.*,//p' ~/.workmanager/prod/client.env)"), `"state": "completed"`)

	says(run(blocks[4]), "Deployment "+cluster, "security-group ", "0 left of "+cluster)
	if left := d.everything(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func lastLine(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return lines[len(lines)-1]
}

// nodeOf returns the host and the instance of a node that has not ended.
func (d *deployer) nodeOf(t *testing.T, cluster, node string) (host, instance string) {
	t.Helper()
	v := of("DescribeInstances", cluster)
	v.Set("Filter.2.Name", "tag:workmanager:node")
	v.Set("Filter.2.Value.1", node)
	for _, i := range d.ask(t, v).Instances {
		if i.State == "running" {
			return d.hostAt(i.Address), i.ID
		}
	}
	t.Fatalf("no node %s runs", node)
	return "", ""
}

var (
	scriptCalls = regexp.MustCompile(`(aws )?\b(ec2|iam|freetier|service-quotas) "?([a-z]+(?:-[a-z$]+)+)`)
	askedFor    = regexp.MustCompile(`"((?:ec2|iam|freetier|servicequotas):[A-Za-z]+)"`)
)

// TestDeploy_rights: what the page says that an operator must be allowed is what
// the scripts ask for, all of it and nothing else.
//
// Guarantee: deployment.
func TestDeploy_rights(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	want := []string{"ec2:CreateTags", "iam:TagRole", "iam:TagInstanceProfile", "iam:PassRole"} // of calls that make something with tags, and of a launch with a profile
	for _, name := range deployScripts(t) {
		b, err := os.ReadFile(jobstest.Path("scripts", name))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(b)) {
			if strings.HasPrefix(strings.TrimSpace(line), "#") {
				continue
			}
			for _, m := range scriptCalls.FindAllStringSubmatch(line, -1) {
				if m[1] != "" { // advice
					continue
				}
				for _, verb := range []string{"ingress", "egress"} {
					action := ""
					for word := range strings.SplitSeq(strings.Replace(m[3], "$verb", verb, 1), "-") {
						action += strings.ToUpper(word[:1]) + word[1:]
					}
					action = strings.Replace(action, "Aws", "AWS", 1)
					want = append(want, strings.ReplaceAll(m[2], "-", "")+":"+action)
				}
			}
		}
	}
	slices.Sort(want)
	want = slices.Compact(want)
	b, err := os.ReadFile(jobstest.Path("scripts/deploy/operator.json"))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range askedFor.FindAllStringSubmatch(string(b), -1) {
		if !slices.Contains([]string{"ec2:CreateAction", "iam:PassedToService", "iam:AWSServiceName"}, m[1]) { // of conditions
			got = append(got, m[1])
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("operator.json allows\n%v\nthe scripts ask for\n%v", got, want)
	}
	for _, wide := range []string{`"*:*"`, `"ec2:*"`, `"iam:*"`} {
		if strings.Contains(string(b), wide) {
			t.Errorf("operator.json allows %s", wide)
		}
	}
	if len(want) < 30 {
		t.Errorf("%d actions, which is too few to be read right: %v", len(want), want)
	}
}

// allowed holds the calls of a script to operator.json.
func allowed(t *testing.T, calls []awsCall) {
	t.Helper()
	b, err := os.ReadFile(jobstest.Path("scripts/deploy/operator.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range calls {
		service := "ec2"
		if strings.Contains(c.authorization, "/iam/") {
			service = "iam"
		} else if c.action == getPlan {
			service = "freetier"
		} else if strings.Contains(c.authorization, "/servicequotas/") {
			service = "servicequotas"
		}
		if c.action != "GetCallerIdentity" && !strings.Contains(string(b), `"`+service+":"+c.action+`"`) { // the former needs no right
			t.Errorf("it asks for %s:%s, which operator.json does not allow", service, c.action)
		}
	}
}
