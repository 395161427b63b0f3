//go:build linux

package setup

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"workmanager/ec2/ec2test"
)

// account simulates an AWS account in one region, as far as the scripts and nodes use it. Its
// instances come from the fake EC2. As in AWS, a new resource is not usable immediately, and a
// resource in use cannot be deleted.
type account struct {
	id, region string
	ec2        *ec2test.EC2
	lag        int    // number of calls for which a new resource stays invisible
	plan       string // FREE or PAID
	hosts      hostControl

	deniesOtherRegions bool // by a service control policy
	lacksDefaultVPC    bool
	missingOffers      map[string]bool // by "TYPE ZONE", such as "c8a.large us-east-1c"

	mu       sync.Mutex // guards the rest
	next     int
	groups   map[string]*accountGroup // by ID
	pairs    map[string]*resource     // by name
	roles    map[string]*resource     // with their policy
	profiles map[string]*resource     // with their role
	spotRole bool
	fault    func(ec2test.Call) *ec2test.Fault // injected into the fake EC2

	interfaces   map[string]*networkInterface // by ID
	addresses    map[string]*elasticIP        // by allocation ID
	addressQuota int
	dnsServers   []string // of the DHCP options of every VPC
}

// hostControl does to the host of a node what happens to its instance. A host is known by its address.
type hostControl interface {
	powerOff(address string)
	moveHost(from, to string)
	wipeHost(address, instance string)
}

// resource is what all kinds of resources have in common.
type resource struct {
	tags   map[string]string
	has    string
	path   string // of a role; "" is "/"
	unseen int    // remaining calls for which the resource is invisible
}

// isHidden reports whether the resource is still invisible, and counts the call.
func (r *resource) isHidden() bool {
	if r.unseen == 0 {
		return false
	}
	r.unseen--
	return true
}

type accountGroup struct {
	resource
	name, vpc string
	rules     map[string]groupRule // by ID
}

// groupRule is a rule of a security group. One of cidr, prefixList and with is set.
type groupRule struct {
	egress      bool
	protocol    string
	port        string // N or FROM-TO; -1 if the protocol is -1
	cidr        string // IPv4 or IPv6
	prefixList  string
	with        string // the ID of a group
	description string
}

// isDuplicateOf reports whether two rules differ at most in their descriptions.
func (r groupRule) isDuplicateOf(other groupRule) bool {
	r.description = other.description
	return r == other
}

// xml returns the rule's fields in DescribeSecurityGroupRules.
func (r groupRule) xml() string {
	from, to, _ := strings.Cut(r.port, "-")
	if from == "" || to == "" {
		from, to = r.port, r.port
	}
	out := text("isEgress", fmt.Sprint(r.egress)) + text("ipProtocol", r.protocol) + text("fromPort", from) + text("toPort", to)
	switch {
	case r.with != "":
		out += el("referencedGroupInfo", text("groupId", r.with))
	case r.prefixList != "":
		out += text("prefixListId", r.prefixList)
	case strings.Contains(r.cidr, ":"):
		out += text("cidrIpv6", r.cidr)
	default:
		out += text("cidrIpv4", r.cidr)
	}
	if r.description != "" {
		out += text("description", r.description)
	}
	return out
}

func newAccount(id, region, plan string, hosts hostControl) *account {
	a := &account{
		id: id, region: region, plan: plan, groups: map[string]*accountGroup{}, pairs: map[string]*resource{}, roles: map[string]*resource{}, profiles: map[string]*resource{},
		hosts: hosts, interfaces: map[string]*networkInterface{}, addresses: map[string]*elasticIP{}, addressQuota: 5,
		missingOffers: map[string]bool{}, dnsServers: []string{"AmazonProvidedDNS"},
	}
	zones := map[string]string{}
	for id, s := range subnets {
		zones[id] = region + s.zone
	}
	launchesNode := false // guarded by the lock of a.ec2
	a.ec2 = ec2test.New(ec2test.Options{
		FreePlan: plan == "FREE",
		Shutdown: shutdownTime, Zones: zones,
		Address: func(n int) string {
			if !launchesNode {
				return "127.0.0.1" // the source address of a guest's requests
			}
			return fmt.Sprintf("172.31.%d.%d", n/250, 1+n%250)
		},
		Fault: func(c ec2test.Call) *ec2test.Fault {
			launchesNode = strings.Contains(c.Token, "-node-")
			if a.fault != nil {
				return a.fault(c)
			}
			return nil
		},
	})
	return a
}

// addProfile creates an instance profile as the account's administrator would, with a role unless role is "".
func (a *account) addProfile(name, path, role string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.profiles[name] = &resource{has: role}
	if role != "" {
		a.roles[role] = &resource{path: path}
	}
}

// addGroupAllowing creates a user's security group with one rule, which admits another group. It returns
// the ID, sg-N; the rule is sgr-N.
func (a *account) addGroupAllowing(name, other string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next++
	id := fmt.Sprintf("sg-%08x", a.next)
	rule := groupRule{protocol: "tcp", port: "5432", with: other}
	a.groups[id] = &accountGroup{name: name, vpc: a.groups[other].vpc, rules: map[string]groupRule{"sgr-" + id[3:]: rule}}
	return id
}

// addRule adds a rule to a security group as an administrator would.
func (a *account) addRule(groupID string, r groupRule) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.insertRule(a.groups[groupID], r)
}

func (a *account) insertRule(g *accountGroup, r groupRule) {
	a.next++
	g.rules[fmt.Sprintf("sgr-%08x", a.next)] = r
}

// authorize adds all the rules of a call to a group, or none.
func (a *account) authorize(g *accountGroup, egress bool, f url.Values) *awsError {
	var rules []groupRule
	for i := 1; f.Has(fmt.Sprintf("IpPermissions.%d.IpProtocol", i)); i++ {
		at := fmt.Sprintf("IpPermissions.%d.", i)
		r := groupRule{
			egress:     egress,
			protocol:   f.Get(at + "IpProtocol"),
			port:       cmp.Or(f.Get(at+"FromPort"), "-1"),
			cidr:       f.Get(at+"IpRanges.1.CidrIp") + f.Get(at+"Ipv6Ranges.1.CidrIpv6"),
			prefixList: f.Get(at + "PrefixListIds.1.PrefixListId"),
			with:       f.Get(at + "Groups.1.GroupId"),
		}
		if to := f.Get(at + "ToPort"); to != f.Get(at+"FromPort") {
			r.port += "-" + to
		}
		for _, list := range []string{"IpRanges", "Ipv6Ranges", "PrefixListIds", "Groups"} {
			r.description += f.Get(at + list + ".1.Description")
		}
		if strings.Contains(r.cidr, ":") != f.Has(at+"Ipv6Ranges.1.CidrIpv6") {
			return awsErrorf("InvalidParameterValue", "CIDR block %s is malformed", r.cidr)
		}
		if slices.ContainsFunc(slices.AppendSeq(slices.Clone(rules), maps.Values(g.rules)), r.isDuplicateOf) {
			return awsErrorf("InvalidPermission.Duplicate", "the specified rule %+v already exists", r)
		}
		rules = append(rules, r)
	}
	for _, r := range rules {
		a.insertRule(g, r)
	}
	return nil
}

func (a *account) roleARN(name string) string {
	return "arn:aws:iam::" + a.id + ":role" + a.rolePath(name) + name
}

func (a *account) rolePath(name string) string {
	if role := a.roles[name]; role != nil {
		return cmp.Or(role.path, "/")
	}
	return "/"
}

// passableRoles returns the ARNs of the roles that a policy may pass to EC2.
func passableRoles(policy string) (arns []string) {
	var parsed struct {
		Statement []struct {
			Action, Resource any
			Condition        struct{ StringEquals map[string]any }
		}
	}
	_ = json.Unmarshal([]byte(policy), &parsed) // an invalid policy allows nothing
	for _, s := range parsed.Statement {
		if s.Action == "iam:PassRole" && s.Condition.StringEquals["iam:PassedToService"] == "ec2.amazonaws.com" {
			arns = append(arns, fmt.Sprint(s.Resource))
		}
	}
	return arns
}

// checkWorkerProfile rejects a worker's launch with a profile that is unknown, or whose role the
// deployment's nodes may not pass.
func (a *account) checkWorkerProfile(f url.Values) *awsError {
	name, tags := f.Get("IamInstanceProfile.Name"), tagsIn(f, "TagSpecification.1.")
	if name == "" || tags["workmanager:role"] != "worker" {
		return nil
	}
	profile, nodes := a.profiles[name], a.roles["wm-"+tags["workmanager:cluster"]+"-node"]
	if profile == nil {
		return awsErrorf("InvalidParameterValue", "Value (%s) for parameter iamInstanceProfile.name is invalid. Invalid IAM Instance Profile name", name)
	}
	if nodes == nil || !slices.Contains(passableRoles(nodes.has), a.roleARN(profile.has)) {
		return awsErrorf("UnauthorizedOperation", "You are not authorized to perform: iam:PassRole on resource: %s", a.roleARN(profile.has))
	}
	return nil
}

// getPlan is the action that reads an account's plan. Unlike the others it uses JSON.
const getPlan = "GetAccountPlanState"

// ownImage is an image that the account's owner has built, for amd64.
const ownImage = "ami-0123456789abcdef0"

type awsError struct{ code, text string }

func awsErrorf(code, format string, args ...any) *awsError {
	return &awsError{code, fmt.Sprintf(format, args...)}
}

// el returns an XML element with the given children.
func el(name string, in ...string) string {
	return "<" + name + ">" + strings.Join(in, "") + "</" + name + ">"
}

func text(name, value string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(value)) // writing to memory cannot fail
	return el(name, b.String())
}

func (a *account) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("X-Amz-Target") == "AWSFreeTierService."+getPlan {
		fmt.Fprintf(w, `{"accountId":%q,"accountPlanType":%q,"accountPlanStatus":"ACTIVE"}`, a.id, a.plan)
		return
	}
	if _, ok := ec2test.QuotaAction(r); ok {
		a.ec2.ServeHTTP(w, r)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	f := r.PostForm
	action := f.Get("Action")
	if by := r.Header.Get("Authorization"); strings.Contains(by, "/ec2/") && !strings.Contains(by, "/"+a.region+"/") { // other regions are empty
		if a.deniesOtherRegions {
			refuseAWS(w, awsErrorf("UnauthorizedOperation", "You are not authorized to perform this operation. User: arn:aws:iam::%s:user/operator "+
				"is not authorized to perform: ec2:%s with an explicit deny in a service control policy", a.id, action), false)
			return
		}
		fmt.Fprint(w, el(action+"Response", el("reservationSet"), el("volumeSet"), el("securityGroupInfo"), el("keySet"), el("vpcSet"), el("networkInterfaceSet"), el("addressesSet")))
		return
	}
	a.mu.Lock()
	missing := cmp.Or(a.rejectIfNew(f), a.checkWorkerProfile(f))
	if action == "RunInstances" && missing == nil {
		missing = a.resolveInterface(f)
	}
	a.mu.Unlock()
	switch {
	case action == "RunInstances" && missing != nil:
		refuseAWS(w, missing, false)
		return
	case action == "TerminateInstances":
		before := a.ec2.Alive()
		a.ec2.ServeHTTP(w, r)
		a.cleanUpTerminated(before)
		return
	case slices.Contains([]string{"RunInstances", "DescribeInstances", "DescribeInstanceAttribute"}, action):
		a.ec2.ServeHTTP(w, r)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	iam := strings.Contains(r.Header.Get("Authorization"), "/iam/") || strings.Contains(r.Header.Get("Authorization"), "/sts/")
	out, err := "", missing
	switch {
	case err != nil:
	case f.Get("DryRun") == "true":
		err = awsErrorf("DryRunOperation", "Request would have succeeded, but DryRun flag is set.")
	case iam:
		out, err = a.identity(action, f)
		out = el(action+"Result", out)
	default:
		out, err = a.network(action, f)
	}
	if err != nil {
		refuseAWS(w, err, iam)
		return
	}
	fmt.Fprint(w, el(action+"Response", out, text("requestId", "fake")))
}

func refuseAWS(w http.ResponseWriter, err *awsError, iam bool) {
	w.WriteHeader(http.StatusBadRequest)
	said := el("Error", text("Code", err.code), text("Message", err.text))
	if iam {
		fmt.Fprint(w, el("ErrorResponse", said))
		return
	}
	fmt.Fprint(w, el("Response", el("Errors", said)))
}

// rejectIfNew rejects a call that refers to a resource that is not visible yet.
func (a *account) rejectIfNew(f url.Values) *awsError {
	if strings.HasPrefix(f.Get("Action"), "Describe") || strings.HasPrefix(f.Get("Action"), "Delete") {
		return nil
	}
	for key, values := range f {
		for _, v := range values {
			if g := a.groups[v]; g != nil && strings.Contains(key, "GroupId") && g.isHidden() {
				return awsErrorf("InvalidGroup.NotFound", "The security group '%s' does not exist", v)
			}
			if k := a.pairs[v]; k != nil && key == "KeyName" && k.isHidden() {
				return awsErrorf("InvalidKeyPair.NotFound", "The key pair '%s' does not exist", v)
			}
			if n := a.interfaces[v]; n != nil && n.isHidden() {
				return interfaceNotFound(v)
			}
			if address := a.addresses[v]; address != nil && address.isHidden() {
				return addressNotFound(v)
			}
			if p := a.profiles[v]; p != nil && key == "IamInstanceProfile.Name" && p.isHidden() {
				return awsErrorf("InvalidParameterValue", "Value (%s) for parameter iamInstanceProfile.name is invalid. Invalid IAM Instance Profile name", v)
			}
		}
	}
	return nil
}

// tagsIn returns the tags of a call that creates one resource.
func tagsIn(f url.Values, at string) map[string]string {
	out := map[string]string{}
	for i := 1; f.Has(fmt.Sprintf("%sTag.%d.Key", at, i)); i++ {
		out[f.Get(fmt.Sprintf("%sTag.%d.Key", at, i))] = f.Get(fmt.Sprintf("%sTag.%d.Value", at, i))
	}
	return out
}

func tagSet(tags map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(tags)) {
		out = append(out, el("item", text("key", k), text("value", tags[k])))
	}
	return el("tagSet", out...)
}

// matchesFilters reports whether a resource passes a call's filters. Fields has its values by the
// name of the filter. No resource passes an unknown filter.
func matchesFilters(f, fields url.Values, tags map[string]string) bool {
	for i := 1; f.Has(fmt.Sprintf("Filter.%d.Name", i)); i++ {
		name := f.Get(fmt.Sprintf("Filter.%d.Name", i))
		got := fields[name]
		if key, isTag := strings.CutPrefix(name, "tag:"); isTag {
			got = []string{tags[key]}
		} else if name == "tag-key" {
			got = slices.Collect(maps.Keys(tags))
		}
		wanted := listParameter(f, fmt.Sprintf("Filter.%d.Value", i))
		if !slices.ContainsFunc(got, func(v string) bool { return slices.Contains(wanted, v) }) {
			return false
		}
	}
	return true
}

// debianImages are the IDs of Debian's images, by the pattern of their names.
var debianImages = map[string]string{
	"debian-12-amd64-2*": "ami-0d0000000000012a1", "debian-12-arm64-2*": "ami-0d0000000000012b1",
	"debian-13-amd64-2*": "ami-0d0000000000013a1", "debian-13-arm64-2*": "ami-0d0000000000013b1",
}

// offeredTypes lists the instance types, including those offered in one zone only.
var offeredTypes = []string{"t3.small", "t3.medium", "t4g.small", "c6g.medium", "c8a.medium", "c7a.medium", "c8a.large", "m8a.large", "c7a.large", "c6a.large", "c8i.large", "c7i.large", "c6i.large", "m5.large", "c5.large", "c7i-flex.large", "m7i-flex.large"}

// network serves the EC2 actions of the scripts that do not concern instances.
func (a *account) network(action string, f url.Values) (string, *awsError) {
	var items []string
	item := func(in ...string) { items = append(items, el("item", in...)) }
	switch action {
	case "DescribeVpcs":
		return a.describeVPCs(f)
	case "DescribeDhcpOptions":
		return a.describeDHCPOptions(f)
	case "DescribeSubnets":
		return a.describeSubnets(f)
	case "DescribeRouteTables":
		return describeRouteTables(f), nil
	case "CreateNetworkInterface", "DescribeNetworkInterfaces", "DeleteNetworkInterface":
		return a.serveInterfaces(action, f)
	case "AllocateAddress", "AssociateAddress", "DescribeAddresses", "ReleaseAddress":
		return a.serveAddresses(action, f)
	case "DescribeInstanceTypeOfferings":
		for _, t := range offeredTypes {
			for _, z := range []string{"a", "b", "c"} {
				if a.missingOffers[t+" "+a.region+z] {
					continue
				}
				if slices.Contains(strings.Split(f.Get("Filter.1.Value.1"), ","), t) || slices.ContainsFunc(slices.Collect(maps.Values(f)), func(v []string) bool { return v[0] == t }) {
					item(text("instanceType", t), text("locationType", "availability-zone"), text("location", a.region+z))
				}
			}
		}
		return el("instanceTypeOfferingSet", items...), nil
	case "DescribeInstanceTypes":
		for _, t := range ec2test.FreePlanTypes {
			item(text("instanceType", t))
		}
		return el("instanceTypeSet", items...), nil
	case "DescribeImages":
		if id := f.Get("ImageId.1"); id == ownImage {
			item(text("imageId", id), text("imageState", "available"), text("architecture", "x86_64"), text("rootDeviceName", "/dev/sda1"),
				el("blockDeviceMapping", el("item", text("deviceName", "/dev/sda1"), el("ebs", text("volumeSize", "30")))))
			return el("imagesSet", items...), nil
		} else if id != "" && !strings.HasPrefix(id, "ami-0d") {
			return "", awsErrorf("InvalidAMIID.NotFound", "The image id '[%s]' does not exist", id)
		}
		if id := cmp.Or(f.Get("ImageId.1"), debianImages[f.Get("Filter.1.Value.1")]); id != "" {
			item(text("imageId", id), text("creationDate", "2026-09-01T00:00:00.000Z"), text("rootDeviceName", "/dev/xvda"))
		}
		return el("imagesSet", items...), nil
	case "DescribeVolumes":
		for _, i := range a.ec2.Alive() {
			if matchesFilters(f, nil, i.Tags) {
				item(text("volumeId", "vol-"+i.ID[2:]), text("status", "in-use"), text("size", fmt.Sprint(i.GiB)), tagSet(i.Tags))
			}
		}
		return el("volumeSet", items...), nil
	case "StopInstances", "StartInstances":
		return "", a.power(action, f.Get("InstanceId.1"))
	case "ImportKeyPair":
		name := f.Get("KeyName")
		if a.pairs[name] != nil {
			return "", awsErrorf("InvalidKeyPair.Duplicate", "The keypair '%s' already exists.", name)
		}
		a.pairs[name] = &resource{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}
		return text("keyName", name), nil
	case "DescribeKeyPairs":
		for _, name := range slices.Sorted(maps.Keys(a.pairs)) {
			if matchesFilters(f, nil, a.pairs[name].tags) {
				item(text("keyName", name), tagSet(a.pairs[name].tags))
			}
		}
		return el("keySet", items...), nil
	case "DeleteKeyPair":
		delete(a.pairs, f.Get("KeyName"))
		return text("return", "true"), nil
	}
	return a.security(action, f)
}

// security serves the EC2 actions for security groups.
func (a *account) security(action string, f url.Values) (string, *awsError) {
	var items []string
	item := func(in ...string) { items = append(items, el("item", in...)) }
	g := a.groups[f.Get("GroupId")]
	if g == nil && f.Has("GroupId") {
		return "", awsErrorf("InvalidGroup.NotFound", "The security group '%s' does not exist", f.Get("GroupId"))
	}
	switch action {
	case "CreateSecurityGroup":
		for _, g := range a.groups {
			if g.name == f.Get("GroupName") && g.vpc == f.Get("VpcId") {
				return "", awsErrorf("InvalidGroup.Duplicate", "The security group '%s' already exists", g.name)
			}
		}
		a.next++
		id := fmt.Sprintf("sg-%08x", a.next)
		a.groups[id] = &accountGroup{
			resource: resource{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}, name: f.Get("GroupName"), vpc: f.Get("VpcId"),
			rules: map[string]groupRule{"sgr-all" + id[3:]: {egress: true, protocol: "-1", port: "-1", cidr: "0.0.0.0/0"}},
		}
		return text("groupId", id), nil
	case "DescribeSecurityGroups":
		for _, id := range slices.Sorted(maps.Keys(a.groups)) {
			g := a.groups[id]
			fields := url.Values{"group-id": {id}, "group-name": {g.name}, "vpc-id": {g.vpc}}
			for _, r := range g.rules {
				if r.egress {
					fields.Add("egress.ip-permission.group-id", r.with)
				} else {
					fields.Add("ip-permission.group-id", r.with)
				}
			}
			if matchesFilters(f, fields, g.tags) {
				item(text("groupId", id), text("groupName", g.name), text("vpcId", g.vpc), tagSet(g.tags))
			}
		}
		return el("securityGroupInfo", items...), nil
	case "DescribeSecurityGroupRules":
		for _, id := range slices.Sorted(maps.Keys(a.groups)) {
			for _, rule := range slices.Sorted(maps.Keys(a.groups[id].rules)) {
				if matchesFilters(f, url.Values{"group-id": {id}}, nil) {
					item(text("securityGroupRuleId", rule), text("groupId", id), a.groups[id].rules[rule].xml())
				}
			}
		}
		return el("securityGroupRuleSet", items...), nil
	case "AuthorizeSecurityGroupIngress", "AuthorizeSecurityGroupEgress":
		if err := a.authorize(g, strings.HasSuffix(action, "Egress"), f); err != nil {
			return "", err
		}
	case "RevokeSecurityGroupIngress", "RevokeSecurityGroupEgress":
		for key, v := range f {
			if strings.HasPrefix(key, "SecurityGroupRuleId") {
				delete(g.rules, v[0])
			}
		}
	case "DeleteSecurityGroup":
		used := slices.ContainsFunc(a.ec2.All(), func(i ec2test.Instance) bool {
			return i.Group == f.Get("GroupId") && holdsResources(i)
		})
		for _, n := range a.interfaces {
			used = used || n.group == f.Get("GroupId")
		}
		for id, other := range a.groups {
			for _, r := range other.rules {
				used = used || id != f.Get("GroupId") && r.with == f.Get("GroupId")
			}
		}
		if used {
			return "", awsErrorf("DependencyViolation", "resource %s has a dependent object", f.Get("GroupId"))
		}
		delete(a.groups, f.Get("GroupId"))
	default:
		return "", awsErrorf("InvalidAction", "The action %s is not valid for this web service.", action)
	}
	return text("return", "true"), nil
}

// identity serves the IAM and STS actions.
func (a *account) identity(action string, f url.Values) (string, *awsError) {
	role, profile := f.Get("RoleName"), f.Get("InstanceProfileName")
	roleOf := func(name string) string {
		return text("Path", a.rolePath(name)) + text("RoleName", name) + text("RoleId", "AROA") + text("Arn", a.roleARN(name)) + text("CreateDate", "2026-01-01T00:00:00Z")
	}
	profileOf := func(name string) string {
		roles := ""
		if r := a.profiles[name].has; r != "" {
			roles = el("member", roleOf(r))
		}
		return text("InstanceProfileName", name) + el("Roles", roles)
	}
	list := func(name string, of map[string]*resource, show func(string) string) string {
		var out []string
		for _, k := range slices.Sorted(maps.Keys(of)) {
			out = append(out, el("member", show(k)))
		}
		return el(name, out...)
	}
	switch action {
	case "GetCallerIdentity":
		return text("Arn", "arn:aws:iam::"+a.id+":user/operator") + text("UserId", "AIDA") + text("Account", a.id), nil
	case "CreateServiceLinkedRole":
		if a.spotRole {
			return "", awsErrorf("InvalidInput", "Service role name AWSServiceRoleForEC2Spot has been taken in this account, please try a different suffix.")
		}
		a.spotRole = true
		return el("Role", roleOf("AWSServiceRoleForEC2Spot")), nil
	case "CreatePolicy":
		return el("Policy", text("PolicyName", f.Get("PolicyName"))), nil
	case "ListRoles":
		return list("Roles", a.roles, roleOf), nil
	case "ListInstanceProfiles":
		return list("InstanceProfiles", a.profiles, profileOf), nil
	case "CreateRole", "CreateInstanceProfile":
		of, name := a.roles, role
		if action != "CreateRole" {
			of, name = a.profiles, profile
		}
		if of[name] != nil {
			return "", awsErrorf("EntityAlreadyExists", "%s already exists.", name)
		}
		of[name] = &resource{unseen: a.lag}
		if action == "CreateRole" {
			return el("Role", roleOf(name)), nil
		}
		return el("InstanceProfile", profileOf(name)), nil
	}
	if f.Has("RoleName") && a.roles[role] == nil || f.Has("InstanceProfileName") && a.profiles[profile] == nil {
		return "", awsErrorf("NoSuchEntity", "%s%s cannot be found.", role, profile)
	}
	switch action {
	case "GetRole":
		return el("Role", roleOf(role)), nil
	case "GetInstanceProfile":
		return el("InstanceProfile", profileOf(profile)), nil
	case "PutRolePolicy":
		a.roles[role].has = f.Get("PolicyDocument")
	case "DeleteRolePolicy":
		if a.roles[role].has == "" {
			return "", awsErrorf("NoSuchEntity", "The role policy with name %s cannot be found.", f.Get("PolicyName"))
		}
		a.roles[role].has = ""
	case "AddRoleToInstanceProfile":
		if a.profiles[profile].has != "" {
			return "", awsErrorf("LimitExceeded", "Cannot exceed quota for InstanceSessionsPerInstanceProfile: 1")
		}
		a.profiles[profile].has = role
	case "RemoveRoleFromInstanceProfile":
		a.profiles[profile].has = ""
	case "DeleteInstanceProfile":
		if a.profiles[profile].has != "" {
			return "", awsErrorf("DeleteConflict", "Cannot delete entity, must remove roles from instance profile first.")
		}
		delete(a.profiles, profile)
	case "DeleteRole":
		if a.roles[role].has != "" {
			return "", awsErrorf("DeleteConflict", "Cannot delete entity, must delete policies first.")
		}
		delete(a.roles, role)
	default:
		return "", awsErrorf("InvalidAction", "Could not find operation %s", action)
	}
	return "", nil
}
