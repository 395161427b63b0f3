# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that lists and launches the nodes' instances, with their image and key pair.

# pin_images resolves each image once: the nodes must not resolve differently,
# and a new one must not arrive overnight. A deployment that has an image keeps its release.
pin_images() {
	[ -n "$(saved image_amd64)$(saved image_arm64)" ] || save debian 13
	debian=$(saved debian)
	debian=${debian:-12}
	for arch in $node_arch $(words_not_in "$node_arch" "$worker_arch"); do
		[ -z "$ami" ] || [ "$arch" = "$node_arch" ] || continue
		if [ -n "$(saved "image_$arch")" ]; then
			warn_if_image_gone "$arch"
			continue
		fi
		their=x86_64
		[ "$arch" = amd64 ] || their=arm64
		call ec2 describe-images --owners "$images" --filters "Name=name,Values=debian-$debian-$arch-2*" "Name=architecture,Values=$their" \
			Name=root-device-type,Values=ebs Name=virtualization-type,Values=hvm Name=state,Values=available \
			--query 'sort_by(Images,&CreationDate)[-1].[ImageId,RootDeviceName]' >"$tmp/image" || failed "cannot list the Debian images"
		read -r image root <"$tmp/image"
		[ "$image" != None ] || failed "no Debian $debian image for $arch in $region"
		save "image_$arch" "$image $root"
	done
	read -r node_image node_root <<-IMAGE
		$(saved "image_$node_arch")
	IMAGE
	read -r worker_image _ <<-IMAGE
		$(saved "image_$worker_arch")
	IMAGE
	worker_image=${ami:-$worker_image}
	found "nodes: Debian $debian, $node_image ($node_arch); workers: ${ami:-Debian $debian, $worker_image} ($worker_arch)"
	[ -z "$new" ] || create_group node --dry-run >/dev/null || check_dry_run ec2:CreateSecurityGroup
}

# warn_if_image_gone ARCH checks a pinned image. It does not fail, since running nodes need none.
warn_if_image_gone() {
	image=$(saved "image_$1" | cut -d ' ' -f 1)
	listed=$(call ec2 describe-images --image-ids "$image" --query 'Images[].ImageId') || listed=$(code | grep . || say error)
	: >"$tmp/err"
	case $listed in '' | InvalidAMIID.*) note "warning: image $image is gone, so no instance can launch from it. $(image_advice "$1")" ;; esac
}

# find_key_pair sets $key_pair to the name of the deployment's key pair, if it exists.
find_key_pair() {
	call ec2 describe-key-pairs --filters "$(ours)" --query "KeyPairs[].[KeyName,Tags[?Key=='workmanager:sum']|[0].Value]" >"$tmp/pair" || failed 'cannot list the key pairs'
	read -r key_pair key_pair_sum <"$tmp/pair" || key_pair=''
}

# is_own_key_pair reports whether the key pair exists, and the state folder has its private key.
is_own_key_pair() {
	[ -n "$key_pair" ] && [ -f "$state/ssh_key" ] || return 1
	[ "$key_pair_sum" = "$(sha256 <"$state/ssh_key.pub")" ]
}

ensure_key_pair() {
	[ -f "$state/ssh_key" ] || {
		ssh-keygen -q -t ed25519 -N '' -C "workmanager $cluster" -f "$state/ssh_key.new" </dev/null || failed 'ssh-keygen failed'
		mv "$state/ssh_key.new.pub" "$state/ssh_key.pub"
		mv "$state/ssh_key.new" "$state/ssh_key"
	}
	if is_own_key_pair; then
		found "$key_pair exists"
		return
	fi
	if [ -n "$key_pair" ]; then
		call ec2 delete-key-pair --key-name "$key_pair" >/dev/null || failed "cannot delete key pair $key_pair"
		found "deleted $key_pair, whose private key is not in $state"
	fi
	call ec2 import-key-pair --key-name "wm-$cluster" --public-key-material "fileb://$state/ssh_key.pub" \
		--tag-specifications "ResourceType=key-pair,Tags=$(tags node workmanager:sum "$(sha256 <"$state/ssh_key.pub")")" >/dev/null || failed 'cannot create the key pair'
	found "created wm-$cluster; the private key stays in $state"
}

# look_at_nodes notes the nodes: name, ID, state, private and public address,
# subnet, number of the deployment, type, instance profile, reason for the state. Terminated instances
# are kept only in $tmp/all.
look_at_nodes() {
	call ec2 describe-instances --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query "Reservations[].Instances[].[Tags[?Key=='workmanager:node']|[0].Value,InstanceId,State.Name,PrivateIpAddress,PublicIpAddress,SubnetId,Tags[?Key=='workmanager:deployment']|[0].Value,InstanceType,IamInstanceProfile.Arn,StateReason.Message]" >"$tmp/all" || return 1
	awk '$3 != "terminated" && $3 != "shutting-down"' "$tmp/all" >"$tmp/nodes"
}

# node_columns names the columns that look_at_nodes writes, except the reason, which has blanks.
node_columns='name id state private_ip public_ip subnet number type profile'

# node_field NODE COLUMN prints a value of a node's instance, or nothing if it has no instance.
node_field() {
	awk -v node="$1" -v column="$2" -v columns="$node_columns" '
		BEGIN { for (i = split(columns, names, " "); i > 0; i--) position[names[i]] = i }
		$1 == node { print $(position[column]); exit }' "$tmp/nodes"
}

# look_at_running reads the type and volume size of existing nodes. --node-type and
# --volume-gib apply to new nodes only.
look_at_running() {
	: >"$tmp/volumes"
	[ -n "$cluster" ] && [ -z "$new" ] || return 0
	look_at_nodes || failed 'cannot list the nodes'
	call ec2 describe-volumes --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query "Volumes[?State=='in-use'].[Tags[?Key=='workmanager:node']|[0].Value,Size]" >"$tmp/volumes" || failed 'cannot list the volumes of the nodes'
	for node in a b; do
		[ "$(arch_of "$(type_of "$node")")" = "$node_arch" ] ||
			usage_error "--node-type $node_type is for $node_arch, and node $node is a $(type_of "$node"), for $(arch_of "$(type_of "$node")"): a pair has one architecture; choose another type, or create a new deployment with another --state"
		[ -z "$own_subnets" ] || [ -z "$(words_not_in "$(words_of "$own_subnets")" "$(node_field "$node" subnet)")" ] ||
			usage_error "--subnets $own_subnets: node $node is in $(node_field "$node" subnet), and a deployment cannot move"
	done
}

# settle_new_volume sets $new_volume to the GiB of a new node. It must hold its peer's jobs, so only
# this run's --volume-gib makes it smaller. $volume, which is saved, stays as requested: otherwise
# growing one volume would make the plan offer to replace the other node.
settle_new_volume() {
	new_volume=$volume
	for node in a b; do
		if [ -z "$asked_volume" ] && [ "$(size_of "$node")" -gt "$new_volume" ]; then
			new_volume=$(size_of "$node")
		fi
	done
	[ -z "$max_input" ] || [ "$max_input_bytes" -lt $((new_volume * 1073741824)) ] ||
		usage_error "--max-input-bytes $max_input does not fit a node's volume of $new_volume GiB: raise --volume-gib"
}

# type_of NODE and size_of NODE print the values of the existing node, or else of a new one.
type_of() { node_field "$1" type | grep . || say "$node_type"; }
size_of() {
	# A volume is still listed while its instance shuts down.
	awk -v n="$1" -v id="$(node_field "$1" id)" 'id != "" && $1 == n { print $2; exit }' "$tmp/volumes" | grep . || say "$new_volume"
}

# profile_on NODE prints the name of an existing node's instance profile.
profile_on() { node_field "$1" profile | sed -n 's|.*/||p'; }

# replaced_nodes prints a, b, ab or nothing: the nodes whose disk is gone, and whose replacement
# has not yet copied the peer's jobs. The setting "replaced" keeps them across interrupted runs.
replaced_nodes() {
	[ -d "$state/keys" ] || [ -n "$lost$(saved replaced)" ] || return 0 # no node has run yet
	for name in a b; do
		if [ -z "$(node_field "$name" state)" ] || saved replaced | grep -q "$name"; then printf '%s' "$name"; fi
	done
}

ensure_nodes() {
	verification_tries=0
	node_ids='' # the instances that this run waits for
	look_at_nodes || failed 'cannot list the nodes'
	save replaced "$(replaced_nodes)"
	for node in a b; do # no node is billed unless both are permitted
		if [ -n "$(node_field "$node" state)" ]; then
			restore_address "$node"
		else
			ensure_address "$node"
			dry_launch "$node"
		fi
	done
	for node in a b; do
		case $(node_field "$node" state) in
		'') launch "$node" ;;
		stopped)
			call ec2 start-instances --instance-ids "$(node_field "$node" id)" >/dev/null || failed "cannot start node $node"
			found "node $node $(node_field "$node" id) was stopped; starting it"
			;;
		*) found "node $node $(node_field "$node" id) exists" ;;
		esac
		node_ids="$node_ids $(node_field "$node" id)"
	done
	looks=0
	while :; do
		look_at_nodes || failed 'cannot list the nodes'
		[ "$(awk '$1 == "a" || $1 == "b"' "$tmp/nodes" | wc -l)" -le 2 ] || failed "one node has two instances: $(cut -f 1,2 "$tmp/nodes" | tr '\t\n' ' ,'); terminate one of them"
		ready=yes
		for node in a b; do
			[ "$(node_field "$node" state)" = running ] && [ "$(node_field "$node" private_ip)" != None ] && [ "$(node_field "$node" public_ip)" != None ] || ready=''
		done
		[ -z "$ready" ] || break
		looks=$((looks + 1))
		: >"$tmp/err"
		check_not_terminated
		[ "$looks" -lt "$patience" ] || failed "the nodes are not running: $(tr '\t\n' ' ,' <"$tmp/nodes" | grep . || say 'EC2 lists neither')"
		wait_for 'both instances to run'
	done
	for node in a b; do
		found "node $node $(node_field "$node" id) is running, $(node_field "$node" private_ip), $(node_field "$node" public_ip)"
		release_spare_addresses "$node"
	done
}

# check_not_terminated fails with EC2's reason if one of $node_ids has ended. EC2 accepts a launch
# before it creates the volume, and also lists the terminated instances of earlier runs.
check_not_terminated() {
	cut -f 1-3,10 "$tmp/all" >"$tmp/reasons"
	while read -r name id its_state reason; do
		is_among "$id" "$node_ids" || continue
		case $its_state:$reason in terminated:* | shutting-down:Client.* | shutting-down:Server.*) ;; *) continue ;; esac
		case $reason in Client.InternalError* | Client.InvalidKMSKey*)
			reason="${reason%.}. If the account encrypts volumes with its own key, check that the key is enabled, grant these credentials scripts/deploy/kms.json, and pass --kms-key ARN" ;;
		esac
		failed "EC2 terminated node $name $id: $reason"
	done <"$tmp/reasons"
}

# run_instance NODE NUMBER ARGS... has the arguments of a node's launch and of its dry run.
# A policy may require any of them, so the two must not differ.
run_instance() {
	network="--subnet-id $(subnet_of "$1") --security-group-ids $node_group --associate-public-ip-address"
	[ ! -f "$tmp/interface.$1" ] || network="--network-interfaces DeviceIndex=0,NetworkInterfaceId=$(cat "$tmp/interface.$1")"
	instance_tags=$(tags node workmanager:node "$1" workmanager:deployment "$2")
	volume_tags=$(tags node workmanager:node "$1")
	shift 2
	# shellcheck disable=SC2086 # words
	call ec2 run-instances "$@" --image-id "$node_image" --instance-type "$node_type" --count 1 \
		$network --key-name "wm-$cluster" \
		--iam-instance-profile "Name=$profile" --instance-initiated-shutdown-behavior stop \
		--metadata-options HttpEndpoint=enabled,HttpTokens=required,HttpPutResponseHopLimit=1 \
		--block-device-mappings "DeviceName=$node_root,Ebs={Encrypted=true,VolumeType=gp3,VolumeSize=$new_volume,DeleteOnTermination=true}" \
		--tag-specifications "ResourceType=instance,Tags=$instance_tags" "ResourceType=volume,Tags=$volume_tags" \
		--query 'Instances[0].[InstanceId,State.Name]'
}

# next_number NODE prints the number of the node's next instance.
next_number() { awk -v n="$1" '$1 == n && $7 + 0 > max { max = $7 + 0 } END { print max + 1 }' "$tmp/all"; }

# dry_launch NODE fails unless AWS permits the node's launch.
dry_launch() {
	tries=0
	until run_instance "$1" "$(next_number "$1")" --dry-run >/dev/null; do
		tries=$((tries + 1))
		# The holder may be an interrupted run's instance, which only the launch's client token finds.
		[ "$(code)" != InvalidNetworkInterface.InUse ] || break
		wait_to_retry && continue
		check_dry_run ec2:RunInstances
		break
	done
}

# wait_to_retry sleeps if the error of the last launch passes by itself. It fails for other
# errors, and after too many tries.
wait_to_retry() {
	case $(code):$(cat "$tmp/err") in
	InvalidGroup.NotFound:* | InvalidKeyPair.NotFound:* | InvalidNetworkInterfaceID.NotFound:* | InvalidParameterValue:*nstance?[pP]rofile* | InvalidParameterValue:*iamInstanceProfile* | NoSuchEntity:*) # a new one takes a while
		[ "$tries" -lt 24 ] || return 1
		wait_for "AWS to accept the new resources in a launch ($(code))"
		;;
	InvalidNetworkInterface.InUse:*)
		[ "$tries" -lt 48 ] || return 1
		wait_for 'the previous instance to release its network interface'
		;;
	PendingVerification:*)
		[ "$verification_tries" -gt 0 ] || found "$unverified Retrying for 15 minutes; you can also interrupt setup and run it again later."
		verification_tries=$((verification_tries + 1))
		[ "$verification_tries" -le 15 ] || return 1
		wait_for "the account's verification" "$settle"
		;;
	*) return 1 ;;
	esac
}

# launch NODE launches a node. The client token makes retries idempotent. Its number
# is incremented when the node's previous instance is gone, because AWS does not launch again
# for a used token. It is also incremented when a launch that failed for lack of capacity
# has bound the token to other parameters.
launch() {
	waited=''
	number=$(next_number "$1")
	tries=0
	while :; do
		id=$(run_instance "$1" "$number" --client-token "wm-$cluster-node-$1-$number") && case $id in *terminated | *shutting-down) number=$((number + 1)) && continue ;; *) break ;; esac
		tries=$((tries + 1))
		case $(code):$(cat "$tmp/err") in
		IdempotentInstanceTerminated:*) number=$((number + 1)) ;;
		IdempotentParameterMismatch:*)
			if [ -z "$waited" ]; then # the token may belong to an instance that is not listed yet
				waited=yes
				wait_for "AWS to list an earlier launch of node $1" "$settle"
				look_at_nodes || failed 'cannot list the nodes'
				[ -z "$(node_field "$1" state)" ] || return 0
			fi
			number=$((number + 1))
			;;
		*) wait_to_retry || failed "cannot launch node $1" ;;
		esac
		[ "$tries" -lt 50 ] || failed "cannot launch node $1"
	done
	id=${id%%[!a-z0-9-]*}
	node_ids="$node_ids $id"
	found "node $1 $id launched"
}
