# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that gives the nodes lasting addresses.
#
# A lasting address is a network interface with an Elastic IP. Both outlive the instance, so
# a replacement has the same private and public address. The setting lasting_NODE records one:
# it is the interface's subnet, or "yes" until a node has run on it.

address_quota_code=L-0263D0A3

# ensure_address NODE prepares the lasting address of a node that is about to be launched, and
# writes the interface's ID to $tmp/interface.NODE. A node that runs without one is left alone,
# since an association would change its address.
ensure_address() {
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
	! is_policy_denial || why='a service control policy of the organization denies it'
	[ -z "$(saved "lasting_$1")" ] ||
		failed "node $1 cannot keep its lasting address: $why. To launch it with another address, delete the line lasting_$1 from $state/settings"
	: >"$tmp/err"
	note "node $1 has no lasting address: $why. Its address will change when it is stopped or replaced"
}

# is_on_lasting_interface NODE reports whether a node exists, and is known to use its lasting interface.
is_on_lasting_interface() { [ -n "$(saved "lasting_$1")" ] && [ "$(saved "lasting_$1")" = "$(node_field "$1" subnet)" ]; }

# restore_address NODE gives an existing node back the Elastic IP that was disassociated from it, or a
# new one if that was released. Meanwhile the node has no public address, or a temporary one.
restore_address() {
	is_on_lasting_interface "$1" || return 0
	if ! look_at_addresses "$1"; then
		[ "$(code)" = UnauthorizedOperation ] || failed 'cannot list the Elastic IPs'
		: >"$tmp/err"
	elif [ -z "$interface" ]; then
		ensure_address "$1"
		wait_for "AWS to list node $1 with this address" "$settle"
	elif [ "$interface_ip" != "$(node_field "$1" private_ip)" ] && [ "$(node_field "$1" private_ip)" != None ]; then
		moved=$(awk -v interface="$interface" '$2 == interface { print $1; exit }' "$tmp/addresses")
		failed "the Elastic IP $moved of node $1 was moved to $interface: disassociate it, or delete its workmanager tags to give the node a new one"
	fi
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
	call ec2 describe-network-interfaces --filters "$(ours)" "Name=tag:workmanager:node,Values=$1" --query 'NetworkInterfaces[].[NetworkInterfaceId]' >"$tmp/interfaces" || return 1
	bare_interface=$(awk 'NF { print; exit }' "$tmp/interfaces")
	if [ -z "$bare_interface" ]; then
		bare_interface=$(soon ec2 create-network-interface --subnet-id "$(subnet_of "$1")" --groups "$node_group" --description "workmanager $cluster, node $1" \
			--tag-specifications "ResourceType=network-interface,Tags=$address_tags" --query NetworkInterface.NetworkInterfaceId) || return 1
	fi
	allocation=${spare%% *}
	if [ -z "$allocation" ]; then
		allocation=$(call ec2 allocate-address --domain vpc --tag-specifications "ResourceType=elastic-ip,Tags=$address_tags" --query AllocationId) || return 1
	fi
	# Any error is retried: a resource that AWS does not know yet has no tags, so it is also denied.
	await 24 "AWS to associate the Elastic IP of node $1" try_associate "$1"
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
	elif [ "$interface_ip" = "$(node_field "$1" private_ip)" ]; then
		save "lasting_$1" "$(node_field "$1" subnet)"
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

# show_addresses prints the plan's lines about Elastic IPs. It leaves out what cannot be read.
show_addresses() {
	if [ -z "$(node_field a state)" ] || [ -z "$(node_field b state)" ]; then
		say "              1 Elastic IP per node: \$$(price address)/h each until teardown, also while the node is stopped or gone"
	fi
	allocating='' # the nodes that need a new Elastic IP
	for node in a b; do
		interface='' spare=''
		[ -n "$new" ] || look_at_addresses "$node" || continue
		[ -n "$interface" ] || plan_association "$node"
		for allocation in $spare; do say "              releases the unused Elastic IP $allocation"; done
	done
	[ -z "$allocating" ] || show_address_quota
	: >"$tmp/err"
}

# plan_association NODE is for a node without an associated Elastic IP. It takes those that
# setup keeps out of $spare, and adds the node to $allocating if it needs a new one.
plan_association() {
	allocation=${spare%% *}
	if is_on_lasting_interface "$1"; then
		say "              node $1 has lost its Elastic IP, and gets ${allocation:-a new one}"
	elif [ -n "$(node_field "$1" state)" ]; then
		[ -z "$(saved "lasting_$1")" ] || spare='' # as in release_spare_addresses
		return 0
	fi
	[ -n "$allocation" ] || allocating="$allocating $1"
	spare=${spare#* }
}

# show_address_quota warns of each node in $allocating for which the quota has no room.
# Addresses from the account's own pools do not count.
show_address_quota() {
	read_limit "$address_quota_code" || return 0
	call ec2 describe-addresses --query 'Addresses[].[AllocationId,PublicIpv4Pool]' >"$tmp/pools" || return 0
	used=$(awk 'NF && $2 !~ /^ipv4pool-/ { n++ } END { print n + 0 }' "$tmp/pools")
	for node in $allocating; do
		used=$((used + 1))
		[ "$used" -gt "$quota_limit" ] || continue
		consequence='its address will change when it is stopped or replaced'
		[ -z "$(saved "lasting_$node")" ] || consequence='setup will fail'
		say "              WARNING: the quota of $quota_limit Elastic IPs leaves none for node $node, so $consequence; raise it in 'Service Quotas', EC2"
	done
}
