# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that finds the subnets, and gives the nodes lasting addresses.
#
# A lasting address is a network interface with an Elastic IP. Both outlive the instance, so
# a replacement has the same private and public address. The setting lasting_NODE records one:
# it is the interface's subnet, or "yes" until a node has run on it.

# --- subnets ----------------------------------------------------------------

# settle_subnets fills in and checks --subnets. An empty $own_subnets means the default VPC.
settle_subnets() {
	was=$(saved own_subnets)
	own_subnets=${own_subnets:-$was}
	is_valid "$own_subnets" 'subnet-[0-9a-f]+,subnet-[0-9a-f]+' ||
		usage_error "--subnets must be two subnet IDs, such as subnet-0123abcd,subnet-4567cdef: $own_subnets given"
	[ -n "$own_subnets" ] || return 0
	[ "${own_subnets%,*}" != "${own_subnets#*,}" ] || usage_error "--subnets must be two different subnets: $own_subnets given"
	own_subnets=$(say "$own_subnets" | tr ',' '\n' | LC_ALL=C sort | tr '\n' ',')
	own_subnets=${own_subnets%,}
	[ -z "$(saved cluster)" ] || [ "$own_subnets" = "$was" ] ||
		usage_error "--subnets $own_subnets: $state is the state of a deployment in ${was:-the default VPC}, which cannot move; use another --state, or tear it down first"
}

# find_subnets sets $vpc, and lists the usable subnets with their zones in $tmp/subnets.
find_subnets() {
	if [ -n "$own_subnets" ]; then check_own_subnets; else find_default_subnets; fi
	[ -z "$new" ] || return 0
	# The settings may be lost, so only AWS knows where the deployment is.
	home_vpc=$(call ec2 describe-security-groups --filters "$(ours)" --query 'SecurityGroups[0].VpcId') || failed 'cannot list the security groups'
	[ "$home_vpc" = None ] || [ "$home_vpc" = "$vpc" ] ||
		usage_error "deployment $cluster is in $home_vpc, and cannot move to $vpc: pass the subnets of its nodes as --subnets"
}

find_default_subnets() {
	vpc=$(call ec2 describe-vpcs --filters Name=is-default,Values=true --query 'Vpcs[0].VpcId') || failed 'cannot list the VPCs'
	[ "$vpc" != None ] || failed "region $region has no default VPC: pass two public subnets as --subnets A,B, or create one with 'aws ec2 create-default-vpc --region $region'"
	call ec2 describe-subnets --filters "Name=vpc-id,Values=$vpc" Name=default-for-az,Values=true Name=state,Values=available \
		--query 'sort_by(Subnets,&AvailabilityZone)[].[SubnetId,AvailabilityZone]' >"$tmp/subnets" || failed 'cannot list the subnets of the default VPC'
}

# check_own_subnets refuses anything but two public subnets of one VPC, in two zones.
check_own_subnets() {
	call ec2 describe-subnets --subnet-ids "${own_subnets%,*}" "${own_subnets#*,}" \
		--query 'sort_by(Subnets,&AvailabilityZone)[].[SubnetId,AvailabilityZone,VpcId,OwnerId,CidrBlock,BlockPublicAccessStates.InternetGatewayBlockMode]' >"$tmp/own_subnets" ||
		failed "--subnets $own_subnets: cannot find both subnets in $region of account $account"
	vpc='' other_zone=''
	while read -r subnet zone its_vpc owner range block_mode; do
		[ "$its_vpc" = "${vpc:-$its_vpc}" ] || usage_error "--subnets must be in one VPC: they are in $vpc and $its_vpc"
		[ "$zone" != "$other_zone" ] || usage_error "--subnets must be in two availability zones: both are in $zone"
		is_valid "$zone" "${region}[a-z]" || usage_error "--subnets: $subnet is in $zone, a Local or Wavelength Zone; choose an availability zone of $region"
		[ "$owner" = "$account" ] || usage_error "--subnets: $subnet is shared by account $owner; choose a subnet that account $account owns"
		[ "$range" != None ] || usage_error "--subnets: $subnet has no IPv4 range; choose one that has"
		case $block_mode in block-*) usage_error "--subnets: VPC Block Public Access applies to $subnet ($block_mode); exclude the subnet from it, or choose another" ;; esac
		vpc=$its_vpc other_zone=$zone
	done <"$tmp/own_subnets"
	for subnet in $(words_of "$own_subnets"); do check_public "$subnet"; done
	cut -f 1,2 "$tmp/own_subnets" >"$tmp/subnets"
}

# check_public SUBNET refuses a subnet without a default route to an internet gateway. A subnet
# that no route table lists uses the main one.
check_public() {
	table="RouteTables[?Associations[?SubnetId=='$1']] || RouteTables[?Associations[?Main]] | [0]"
	gateway=$(call ec2 describe-route-tables --filters "Name=vpc-id,Values=$vpc" \
		--query "$table.Routes[?DestinationCidrBlock=='0.0.0.0/0' && State=='active'].GatewayId") || failed "cannot list the route tables of $vpc"
	case $gateway in igw-*) return 0 ;; esac
	usage_error "--subnets: $1 is not public: it has no active route for 0.0.0.0/0 to an internet gateway. Choose public subnets; workers there can still reach the VPC's private ones"
}

# check_lasting_zones refuses a node type that the zone of a node's interface does not offer.
check_lasting_zones() {
	for name in a b; do
		zone=$(awk -v subnet="$(saved "lasting_$name")" '$1 == subnet { print $2 }' "$tmp/subnets")
		[ -z "$zone" ] || grep -qx "$node_type $zone" "$tmp/offers" ||
			usage_error "--node-type $node_type is not offered in $zone, where node $name has its lasting address; choose another type"
	done
}

# subnet_of NODE prints the subnet for a new node.
subnet_of() {
	place=${subnets% *}
	[ "$1" = a ] || place=${subnets#* }
	say "${place%=*}"
}

# --- addresses --------------------------------------------------------------

# find_address NODE prepares the lasting address of a node that is about to be launched, and
# writes the interface's ID to $tmp/interface.NODE. An existing node is left alone, since an
# association would change its address.
find_address() {
	if look_at_addresses "$1" && { [ -n "$interface" ] || create_address "$1"; }; then
		[ -n "$(saved "lasting_$1")" ] || save "lasting_$1" yes
		say "$interface" >"$tmp/interface.$1"
		found "node $1 has a lasting address, on $interface"
		return
	fi
	case $(code) in
	UnauthorizedOperation) why='these credentials lack the permissions for Elastic IPs in scripts/deploy/operator.json' ;;
	AddressLimitExceeded) why="the account's quota of Elastic IPs in $region is used up ('Service Quotas', EC2)" ;;
	*) failed "cannot give node $1 a lasting address" ;;
	esac
	[ -z "$(saved "lasting_$1")" ] ||
		failed "node $1 cannot keep its lasting address: $why. To launch it with another address, delete the line lasting_$1 from $state/settings"
	: >"$tmp/err"
	note "node $1 has no lasting address: $why. Its address will change when it is stopped or replaced"
}

# look_at_addresses NODE sets $interface to the interface that has the node's Elastic IP, $interface_ip
# to its private address, and $spare to the IDs of the Elastic IPs that are not associated. Each may be empty.
look_at_addresses() {
	call ec2 describe-addresses --filters "$(ours)" "Name=tag:workmanager:node,Values=$1" --query 'Addresses[].[AllocationId,NetworkInterfaceId,PrivateIpAddress]' >"$tmp/addresses" || return 1
	interface=$(awk '$2 ~ /^eni-/ { print $2; exit }' "$tmp/addresses")
	interface_ip=$(awk '$2 ~ /^eni-/ { print $3; exit }' "$tmp/addresses")
	spare=$(awk 'NF && $2 !~ /^eni-/ { printf "%s ", $1 }' "$tmp/addresses")
}

# create_address NODE associates an Elastic IP with an interface, and sets $interface. It reuses
# what an interrupted run left. The interface comes first: it is free, and keeps a teardown that
# cannot see Elastic IPs from deleting the nodes' group and reporting "0 left".
create_address() {
	address_tags=$(tags node workmanager:node "$1")
	bare_interface=$(call ec2 describe-network-interfaces --filters "$(ours)" "Name=tag:workmanager:node,Values=$1" --query 'NetworkInterfaces[0].NetworkInterfaceId') || return 1
	if [ "$bare_interface" = None ]; then
		bare_interface=$(soon ec2 create-network-interface --subnet-id "$(subnet_of "$1")" --groups "$node_group" --description "workmanager $cluster, node $1" \
			--tag-specifications "ResourceType=network-interface,Tags=$address_tags" --query NetworkInterface.NetworkInterfaceId) || return 1
	fi
	allocation=${spare%% *}
	if [ -z "$allocation" ]; then
		allocation=$(call ec2 allocate-address --domain vpc --tag-specifications "ResourceType=elastic-ip,Tags=$address_tags" --query AllocationId) || return 1
	fi
	# Any error is retried: a resource that AWS does not know yet has no tags, so it is also denied.
	await 24 try_associate "$1"
}

try_associate() {
	if call ec2 associate-address --allocation-id "$allocation" --network-interface-id "$bare_interface" --no-allow-reassociation >/dev/null; then
		interface=$bare_interface
		return
	fi
	[ "$(code)" = Resource.AlreadyAssociated ] || return 1
	look_at_addresses "$1" && [ -n "$interface" ] # an interrupted run's association is listed late
}

# release_spare_addresses NODE releases the Elastic IPs that a running node does not use.
# An allocation has no client token, so a retry or an interrupted run can leave one.
release_spare_addresses() {
	if ! look_at_addresses "$1"; then
		[ "$(code)" = UnauthorizedOperation ] || failed 'cannot list the Elastic IPs'
		spare=''
	elif [ "$interface_ip" = "$(of "$1" 4)" ]; then
		save "lasting_$1" "$(of "$1" 6)"
	elif [ -n "$interface" ]; then
		save "lasting_$1" ''
		note "node $1 was launched without $interface, whose Elastic IP is billed but unused until the node is replaced"
	elif [ -n "$(saved "lasting_$1")" ]; then
		spare='' # the association is not listed yet, so any of them may be in use
	fi
	for allocation in $spare; do
		if call ec2 release-address --allocation-id "$allocation" >/dev/null; then
			found "released the unused Elastic IP $allocation"
		else
			note "cannot release the unused Elastic IP $allocation ($(code)); it is billed until the next setup or teardown releases it"
		fi
	done
	: >"$tmp/err"
}
