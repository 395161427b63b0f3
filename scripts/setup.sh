#!/bin/sh
# usage: scripts/setup.sh [flags]      deploys a pair of nodes on AWS; run it again to resume or repair
#
# Creates two nodes in two zones, which launch EC2 workers on demand. Prints the
# planned resources, the cost and the open ports, and asks for confirmation. Each
# step is idempotent, so the script can be interrupted and run again.
# scripts/teardown.sh deletes the deployment.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/lib.sh
. "$here/lib.sh"
# shellcheck source=scripts/quota.sh
. "$here/quota.sh"
# shellcheck source=scripts/settings.sh
. "$here/settings.sh"
# shellcheck source=scripts/network.sh
. "$here/network.sh"
# shellcheck source=scripts/nodes.sh
. "$here/nodes.sh"

usage() {
	cat <<'USAGE'
usage: scripts/setup.sh [flags]

  --dry-run               show the plan and its price; create nothing
  --yes                   do not ask for confirmation
  --region REGION         default: from the environment or the AWS profile
  --state FOLDER          keys, settings and log of this deployment; default ~/.workmanager/prod
  --cluster ID            resume a deployment whose state folder is lost
  --subnets A,B           two public subnets of one VPC, in two zones, for a new deployment;
                          default: two subnets of the default VPC
  --allow-cidr CIDR       open the API to this range; may be repeated; default: closed
  --ssh-cidr A.B.C.D/32   this machine's public address, allowed on port 22 while setup runs;
                          default: a single-address --allow-cidr, or else this machine's own
                          address. A private address (behind a NAT) is refused
  --keep-ssh              leave port 22 open to that address afterwards
  --node-type TYPE        default t4g.small; existing nodes keep their type (see the plan)
  --node-workers N        cores per node for hash jobs; default 0: only workers compute
  --types TYPE,...        instance types of workers, in order; default c8a.large,m8a.large,c7a.large,c8i.large,
                          c7i.large,c6i.large: the most throughput per dollar; on AWS's Free plan
                          c7i-flex.large,m7i-flex.large
  --ami ID                image of workers, for programs that need more than Debian has; it must
                          have systemd, cloud-init and python3. Default: the nodes' Debian, which is
                          13 for a new deployment
  --fleet-runs WHAT       programs (sandboxed; the default), handlers (not sandboxed) or both
  --worker-packages P,... Debian packages that each worker installs at boot; needs --worker-egress 443
  --worker-egress PORT,...
                          TCP ports that handlers may reach on any address; gives each worker a
                          public address. Default: workers reach only the nodes
  --worker-profile NAME   existing instance profile whose role handlers get; default: no role
  --max-input-bytes SIZE  limit of one input or output of a program job, such as 500MiB; default 64MiB
  --max-workers N         default 8
  --spot, --no-spot       Spot instances first, or none
  --budget-per-day N      stop launching workers at N dollars a day
  --volume-gib N          size of a new node's encrypted volume; default 16
  --kms-key ARN           the account's own key for volume encryption; nodes get permission to use it
  --instance-profile NAME existing instance profile for the nodes; setup creates no role for them
  --binaries FOLDER       prebuilt workmanager-linux-amd64 and -arm64, and workmanager for this
                          machine; default: built here with go
  --set NAME=VALUE        a setting of 'workmanager node' for both nodes, such as min-workers=1 or
                          prices=c5.large=0.085; may be repeated; NAME= clears it
  --smoke-worker          test that one worker launches, computes a job and terminates; the default
                          for a new deployment, until it has succeeded once
  --no-smoke-worker       skip that test

For a new deployment, the defaults of --max-workers, --types and --node-type shrink to fit the
account's vCPU quota. The plan shows the result.

Settings are saved in the state folder and need not be repeated. "none" clears --allow-cidr, --ami,
--worker-packages, --worker-egress, --worker-profile, --max-input-bytes, --budget-per-day, --kms-key,
--instance-profile and --binaries. Setup ends with "Ready" if the fleet can launch, or else says why not.
Exit codes: 0 done, 1 failed, 2 usage.
USAGE
}

api=5000
gossip=7946
steps=10
default_types=c8a.large,m8a.large,c7a.large,c8i.large,c7i.large,c6i.large
public_address_hint="Pass this machine's public address as --ssh-cidr A.B.C.D/32; 'curl https://checkip.amazonaws.com' prints it"
# After an interrupted run, one replacement may have copied the jobs without setup seeing it.
restore_hint='Confirm this with "workmanager job ls" and operator.env; if you have a backup, follow "Restore a pair" in web/docs/aws.md'
ssh_user='admin' # of Debian's images
phase=final # or worker_test; see config
images=136693071363 # the account that Debian's images come from

main() {
	read_flags "$@"
	begin ssh scp ssh-keygen "$(command -v shasum || say sha256sum)"
	trap finish EXIT
	trap 'exit 130' INT
	trap 'exit 143' TERM HUP
	: >"$tmp/nodes"
	find_region
	settle_flags
	settle_subnets
	settle_handler_flags
	settle_binaries
	settle_settings
	find_cluster
	settle_smoke_worker
	preflight
	show_plan
	[ -z "$dry_run" ] || exit 0
	confirm

	started=$(date +%s)
	mkdir -p "$state"
	log=$state/log
	keep_flags
	number 1 image
	find_images
	number 2 'binaries'
	find_programs
	number 3 'key pair'
	find_key_pair
	number 4 'security groups'
	find_groups
	number 5 'role'
	find_role
	number 6 'nodes'
	find_nodes
	number 7 'keys'
	find_keys
	deliver_keys
	number 8 'installation'
	postpone_worker_test
	if [ -n "$smoke_worker" ]; then deliver worker_test; else deliver final; fi
	number 9 'test job'
	prove
	if [ -n "$smoke_worker" ] && [ "$node_workers $min_workers" != '0 0' ]; then
		found "restarting the nodes with --node-workers $node_workers and min-workers $min_workers"
		deliver final
	fi
	check_fleet
	number 10 'port 22'
	close_ssh
	done_in "$(($(date +%s) - started))"
}

# --- flags ------------------------------------------------------------------

read_flags() {
	state=${WORKMANAGER_STATE:-$HOME/.workmanager/prod}
	dry_run='' yes='' allow='' ssh_cidr='' own='' keep_ssh='' node_type='' node_workers='' types='' max_workers='' spot=''
	budget='' volume='' kms_key='' given_profile='' binaries='' smoke_worker='' opened='' ami='' max_input=''
	fleet_runs='' packages='' egress='' worker_profile='' given_settings='' own_subnets=''
	while [ $# -gt 0 ]; do
		flag=$1
		shift
		case $flag in
		--*=*) # --flag=value is --flag value
			set -- "${flag#*=}" "$@"
			flag=${flag%%=*}
			;;
		esac
		case $flag in
		--dry-run) dry_run=yes && continue ;;
		--yes | -y) yes=yes && continue ;;
		--keep-ssh) keep_ssh=yes && continue ;;
		--spot) spot=yes && continue ;;
		--no-spot) spot=none && continue ;;
		--smoke-worker) smoke_worker=yes && continue ;;
		--no-smoke-worker) smoke_worker=no && continue ;;
		-h | --help)
			usage
			exit 0
			;;
		--region | --state | --cluster | --allow-cidr | --ssh-cidr | --node-type | --node-workers | --types | --ami | --max-input-bytes | --max-workers | --budget-per-day | --volume-gib | --kms-key | --instance-profile | --binaries) ;;
		--fleet-runs | --worker-packages | --worker-egress | --worker-profile | --set) ;;
		--subnets) [ -n "${1:-}" ] || usage_error "$flag needs a value" ;; # an empty one would mean the default VPC
		*) usage_error "unknown flag $flag" ;;
		esac
		[ $# -gt 0 ] || usage_error "$flag needs a value"
		case $flag in
		--region) region=$1 ;;
		--state) state=$1 ;;
		--cluster) cluster=$1 ;;
		--subnets) own_subnets=$1 ;;
		--allow-cidr) allow="$allow $1" ;;
		--ssh-cidr) ssh_cidr=$1 ;;
		--node-type) node_type=$1 ;;
		--node-workers) node_workers=$1 ;;
		--types) types=$1 ;;
		--ami) ami=$1 ;;
		--max-input-bytes) max_input=$1 ;;
		--max-workers) max_workers=$1 ;;
		--budget-per-day) budget=$1 ;;
		--volume-gib) volume=$1 ;;
		--kms-key) kms_key=$1 ;;
		--instance-profile) given_profile=$1 ;;
		--binaries) binaries=$1 ;;
		--fleet-runs) fleet_runs=$1 ;;
		--worker-packages) packages=$1 ;;
		--worker-egress) egress=$1 ;;
		--worker-profile) worker_profile=$1 ;;
		--set) add_setting "$1" ;;
		esac
		shift
	done
}

# settle_flags fills in omitted flags from the saved settings or the defaults.
settle_flags() {
	asked_node_type=$node_type asked_node_workers=$node_workers asked_max_workers=$max_workers asked_smoke_worker=$smoke_worker
	[ -n "$allow" ] || allow=$(saved allow)
	[ -n "$ssh_cidr" ] || ssh_cidr=$(saved ssh_cidr)
	[ -n "$node_type" ] || node_type=$(saved node_type)
	[ -n "$node_workers" ] || node_workers=$(saved node_workers)
	[ -n "$max_workers" ] || max_workers=$(saved max_workers)
	[ -n "$spot" ] || spot=$(saved spot)
	[ -n "$budget" ] || budget=$(saved budget)
	[ -n "$volume" ] || volume=$(saved volume)
	[ -n "$kms_key" ] || kms_key=$(saved kms_key)
	[ -n "$given_profile" ] || given_profile=$(saved profile)
	[ -n "$ami" ] || ami=$(saved ami)
	[ -n "$max_input" ] || max_input=$(saved max_input)
	[ "$ami" != none ] || ami=''
	[ "$max_input" != none ] || max_input=''
	[ "$spot" != none ] || spot=''
	[ "$budget" != none ] || budget=''
	[ "$kms_key" != none ] || kms_key=''
	[ "$given_profile" != none ] || given_profile=''
	[ "${allow# }" != none ] || allow=''
	asked_types=$types
	[ -n "$types" ] || types=$(saved types)
	node_type=${node_type:-t4g.small} node_workers=${node_workers:-0} max_workers=${max_workers:-8} volume=${volume:-16}
	types=$(printf '%s' "${types:-$default_types}" | tr ',' ' ')
	allow=${allow# }

	for c in $allow; do
		plain_cidr "$c" || usage_error "--allow-cidr $c: expected a range such as 203.0.113.7/32"
		case $c in */32) [ -n "$ssh_cidr" ] || is_private "$c" || ssh_cidr=$c ;; esac
	done
	allow=$(for c in $allow; do first_of "$c"; done | tr '\n' ' ')
	allow=${allow% }
	case $ssh_cidr in
	'')
		own=$(own_address)
		[ -n "$own" ] || usage_error "--ssh-cidr is missing: pass this machine's public address as A.B.C.D/32. It is not looked up automatically; 'curl https://checkip.amazonaws.com' prints it"
		;;
	0.0.0.0/32) usage_error "--ssh-cidr $ssh_cidr: expected this machine's public address" ;;
	*/32) plain_cidr "$ssh_cidr" || usage_error "--ssh-cidr $ssh_cidr: expected one address, such as 203.0.113.7/32" ;;
	*) usage_error "--ssh-cidr $ssh_cidr: expected one address, such as 203.0.113.7/32; port 22 is never opened to a range" ;;
	esac
	operator=${ssh_cidr:-$own/32}
	# A dry run without an address still shows the plan, with this as a warning.
	if is_private "$operator" && { [ -n "$ssh_cidr" ] || [ -z "$dry_run" ]; }; then
		usage_error "${operator%/32} is a private address: behind a NAT the nodes see a different one, so ssh would never connect. $public_address_hint"
	fi
	for n in "--node-workers=$node_workers" "--max-workers=$max_workers" "--volume-gib=$volume"; do
		case ${n#*=} in '' | *[!0-9]*) usage_error "${n%%=*} must be a whole number: ${n#*=} given" ;; esac
	done
	[ "$node_workers" -le 4096 ] || usage_error "--node-workers must be from 0 to 4096: $node_workers given"
	[ "$max_workers" -le 200 ] || usage_error "--max-workers must be from 0 to 200: $max_workers given"
	[ "$volume" -ge 8 ] || usage_error "--volume-gib must be at least 8, the size of the image: $volume given"
	case $budget in *[!0-9.]* | *.*.* | .) usage_error "--budget-per-day must be dollars, such as 12.50: $budget given" ;; esac
	case $kms_key in '' | arn:aws*:kms:*:key/*) ;; *) usage_error "--kms-key must be the ARN of a key, arn:aws:kms:REGION:ACCOUNT:key/ID: $kms_key given" ;; esac
	[ -z "$ami" ] || say "$ami" | grep -Eqx 'ami-[0-9a-f]+' || usage_error "--ami must be an ID such as ami-0123456789abcdef0: $ami given"
	max_input_bytes=''
	if [ -n "$max_input" ]; then
		max_input_bytes=$(parse_size "$max_input") || usage_error "--max-input-bytes must be a size above 0, such as 500MiB or 1.5GB: $max_input given"
		[ "$max_input_bytes" -lt $((volume * 1073741824)) ] || usage_error "--max-input-bytes $max_input does not fit a node's volume of $volume GiB: raise --volume-gib"
	fi
	for t in $node_type $types; do
		case $t in
		*[!a-z0-9.-]* | .* | *.) usage_error "invalid instance type $t; example: c7a.large" ;;
		*.*) ;;
		*) usage_error "invalid instance type $t; example: c7a.large" ;;
		esac
	done
	node_arch=$(arch_of "$node_type")
	worker_arch=''
	for t in $types; do
		[ -z "$worker_arch" ] || [ "$worker_arch" = "$(arch_of "$t")" ] ||
			usage_error "--types: all workers start from one image, and $t is for $(arch_of "$t") while the others are for $worker_arch"
		worker_arch=$(arch_of "$t")
	done
}

# settle_handler_flags fills in and checks the flags for handlers. An empty $fleet_runs
# means programs. The lists keep their commas.
settle_handler_flags() {
	[ -n "$fleet_runs" ] || fleet_runs=$(saved fleet_runs)
	[ -n "$packages" ] || packages=$(saved packages)
	[ -n "$egress" ] || egress=$(saved egress)
	[ -n "$worker_profile" ] || worker_profile=$(saved worker_profile)
	[ "$fleet_runs" != programs ] || fleet_runs=''
	[ "$packages" != none ] || packages=''
	[ "$egress" != none ] || egress=''
	[ "$worker_profile" != none ] || worker_profile=''

	is_valid "$fleet_runs" 'handlers|both' || usage_error "--fleet-runs must be programs, handlers or both: $fleet_runs given"
	package='[a-z0-9][a-z0-9+.-]*[a-z0-9+]' # a trailing "-" would make apt remove the package
	is_valid "$packages" "$package(,$package)*" || usage_error "--worker-packages must be names of Debian packages, such as python3-pil,ffmpeg: $packages given"
	[ "${#packages}" -le 4000 ] || usage_error "--worker-packages must have at most 4000 characters: ${#packages} given; use --ami for more"
	is_valid "$egress" '[1-9][0-9]{0,4}(,[1-9][0-9]{0,4}){0,49}' || usage_error "--worker-egress must be at most 50 TCP ports, such as 443,5432: $egress given"
	for port in $(words_of "$egress"); do
		[ "$port" -le 65535 ] || usage_error "--worker-egress must have ports from 1 to 65535: $port given"
	done
	is_valid "$worker_profile" '[A-Za-z0-9_+=,.@-]{1,128}' || usage_error "--worker-profile must be the name of an instance profile, not its ARN: $worker_profile given"

	for given in "--worker-packages=$packages" "--worker-egress=$egress" "--worker-profile=$worker_profile"; do
		[ -n "$fleet_runs" ] || [ -z "${given#*=}" ] ||
			usage_error "$given is for handlers, but the fleet runs only sandboxed programs: pass --fleet-runs handlers, or ${given%%=*} none"
	done
	case ,$egress, in
	*,443,*) ;;
	*) # only a custom image can have a mirror on another port
		[ -z "$packages" ] || { [ -n "$ami" ] && [ -n "$egress" ]; } ||
			usage_error "--worker-packages needs port 443 for Debian's mirror: pass --worker-egress ${egress:+$egress,}443, or --worker-packages none"
		;;
	esac
}

# settle_binaries fills in --binaries. An empty $binaries means that setup builds them.
settle_binaries() {
	[ -n "$binaries" ] || binaries=$(saved binaries)
	[ "$binaries" != none ] || binaries=''
	[ -n "$binaries" ] || return 0
	case $binaries in *[[:cntrl:]]*) usage_error '--binaries: the name of the folder cannot contain a line break' ;; esac
	binaries=$(absolute "$binaries")
	[ -f "$binaries/workmanager" ] ||
		usage_error "--binaries $binaries: the folder has no file workmanager; pass another, or --binaries none to build this checkout"
}

# is_valid VALUE REGEXP reports whether a value is empty, or matches as a whole.
is_valid() { [ -z "$1" ] || printf '%s' "$1" | LC_ALL=C tr '\n' ' ' | LC_ALL=C grep -Eqx "($2)"; }

# settle_smoke_worker decides whether this run tests a worker. A new deployment does until
# the test has passed or was declined, so a setup that is resumed still runs it.
settle_smoke_worker() {
	find_zero_limit
	case $smoke_worker in
	yes) [ -z "$no_launch" ] || usage_error "--smoke-worker needs to launch a worker, but $no_launch" ;;
	no) smoke_worker='' ;;
	*) if [ -z "$no_launch" ] && [ -n "$new$(saved smoke_worker)" ]; then smoke_worker=yes; fi ;;
	esac
}

# find_zero_limit sets $no_launch to the limit that allows no launch, if there is one.
find_zero_limit() {
	no_launch=''
	[ "$(setting max-launches-per-hour)" != 0 ] || no_launch='max-launches-per-hour is 0'
	[ "$max_workers" -gt 0 ] || no_launch='--max-workers is 0'
	case $budget in '' | *[1-9]*) ;; *) no_launch='--budget-per-day is 0' ;; esac
}

# parse_size SIZE prints the bytes of a size such as 1000000, 500MiB or 1.5 GB.
parse_size() {
	say "$1" | awk '{
		size = toupper($0)
		gsub(/ /, "", size)
		if (size !~ /^[0-9]+(B|(\.[0-9]+)?[KMGT]I?B?)?$/) exit 1
		unit = size
		sub(/^[0-9.]+/, "", unit)
		power = unit == "" ? 0 : index("KMGT", substr(unit, 1, 1))
		n = substr(size, 1, length(size) - length(unit)) * (index(unit, "I") ? 1024 : 1000) ^ power
		if (n < 1 || n > 1e18) exit 1
		printf "%.0f\n", n
	}'
}

# is_private CIDR reports whether a range is never the source of a connection from the
# internet: RFC 1918, carrier-grade NAT, loopback or link-local.
is_private() {
	say "$1" | awk -F '[./]' '{
		exit !(($1 == 10 || $1 == 127) && $5 >= 8 || $1 == 100 && $2 >= 64 && $2 < 128 && $5 >= 10 ||
			$1 == 172 && $2 >= 16 && $2 < 32 && $5 >= 12 || ($1 == 192 && $2 == 168 || $1 == 169 && $2 == 254) && $5 >= 16)
	}'
}

# own_address is the one with which this machine goes out, by Linux and by macOS.
own_address() {
	ip -4 route get 192.0.2.1 2>/dev/null | sed -n 's/.* src \([0-9.]*\).*/\1/p' | head -n 1 | grep . ||
		ipconfig getifaddr "$(route -n get default 2>/dev/null | awk '$1 == "interface:" { print $2 }')" 2>/dev/null || true
}

plain_cidr() {
	printf '%s\n' "$1" | awk -F '[./]' '
		NF != 5 || $0 !~ /^[0-9.]+\/[0-9]+$/ { exit 1 }
		{ for (i = 1; i <= 4; i++) if ($i == "" || $i > 255) exit 1; if ($5 > 32) exit 1 }'
}

# first_of CIDR prints the range with its host bits cleared, as AWS stores it.
first_of() {
	printf '%s\n' "$1" | awk -F '[./]' '{
		n = (($1 * 256 + $2) * 256 + $3) * 256 + $4
		n -= n % 2 ^ (32 - $5)
		printf "%d.%d.%d.%d/%d\n", int(n / 16777216), int(n / 65536) % 256, int(n / 256) % 256, n % 256, $5
	}'
}

# arch_of TYPE: Graviton has a g behind the number of its generation.
arch_of() {
	case $1 in
	a1.* | *[0-9]g*.*) say arm64 ;;
	*) say amd64 ;;
	esac
}

keep_flags() {
	[ -f "$state/settings" ] || : >"$state/settings"
	save region "$region" # before the cluster ID, which is useless without region and account
	save account "$account"
	save own_subnets "$own_subnets" # which cannot change once the ID is saved
	save smoke_worker "$smoke_worker" # until it has passed
	[ "$(saved cluster)" = "$cluster" ] || save cluster "$cluster"
	save allow "$allow"
	save ssh_cidr "$ssh_cidr"
	save node_type "$node_type"
	save node_workers "$node_workers"
	save types "$(list_of "$types")"
	save subnets "$(list_of "$subnets")"
	save max_workers "$max_workers"
	save spot "$spot"
	save budget "$budget"
	save kms_key "$kms_key"
	save volume "$volume"
	save profile "$given_profile"
	save ami "$ami"
	save max_input "$max_input"
	save fleet_runs "$fleet_runs"
	save packages "$packages"
	save egress "$egress"
	save worker_profile "$worker_profile"
	save binaries "$binaries"
	keep_settings
}

list_of() { printf '%s' "$1" | tr ' ' ','; }
words_of() { printf '%s' "$1" | tr ',' ' '; }

# find_cluster takes the ID from the state folder or --cluster, or generates an ID.
find_cluster() {
	was=$(saved cluster)
	if [ -n "$was" ] && [ -n "$cluster" ] && [ "$was" != "$cluster" ]; then
		usage_error "--cluster $cluster: $state is the state of $was; use another --state"
	fi
	[ -z "$was" ] || [ -n "$cluster" ] || cluster=$was
	if [ -z "$cluster" ]; then
		[ -n "$dry_run" ] || cluster=$(od -An -N3 -tx1 /dev/urandom | tr -d ' \n')
		new=yes
	else
		new=''
		check_cluster
	fi
	lost='' # set if the state folder is lost
	[ -n "$new$was" ] || lost=yes
}

# --- plan -------------------------------------------------------------------

preflight() {
	step='checking the account'
	find_account
	partition=$(printf '%s' "$arn" | cut -d : -f 2)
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
	list_offers
	check_quota
	find_zero_limit # the quota may have lowered --max-workers
	choose_zones
	check_prices
	check_given_settings
	[ -z "$new" ] || [ ! -s "$tmp/others" ] || [ -n "$(saved region)" ] ||
		note "$region already has deployments: $(tr '\n' ' ' <"$tmp/others")- creating another; --cluster ID resumes an existing one"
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
		types=$(say "$free_worker_types" | tr ',' ' ')
	fi
	excluded=$(words_not_in "$free_types" "$node_type $types")
	[ -z "$excluded" ] || failed "cannot launch $(list_of "${excluded% }"). $(free_plan_advice)"
}

# words_not_in LIST WORDS prints the words that the list lacks.
words_not_in() {
	for word in $2; do
		case " $1 " in *" $word "*) ;; *) printf '%s ' "$word" ;; esac
	done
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
		command -v go >/dev/null 2>&1 || return 0 # step 2 reports it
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

# look_at_running reads the type and volume size of existing nodes. --node-type and
# --volume-gib apply to new nodes only.
look_at_running() {
	: >"$tmp/volumes"
	[ -n "$cluster" ] && [ -z "$new" ] || return 0
	look_at_nodes || failed 'cannot list the nodes'
	call ec2 describe-volumes --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query "Volumes[].[Tags[?Key=='workmanager:node']|[0].Value,Size]" >"$tmp/volumes" || failed 'cannot list the volumes of the nodes'
	for node in a b; do
		[ "$(arch_of "$(type_of "$node")")" = "$node_arch" ] ||
			usage_error "--node-type $node_type is for $node_arch, and node $node is a $(type_of "$node"), for $(arch_of "$(type_of "$node")"): a pair has one architecture; choose another type, or create a new deployment with another --state"
		[ -z "$own_subnets" ] || [ -z "$(words_not_in "$(words_of "$own_subnets")" "$(of "$node" 6)")" ] ||
			usage_error "--subnets $own_subnets: node $node is in $(of "$node" 6), and a deployment cannot move"
	done
}

# type_of NODE and size_of NODE print the values of the existing node, or else of the flags.
type_of() { of "$1" 8 | grep . || say "$node_type"; }
size_of() { awk -v n="$1" '$1 == n { print $2; exit }' "$tmp/volumes" | grep . || say "$volume"; }

# profile_on NODE prints the name of an existing node's instance profile.
profile_on() { of "$1" 9 | sed -n 's|.*/||p'; }

# list_offers lists the zones of each type that setup may use.
list_offers() {
	call ec2 describe-instance-type-offerings --location-type availability-zone \
		--filters "Name=instance-type,Values=$(list_of "$node_type $types $small_node_type $small_types")" \
		--query 'InstanceTypeOfferings[].[InstanceType,Location]' >"$tmp/list" || failed 'cannot list the instance types'
	tr '\t' ' ' <"$tmp/list" >"$tmp/offers"
}

offers() { sort "$tmp/offers" | tr '\n' ',' | sed 's/,$//; s/,/, /g'; }

# choose_zones takes the first two zones that have the type of the nodes and all
# types of workers. Default types are dropped one by one until two such zones exist.
choose_zones() {
	check_lasting_zones
	while :; do
		zones='' subnets=''
		while read -r subnet zone; do
			for t in $node_type $types; do
				grep -qx "$t $zone" "$tmp/offers" || continue 2
			done
			zones="$zones $zone" subnets="$subnets $subnet=$zone"
		done <"$tmp/subnets"
		# shellcheck disable=SC2086 # words
		set -- $subnets
		if [ $# -ge 2 ]; then
			subnets="$1 $2"
			was=$(saved subnets | tr ',' ' ') # a slot keeps its zone
			for s in $was; do
				case " $zones " in *" ${s#*=} "*) ;; *) was='' ;; esac
			done
			subnets=${was:-$subnets}
			zones="$(printf '%s' "${subnets% *}" | cut -d = -f 2) ${subnets##*=}"
			return
		fi
		# shellcheck disable=SC2086 # words
		set -- $types
		if [ -n "$asked_types" ] || [ $# -le 1 ]; then
			: >"$tmp/err"
			[ -z "$own_subnets" ] || failed "the zones of --subnets $own_subnets do not both have $node_type $types; choose other subnets, --node-type or --types. Available: $(offers)"
			failed "no two zones of $region with a default subnet have all of $node_type $types; choose others with --node-type and --types. Available: $(offers)"
		fi
		rare='' # a type offered in fewer than two zones, or else the last type
		for t in $types; do
			[ "$(grep -c "^$t " "$tmp/offers" || true)" -ge 2 ] || rare=${rare:-$t}
		done
		rare=${rare:-${types##* }}
		types=$(for t in $types; do [ "$t" = "$rare" ] || printf '%s ' "$t"; done)
		types=${types% }
	done
}

# worker_price prints the highest price of the workers' types, with the public address if
# they have one, or nothing if a price is unknown.
worker_price() {
	for t in $types; do [ -n "$(price "$t")" ] || return 0; done
	for t in $types; do price "$t"; done | sort -n | tail -n 1 | awk -v address="${egress:+$(price address)}" '{ print $1 + address }'
}

# smoke_cost prints the cost of five minutes of one worker, rounded up to a cent.
smoke_cost() {
	awk -v worker="$(worker_price)" -v gib="$(price gib)" -v size="$worker_gib" 'BEGIN {
		if (worker == "") print "an unknown price"
		else printf "$%.2f\n", (int((worker + size * gib) * 100 * 5 / 60) + 1) / 100
	}'
}

# idle_cost prints the cost of the workers that min-workers keeps.
idle_cost() {
	[ "$min_workers" != 0 ] || return 0
	awk -v worker="$(worker_price)" -v gib="$(price gib)" -v size="$worker_gib" -v min="$min_workers" 'BEGIN {
		hourly = min * (worker + size * gib)
		if (worker == "") printf "an unknown price"
		else printf "up to $%.3f/h ($%.2f a day)", hourly, 24 * hourly
		printf " more for min-workers %d, also while the queue is empty\n", min
	}'
}

# money prints the hourly cost.
money() {
	awk -v a="$(price "$(type_of a)")" -v b="$(price "$(type_of b)")" -v address="$(price address)" -v gib="$(price gib)" -v volumes="$(($(size_of a) + $(size_of b)))" \
		-v worker="$(worker_price)" -v size="$worker_gib" -v max="$max_workers" 'BEGIN {
		if (a == "" || b == "") { print "n/a: the price of this --node-type is unknown"; exit }
		now = a + b + 2 * address + volumes * gib
		printf "$%.3f/h now", now
		if (worker != "") printf ", at most $%.2f/h with %d workers on demand", now + max * (worker + size * gib), max
		print " (list price of us-east-1, with volumes and addresses; traffic not counted)"
	}'
}

# surplus prints the highest extra cost of T-type nodes. They have two vCPUs, are never
# throttled, and are billed for CPU use beyond their credits.
surplus() {
	awk -v a="$(price "credit.$(type_of a | cut -d . -f 1)")" -v b="$(price "credit.$(type_of b | cut -d . -f 1)")" 'BEGIN {
		if (a + b > 0) printf "up to $%.2f/h more under sustained load on the nodes: T types are billed for CPU use beyond their credits\n", 2 * (a + b)
	}'
}

# not_changed lists the existing nodes that differ from --node-type, --volume-gib or
# --instance-profile, and explains how to replace them.
not_changed() {
	for node in a b; do
		other_profile=$(words_not_in "${given_profile:-wm-$cluster-node}" "$(profile_on "$node")")
		[ "$(type_of "$node") $(size_of "$node")$other_profile" != "$node_type $volume" ] || continue
		say "              node $node is unchanged, $(type_of "$node") with $(size_of "$node") GiB${other_profile:+ and instance profile ${other_profile% }}. To replace it: aws ec2 terminate-instances" \
			"--region $region --instance-ids $(of "$node" 2); then run setup again, and wait until 'workmanager doctor' passes before replacing the other node"
	done
}

show_plan() {
	market='on demand'
	[ -z "$spot" ] || market='Spot, then on demand'
	say "Checking      $arn, $region"
	say "Deployment    ${cluster:-(a new ID)}${new:+, new}; state in $state"
	if [ -n "$given_profile" ]; then say "Will create   1 key pair, 2 security groups; using instance profile $given_profile"; else
		say "Will create   1 key pair, 2 security groups, 1 role with its instance profile"
	fi
	say "              2 nodes $node_type in ${zones% *} and ${zones#* }, encrypted volumes of $volume GiB"
	[ -z "$own_subnets" ] || say "              in $vpc: $(subnet_of a) and $(subnet_of b)"
	if [ -z "$(of a 3)" ] || [ -z "$(of b 3)" ]; then
		say "              1 Elastic IP per node: \$$(price address)/h each until teardown, also while the node is stopped or gone"
	fi
	not_changed
	say "              workers as needed: $market, at most $max_workers, $(printf '%s' "$types" | sed 's/ /, /g')"
	[ -z "$free_plan" ] || say "              (the account is on AWS's Free plan, which allows few other types)"
	[ -z "$ami" ] || say "              workers boot from $ami"
	[ -z "$fleet_runs" ] || say "              workers run handlers without a sandbox (--fleet-runs $fleet_runs)"
	[ -z "$packages" ] || say "              workers install $packages at boot"
	[ -z "$worker_role" ] || say "              workers get the role $worker_role; nodes and operators can act as it too"
	[ -z "$max_input" ] || say "              an input or output of a program job is limited to $max_input"
	[ -z "$binaries" ] || say "              binaries from $binaries"
	sed '1s/^/Settings      /; 1!s/^/              /' "$tmp/set"
	sed '1s/^/Quota         /; 1!s/^/              /' "$tmp/quota"
	say "Cost          $(money)"
	{ idle_cost && surplus; } | sed 's/^/              /'
	[ -z "$smoke_worker" ] || say "Tests         that one worker boots, computes and terminates: about 5 minutes and $(smoke_cost); --no-smoke-worker skips it"
	if [ -n "$allow" ]; then say "Opens         port $api (API, dashboard) to $(printf '%s' "$allow" | sed 's/ /, /g')"; else
		say "Opens         port $api (API, dashboard) to nobody; --allow-cidr A.B.C.D/32 opens it"
	fi
	for c in $allow; do
		[ "$c" != 0.0.0.0/0 ] || say "              WARNING: open to the whole internet, protected only by tokens"
		! is_private "$c" || say "              $c is private: it admits clients inside the VPC, none from behind a NAT"
	done
	say "              ports $api and $gossip between the nodes, $api from workers to nodes; nothing to workers"
	[ -z "$egress" ] || say "              TCP $egress from workers to any address; each worker has a public address"
	if [ -n "$keep_ssh" ]; then say "              port 22 to $operator, left open"; else
		say "              port 22 to $operator while setup runs"
	fi
	! is_private "$operator" || say "              $own is a private address, behind a NAT, and setup will refuse it. $public_address_hint"
	[ "$(replaced_nodes)" != ab ] || say "WARNING       both nodes are replaced by empty ones, so their jobs are lost. $restore_hint"
}

confirm() {
	[ -z "$yes" ] || return 0
	[ -t 0 ] || usage_error 'cannot ask for confirmation without a terminal: pass --yes, or preview with --dry-run'
	printf 'Continue? [y/N] '
	read -r answer || answer=''
	case $answer in y | Y | yes) ;; *)
		say 'Nothing was created.'
		exit 1
		;;
	esac
}

# --- steps ------------------------------------------------------------------

number() {
	step="step $1/$steps, $2"
	printf '[%s/%s] %s\n' "$1" "$steps" "$2"
}
found() { say "        $*"; }

# failed prints the error, the existing resources, and how to resume or tear down.
failed() {
	trap - EXIT
	{
		note "$step: $1"
		if [ -s "$tmp/err" ]; then
			sed "/^\$/d; s/^/$program:   /" "$tmp/err"
			plain=$(explain)
			[ -z "$plain" ] || note "$plain"
		fi
		if [ -n "$cluster" ] && [ -f "$state/settings" ]; then
			close_quietly
			note 'existing resources:'
			inventory | sed "s/^/$program:   /" || true
			note "to resume:     scripts/setup.sh --state $state"
			note "to tear down:  scripts/teardown.sh --state $state"
		fi
	} >&2
	rm -rf "$tmp"
	exit 1
}

# finish runs at every end that is not failed's.
finish() {
	status=$?
	trap - EXIT
	close_quietly
	rm -rf "$tmp"
	exit $status
}

close_quietly() {
	[ -n "$opened" ] && [ -z "$keep_ssh" ] || return 0
	opened=''
	set_rules '' >/dev/null 2>&1 || note "port 22 of the nodes may still be open to $operator: run setup again, or scripts/teardown.sh"
}

# find_images resolves each image once: the nodes must not resolve differently,
# and a new one must not arrive overnight. A deployment that has an image keeps its release.
find_images() {
	[ -n "$(saved image_amd64)$(saved image_arm64)" ] || save debian 13
	debian=$(saved debian)
	debian=${debian:-12}
	for arch in $node_arch $worker_arch; do
		[ -z "$ami" ] || [ "$arch" = "$node_arch" ] || continue
		[ -z "$(saved "image_$arch")" ] || continue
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

# check_dry_run ACTION fails unless the error of the last call reports a successful dry run.
check_dry_run() {
	case $(code) in
	DryRunOperation) : >"$tmp/err" ;;
	UnauthorizedOperation | AccessDenied | AccessDeniedException) failed "$1 is required but was denied" ;;
	*) failed "AWS rejected a dry run of $1" ;;
	esac
}

# find_programs puts the programs of the nodes, the workers and this machine in
# the state folder.
find_programs() {
	mkdir -p "$state/bin"
	program_here=$state/bin/workmanager
	for arch in $node_arch $worker_arch; do
		name=workmanager-linux-$arch
		if [ -n "$binaries" ]; then
			take "$binaries/$name" "$name"
		else
			build "$state/bin/$name" "$arch"
		fi
	done
	if [ -n "$binaries" ]; then take "$binaries/workmanager" workmanager; else build "$program_here" ''; fi
	check_settings "$program_here" || failed "'workmanager node --check' fails with this build and these settings; no node was changed"
	found "$("$program_here" --version 2>/dev/null) for $node_arch$([ "$node_arch" = "$worker_arch" ] || printf ' and %s' "$worker_arch")"
}

take() {
	[ -f "$1" ] || failed "$1: no such file"
	cmp -s "$1" "$state/bin/$2" && return
	cp "$1" "$state/bin/$2.new" || failed "cannot copy $1"
	chmod 755 "$state/bin/$2.new"
	mv "$state/bin/$2.new" "$state/bin/$2"
}

# build FILE ARCH builds this checkout for Linux, or without ARCH for this machine.
build() {
	command -v go >/dev/null 2>&1 || failed 'go is not installed: install Go, or pass --binaries with a folder of prebuilt binaries'
	(
		cd "$here/.."
		[ -z "$2" ] || export GOOS=linux GOARCH="$2"
		CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$1.new" .
	) || failed "cannot build ${1##*/}"
	mv "$1.new" "$1"
}

find_key_pair() {
	[ -f "$state/ssh_key" ] || {
		ssh-keygen -q -t ed25519 -N '' -C "workmanager $cluster" -f "$state/ssh_key.new" </dev/null || failed 'ssh-keygen failed'
		mv "$state/ssh_key.new.pub" "$state/ssh_key.pub"
		mv "$state/ssh_key.new" "$state/ssh_key"
	}
	mine=$(sha256 <"$state/ssh_key.pub")
	call ec2 describe-key-pairs --filters "$(ours)" --query "KeyPairs[].[KeyName,Tags[?Key=='workmanager:sum']|[0].Value]" >"$tmp/pair" || failed 'cannot list the key pairs'
	read -r name sum <"$tmp/pair" || name=''
	if [ -n "$name" ] && [ "$sum" = "$mine" ]; then
		found "$name exists"
		return
	fi
	if [ -n "$name" ]; then # its other half is lost, with a state folder
		call ec2 delete-key-pair --key-name "$name" >/dev/null || failed "cannot delete key pair $name"
		note "replacing a key pair whose private key is lost: nodes launched with it cannot be reached by ssh"
	fi
	call ec2 import-key-pair --key-name "wm-$cluster" --public-key-material "fileb://$state/ssh_key.pub" \
		--tag-specifications "ResourceType=key-pair,Tags=$(tags node workmanager:sum "$mine")" >/dev/null || failed 'cannot create the key pair'
	found "created wm-$cluster; the private key stays in $state"
}

find_groups() {
	call ec2 describe-security-groups --filters "$(ours)" Name=vpc-id,Values="$vpc" --query 'SecurityGroups[].[GroupId,GroupName]' >"$tmp/groups" || failed 'cannot list the security groups'
	for role in node worker; do
		id=$(awk -v n="wm-$cluster-$role" '$2 == n { print $1 }' "$tmp/groups")
		if [ -z "$id" ]; then
			id=$(create_group "$role") || made_before "wm-$cluster-$role" || failed "cannot create the security group for ${role}s"
			found "$role $id created"
		else
			found "$role $id exists"
		fi
		case $role in node) node_group=$id ;; worker) worker_group=$id ;; esac
	done
	set_rules yes || failed 'cannot set the security group rules'
	opened=yes
}

# create_group ROLE [--dry-run] prints the ID of a new security group.
create_group() {
	call ec2 create-security-group --group-name "wm-$cluster-$1" --description "workmanager $cluster, ${1}s" --vpc-id "$vpc" \
		--tag-specifications "ResourceType=security-group,Tags=$(tags "$1")" --query GroupId ${2:+"$2"}
}

# made_before NAME waits for a security group that an interrupted setup created but AWS
# does not list yet.
made_before() {
	looks=0
	while [ "$(code)" = InvalidGroup.Duplicate ]; do
		looks=$((looks + 1))
		[ "$looks" -lt "$patience" ] || return 1
		sleep "$pause"
		id=$(call ec2 describe-security-groups --filters "$(ours)" "Name=group-name,Values=$1" --query 'SecurityGroups[].GroupId') || return 1
		[ -z "$id" ] || return 0
		printf 'An error occurred (InvalidGroup.Duplicate)\n' >"$tmp/err"
	done
	return 1
}

# set_rules SSH adds and revokes rules to match the rules file. Port 22 is open
# only if SSH is set.
set_rules() {
	while read -r group way protocol port with _; do
		case $group in '' | '#'*) continue ;; esac
		case $with in
		clients) with=$allow ;;
		operator) with=${1:+$operator} ;;
		node) with=$node_group ;;
		worker) with=$worker_group ;;
		esac
		case $group in node) group=$node_group ;; worker) group=$worker_group ;; esac
		[ "$port" != egress ] || port=$(words_of "$egress")
		for p in $port; do
			for w in $with; do say "$group $way $protocol $p $w"; done
		done
	done <"$parts/rules" | sort -u >"$tmp/want"
	rules_of "$node_group,$worker_group" >"$tmp/rules" || return 1
	cut -d ' ' -f 2- "$tmp/rules" | sort -u >"$tmp/have"

	# Revoke surplus rules first: port 22 for another address, or unrestricted egress.
	for group in "$node_group" "$worker_group"; do
		for way in in out; do
			verb=ingress
			[ "$way" = in ] || verb=egress
			gone=$(unwanted_rules "$group" "$way")
			# shellcheck disable=SC2086 # words
			[ -z "$gone" ] || soon ec2 "revoke-security-group-$verb" --group-id "$group" --security-group-rule-ids $gone >/dev/null || return 1
			add=$(comm -23 "$tmp/want" "$tmp/have" | awk -v g="$group" -v w="$way" '$1 == g && $2 == w {
				with = $5 ~ /^sg-/ ? "\"UserIdGroupPairs\":[{\"GroupId\":\"" $5 "\"}]" : "\"IpRanges\":[{\"CidrIp\":\"" $5 "\"}]"
				printf "%s{\"IpProtocol\":\"%s\",\"FromPort\":%d,\"ToPort\":%d,%s}", n++ ? "," : "", $3, $4, $4, with
			}')
			[ -z "$add" ] || soon ec2 "authorize-security-group-$verb" --group-id "$group" --ip-permissions "[$add]" >/dev/null || return 1
		done
	done
}

# unwanted_rules GROUP WAY prints the IDs of the rules to revoke. It is a function because
# bash 3.2, the sh of macOS, cannot parse a case statement in a command substitution.
unwanted_rules() {
	while read -r id rule; do
		case $rule in "$1 $2 "*) grep -qxF "$rule" "$tmp/want" || printf '%s ' "$id" ;; esac
	done <"$tmp/rules"
}

# policy prints what the nodes may do.
policy() {
	places=$(
		printf '"arn:%s:ec2:%s::image/%s"' "$partition" "$region" "$worker_image"
		for s in $subnets; do printf ', "arn:%s:ec2:%s:%s:subnet/%s"' "$partition" "$region" "$account" "${s%=*}"; done
	)
	[ -z "$spot" ] || places="$places, \"arn:$partition:ec2:$region:$account:spot-instances-request/*\""
	sed "s|@PARTITION@|$partition|g; s|@REGION@|$region|g; s|@ACCOUNT@|$account|g; s|@CLUSTER@|$cluster|g
		s|@WORKERGROUP@|$worker_group|g; s|@PLACES@|$places|g; s|@TYPES@|$(printf '"%s"' "$types" | sed 's/ /", "/g')|g" "$parts/policy.json" |
		add_statement kms.json @KEY@ "$kms_key" | add_statement passrole.json @ROLE@ "$worker_role"
}

# add_statement FILE PLACEHOLDER ARN copies a policy, and adds the file's statement if ARN is set.
add_statement() {
	if [ -z "$3" ]; then
		cat
		return
	fi
	sed "s|^  \"Statement\": \[|&$(sed "s|$2|$3|" "$parts/$1" | tr -d '\n'),|"
}

# find_spot_role creates the account's service-linked role for Spot instances.
# Without the role, workers are launched on demand.
find_spot_role() {
	[ -n "$spot" ] || return 0
	call iam create-service-linked-role --aws-service-name spot.amazonaws.com >/dev/null && found 'created the Spot service-linked role for the whole account' && return
	case $(code) in
	InvalidInput) ;; # the role exists
	*)
		note "cannot create the Spot service-linked role ($(code)). If the account lacks it, workers run on demand until an administrator runs: aws iam create-service-linked-role --aws-service-name spot.amazonaws.com" ;;
	esac
	: >"$tmp/err"
}

# write_policy writes policy.json. If a node has a profile whose role setup does not update,
# a change is reported until a run completes.
write_policy() {
	other_profiles=$({ say "$given_profile" && profile_on a && profile_on b; } | sort -u | tr '\n' ' ')
	[ -n "$given_profile" ] || other_profiles=$(words_not_in "wm-$cluster-node" "$other_profiles")
	other_profiles=$(list_of "${other_profiles% }")
	policy >"$tmp/policy.json"
	if [ -z "$other_profiles" ]; then
		save policy_changed ''
	elif ! cmp -s "$tmp/policy.json" "$state/policy.json"; then
		save policy_changed yes
	fi
	cp "$tmp/policy.json" "$state/policy.json"
	[ -z "$(saved policy_changed)" ] || note "$(policy_advice)"
}

policy_advice() { say "$state/policy.json has changed: workers may not launch until an administrator gives this policy to the role of instance profile $other_profiles"; }

find_role() {
	find_spot_role
	write_policy
	if [ -n "$given_profile" ]; then
		profile=$given_profile
		found "using instance profile $profile"
		return
	fi
	name=wm-$cluster-node
	iam_failed() {
		case $(code) in AccessDenied | AccessDeniedException | UnauthorizedOperation)
			note "an administrator can create the instance profile from $state/policy.json and $parts/trust.json; then pass --instance-profile NAME" ;;
		esac
		failed "$1"
	}
	profile_of || iam_failed 'cannot get the instance profile'
	if [ -z "$profile_role" ]; then
		call iam create-role --role-name "$name" --assume-role-policy-document "file://$parts/trust.json" \
			--description "workmanager $cluster: lets the nodes launch and terminate workers" \
			--tags "Key=workmanager:cluster,Value=$cluster" >/dev/null || [ "$(code)" = EntityAlreadyExists ] || iam_failed 'cannot create the role'
	fi
	soon iam put-role-policy --role-name "$name" --policy-name workers --policy-document "file://$state/policy.json" >/dev/null || iam_failed 'cannot attach the policy to the role'
	if [ -z "$profile" ]; then
		call iam create-instance-profile --instance-profile-name "$name" --tags "Key=workmanager:cluster,Value=$cluster" >/dev/null ||
			[ "$(code)" = EntityAlreadyExists ] || iam_failed 'cannot create the instance profile'
	fi
	if [ -z "$profile_role" ]; then
		soon iam add-role-to-instance-profile --instance-profile-name "$name" --role-name "$name" >/dev/null ||
			[ "$(code)" = LimitExceeded ] || iam_failed 'cannot add the role to the instance profile'
	fi
	profile=$name
	save role "$name"
	was=created
	[ -z "$profile_role" ] || was=exists
	found "$profile $was: may only launch and terminate the workers of this deployment"
}

# look_at_nodes notes the nodes: name, ID, state, private and public address,
# subnet, number of the deployment, type, instance profile. Terminated instances are kept only
# for that number.
look_at_nodes() {
	call ec2 describe-instances --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query "Reservations[].Instances[].[Tags[?Key=='workmanager:node']|[0].Value,InstanceId,State.Name,PrivateIpAddress,PublicIpAddress,SubnetId,Tags[?Key=='workmanager:deployment']|[0].Value,InstanceType,IamInstanceProfile.Arn]" >"$tmp/all" || return 1
	awk '$3 != "terminated" && $3 != "shutting-down"' "$tmp/all" >"$tmp/nodes"
}

# of NODE FIELD is one of what look_at_nodes has noted.
of() { awk -v n="$1" -v f="$2" '$1 == n { print $f; exit }' "$tmp/nodes"; }

# replaced_nodes prints a, b, ab or nothing: the nodes whose disk is gone, and whose replacement
# has not yet copied the peer's jobs. The setting "replaced" keeps them across interrupted runs.
replaced_nodes() {
	[ -d "$state/keys" ] || [ -n "$lost$(saved replaced)" ] || return 0 # no node has run yet
	for name in a b; do
		if [ -z "$(of "$name" 3)" ] || saved replaced | grep -q "$name"; then printf '%s' "$name"; fi
	done
}

find_nodes() {
	verification_tries=0
	look_at_nodes || failed 'cannot list the nodes'
	save replaced "$(replaced_nodes)"
	for node in a b; do # no node is billed unless both are permitted
		[ -z "$(of "$node" 3)" ] || continue
		find_address "$node"
		dry_launch "$node"
	done
	for node in a b; do
		case $(of "$node" 3) in
		'') launch "$node" ;;
		stopped)
			call ec2 start-instances --instance-ids "$(of "$node" 2)" >/dev/null || failed "cannot start node $node"
			found "node $node $(of "$node" 2) was stopped; starting it"
			;;
		*) found "node $node $(of "$node" 2) exists" ;;
		esac
	done
	looks=0
	while :; do
		look_at_nodes || failed 'cannot list the nodes'
		[ "$(awk '$1 == "a" || $1 == "b"' "$tmp/nodes" | wc -l)" -le 2 ] || failed "one node has two instances: $(cut -f 1,2 "$tmp/nodes" | tr '\t\n' ' ,'); terminate one of them"
		ready=yes
		for node in a b; do
			[ "$(of "$node" 3)" = running ] && [ "$(of "$node" 4)" != None ] && [ "$(of "$node" 5)" != None ] || ready=''
		done
		[ -z "$ready" ] || break
		looks=$((looks + 1))
		: >"$tmp/err"
		[ "$looks" -lt "$patience" ] || failed "the nodes are not running: $(tr '\t\n' ' ,' <"$tmp/nodes")"
		sleep "$pause"
	done
	for node in a b; do
		found "node $node $(of "$node" 2) is running, $(of "$node" 4), $(of "$node" 5)"
		release_spare_addresses "$node"
	done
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
		--block-device-mappings "DeviceName=$node_root,Ebs={Encrypted=true,VolumeType=gp3,VolumeSize=$volume,DeleteOnTermination=true}" \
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
		sleep "$pause"
		;;
	InvalidNetworkInterface.InUse:*) # until the previous instance has terminated
		[ "$tries" -lt 48 ] || return 1
		sleep "$pause"
		;;
	PendingVerification:*)
		[ "$verification_tries" -gt 0 ] || found "$unverified Retrying for 15 minutes; you can also interrupt setup and run it again later."
		verification_tries=$((verification_tries + 1))
		[ "$verification_tries" -le 15 ] || return 1
		sleep "$settle"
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
				sleep "$settle"
				look_at_nodes || failed 'cannot list the nodes'
				[ -z "$(of "$1" 3)" ] || return 0
			fi
			number=$((number + 1))
			;;
		*) wait_to_retry || failed "cannot launch node $1" ;;
		esac
		[ "$tries" -lt 50 ] || failed "cannot launch node $1"
	done
	found "node $1 ${id%%[!a-z0-9-]*} launched"
}

# find_keys makes the keys of the pair when the addresses of the nodes are known,
# and a new certificate for a node whose addresses have changed.
find_keys() {
	hosts=$(for node in a b; do say "$node=$(of "$node" 4),$(of "$node" 5)"; done)
	# shellcheck disable=SC2086 # words
	set -- $hosts
	if [ ! -d "$state/keys" ]; then
		rm -rf "$state/keys.new"
		"$program_here" init --out "$state/keys.new" --node "$1" --node "$2" -o json >"$tmp/made" 2>"$tmp/err" || failed 'cannot create the keys'
		: >"$tmp/err"
		for role in client operator worker; do
			sed -n "s/^.*\"$role\": *\"\\([^\"]*\\)\".*/\\1/p" "$tmp/made" >"$state/keys.new/$role.token"
			[ -s "$state/keys.new/$role.token" ] || failed "workmanager init created no $role token"
		done
		sed -n 's/^.*"fingerprint": *"\([^"]*\)".*/\1/p' "$tmp/made" >"$state/keys.new/fingerprint"
		say "$hosts" >"$state/keys.new/hosts"
		rm -f "$state/keys.new/client.env" # it names this folder
		mv "$state/keys.new" "$state/keys"
		found "created; CA fingerprint $(cat "$state/keys/fingerprint")"
	elif [ "$hosts" != "$(cat "$state/keys/hosts")" ]; then
		for host in $(words_not_in "$(tr '\n' ' ' <"$state/keys/hosts")" "$hosts"); do
			"$program_here" init --renew --out "$state/keys" --node "$host" >/dev/null 2>"$tmp/err" || failed "cannot renew the certificate of node ${host%=*}"
			found "renewed the certificate of node ${host%=*} for its new addresses"
		done
		: >"$tmp/err"
		say "$hosts" >"$state/keys/hosts"
	else
		found "exist; CA fingerprint $(cat "$state/keys/fingerprint")"
	fi
}

close_ssh() {
	if [ -n "$keep_ssh" ]; then
		set_rules yes || failed 'cannot set the security group rules' # a new group's rules may not all have been listed earlier
		found "stays open to $operator"
		return
	fi
	set_rules '' || failed 'cannot close port 22'
	opened=''
	found closed
}

done_in() {
	save policy_changed ''
	if [ "$(saved replaced)" = ab ]; then
		say "Done in $1 s, but both nodes were replaced, so their jobs are lost. $restore_hint"
		[ -z "$obstacle" ] || say "  Fleet      $obstacle"
		save replaced ''
	elif [ -n "$obstacle" ]; then
		say "Done in $1 s, but $obstacle"
	else
		say "Ready in $1 s"
	fi
	[ -z "$changed_client" ] || say "  Clients    client.env has changed: give the new file to your clients, and to workers outside the fleet"
	[ "$operator_pause" != queue ] || say "  Paused     the queue stays paused, as an operator asked; 'workmanager queue resume' resumes it"
	say "  Dashboard  https://$(of a 5):$api/  https://$(of b 5):$api/   CA fingerprint $(cat "$state/keys/fingerprint")"
	[ -n "$allow" ] || say "             (closed to all clients; open it with scripts/setup.sh --state $state --allow-cidr A.B.C.D/32)"
	for node in a b; do
		[ -n "$(saved "lasting_$node")" ] || say "             (node $node has no lasting address: a stop or a replacement changes it)"
	done
	if [ -n "$own_subnets$egress" ]; then
		say "  In the VPC https://$(of a 4):$api,https://$(of b 4):$api, for clients that a private --allow-cidr admits"
		say "  Database   for handlers, your database must allow security group $worker_group (wm-$cluster-worker),"
		say "             and --worker-egress must have its port (now: ${egress:-none})"
	fi
	if [ -n "$stale_client" ]; then
		say "  Token      in $state/operator.env (0600); $state/client.env is stale"
	else
		say "  Token      in $state/client.env (0600); for the fleet: $state/operator.env"
		say "  Try        set -a; . $state/client.env; set +a; $program_here enqueue README.md -n 1000000 --wait"
	fi
	[ -z "$other_profiles" ] || say "  Policy     the role of $other_profiles needs $state/policy.json; only --smoke-worker tests that"
	say "  Backups    daily on each node in /var/backups/workmanager, seven kept"
	say "  Running    $(money)"
	idle_cost | sed 's/^/             /'
	say "  Stop paying:  scripts/teardown.sh --state $state"
}

main "$@"
