package e2e

import (
	"encoding/xml"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/ec2/ec2test"
)

// account is an account of AWS in one region, as far as the scripts and the nodes use
// one. Its instances are those of the fake EC2. What was just made cannot be used at
// once, and what is used cannot be deleted, as with AWS.
type account struct {
	id, region string
	ec2        *ec2test.EC2
	lag        int    // calls that do not know yet what was just made
	plan       string // FREE or PAID

	mu       sync.Mutex // guards the rest
	next     int
	groups   map[string]*accountGroup // by ID
	pairs    map[string]*thing        // by name
	roles    map[string]*thing        // with their policy
	profiles map[string]*thing        // with their role
	spotRole bool
	fault    func(ec2test.Call) *ec2test.Fault // of the EC2
}

// thing is what has a name, tags, and something in it.
type thing struct {
	tags   map[string]string
	has    string
	unseen int // calls that do not know it yet
}

type accountGroup struct {
	thing
	name  string
	rules map[string]groupRule // by ID
}

type groupRule struct {
	egress                     bool
	protocol, port, cidr, with string
}

func newAccount(id, region, plan string) *account {
	a := &account{
		id: id, region: region, plan: plan, groups: map[string]*accountGroup{}, pairs: map[string]*thing{}, roles: map[string]*thing{}, profiles: map[string]*thing{},
	}
	launchesNode := false // guarded by the lock of a.ec2
	a.ec2 = ec2test.New(ec2test.Options{
		FreePlan: plan == "FREE",
		Shutdown: 300 * time.Millisecond, Zones: map[string]string{"subnet-a": region + "a", "subnet-b": region + "b", "subnet-c": region + "c"},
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

// getPlan is the action that reads an account's plan. Unlike the others it speaks JSON.
const getPlan = "GetAccountPlanState"

// ownImage is an image that the account's owner has built, for amd64.
const ownImage = "ami-0123456789abcdef0"

// awsNo is an error of AWS.
type awsNo struct{ code, text string }

func no(code, format string, args ...any) *awsNo { return &awsNo{code, fmt.Sprintf(format, args...)} }

// el is an element of XML with what is in it.
func el(name string, in ...string) string {
	return "<" + name + ">" + strings.Join(in, "") + "</" + name + ">"
}

func text(name, value string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(value)) // into memory
	return el(name, b.String())
}

func (a *account) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("X-Amz-Target") == "AWSFreeTierService."+getPlan {
		fmt.Fprintf(w, `{"accountId":%q,"accountPlanType":%q,"accountPlanStatus":"ACTIVE"}`, a.id, a.plan)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	f := r.PostForm
	action := f.Get("Action")
	if by := r.Header.Get("Authorization"); strings.Contains(by, "/ec2/") && !strings.Contains(by, "/"+a.region+"/") { // where nothing is
		fmt.Fprint(w, el(action+"Response", el("reservationSet"), el("volumeSet"), el("securityGroupInfo"), el("keySet"), el("vpcSet")))
		return
	}
	a.mu.Lock()
	missing := a.notYet(f)
	a.mu.Unlock()
	switch {
	case action == "RunInstances" && missing != nil:
		refuseAWS(w, missing, false)
		return
	case slices.Contains([]string{"RunInstances", "DescribeInstances", "TerminateInstances", "DescribeInstanceAttribute"}, action):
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
		err = no("DryRunOperation", "Request would have succeeded, but DryRun flag is set.")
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

func refuseAWS(w http.ResponseWriter, err *awsNo, iam bool) {
	w.WriteHeader(http.StatusBadRequest)
	said := el("Error", text("Code", err.code), text("Message", err.text))
	if iam {
		fmt.Fprint(w, el("ErrorResponse", said))
		return
	}
	fmt.Fprint(w, el("Response", el("Errors", said)))
}

// notYet refuses a call that names what was made a moment ago.
func (a *account) notYet(f url.Values) *awsNo {
	if strings.HasPrefix(f.Get("Action"), "Describe") || strings.HasPrefix(f.Get("Action"), "Delete") {
		return nil
	}
	for key, values := range f {
		for _, v := range values {
			if g := a.groups[v]; g != nil && strings.Contains(key, "GroupId") && g.unseen > 0 {
				g.unseen--
				return no("InvalidGroup.NotFound", "The security group '%s' does not exist", v)
			}
			if k := a.pairs[v]; k != nil && key == "KeyName" && k.unseen > 0 {
				k.unseen--
				return no("InvalidKeyPair.NotFound", "The key pair '%s' does not exist", v)
			}
			if p := a.profiles[v]; p != nil && key == "IamInstanceProfile.Name" && p.unseen > 0 {
				p.unseen--
				return no("InvalidParameterValue", "Value (%s) for parameter iamInstanceProfile.name is invalid. Invalid IAM Instance Profile name", v)
			}
		}
	}
	return nil
}

// tagsIn are those of a call that makes one thing.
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

// fits reports whether a thing passes the filters of tags and IDs of a call.
func fits(f url.Values, id string, tags map[string]string) bool {
	for i := 1; f.Has(fmt.Sprintf("Filter.%d.Name", i)); i++ {
		name, got := f.Get(fmt.Sprintf("Filter.%d.Name", i)), id
		switch key, isTag := strings.CutPrefix(name, "tag:"); {
		case isTag:
			got = tags[key]
		case name == "tag-key":
			if _, ok := tags[f.Get(fmt.Sprintf("Filter.%d.Value.1", i))]; !ok {
				return false
			}
			continue
		case name != "group-id":
			continue
		}
		found := false
		for j := 1; f.Has(fmt.Sprintf("Filter.%d.Value.%d", i, j)); j++ {
			found = found || slices.Contains(strings.Split(f.Get(fmt.Sprintf("Filter.%d.Value.%d", i, j)), ","), got)
		}
		if !found {
			return false
		}
	}
	return true
}

// typesHere are the instance types, and those that one zone only has.
var typesHere = []string{"t3.small", "t3.medium", "t4g.small", "c8a.large", "m8a.large", "c7a.large", "c6a.large", "c8i.large", "c7i.large", "c6i.large", "m5.large", "c5.large", "c7i-flex.large", "m7i-flex.large"}

// network answers what the scripts ask of EC2 beside its instances.
func (a *account) network(action string, f url.Values) (string, *awsNo) {
	var items []string
	item := func(in ...string) { items = append(items, el("item", in...)) }
	switch action {
	case "DescribeVpcs":
		item(text("vpcId", "vpc-1"))
		return el("vpcSet", items...), nil
	case "DescribeSubnets":
		for _, z := range []string{"a", "b", "c"} {
			item(text("subnetId", "subnet-"+z), text("availabilityZone", a.region+z))
		}
		return el("subnetSet", items...), nil
	case "DescribeInstanceTypeOfferings":
		for _, t := range typesHere {
			for _, z := range []string{"a", "b", "c"} {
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
			return "", no("InvalidAMIID.NotFound", "The image id '[%s]' does not exist", id)
		}
		arch := "a"
		if strings.Contains(f.Encode(), "arm64") {
			arch = "b"
		}
		item(text("imageId", "ami-0d0000000000000"+arch+"1"), text("creationDate", "2026-09-01T00:00:00.000Z"), text("rootDeviceName", "/dev/xvda"))
		return el("imagesSet", items...), nil
	case "DescribeVolumes":
		for _, i := range a.ec2.Alive() {
			if id := "vol-" + i.ID[2:]; fits(f, id, i.Tags) {
				item(text("volumeId", id), text("status", "in-use"), text("size", fmt.Sprint(i.GiB)), tagSet(i.Tags))
			}
		}
		return el("volumeSet", items...), nil
	case "StartInstances":
		return "", nil
	case "ImportKeyPair":
		name := f.Get("KeyName")
		if a.pairs[name] != nil {
			return "", no("InvalidKeyPair.Duplicate", "The keypair '%s' already exists.", name)
		}
		a.pairs[name] = &thing{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}
		return text("keyName", name), nil
	case "DescribeKeyPairs":
		for _, name := range slices.Sorted(maps.Keys(a.pairs)) {
			if fits(f, name, a.pairs[name].tags) {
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

// security is what EC2 says of security groups.
func (a *account) security(action string, f url.Values) (string, *awsNo) {
	var items []string
	item := func(in ...string) { items = append(items, el("item", in...)) }
	g := a.groups[f.Get("GroupId")]
	if g == nil && f.Has("GroupId") {
		return "", no("InvalidGroup.NotFound", "The security group '%s' does not exist", f.Get("GroupId"))
	}
	switch action {
	case "CreateSecurityGroup":
		for _, g := range a.groups {
			if g.name == f.Get("GroupName") {
				return "", no("InvalidGroup.Duplicate", "The security group '%s' already exists", g.name)
			}
		}
		a.next++
		id := fmt.Sprintf("sg-%08x", a.next)
		a.groups[id] = &accountGroup{
			thing: thing{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}, name: f.Get("GroupName"),
			rules: map[string]groupRule{"sgr-all" + id[3:]: {egress: true, protocol: "-1", port: "-1", cidr: "0.0.0.0/0"}},
		}
		return text("groupId", id), nil
	case "DescribeSecurityGroups":
		for _, id := range slices.Sorted(maps.Keys(a.groups)) {
			if g := a.groups[id]; fits(f, id, g.tags) {
				item(text("groupId", id), text("groupName", g.name), tagSet(g.tags))
			}
		}
		return el("securityGroupInfo", items...), nil
	case "DescribeSecurityGroupRules":
		for _, id := range slices.Sorted(maps.Keys(a.groups)) {
			for _, rule := range slices.Sorted(maps.Keys(a.groups[id].rules)) {
				r := a.groups[id].rules[rule]
				with := text("cidrIpv4", r.cidr)
				if r.with != "" {
					with = el("referencedGroupInfo", text("groupId", r.with))
				}
				if fits(f, id, nil) {
					item(text("securityGroupRuleId", rule), text("groupId", id), text("isEgress", fmt.Sprint(r.egress)), text("ipProtocol", r.protocol),
						text("fromPort", r.port), text("toPort", r.port), with)
				}
			}
		}
		return el("securityGroupRuleSet", items...), nil
	case "AuthorizeSecurityGroupIngress", "AuthorizeSecurityGroupEgress":
		for i := 1; f.Has(fmt.Sprintf("IpPermissions.%d.IpProtocol", i)); i++ {
			at := fmt.Sprintf("IpPermissions.%d.", i)
			with := f.Get(at + "Groups.1.GroupId")
			if with == "" {
				with = f.Get(at + "UserIdGroupPairs.1.GroupId")
			}
			a.next++
			g.rules[fmt.Sprintf("sgr-%08x", a.next)] = groupRule{strings.HasSuffix(action, "Egress"), f.Get(at + "IpProtocol"), f.Get(at + "FromPort"), f.Get(at + "IpRanges.1.CidrIp"), with}
		}
	case "RevokeSecurityGroupIngress", "RevokeSecurityGroupEgress":
		for key, v := range f {
			if strings.HasPrefix(key, "SecurityGroupRuleId") {
				delete(g.rules, v[0])
			}
		}
	case "DeleteSecurityGroup":
		used := slices.ContainsFunc(a.ec2.All(), func(i ec2test.Instance) bool {
			return i.Group == f.Get("GroupId") && (i.Alive() || time.Since(i.EndedAt) < 300*time.Millisecond)
		})
		for id, other := range a.groups {
			for _, r := range other.rules {
				used = used || id != f.Get("GroupId") && r.with == f.Get("GroupId")
			}
		}
		if used {
			return "", no("DependencyViolation", "resource %s has a dependent object", f.Get("GroupId"))
		}
		delete(a.groups, f.Get("GroupId"))
	default:
		return "", no("InvalidAction", "The action %s is not valid for this web service.", action)
	}
	return text("return", "true"), nil
}

// identity is what IAM and STS answer.
func (a *account) identity(action string, f url.Values) (string, *awsNo) {
	role, profile := f.Get("RoleName"), f.Get("InstanceProfileName")
	roleOf := func(name string) string {
		return text("Path", "/") + text("RoleName", name) + text("RoleId", "AROA") + text("Arn", "arn:aws:iam::"+a.id+":role/"+name) + text("CreateDate", "2026-01-01T00:00:00Z")
	}
	profileOf := func(name string) string {
		roles := ""
		if r := a.profiles[name].has; r != "" {
			roles = el("member", roleOf(r))
		}
		return text("InstanceProfileName", name) + el("Roles", roles)
	}
	list := func(name string, of map[string]*thing, show func(string) string) string {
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
			return "", no("InvalidInput", "Service role name AWSServiceRoleForEC2Spot has been taken in this account, please try a different suffix.")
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
			return "", no("EntityAlreadyExists", "%s already exists.", name)
		}
		of[name] = &thing{unseen: a.lag}
		if action == "CreateRole" {
			return el("Role", roleOf(name)), nil
		}
		return el("InstanceProfile", profileOf(name)), nil
	}
	if f.Has("RoleName") && a.roles[role] == nil || f.Has("InstanceProfileName") && a.profiles[profile] == nil {
		return "", no("NoSuchEntity", "%s%s cannot be found.", role, profile)
	}
	switch action {
	case "GetRole":
		return el("Role", roleOf(role)), nil
	case "GetInstanceProfile":
		return el("InstanceProfile", profileOf(profile)), nil
	case "PutRolePolicy":
		a.roles[role].has = f.Get("PolicyDocument")
	case "DeleteRolePolicy":
		a.roles[role].has = ""
	case "AddRoleToInstanceProfile":
		if a.profiles[profile].has != "" {
			return "", no("LimitExceeded", "Cannot exceed quota for InstanceSessionsPerInstanceProfile: 1")
		}
		a.profiles[profile].has = role
	case "RemoveRoleFromInstanceProfile":
		a.profiles[profile].has = ""
	case "DeleteInstanceProfile":
		if a.profiles[profile].has != "" {
			return "", no("DeleteConflict", "Cannot delete entity, must remove roles from instance profile first.")
		}
		delete(a.profiles, profile)
	case "DeleteRole":
		if a.roles[role].has != "" {
			return "", no("DeleteConflict", "Cannot delete entity, must delete policies first.")
		}
		delete(a.roles, role)
	default:
		return "", no("InvalidAction", "Could not find operation %s", action)
	}
	return "", nil
}
