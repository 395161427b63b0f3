//go:build linux

package setup

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"workmanager/ec2/ec2test"
)

// The subnets, network interfaces and Elastic IPs of an account. A host listens on one loopback
// address, so its public address, if it has one, equals its private address.

const (
	defaultVPC = "vpc-1"
	ownVPC     = "vpc-2"
	otherVPC   = "vpc-3"

	// Subnets of ownVPC.
	publicSubnetA   = "subnet-0000000000000000a" // uses the main route table
	publicSubnetB   = "subnet-0000000000000000b"
	secondSubnetA   = "subnet-000000000000000a2"
	natSubnet       = "subnet-00000000000000001"
	blackholeSubnet = "subnet-00000000000000002"
	localZoneSubnet = "subnet-00000000000000003"
	ipv6Subnet      = "subnet-00000000000000004"
	blockedSubnet   = "subnet-00000000000000005"
	sharedSubnet    = "subnet-00000000000000006"

	// Subnets of otherVPC, whose main route table has no default route.
	otherPublicSubnet = "subnet-00000000000000007"
	isolatedSubnet    = "subnet-00000000000000008"
)

type subnet struct {
	vpc, zone  string // zone follows the region's name
	routeTable string // "" means the main one
	owner      string // "" means this account
	blockMode  string // of VPC Block Public Access; "" means off
	isIPv6Only bool
}

var subnets = map[string]subnet{
	"subnet-a":        {vpc: defaultVPC, zone: "a"},
	"subnet-b":        {vpc: defaultVPC, zone: "b"},
	"subnet-c":        {vpc: defaultVPC, zone: "c"},
	publicSubnetA:     {vpc: ownVPC, zone: "a"},
	publicSubnetB:     {vpc: ownVPC, zone: "b", routeTable: "rtb-public"},
	secondSubnetA:     {vpc: ownVPC, zone: "a"},
	natSubnet:         {vpc: ownVPC, zone: "b", routeTable: "rtb-nat"},
	blackholeSubnet:   {vpc: ownVPC, zone: "b", routeTable: "rtb-blackhole"},
	localZoneSubnet:   {vpc: ownVPC, zone: "-bos-1a"},
	ipv6Subnet:        {vpc: ownVPC, zone: "b", isIPv6Only: true},
	blockedSubnet:     {vpc: ownVPC, zone: "b", blockMode: "block-ingress"},
	sharedSubnet:      {vpc: ownVPC, zone: "b", owner: "210987654321"},
	otherPublicSubnet: {vpc: otherVPC, zone: "b", routeTable: "rtb-other"},
	isolatedSubnet:    {vpc: otherVPC, zone: "a"},
}

// routeTables have a local route, and a default route unless target is "".
var routeTables = []struct {
	id, vpc       string
	isMain        bool
	target, state string
}{
	{"rtb-default", defaultVPC, true, "igw-1", "active"},
	{"rtb-nat", ownVPC, false, "nat-1", "active"},
	{"rtb-main", ownVPC, true, "igw-2", "active"},
	{"rtb-public", ownVPC, false, "igw-2", "active"},
	{"rtb-blackhole", ownVPC, false, "igw-0", "blackhole"},
	{"rtb-isolated", otherVPC, true, "", ""},
	{"rtb-other", otherVPC, false, "igw-3", "active"},
}

// shutdownTime is how long a terminated instance holds its interface and its group.
const shutdownTime = 300 * time.Millisecond

type networkInterface struct {
	resource
	subnet, group, address string
	busy                   int // remaining calls for which it is in use although its instance is gone
}

// elasticIP is an address. Its field has is the ID of the associated interface.
type elasticIP struct {
	resource
	busy int // remaining calls for which it cannot be released although its interface is gone
}

// listParameter returns the elements of a list parameter.
func listParameter(f url.Values, name string) (list []string) {
	for i := 1; f.Has(fmt.Sprint(name, ".", i)); i++ {
		list = append(list, f.Get(fmt.Sprint(name, ".", i)))
	}
	return list
}

// setAddressQuota sets the number of Elastic IPs that can still be allocated.
func (a *account) setAddressQuota(free int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.addressQuota = len(a.addresses) + free
}

// setDNSServers sets the servers that the DHCP options name.
func (a *account) setDNSServers(servers ...string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dnsServers = servers
}

// deniedByOldPolicy returns, for awsProxy.refuse, the calls that the operator.json of 0.6.0
// does not allow.
func deniedByOldPolicy() map[string]string {
	denied := map[string]string{}
	for action := range strings.FieldsSeq(`DescribeAddresses AllocateAddress AssociateAddress ReleaseAddress
		DescribeNetworkInterfaces CreateNetworkInterface DeleteNetworkInterface DescribeRouteTables DescribeDhcpOptions`) {
		denied[action] = "UnauthorizedOperation"
	}
	return denied
}

func (a *account) hasElasticIP(i ec2test.Instance) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, address := range a.addresses {
		if n := a.interfaces[address.has]; n != nil && n.address == i.Address {
			return true
		}
	}
	return false
}

// newAddress returns a private address that no instance or interface has had.
func (a *account) newAddress() string {
	a.next++
	return fmt.Sprintf("172.31.%d.%d", 100+a.next/250, 1+a.next%250)
}

// addressOf returns the ID of the Elastic IP of an interface, or "".
func (a *account) addressOf(interfaceID string) string {
	for id, address := range a.addresses {
		if address.has == interfaceID {
			return id
		}
	}
	return ""
}

// interfaceOf returns the interface on which an instance was launched, or nil.
func (a *account) interfaceOf(i ec2test.Instance) *networkInterface {
	for _, n := range a.interfaces {
		if n.address == i.Address {
			return n
		}
	}
	return nil
}

func holdsResources(i ec2test.Instance) bool {
	return i.Alive() || time.Since(i.EndedAt) < shutdownTime
}

// checkUnused fails if an instance holds the interface. The repeated launch of that instance, with
// its client token, passes.
func (a *account) checkUnused(id, token string) *awsError {
	n := a.interfaces[id]
	isHeld := slices.ContainsFunc(a.ec2.All(), func(i ec2test.Instance) bool {
		return i.Address == n.address && holdsResources(i) && i.Token != token
	})
	if !isHeld && n.busy == 0 {
		return nil
	}
	n.busy = max(n.busy-1, 0)
	return awsErrorf("InvalidNetworkInterface.InUse", "Interface: [%s] in use.", id)
}

func (a *account) checkSameVPC(groupID, subnetID string) *awsError {
	if g := a.groups[groupID]; g != nil && g.vpc != subnets[subnetID].vpc {
		return awsErrorf("InvalidParameter", "Security group %s and subnet %s belong to different networks.", groupID, subnetID)
	}
	return nil
}

func interfaceNotFound(id string) *awsError {
	return awsErrorf("InvalidNetworkInterfaceID.NotFound", "The networkInterface ID '%s' does not exist", id)
}

func addressNotFound(id string) *awsError {
	return awsErrorf("InvalidAllocationID.NotFound", "The allocation ID '%s' does not exist", id)
}

// resolveInterface rewrites a launch on an existing interface to the subnet, group and addresses of
// that interface, which the fake EC2 understands.
func (a *account) resolveInterface(f url.Values) *awsError {
	const at = "NetworkInterface.1."
	id := f.Get(at + "NetworkInterfaceId")
	if id == "" {
		return a.checkSameVPC(f.Get(at+"SecurityGroupId.1"), f.Get(at+"SubnetId"))
	}
	for _, name := range []string{"SubnetId", "SecurityGroupId.1", "AssociatePublicIpAddress"} {
		if f.Has(name) || f.Has(at+name) {
			return awsErrorf("InvalidParameterCombination", "%s cannot be used with an existing network interface.", name)
		}
	}
	n := a.interfaces[id]
	if n == nil {
		return interfaceNotFound(id)
	}
	if err := a.checkUnused(id, f.Get("ClientToken")); err != nil {
		return err
	}
	f.Set(at+"SubnetId", n.subnet)
	f.Set(at+"SecurityGroupId.1", n.group)
	f.Set(at+"PrivateIpAddress", n.address)
	f.Set(at+"AssociatePublicIpAddress", fmt.Sprint(a.addressOf(id) != ""))
	return nil
}

// cleanUpTerminated wipes the hosts of those nodes among the instances that are no longer alive.
func (a *account) cleanUpTerminated(instances []ec2test.Instance) {
	a.mu.Lock()
	defer a.mu.Unlock()
	alive := a.ec2.Alive()
	for _, i := range instances {
		isAlive := slices.ContainsFunc(alive, func(other ec2test.Instance) bool { return other.ID == i.ID })
		if isAlive || i.Tags["workmanager:role"] != "node" {
			continue
		}
		a.hosts.wipeHost(i.Address, i.ID)
		if n := a.interfaceOf(i); n != nil {
			n.busy = 1 + a.lag
		}
	}
}

// power serves StopInstances and StartInstances. Only an Elastic IP survives a stop.
func (a *account) power(action, id string) *awsError {
	for _, i := range a.ec2.Alive() {
		if i.ID != id {
			continue
		}
		switch {
		case action == "StopInstances":
			a.ec2.Shutdown(id)
			a.hosts.powerOff(i.Address)
		case i.StoppedAt.IsZero():
		case a.interfaceOf(i) != nil:
			a.ec2.Start(id, i.Address)
		default:
			address := a.newAddress()
			a.hosts.moveHost(i.Address, address)
			a.ec2.Start(id, address)
		}
		return nil
	}
	return awsErrorf("IncorrectInstanceState", "The instance '%s' is not in a state from which it can be started or stopped.", id)
}

// dhcpOptions is the ID of the DHCP options of every VPC.
const dhcpOptions = "dopt-1"

// describeVPCs returns the VPC that the call names, or else the default one.
func (a *account) describeVPCs(f url.Values) (string, *awsError) {
	id := f.Get("VpcId.1")
	if id == "" && a.lacksDefaultVPC {
		return el("vpcSet"), nil
	}
	id = cmp.Or(id, defaultVPC)
	if !slices.Contains([]string{defaultVPC, ownVPC, otherVPC}, id) {
		return "", awsErrorf("InvalidVpcID.NotFound", "The vpc ID '%s' does not exist", id)
	}
	return el("vpcSet", el("item", text("vpcId", id), text("dhcpOptionsId", dhcpOptions))), nil
}

func (a *account) describeDHCPOptions(f url.Values) (string, *awsError) {
	if id := f.Get("DhcpOptionsId.1"); id != dhcpOptions {
		return "", awsErrorf("InvalidDhcpOptionID.NotFound", "The dhcpOption ID '%s' does not exist", id)
	}
	option := func(key string, values ...string) string {
		var items []string
		for _, v := range values {
			items = append(items, el("item", text("value", v)))
		}
		return el("item", text("key", key), el("valueSet", items...))
	}
	options := el("dhcpConfigurationSet", option("domain-name", "ec2.internal"), option("domain-name-servers", a.dnsServers...))
	return el("dhcpOptionsSet", el("item", text("dhcpOptionsId", dhcpOptions), options)), nil
}

func (a *account) describeSubnets(f url.Values) (string, *awsError) {
	ids := listParameter(f, "SubnetId")
	for _, id := range ids {
		if _, ok := subnets[id]; !ok {
			return "", awsErrorf("InvalidSubnetID.NotFound", "The subnet ID '%s' does not exist", id)
		}
	}
	var items []string
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(subnets))) { // AWS promises no order
		s := subnets[id]
		fields := url.Values{"subnet-id": {id}, "vpc-id": {s.vpc}, "default-for-az": {fmt.Sprint(s.vpc == defaultVPC)}, "state": {"available"}}
		if len(ids) > 0 && !slices.Contains(ids, id) || !matchesFilters(f, fields, nil) {
			continue
		}
		cidr := text("cidrBlock", "10.0.0.0/20")
		if s.isIPv6Only {
			cidr = ""
		}
		items = append(items, el("item", text("subnetId", id), text("vpcId", s.vpc), text("availabilityZone", a.region+s.zone), text("state", "available"),
			text("ownerId", cmp.Or(s.owner, a.id)), cidr, text("ipv6Native", fmt.Sprint(s.isIPv6Only)),
			el("blockPublicAccessStates", text("internetGatewayBlockMode", cmp.Or(s.blockMode, "off")))))
	}
	return el("subnetSet", items...), nil
}

func describeRouteTables(f url.Values) string {
	var items []string
	for _, table := range routeTables {
		fields := url.Values{"vpc-id": {table.vpc}, "association.main": {fmt.Sprint(table.isMain)}}
		var associations []string
		if table.isMain {
			associations = append(associations, el("item", text("main", "true")))
		}
		for _, id := range slices.Sorted(maps.Keys(subnets)) {
			if subnets[id].routeTable == table.id {
				associations = append(associations, el("item", text("main", "false"), text("subnetId", id)))
				fields.Add("association.subnet-id", id)
			}
		}
		routes := el("item", text("destinationCidrBlock", "10.0.0.0/16"), text("gatewayId", "local"), text("state", "active"))
		if table.target != "" {
			target := text("gatewayId", table.target)
			if strings.HasPrefix(table.target, "nat-") {
				target = text("natGatewayId", table.target)
			}
			routes += el("item", text("destinationCidrBlock", "0.0.0.0/0"), target, text("state", table.state))
		}
		if matchesFilters(f, fields, nil) {
			items = append(items, el("item", text("routeTableId", table.id), text("vpcId", table.vpc), el("associationSet", associations...), el("routeSet", routes)))
		}
	}
	return el("routeTableSet", items...)
}

// serveInterfaces serves the EC2 actions for network interfaces.
func (a *account) serveInterfaces(action string, f url.Values) (string, *awsError) {
	show := func(id string) string {
		n := a.interfaces[id]
		return text("networkInterfaceId", id) + text("subnetId", n.subnet) + text("privateIpAddress", n.address) + tagSet(n.tags)
	}
	switch action {
	case "CreateNetworkInterface":
		subnetID, groupID := f.Get("SubnetId"), f.Get("SecurityGroupId.1")
		if a.groups[groupID] == nil {
			return "", awsErrorf("InvalidGroup.NotFound", "The security group '%s' does not exist", groupID)
		}
		if err := a.checkSameVPC(groupID, subnetID); err != nil {
			return "", err
		}
		address := a.newAddress()
		id := fmt.Sprintf("eni-%08x", a.next)
		a.interfaces[id] = &networkInterface{resource: resource{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}, subnet: subnetID, group: groupID, address: address}
		return el("networkInterface", show(id)), nil
	case "DeleteNetworkInterface":
		id := f.Get("NetworkInterfaceId")
		if a.interfaces[id] == nil {
			return "", interfaceNotFound(id)
		}
		if err := a.checkUnused(id, ""); err != nil {
			return "", err
		}
		if address := a.addresses[a.addressOf(id)]; address != nil {
			address.has = ""
			address.busy = a.lag
		}
		delete(a.interfaces, id)
		return text("return", "true"), nil
	}
	// As in an account with very many interfaces, a listing must be paginated, and a page can be empty.
	if !f.Has("MaxResults") {
		return "", awsErrorf("OperationNotPermitted", "The account has too many network interfaces for a request without pagination.")
	}
	if !f.Has("NextToken") {
		return el("networkInterfaceSet") + text("nextToken", "2"), nil
	}
	var items []string
	for _, id := range slices.Sorted(maps.Keys(a.interfaces)) {
		n := a.interfaces[id]
		if matchesFilters(f, url.Values{"subnet-id": {n.subnet}, "group-id": {n.group}}, n.tags) && !n.isHidden() {
			items = append(items, el("item", show(id)))
		}
	}
	return el("networkInterfaceSet", items...), nil
}

// serveAddresses serves the EC2 actions for Elastic IPs.
func (a *account) serveAddresses(action string, f url.Values) (string, *awsError) {
	id := f.Get("AllocationId")
	address := a.addresses[id]
	if address == nil && f.Has("AllocationId") {
		return "", addressNotFound(id)
	}
	switch action {
	case "AllocateAddress":
		if len(a.addresses) >= a.addressQuota {
			return "", awsErrorf("AddressLimitExceeded", "The maximum number of addresses has been reached.")
		}
		a.next++
		id = fmt.Sprintf("eipalloc-%08x", a.next)
		a.addresses[id] = &elasticIP{resource: resource{tags: tagsIn(f, "TagSpecification.1."), unseen: a.lag}}
		return text("allocationId", id), nil
	case "AssociateAddress":
		interfaceID := f.Get("NetworkInterfaceId")
		if a.interfaces[interfaceID] == nil {
			return "", interfaceNotFound(interfaceID)
		}
		isRepeated := address.has == interfaceID
		if !isRepeated && (address.has != "" || a.addressOf(interfaceID) != "") {
			return "", awsErrorf("Resource.AlreadyAssociated", "resource %s or %s is already associated", id, interfaceID)
		}
		address.has = interfaceID
		return text("associationId", "eipassoc-"+id[9:]), nil
	case "ReleaseAddress":
		if address.has != "" {
			return "", awsErrorf("InvalidIPAddress.InUse", "Address %s is in use.", id)
		}
		if address.busy > 0 {
			address.busy--
			return "", interfaceNotFound("eni-00000000")
		}
		delete(a.addresses, id)
		return text("return", "true"), nil
	}
	var items []string
	for _, id := range slices.Sorted(maps.Keys(a.addresses)) {
		address := a.addresses[id]
		association := text("publicIp", "198.51.100.1")
		if n := a.interfaces[address.has]; n != nil {
			association = text("publicIp", n.address) + text("associationId", "eipassoc-"+id[9:]) + text("networkInterfaceId", address.has)
			association += text("privateIpAddress", n.address)
		}
		if matchesFilters(f, url.Values{"network-interface-id": {address.has}}, address.tags) && !address.isHidden() {
			items = append(items, el("item", text("allocationId", id), association, tagSet(address.tags)))
		}
	}
	return el("addressesSet", items...), nil
}
