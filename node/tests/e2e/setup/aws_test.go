//go:build linux

package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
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

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// goldenFile compares got with a file.
func goldenFile(t *testing.T, name, got string) {
	t.Helper()
	if *harness.Update {
		if err := os.WriteFile(name, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil || string(want) != got {
		t.Errorf("%s: %v\ngot:\n%s\nwant:\n%s", name, err, got, want)
	}
}

// deployer is an account, and the machine of its operator.
type deployer struct {
	account *account
	proxy   *awsProxy
	folder  string // of the hosts
	path    string
	build   string    // for --binaries; see run
	mac     *macTools // nil: the scripts run with this machine's sh and tools
	env     []string
}

// scriptLimit is how long a run of a script may take.
const scriptLimit = 5 * time.Minute

func newDeployer(t *testing.T, region string) *deployer {
	t.Helper()
	return newDeployerOnPlan(t, region, "PAID")
}

func newDeployerOnPlan(t *testing.T, region, plan string) *deployer {
	t.Helper()
	harness.Need(t, false, "aws", "awk", "ssh-keygen", "setsid", "flock", "sha256sum")
	stands, err := filepath.Abs("../testdata/deploy")
	if err != nil {
		t.Fatal(err)
	}
	folder := jobstest.Must(filepath.EvalSymlinks(t.TempDir())) // pidOf compares it with a path from /proc
	d := &deployer{folder: folder, build: newBuild(t)}
	d.account = newAccount("123456789012", region, plan, hostFolders{t, d})
	server := httptest.NewServer(d.account)
	t.Cleanup(server.Close)
	d.proxy = newAWSProxy(t, strings.TrimPrefix(server.URL, "http://"))
	d.env = []string{
		"AWS_ACCESS_KEY_ID=AKIAEXAMPLE", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL=" + d.proxy.server.URL, "AWS_PAGER=",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1",
		"AWS_DEFAULT_REGION=" + region, "AWS_MAX_ATTEMPTS=1", "AWS_CONFIG_FILE=/nonexistent", "AWS_SHARED_CREDENTIALS_FILE=/nonexistent",
		"WORKMANAGER_HOSTS=" + d.folder, "WORKMANAGER_PAUSE=0.2", "WORKMANAGER_SETTLE=0.5", "WORKMANAGER_PATIENCE=50",
	}
	bin := t.TempDir()
	d.path = bin + ":" + stands
	if sock := startAWSCLI(t, filepath.Join(stands, "awsd.py"), d.env); sock != "" {
		self, err := os.Executable()
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(self, filepath.Join(bin, "aws")); err != nil {
			t.Fatal(err)
		}
		d.env = append(d.env, "WORKMANAGER_E2E_AWS="+sock)
	}
	programs := filepath.Join(bin, "programs")
	if err := os.Mkdir(programs, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"workmanager", "workmanager-linux-amd64", "workmanager-linux-arm64"} { // the last one is never started
		if err := os.Symlink(harness.Binary, filepath.Join(programs, name)); err != nil {
			t.Fatal(err)
		}
	}
	d.env = append(d.env, "PROGRAMS="+programs)
	t.Cleanup(func() {
		for _, pid := range d.running(t) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
		for _, host := range d.hosts(t) {
			if t.Failed() {
				log, _ := os.ReadFile(filepath.Join(d.folder, host, "log")) // for the reader of a failure only
				t.Logf("log of host %s:\n%s", host, string(log[:min(len(log), 6000)]))
			}
		}
	})
	return d
}

// startAWSCLI loads the AWS CLI once, to serve all calls, and returns the
// socket where it is called; "" if it is none that can be loaded.
func startAWSCLI(t *testing.T, script string, env []string) string {
	t.Helper()
	python := awsPython(t)
	if python == "" {
		t.Log("the AWS CLI cannot be loaded into Python: each call loads it anew, and the test takes minutes more")
		return ""
	}

	dir, err := os.MkdirTemp("", "aws") // t.TempDir is too long for a socket
	jobstest.Check(t, err)
	t.Cleanup(func() { jobstest.Check(t, os.RemoveAll(dir)) })

	sock := filepath.Join(dir, "aws")
	p := harness.Launch(t, "aws", append(append([]string{"env"}, env...), python, script, sock)...)
	harness.Poll(t, 2*time.Minute, "the AWS CLI is loaded", func() string {
		if !p.Running() {
			t.Fatalf("the AWS CLI ended: %s", p.Log.String())
		}
		if !strings.Contains(p.Out.String(), "ready") {
			return "it is not ready"
		}
		return ""
	})
	return sock
}

// awsPython returns an interpreter that can import the AWS CLI, or "" if there is none, as for AWS's own bundle.
// It looks beside the CLI first, since .ci/install leaves that interpreter out of PATH.
func awsPython(t *testing.T) string {
	t.Helper()
	aws, err := exec.LookPath("aws")
	jobstest.Check(t, err)
	aws, err = filepath.EvalSymlinks(aws)
	jobstest.Check(t, err)

	for _, python := range []string{filepath.Join(filepath.Dir(aws), "python3"), "python3"} {
		if exec.CommandContext(t.Context(), python, "-c", "import awscli").Run() == nil {
			return python
		}
	}
	if strings.Contains(aws, "/workmanager-tools/") {
		t.Fatalf("no Python can import %s, which .ci/install has supplied", aws)
	}
	return ""
}

var awsErrorLine = regexp.MustCompile(`An error occurred \((.+?)\).*?: (.*)`)

// awsCLI is what the binary of the tests does under the name of aws: it hands its
// arguments to the AWS CLI that is loaded.
func awsCLI() int {
	conn, err := net.Dial("unix", os.Getenv("WORKMANAGER_E2E_AWS"))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 255
	}
	defer conn.Close()
	var reply struct {
		Code     int
		Out, Err string
	}
	err = json.NewEncoder(conn).Encode(os.Args[1:])
	if err == nil {
		err = json.NewDecoder(conn).Decode(&reply)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 255
	}
	if m := awsErrorLine.FindStringSubmatch(reply.Err); m != nil && os.Getenv("AWS_CLI_ERROR_FORMAT") == "json" { // as version 2 does
		reply.Err = fmt.Sprintf("{\n    \"Code\": %q,\n    \"Message\": %q\n}\n", m[1], m[2])
	}
	fmt.Fprint(os.Stderr, reply.Err)
	fmt.Print(reply.Out)
	return reply.Code
}

// place is a deployment, by the folder of its state.
type place struct{ state string }

func (d *deployer) place(name string) place {
	return place{filepath.Join(d.folder, ".state", name)}
}

func (p place) setting(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(p.state, "settings"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		if value, ok := strings.CutPrefix(line, name+"="); ok {
			return strings.TrimSpace(value)
		}
	}
	t.Fatalf("the settings have no %s: %s", name, b)
	return ""
}

// scriptRun is one run of a script.
type scriptRun struct {
	code  int // -1: killed
	out   string
	calls []awsCall // of the script itself
	took  time.Duration
}

func (r scriptRun) String() string { return harness.Tail(r.out, 6000) }

// run runs a script with nodes of a type that this machine can stand for. No worker
// boots unless the test has started guests. The binaries are small wrappers, because a
// run spends seconds on copying and hashing real ones; programs has those.
func (d *deployer) run(t *testing.T, p place, script string, args ...string) scriptRun {
	t.Helper()
	if script == "setup.sh" {
		args = append([]string{"--node-type", "t3.small", "--no-smoke-worker", "--binaries", d.build}, args...)
	}
	return d.runBare(t, p, script, args...)
}

func (d *deployer) programs() string {
	for _, v := range d.env {
		if s, ok := strings.CutPrefix(v, "PROGRAMS="); ok {
			return s
		}
	}
	return ""
}

func (d *deployer) runBare(t *testing.T, p place, script string, args ...string) scriptRun {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), scriptLimit)
	defer cancel()
	args = append([]string{jobstest.Path("scripts", script), "--state", p.state}, args...)
	path := os.Getenv("PATH")
	if d.mac != nil {
		args, path = append([]string{d.mac.sh}, args...), d.mac.path
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var out jobstest.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	for _, v := range harness.Environment() {
		if !strings.HasPrefix(v, "AWS_") && !strings.HasPrefix(v, "PATH=") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	cmd.Env = append(append(cmd.Env, d.env...), "PATH="+d.path+":"+path, "WORKMANAGER_HOST_PATH="+d.path+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	from := d.proxy.callCount()
	begin := time.Now()
	if err := harness.StartHere(cmd); err != nil {
		t.Fatal(err)
	}
	d.proxy.setKillGroup(cmd.Process.Pid)
	_ = cmd.Wait() // the code tells
	d.proxy.setKillGroup(0)
	if ctx.Err() != nil {
		t.Fatalf("%s does not end: %s", script, out.String())
	}
	return scriptRun{code: cmd.ProcessState.ExitCode(), out: out.String(), calls: d.proxy.since(from), took: time.Since(begin).Round(time.Millisecond)}
}

// hosts are the folders of those that were delivered to.
func (d *deployer) hosts(t *testing.T) (out []string) {
	t.Helper()
	entries, err := os.ReadDir(d.folder)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") {
			out = append(out, e.Name())
		}
	}
	return out
}

// running are the nodes that run, by host.
func (d *deployer) running(t *testing.T) map[string]int {
	t.Helper()
	out := map[string]int{}
	for _, host := range d.hosts(t) {
		if pid := d.pidOf(host); pid != 0 {
			out[host] = pid
		}
	}
	return out
}

// pidOf returns the process ID of the node that runs on a host, or 0.
func (d *deployer) pidOf(host string) int {
	b, _ := os.ReadFile(filepath.Join(d.folder, host, "pid")) // missing until a node has started
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0
	}
	if cwd, err := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid)); err != nil || !strings.HasPrefix(cwd, d.folder) {
		return 0
	}
	return pid
}

// hostAt returns the host that has an address of the account.
func (d *deployer) hostAt(address string) string {
	return strings.Replace(address, "172.31.", strings.TrimPrefix(d.proxy.network, ">"), 1)
}

// hostFolders is the hostControl of a deployer.
type hostFolders struct {
	t *testing.T
	*deployer
}

func (h hostFolders) powerOff(address string) {
	host := h.hostAt(address)
	if pid := h.pidOf(host); pid != 0 {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
	}
	if err := os.RemoveAll(filepath.Join(h.folder, host, "pid")); err != nil {
		h.t.Error(err)
	}
}

func (h hostFolders) moveHost(from, to string) {
	err := os.Rename(filepath.Join(h.folder, h.hostAt(from)), filepath.Join(h.folder, h.hostAt(to)))
	if err != nil && !os.IsNotExist(err) { // the first ssh creates the folder
		h.t.Error(err)
	}
}

func (h hostFolders) wipeHost(address, instance string) {
	h.powerOff(address)
	h.moveHost(address, "."+instance) // hidden from hosts
}

func (d *deployer) pids(t *testing.T) (out []int) {
	t.Helper()
	for _, pid := range d.running(t) {
		out = append(out, pid)
	}
	slices.Sort(out)
	return out
}

// ask asks the account itself.
func (d *deployer) ask(t *testing.T, form url.Values) (reply awsReply) {
	t.Helper()
	service := "ec2"
	form.Set("Version", "2016-11-15")
	if strings.HasPrefix(form.Get("Action"), "List") {
		service = "iam"
		form.Set("Version", "2010-05-08")
	}
	req, err := http.NewRequest("POST", "http://"+d.proxy.aws+"/", strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=AKIAEXAMPLE/20260101/us-east-1/"+service+"/aws4_request, SignedHeaders=host, Signature=0")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != 200 {
		t.Fatalf("%v: %v %s %s", form, err, res.Status, b)
	}
	if err := xml.Unmarshal(b, &reply); err != nil {
		t.Fatalf("%v: %v in %s", form, err, b)
	}
	return reply
}

// everything is all that is in the account that costs something or that a script
// made: kind and name.
func (d *deployer) everything(t *testing.T) (out []string) { return d.list(t, "") }

// inventory is that of one cluster.
func (d *deployer) inventory(t *testing.T, cluster string) []string { return d.list(t, cluster) }

// awsReply is what is read of the answers of EC2 and IAM.
type awsReply struct {
	NextToken string `xml:"nextToken"`
	Instances []struct {
		ID      string `xml:"instanceId"`
		State   string `xml:"instanceState>name"`
		Address string `xml:"privateIpAddress"`
	} `xml:"reservationSet>item>instancesSet>item"`
	Interfaces []string `xml:"networkInterfaceSet>item>networkInterfaceId"`
	Addresses  []string `xml:"addressesSet>item>allocationId"`
	Volumes    []string `xml:"volumeSet>item>volumeId"`
	Groups     []struct {
		ID   string `xml:"groupId"`
		Name string `xml:"groupName"`
	} `xml:"securityGroupInfo>item"`
	Rules []struct {
		Group       string `xml:"groupId"`
		Egress      bool   `xml:"isEgress"`
		Protocol    string `xml:"ipProtocol"`
		Port        string `xml:"fromPort"`
		CIDR        string `xml:"cidrIpv4"`
		With        string `xml:"referencedGroupInfo>groupId"`
		ToPort      string `xml:"toPort"`
		IPv6        string `xml:"cidrIpv6"`
		PrefixList  string `xml:"prefixListId"`
		Description string `xml:"description"`
	} `xml:"securityGroupRuleSet>item"`
	Pairs    []string `xml:"keySet>item>keyName"`
	Roles    []string `xml:"ListRolesResult>Roles>member>RoleName"`
	Profiles []string `xml:"ListInstanceProfilesResult>InstanceProfiles>member>InstanceProfileName"`
}

func (d *deployer) list(t *testing.T, cluster string) (out []string) {
	t.Helper()
	add := func(kind, name string) { out = append(out, kind+" "+name) }
	for _, id := range d.living(t, cluster) {
		add("instance", id)
	}
	for _, id := range d.ask(t, of("DescribeVolumes", cluster)).Volumes {
		add("volume", id)
	}
	for _, id := range d.interfaces(t, cluster) {
		add("network-interface", id)
	}
	for _, id := range d.ask(t, of("DescribeAddresses", cluster)).Addresses {
		add("elastic-ip", id)
	}
	for _, g := range d.ask(t, of("DescribeSecurityGroups", cluster)).Groups {
		add("security-group", g.Name)
	}
	for _, name := range d.ask(t, of("DescribeKeyPairs", cluster)).Pairs {
		add("key-pair", name)
	}
	for _, name := range d.ask(t, url.Values{"Action": {"ListRoles"}}).Roles {
		if strings.HasPrefix(name, "wm-"+cluster) {
			add("role", name)
		}
	}
	for _, name := range d.ask(t, url.Values{"Action": {"ListInstanceProfiles"}}).Profiles {
		if strings.HasPrefix(name, "wm-"+cluster) {
			add("instance-profile", name)
		}
	}
	slices.Sort(out)
	return out
}

// interfaces returns the IDs of a cluster's network interfaces, from all pages.
func (d *deployer) interfaces(t *testing.T, cluster string) (ids []string) {
	t.Helper()
	form := of("DescribeNetworkInterfaces", cluster)
	form.Set("MaxResults", "1000")
	for {
		page := d.ask(t, form)
		ids = append(ids, page.Interfaces...)
		if page.NextToken == "" {
			return ids
		}
		form.Set("NextToken", page.NextToken)
	}
}

// of asks for what has the tag of a cluster, "" for that of any.
func of(action, cluster string) url.Values {
	if cluster == "" {
		return url.Values{"Action": {action}, "Filter.1.Name": {"tag-key"}, "Filter.1.Value.1": {"workmanager:cluster"}}
	}
	return url.Values{"Action": {action}, "Filter.1.Name": {"tag:workmanager:cluster"}, "Filter.1.Value.1": {cluster}}
}

// living are the instances that are not gone; role narrows them.
func (d *deployer) living(t *testing.T, cluster string, role ...string) (out []string) {
	t.Helper()
	v := of("DescribeInstances", cluster)
	if len(role) > 0 {
		v.Set("Filter.2.Name", "tag:workmanager:role")
		v.Set("Filter.2.Value.1", role[0])
	}
	for _, i := range d.ask(t, v).Instances {
		if i.State != "terminated" {
			out = append(out, i.ID)
		}
	}
	return out
}

// setupDescription is the description of the rules that setup adds.
const setupDescription = "workmanager setup"

// rules are those of a cluster's groups, one a line: group, way, protocol, port, with whom,
// and the description unless it is setup's. The cluster's groups are named by their role.
func (d *deployer) rules(t *testing.T, cluster string) (out []string) {
	t.Helper()
	role := map[string]string{}
	v := url.Values{"Action": {"DescribeSecurityGroupRules"}, "Filter.1.Name": {"group-id"}}
	for i, g := range d.ask(t, of("DescribeSecurityGroups", cluster)).Groups {
		role[g.ID] = strings.TrimPrefix(g.Name, "wm-"+cluster+"-")
		v.Set(fmt.Sprintf("Filter.1.Value.%d", i+1), g.ID)
	}
	for _, r := range d.ask(t, v).Rules {
		way := "in"
		if r.Egress {
			way = "out"
		}
		if r.ToPort != r.Port {
			r.Port += "-" + r.ToPort
		}
		fields := []string{role[r.Group], way, r.Protocol, r.Port, cmp.Or(r.CIDR, r.IPv6, r.PrefixList, role[r.With], r.With)}
		if r.Description != "" && r.Description != setupDescription {
			fields = append(fields, r.Description)
		}
		out = append(out, strings.Join(fields, " "))
	}
	slices.Sort(out)
	return out
}

// wanted are the rules of the file, with clients let in, nobody on port 22, no --worker-egress
// and Amazon's DNS.
func (d *deployer) wanted(t *testing.T, clients string) (out []string) {
	t.Helper()
	b, err := os.ReadFile(jobstest.Path("scripts/deploy/rules"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) < 5 || f[0] == "#" || f[3] == "egress" || f[4] == "operator" || f[4] == "dns" || f[4] == "clients" && clients == "" {
			continue
		}
		out = append(out, strings.Join([]string{f[0], f[1], f[2], f[3], strings.Replace(f[4], "clients", clients, 1)}, " "))
	}
	slices.Sort(out)
	return out
}
