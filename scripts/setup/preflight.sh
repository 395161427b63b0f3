# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that checks the account before anything is created.

preflight() {
	step='checking the account'
	find_account
	partition=$(printf '%s' "$arn" | cut -d : -f 2)
	check_ssh
	find_subnets
	check_free_plan
	check_ami
	check_worker_disk
	check_worker_profile
	call ec2 describe-security-groups --filters Name=tag-key,Values=workmanager:cluster Name=tag:workmanager:role,Values=node \
		--query "SecurityGroups[].Tags[?Key=='workmanager:cluster'][].Value" >"$tmp/list" || failed 'cannot list the security groups'
	tr '\t' '\n' <"$tmp/list" >"$tmp/others"
	[ -z "$lost" ] || grep -qx "$cluster" "$tmp/others" || exit_not_found
	look_at_running
	settle_new_volume
	check_ssh_key
	list_offers
	check_quota
	find_zero_limit # the quota may have lowered --max-workers
	choose_zones
	check_default_subnets
	check_binaries
	check_prices
	check_given_settings
	settle_min_retention
	find_groups
	find_dns_servers
	[ -z "$new" ] || [ ! -s "$tmp/others" ] || [ -n "$(saved region)" ] ||
		note "$region already has deployments: $(tr '\n' ' ' <"$tmp/others")- creating another; to change an existing one, pass its state folder as --state"
}

# check_ssh refuses an ssh that lacks an option of remote.
check_ssh() {
	if ssh -o StrictHostKeyChecking=accept-new -V 2>&1 | grep -q 'unsupported option'; then
		failed 'ssh is too old: install OpenSSH 7.6 or later'
	fi
}

# check_ssh_key fails unless the state folder has the ssh key of each node that exists. A node
# keeps the key of its launch, so a replaced key pair does not matter to a known host.
check_ssh_key() {
	key_pair=''
	[ -z "$new" ] || return 0
	find_key_pair
	for node in a b; do
		id=$(node_field "$node" id)
		[ -n "$id" ] || continue
		if [ -f "$state/ssh_key" ] && [ -f "$state/ssh_key.pub" ]; then
			if [ -z "$key_pair" ] || is_own_key_pair; then continue; fi
			if ssh-keygen -F "$id" -f "$state/known_hosts" >/dev/null 2>&1; then continue; fi
		fi
		note "$state lacks the ssh key of node $node ($id): ssh_key and ssh_key.pub. Nothing was changed"
		note "hint: get the state folder from the owner of deployment $cluster, and pass it as --state"
		note "if it is lost, this deletes the deployment with all its jobs: scripts/teardown.sh --cluster $cluster --region $region --state $(quote "$state")"
		exit 1
	done
}

# check_free_plan refuses the types that an account on the Free plan cannot launch, and
# replaces the default types of workers. If the plan cannot be read (an older AWS CLI, no
# permission), the first rejected launch gives the same advice.
check_free_plan() {
	free_plan=''
	[ "$partition" = aws ] || return 0
	plan=$(call freetier get-account-plan-state --query accountPlanType) || plan=''
	: >"$tmp/err"
	[ "$plan" = FREE ] || return 0
	free_plan=yes
	eligible=$(call ec2 describe-instance-types --filters Name=free-tier-eligible,Values=true --query 'InstanceTypes[].InstanceType' | tr '\t\n' '  ')
	: >"$tmp/err"
	[ -z "${eligible% }" ] || free_types=${eligible% }
	# The saved types of an earlier run may be the defaults, less any that the region lacks.
	if [ -z "$asked_types" ] && [ -z "$(words_not_in "$(say "$default_types" | tr ',' ' ')" "$types")" ]; then
		types=$(free_worker_types)
	fi
	excluded=$(words_not_in "$free_types" "$node_type $types")
	[ -z "$excluded" ] || failed "cannot launch $(list_of "${excluded% }"). $(free_plan_advice)"
}

# check_ami refuses an image that the workers cannot boot from, and reads its size.
check_ami() {
	worker_gib=8
	[ -n "$ami" ] || return 0
	call ec2 describe-images --image-ids "$ami" --query 'Images[].[State,Architecture,BlockDeviceMappings[0].Ebs.VolumeSize]' >"$tmp/image" ||
		failed "--ami $ami: cannot find the image in $region; an image belongs to one region"
	read -r image_state image_arch image_gib <"$tmp/image" || failed "--ami $ami: no such image in $region; an image belongs to one region"
	[ "$image_state" = available ] || failed "--ami $ami: the image is $image_state, not available"
	[ "$image_arch" != x86_64 ] || image_arch=amd64
	[ "$image_arch" = "$worker_arch" ] || usage_error "--ami $ami is for $image_arch, but --types $(list_of "$types") is for $worker_arch"
	[ "$image_gib" = None ] || worker_gib=$image_gib
}

# check_worker_disk refuses a disk that is smaller than the image.
check_worker_disk() {
	disk_gib=$(setting worker-disk-gib)
	[ "${disk_gib:-0}" != 0 ] || return 0
	[ "$disk_gib" -ge "$worker_gib" ] || usage_error "--set worker-disk-gib must be at least $worker_gib, the size of the image: $disk_gib given"
	worker_gib=$disk_gib
}

# check_prices refuses a budget that the fleet cannot enforce.
check_prices() {
	[ -n "$budget" ] && [ -z "$no_launch" ] || return 0
	for t in $types; do
		[ -n "$(price "$t")" ] ||
			usage_error "--budget-per-day $budget needs the price of $t, or no such worker is ever launched: pass --set prices=${given_prices:+$given_prices,}$t=DOLLARS, other --types, or --budget-per-day none"
	done
}

# check_given_settings refuses a --set that a node would refuse, before the value is saved.
check_given_settings() {
	[ -s "$tmp/set" ] || return 0
	checker=$binaries/workmanager
	if [ -z "$binaries" ]; then
		command -v go >/dev/null 2>&1 || return 0 # a dry run; see check_binaries
		checker=$tmp/workmanager
		build "$checker" ''
	fi
	check_settings "$checker" && return
	sed "/^\$/d; s/^/$program:   /" "$tmp/err" >&2
	usage_error "'workmanager node --check' fails with $(sed 's/^/--set /' "$tmp/set" | tr '\n' ' ')- correct the value, or clear it with --set NAME="
}

# check_worker_profile sets $worker_role to the ARN of the role of --worker-profile. The ARN
# cannot be derived: a role may have a path, and another name than its profile.
check_worker_profile() {
	worker_role=''
	[ -n "$worker_profile" ] || return 0
	worker_role=$(role_in "$worker_profile") || failed "--worker-profile $worker_profile: cannot get this instance profile; an administrator must create it first"
	[ "$worker_role" != None ] || failed "--worker-profile $worker_profile has no role: add one with 'aws iam add-role-to-instance-profile'"
	is_valid "$worker_role" '[A-Za-z0-9_+=,.@:/-]+' ||
		usage_error "--worker-profile $worker_profile: the path of role $worker_role may have only letters, digits and _+=,.@:/-"
	nodes_role=''
	if [ -n "$given_profile" ]; then
		nodes_role=$(role_in "$given_profile") || failed "--instance-profile $given_profile: cannot get its role, to check that --worker-profile has another"
	fi
	case $worker_role in
	"$nodes_role" | *:role/wm-??????-node)
		usage_error "--worker-profile $worker_profile has the nodes' role $worker_role, with which handlers could launch and terminate instances: give workers a role of their own"
		;;
	esac
}

# role_in PROFILE prints the ARN of an instance profile's role, or None.
role_in() { call iam get-instance-profile "--instance-profile-name=$1" --query 'InstanceProfile.Roles[0].Arn'; }
