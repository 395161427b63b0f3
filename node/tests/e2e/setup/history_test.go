//go:build linux

package setup

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// TestDeploy_historiesConverge takes a deployment through seeded runs, kills, failed builds, changed
// flags, operators' actions, and stops and losses of instances. After each successful run, clients
// work or setup has said why not. One more run must leave the files and AWS resources of a first run
// with the last flags, and the operator's pause, revocations and security group rules. Teardown must
// leave nothing. The VPC has its own DNS server, and two default types are each missing in one zone.
//
// Guarantee: deployment.
func TestDeploy_historiesConverge(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for i := range len(accountChanges) {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			t.Parallel()
			h := newHistory(t, accountChanges[i])
			// Few histories cover little by chance, so each has all events.
			events := []string{stopInstance, loseOne, loseBoth, operatorActs, operatorActs}
			h.rand.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
			for _, event := range events {
				h.run(h.choose(fates...))
				if event == operatorActs {
					h.act()
				} else {
					h.disrupt(event)
				}
			}
			h.converge()
		})
	}
}

// The events between two runs.
const (
	stopInstance = "stop an instance"
	loseOne      = "lose a node"
	loseBoth     = "lose both nodes"
	operatorActs = "an operator acts"
)

// fates are the ways in which a run ends.
var fates = []string{
	"success", "success", "success", "broken build", "broken build and kill", "bad store limit", "bad store limit and kill",
	"kill in AWS", "kill on a node", "kill on a node",
}

// accountLimit is what keeps setup from giving nodes lasting addresses.
type accountLimit string

const (
	noLimit    accountLimit = "no limit"
	fullQuota  accountLimit = "a full quota of addresses"
	oneAddress accountLimit = "a quota of one address"
	oldPolicy  accountLimit = "the previous operator.json" // the deployment also has Debian 12
)

// accountChange has the limits of a history before and from its second loss.
type accountChange struct{ before, after accountLimit }

var accountChanges = []accountChange{
	{oldPolicy, noLimit}, {oneAddress, oneAddress}, {noLimit, fullQuota}, {oldPolicy, oldPolicy}, {fullQuota, noLimit}, {oldPolicy, fullQuota},
}

// history is a deployment, and what its operator has asked for so far.
type history struct {
	deployment
	t      *testing.T
	rand   *rand.Rand
	builds []string // that work
	broken string
	limits accountChange
	limit  accountLimit // the current one

	flags           map[string]string // the last value of each
	isHealthy       bool              // both nodes run, and the state folder has their keys
	isPaused        bool
	revoked         []string // tokens
	losses          int
	hasForeignRules bool

	clientEnv   string            // the first client.env, until setup reports a change
	job         string            // the ID of a job that both nodes had after the last successful run
	lasting     map[string]string // by node, the host that it must keep
	mustBeGiven map[string]bool   // the nodes that must get a lasting address

	// Since the last successful run:
	output          string          // of setup
	lost            map[string]bool // nodes
	isRevokedOnNode bool            // only one node's disk may have a revocation
}

// usableTypes are the default types except m8a.large, which shares only one zone with c8a.large.
const usableTypes = "c8a.large,c7a.large,c8i.large,c7i.large,c6i.large"

const dnsServer = "10.0.0.53"

// flagChoices are the values of the flags that a history changes.
var flagChoices = map[string][]string{
	"--max-workers=":         {"8", "2", "3"},
	"--node-workers=":        {"0", "1"},
	"--types=":               {usableTypes, "c7i.large", "c6g.medium"},
	"--allow-cidr=":          {"none", "203.0.113.7/32", "198.51.100.0/24"},
	"--budget-per-day=":      {"none", "5"},
	"--kms-key=":             {"none", "arn:aws:kms:us-east-1:123456789012:key/1"},
	"--set=min-workers=":     {"", "1"},
	"--set=retention=":       {"", "12h"},
	"--set=trusted-proxies=": {"", "10.0.0.0/8, 192.168.0.0/16"},
	"--set=prices=":          {"", "c7i.large=0.1"},
}

func newHistory(t *testing.T, limits accountChange) *history {
	d := newDeployer(t, "us-east-1")
	d.env = append(d.env, "WORKMANAGER_PATIENCE=150")
	d.account.missingOffers["c8a.large us-east-1c"] = true
	d.account.missingOffers["m8a.large us-east-1a"] = true
	d.account.setDNSServers(dnsServer)
	h := &history{
		deployment: deployment{d, d.place("history")}, t: t, rand: harness.Random(t),
		builds: []string{newBuild(t, "# one"), newBuild(t, "# two")}, broken: newBuild(t, failsToStart),
		limits: limits, flags: map[string]string{}, lasting: map[string]string{}, lost: map[string]bool{},
		mustBeGiven: map[string]bool{"a": limits.before == noLimit || limits.before == oneAddress, "b": limits.before == noLimit},
	}
	h.setLimit(limits.before)
	h.prepareState(h.deployment.place)
	return h
}

func (h *history) setLimit(limit accountLimit) {
	if limit == h.limit {
		return
	}
	h.t.Logf("the account has %s", limit)
	h.limit = limit
	h.proxy.refuse(nil)
	switch limit {
	case noLimit:
		h.account.setAddressQuota(5)
	case fullQuota:
		h.account.setAddressQuota(0)
	case oneAddress:
		h.account.setAddressQuota(1)
	case oldPolicy:
		h.proxy.refuse(deniedByOldPolicy())
	}
}

// prepareState saves the image that 0.6.0 chose, if the history begins with its policy.
func (h *history) prepareState(p place) {
	if h.limits.before != oldPolicy {
		return
	}
	if err := os.MkdirAll(p.state, 0o700); err != nil {
		h.t.Fatal(err)
	}
	line := "image_amd64=" + debianImages["debian-12-amd64-2*"] + " /dev/xvda\n"
	if err := os.WriteFile(filepath.Join(p.state, "settings"), []byte(line), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

func (h *history) choose(list ...string) string { return list[h.rand.IntN(len(list))] }

const storeLimitFlag = "--set=max-store-bytes="

// run runs setup with some changed flags, and with one of the fates.
func (h *history) run(fate string) {
	t := h.t
	changed := map[string]string{"--binaries=": h.choose(h.builds...), storeLimitFlag: ""}
	if strings.HasPrefix(fate, "broken") {
		changed["--binaries="] = h.broken
	}
	if strings.HasPrefix(fate, "bad store limit") {
		changed[storeLimitFlag] = "20"
	}
	for range h.rand.IntN(4) {
		flag := h.choose(slices.Sorted(maps.Keys(flagChoices))...)
		changed[flag] = h.choose(flagChoices[flag]...)
	}
	if h.job == "" {
		delete(changed, "--types=") // the first successful run must choose among the default types
	}
	maps.Copy(h.flags, changed)

	steps := 16 // about as many kill points as a run passes on the nodes, and writes in AWS
	writes := 3
	if len(h.hosts(t)) == 0 {
		steps, writes = 40, 20
	}
	step := 1 + h.rand.IntN(steps)
	write := 1 + h.rand.IntN(writes)
	killFile := filepath.Join(h.folder, ".kill")
	switch fate {
	case "kill in AWS":
		h.proxy.cutAt(write)
	case "kill on a node", "broken build and kill", "bad store limit and kill":
		if err := os.WriteFile(killFile, []byte(strconv.Itoa(step)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := h.runSetup(slices.Concat(firstFlags, flagList(changed))...)
	h.proxy.cutAt(0)
	if err := os.RemoveAll(killFile); err != nil {
		t.Fatal(err)
	}
	t.Logf("%s (step %d, write %d) with %q: exit code %d after %v", fate, step, write, flagList(changed), r.code, r.took)

	switch {
	case r.code == -1:
		h.isHealthy = false
	case strings.HasPrefix(fate, "broken"):
		wantRun(t, r, 1, "panic: bad build")
		if h.isHealthy {
			wantRun(t, r, 1, "it runs again")
			h.awaitFleetPause(t, h.isPaused)
		}
	case strings.HasPrefix(fate, "bad store limit"):
		wantRun(t, r, 1, "refuses new jobs")
		if h.isHealthy {
			wantRun(t, r, 1, "it runs again")
		}
	default:
		h.wantSuccess(r)
	}
}

// runSetup runs setup, and checks that its plan shows each rule that it removes, however it ends.
func (h *history) runSetup(flags ...string) scriptRun {
	before := h.currentRules()
	r := h.setup(h.t, flags...)
	h.output += r.out
	after := h.currentRules()
	for _, rule := range before {
		if !slices.Contains(after, rule) && !planShows(r, "Removes", rule) {
			h.t.Errorf("the plan does not show the removal of %q: %s", rule, r.out)
		}
	}
	return r
}

// currentRules returns the rules of the deployment's groups, which need not exist yet.
func (h *history) currentRules() []string {
	if len(h.ask(h.t, of("DescribeSecurityGroups", "")).Groups) == 0 {
		return nil
	}
	return h.rules(h.t, h.setting(h.t, "cluster"))
}

// planShows reports whether a line of the plan with the label names a rule of deployer.rules.
func planShows(r scriptRun, label, rule string) bool {
	name := strings.Join(strings.Fields(rule)[:5], " ") // without the description
	name = strings.Replace(name, "-1 -1", "all", 1)
	return regexp.MustCompile(`(?m)^` + label + ` +rule ` + regexp.QuoteMeta(name) + `( |$)`).MatchString(r.out)
}

// foreignRules are those that an administrator adds after the first successful run.
var foreignRules = []struct {
	role   string
	rule   groupRule
	listed string // by deployer.rules
	label  string // in the plan
}{
	{"node", groupRule{protocol: "tcp", port: "5000", with: "sg-0a990a99"}, "node in tcp 5000 sg-0a990a99", "Keeps"},
	{"node", groupRule{protocol: "tcp", port: "5000", cidr: "10.0.0.0/16", description: "our VPC"}, "node in tcp 5000 10.0.0.0/16 our VPC", "Keeps"},
	{"worker", groupRule{egress: true, protocol: "tcp", port: "5432", cidr: "10.1.0.0/16"}, "worker out tcp 5432 10.1.0.0/16", "WARNING"},
}

func (h *history) addForeignRules() {
	for _, g := range h.ask(h.t, of("DescribeSecurityGroups", "")).Groups {
		for _, foreign := range foreignRules {
			if strings.HasSuffix(g.Name, "-"+foreign.role) {
				h.account.addRule(g.ID, foreign.rule)
			}
		}
	}
	h.hasForeignRules = true
}

// checkRules checks that the nodes reach the DNS server if setup may read the DHCP options, and
// that the foreign rules exist and are in the plan.
func (h *history) checkRules(r scriptRun) {
	rules := h.currentRules()
	hasDNS := slices.Contains(rules, "node out udp 53 "+dnsServer+"/32")
	if hasDNS == (h.limit == oldPolicy) {
		h.t.Errorf("with %s, the nodes reach the DNS server: %t: %q", h.limit, hasDNS, rules)
	}
	if !h.hasForeignRules {
		return
	}
	for _, foreign := range foreignRules {
		if !slices.Contains(rules, foreign.listed) {
			h.t.Errorf("the foreign rule %q is gone: %q", foreign.listed, rules)
		}
		if !planShows(r, foreign.label, foreign.listed) {
			h.t.Errorf("the plan has no line %s for %q: %s", foreign.label, foreign.listed, r.out)
		}
	}
}

func withoutForeignRules(rules []string) []string {
	for _, foreign := range foreignRules {
		rules = slices.DeleteFunc(rules, func(rule string) bool { return rule == foreign.listed })
	}
	return rules
}

func flagList(flags map[string]string) (list []string) {
	for _, flag := range slices.Sorted(maps.Keys(flags)) {
		list = append(list, flag+flags[flag])
	}
	return list
}

func (h *history) wantSuccess(r scriptRun) {
	t := h.t
	wantRun(t, r, 0)
	switch {
	case h.checkJob():
		wantNotReady(t, r, "Restore a pair")
	case h.isPaused:
		wantNotReady(t, r, "the fleet stays paused")
	default:
		wantRun(t, r, 0, "Ready in")
	}
	h.awaitFleetPause(t, h.isPaused)
	for _, token := range h.revoked {
		h.wantRevoked(t, token)
	}
	h.checkAddresses(r)
	h.checkNames()
	h.checkRules(r)
	if !h.hasForeignRules {
		h.addForeignRules()
	}
	if got, want := h.setting(t, "types"), cmp.Or(h.flags["--types="], usableTypes); got != want {
		t.Errorf("the saved types are %s, want %s", got, want)
	}
	if slices.Contains(h.revoked, h.token(t, "client")) {
		wantRun(t, r, 0, "client.env is stale")
	} else {
		h.checkClient()
	}
	h.job = strings.TrimSpace(h.operate(t, "enqueue -n 1 -o id "+filepath.Join(h.state, "settings")))
	h.isHealthy = true
	h.output = ""
	h.isRevokedOnNode = false
	clear(h.lost)
}

// checkJob checks that the job is lost only if setup says so, which it may only after the loss of
// both nodes. It reports whether setup says so.
func (h *history) checkJob() bool {
	isReported := strings.Contains(h.output, "jobs are lost")
	if isReported && len(h.lost) < 2 {
		h.t.Errorf("only %v was lost: %s", h.lost, h.output)
	}
	if h.job == "" {
		return isReported
	}
	for _, node := range []string{"a", "b"} {
		out, err := h.command(h.t, node, h.token(h.t, "operator"), "job get "+h.job)
		if err == nil {
			continue
		}
		if !isReported {
			h.t.Fatalf("node %s lacks a job: %s\nsetup printed: %s", node, out, h.output)
		}
		h.isPaused = false // lost with the jobs
	}
	return isReported
}

// checkAddresses checks that a node keeps its lasting address, that setup names a node without one,
// and that no other address is billed.
func (h *history) checkAddresses(r scriptRun) {
	t := h.t
	cluster := h.setting(t, "cluster")
	for _, node := range []string{"a", "b"} {
		instance, _ := h.instanceOf(node)
		isLasting := h.account.hasElasticIP(instance)
		if isLasting == strings.Contains(r.out, "node "+node+" has no lasting address") || h.mustBeGiven[node] && !isLasting {
			t.Errorf("node %s has a lasting address: %t, must have one: %t: %s", node, isLasting, h.mustBeGiven[node], r)
		}
		if was := h.lasting[node]; was != "" && was != instance.Address {
			t.Errorf("node %s moved from %s to %s", node, was, instance.Address)
		}
		if isLasting {
			h.lasting[node] = instance.Address
		}
	}
	if got := h.ask(t, of("DescribeAddresses", cluster)).Addresses; len(got) != len(h.lasting) {
		t.Errorf("Elastic IPs %v for the nodes %v", got, h.lasting)
	}
}

// checkNames gives each certificate a DNS name after the first run, and checks it after the others.
func (h *history) checkNames() {
	t := h.t
	for _, node := range []string{"a", "b"} {
		name := node + ".example.com"
		root := h.root(t, node)
		if h.job == "" {
			h.operate(t, fmt.Sprintf("init --renew --out %s/keys --node %s=%s,%s", h.state, node, filepath.Base(root), name))
			continue
		}
		block, _ := pem.Decode([]byte(harness.ReadText(t, root, "etc/workmanager/keys/node.crt")))
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		if err := certificate.VerifyHostname(name); err != nil {
			t.Errorf("node %s: %v", node, err)
		}
	}
}

// checkClient submits a job at each URL of the client's file. The client gets a new file only when
// setup has reported a change.
func (h *history) checkClient() {
	t := h.t
	current := harness.ReadText(t, h.state, "client.env")
	isReported := strings.Contains(h.output, "client.env has changed")
	if h.clientEnv != "" && isReported != (current != h.clientEnv) {
		t.Errorf("client.env was\n%s\nand is\n%s\nsetup printed: %s", h.clientEnv, current, h.output)
	}
	if h.clientEnv == "" || isReported {
		h.clientEnv = current
	}
	const submit = `for url in "${WORKMANAGER_NODE%,*}" "${WORKMANAGER_NODE#*,}"; do echo data | "$0" enqueue - -n 1 --node "$url"; done`
	cmd := exec.CommandContext(t.Context(), "sh", "-aec", h.clientEnv+submit, harness.Binary)
	cmd.Env = harness.Environment()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("the client fails: %v: %s", err, out)
	}
}

// instanceOf returns the running or stopped instance of a node.
func (h *history) instanceOf(node string) (ec2test.Instance, bool) {
	for _, i := range h.account.ec2.Alive() {
		if i.Tags["workmanager:role"] == "node" && i.Tags["workmanager:node"] == node {
			return i, true
		}
	}
	return ec2test.Instance{}, false
}

// disrupt stops or terminates instances, also in the middle of a repair. Setup first completes
// if there is no client or no instance yet, or if a revocation would be lost.
func (h *history) disrupt(event string) {
	nodes := []string{h.choose("a", "b")}
	if event == loseBoth {
		nodes = []string{"a", "b"}
	}
	_, hasA := h.instanceOf("a")
	_, hasB := h.instanceOf("b")
	if h.job == "" || h.isRevokedOnNode || !hasA || !hasB {
		h.run("success")
	}
	action := "StopInstances"
	if event != stopInstance {
		action = "TerminateInstances"
		h.losses++
	}
	if h.losses == 2 {
		h.setLimit(h.limits.after)
	}
	h.t.Logf("%s: %v", event, nodes)
	for _, node := range nodes {
		instance, _ := h.instanceOf(node)
		h.ask(h.t, url.Values{"Action": {action}, "InstanceId.1": {instance.ID}})
		if event != stopInstance {
			h.lost[node] = true
			h.mustBeGiven[node] = h.mustBeGiven[node] || h.limit == noLimit
		}
	}
	h.isHealthy = false
}

// act does something to a healthy deployment that setup must keep, or must repair.
func (h *history) act() {
	t := h.t
	action := h.choose("toggle the pause", "toggle the pause", "revoke", "revoke on a node", "edit node.env", "stop")
	node := h.choose("a", "b")
	role := h.choose("client", "worker")
	if !h.isHealthy {
		return
	}
	t.Logf("operator: %s (node %s, %s token)", action, node, role)
	root := h.root(t, node)
	switch action {
	case "toggle the pause":
		h.isPaused = !h.isPaused
		h.operate(t, map[bool]string{true: "fleet pause", false: "fleet resume"}[h.isPaused])
		h.awaitFleetPause(t, h.isPaused)
	case "revoke":
		h.revoke(role, filepath.Join(h.state, "keys"))
	case "revoke on a node":
		h.revoke(role, filepath.Join(root, "etc/workmanager/keys"))
		h.isRevokedOnNode = true
	case "edit node.env":
		file := filepath.Join(root, "etc/workmanager/node.env")
		if err := os.WriteFile(file, []byte(harness.ReadText(t, file)+"WORKMANAGER_CACHE=1\n"), 0o640); err != nil {
			t.Fatal(err)
		}
	case "stop":
		h.stop(root)
	}
}

// revoke revokes setup's token of a role, and creates another so that the file changes again.
func (h *history) revoke(role, keys string) {
	token := h.token(h.t, role)
	if slices.Contains(h.revoked, token) {
		return
	}
	h.operate(h.t, "token revoke --keys "+keys+" "+token)
	h.operate(h.t, "token create --name alice --keys "+filepath.Join(h.state, "keys"))
	h.revoked = append(h.revoked, token)
}

func (h *history) stop(root string) {
	pid := h.running(h.t)[filepath.Base(root)]
	if pid == 0 {
		h.t.Fatalf("no node runs in %s", root)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		h.t.Fatal(err)
	}
	harness.Poll(h.t, time.Minute, "the node stops", func() string {
		if syscall.Kill(pid, 0) == nil {
			return "it runs"
		}
		return ""
	})
	h.isHealthy = false
}

// converge runs setup without flags, unless the last ones were bad, and tears down. It compares
// the deployment with a first run.
func (h *history) converge() {
	t := h.t
	var flags []string
	if h.flags["--binaries="] == h.broken {
		h.flags["--binaries="] = h.builds[0]
		flags = []string{"--binaries=" + h.builds[0]}
	}
	if h.flags[storeLimitFlag] != "" {
		h.flags[storeLimitFlag] = ""
		flags = append(flags, storeLimitFlag)
	}
	h.wantSuccess(h.runSetup(flags...))
	got := h.describe(t)
	release := "13"
	if h.limits.before == oldPolicy {
		release = "12"
	}
	for _, i := range h.account.ec2.All() {
		if i.Image != debianImages["debian-"+release+"-amd64-2*"] && i.Image != debianImages["debian-"+release+"-arm64-2*"] {
			t.Errorf("instance %v boots %s, want Debian %s", i.Tags, i.Image, release)
		}
	}

	wantRun(t, h.runBare(t, h.deployment.place, "teardown.sh", "--yes"), 0, "0 left")
	if left := h.everything(t); len(left) > 0 {
		t.Errorf("left: %v", left)
	}

	first := deployment{h.deployer, h.deployer.place("first")}
	h.prepareState(first.place)
	wantRun(t, first.setup(t, slices.Concat(firstFlags, flagList(h.flags))...), 0, "Ready in")
	want := first.describe(t)
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if value, ok := got[name]; !ok || value != want[name] {
			t.Errorf("%s (exists: %t):\n%s\nafter a first run:\n%s", name, ok, value, want[name])
		}
		delete(got, name)
	}
	if len(got) > 0 {
		t.Errorf("a first run has no %v", slices.Sorted(maps.Keys(got)))
	}
}

// uniqueValue matches the IDs and addresses in which any two deployments differ.
var uniqueValue = regexp.MustCompile(`\b(sg|i|vol)-[0-9a-f]+|\b127\.[0-9.]+`)

// describe returns the AWS resources, the saved settings and the files of the nodes, by name.
func (d deployment) describe(t *testing.T) map[string]string {
	t.Helper()
	cluster := d.setting(t, "cluster")
	out := map[string]string{
		"nodes":       fmt.Sprint(len(d.living(t, cluster, "node"))),
		"rules":       strings.Join(withoutForeignRules(d.rules(t, cluster)), "\n"),
		"role policy": d.account.roles["wm-"+cluster+"-node"].has,
		"policy.json": harness.ReadText(t, d.state, "policy.json"),
	}
	for _, line := range slices.Sorted(strings.Lines(harness.ReadText(t, d.state, "settings"))) {
		// An image stays for each architecture that was ever used. checkAddresses has the addresses.
		if !strings.HasPrefix(line, "image_") && !strings.HasPrefix(line, "lasting_") {
			out["settings"] += line
		}
	}
	for _, resource := range d.inventory(t, cluster) {
		kind, _, _ := strings.Cut(resource, " ")
		if !slices.Contains([]string{"instance", "volume", "network-interface", "elastic-ip"}, kind) { // workers come and go
			out["resources"] += resource + "\n"
		}
	}
	for _, node := range []string{"a", "b"} {
		root := d.root(t, node)
		out[node+" environment"] = strings.ReplaceAll(harness.ReadText(t, root, "env"), root, "") // of the running process
		err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case name == "var":
				return fs.SkipDir
			case !strings.Contains(name, "/"): // files of the stand-ins
				return nil
			}
			info, err := entry.Info()
			if err != nil {
				return err
			}
			out[node+" "+name] = info.Mode().String()
			isSecret := strings.Contains(name, "/keys/") || entry.Name() == "manifest"
			if !entry.IsDir() && !isSecret {
				out[node+" "+name] += "\n" + harness.ReadText(t, root, name)
			}
			if strings.Contains(name, "/keys/") && harness.ReadText(t, root, name) != harness.ReadText(t, d.state, "keys", node, entry.Name()) {
				t.Errorf("node %s: %s differs from the state folder", node, name)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range out {
		out[name] = uniqueValue.ReplaceAllString(strings.ReplaceAll(text, cluster, "ID"), "X")
	}
	return out
}
