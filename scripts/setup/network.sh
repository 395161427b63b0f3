# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that finds the subnets.

no_route='it has no active route for 0.0.0.0/0 to an internet gateway'

# settle_subnets fills in and checks --subnets. An empty $own_subnets means the default VPC.
settle_subnets() {
	was=$(saved own_subnets)
	own_subnets=${own_subnets:-$was}
	is_valid "$own_subnets" 'subnet-[0-9a-f]+,subnet-[0-9a-f]+' ||
		usage_error "--subnets must be two subnet IDs, such as subnet-0123abcd,subnet-4567cdef: $own_subnets given"
	[ -n "$own_subnets" ] || return 0
	[ "${own_subnets%,*}" != "${own_subnets#*,}" ] || usage_error "--subnets must be two different subnets: $own_subnets given"
	own_subnets=$(say "$own_subnets" | tr ',' '\n' | sort | tr '\n' ',')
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
		--query 'sort_by(Subnets,&AvailabilityZone)[].[SubnetId,AvailabilityZone,BlockPublicAccessStates.InternetGatewayBlockMode]' >"$tmp/default_subnets" ||
		failed 'cannot list the subnets of the default VPC'
	cut -f 1,2 "$tmp/default_subnets" >"$tmp/subnets"
}

# check_default_subnets refuses chosen default subnets that are not public. It only warns if the
# routes cannot be read, or if the deployment exists, since that may work through a firewall.
check_default_subnets() {
	[ -z "$own_subnets" ] || return 0
	for subnet in $(subnet_of a) $(subnet_of b); do
		if grep -q "^${subnet}[[:space:]].*block-" "$tmp/default_subnets"; then
			problem='VPC Block Public Access applies to it'
		elif gateway=$(gateway_of "$subnet"); then
			case $gateway in igw-*) continue ;; esac
			problem=$no_route
		else
			note "warning: cannot check that $subnet is public: ec2:DescribeRouteTables failed ($(code))"
			: >"$tmp/err"
			continue
		fi
		problem="default subnet $subnet is not public: $problem"
		[ -z "$new" ] || failed "$problem. Change that, or pass two public subnets as --subnets A,B"
		note "warning: $problem"
	done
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

# check_public SUBNET refuses one of --subnets without a default route to an internet gateway.
check_public() {
	gateway=$(gateway_of "$1") || failed "cannot list the route tables of $vpc"
	case $gateway in igw-*) return 0 ;; esac
	usage_error "--subnets: $1 is not public: $no_route. Choose public subnets; workers there can still reach the VPC's private ones"
}

# gateway_of SUBNET prints the gateway of its default route. A subnet that no route table lists
# uses the main one.
gateway_of() {
	table="RouteTables[?Associations[?SubnetId=='$1']] || RouteTables[?Associations[?Main]] | [0]"
	call ec2 describe-route-tables --filters "Name=vpc-id,Values=$vpc" \
		--query "$table.Routes[?DestinationCidrBlock=='0.0.0.0/0' && State=='active'].GatewayId"
}

# subnet_of NODE prints the subnet for a new node.
subnet_of() {
	place=${subnets% *}
	[ "$1" = a ] || place=${subnets#* }
	say "${place%=*}"
}
