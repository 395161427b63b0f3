# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that reads, checks and saves the flags.

usage() {
	cat <<'USAGE'
usage: scripts/setup.sh [flags]

  --dry-run               show the plan and its price; create nothing
  --yes                   do not ask for confirmation
  --region REGION         default: from the environment or the AWS profile
  --state FOLDER          keys, settings and log of this deployment; default ~/.workmanager/prod
  --cluster ID            resume a deployment whose state folder is lost, and which has no nodes
  --subnets A,B           two public subnets of one VPC, in two zones, for a new deployment;
                          default: two subnets of the default VPC
  --allow-cidr CIDR       open the API to this range; may be repeated; default: closed
  --ssh-cidr A.B.C.D/32   this machine's public address, allowed on port 22 while setup runs;
                          default: a single-address --allow-cidr, or else this machine's own
                          address. A private address (behind a NAT) is refused. Saved only if given
  --keep-ssh              leave port 22 open to that address afterwards
  --node-type TYPE        default t4g.small; existing nodes keep their type (see the plan)
  --node-workers N        cores per node for hash jobs; default: only tiny jobs; 0: none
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
  --volume-gib N          size of a new node's encrypted volume; default 16, or its peer's if larger
  --kms-key ARN           the account's default key for EBS encryption, if it is customer managed. This
                          only grants the nodes its use; it does not choose the key of any volume
  --instance-profile NAME existing instance profile for the nodes; setup creates no role for them
  --binaries FOLDER       prebuilt workmanager-linux-amd64 and -arm64, and workmanager for this
                          machine; default: built here with go
  --set NAME=VALUE        a setting of 'workmanager node' for both nodes, such as min-workers=1 or
                          prices=c5.large=0.085; may be repeated; NAME= clears it
  --smoke-worker          test that one worker launches, computes a job and terminates; the default
                          for a new deployment, until it has succeeded once
  --no-smoke-worker       skip that test

For a new deployment, the defaults of --max-workers, --types and --node-type shrink to fit the
account's vCPU quota. The plan shows the result. A new deployment also gets min-retention=24h,
unless its retention is shorter; --set min-retention=0 turns that off.

Settings are saved in the state folder and need not be repeated. "none" clears --allow-cidr, --ami,
--worker-packages, --worker-egress, --worker-profile, --max-input-bytes, --budget-per-day, --kms-key,
--instance-profile and --binaries. Setup ends with "Ready" if the fleet can launch, or else says why not.
Exit codes: 0 done, 1 failed, 2 usage.
USAGE
}

read_flags() {
	state=${WORKMANAGER_STATE:-$HOME/.workmanager/prod}
	dry_run='' yes='' allow='' ssh_cidr='' own='' keep_ssh='' node_type='' node_workers='' types='' max_workers='' spot=''
	budget='' volume='' kms_key='' given_profile='' binaries='' smoke_worker='' opened='' ami='' max_input=''
	fleet_runs='' packages='' egress='' worker_profile='' given_settings='' own_subnets=''
	switches='--dry-run --yes -y --keep-ssh --spot --no-spot --smoke-worker --no-smoke-worker'
	value_flags='--region --state --cluster --subnets --allow-cidr --ssh-cidr --node-type --node-workers --types --ami
		--max-input-bytes --max-workers --budget-per-day --volume-gib --kms-key --instance-profile --binaries
		--fleet-runs --worker-packages --worker-egress --worker-profile --set'
	parse_flags "$@"
	[ -z "$allow" ] || need_value --allow-cidr "$allow" '--allow-cidr none closes the API'
}

# check_empty FLAG VALUE refuses a blank value. It also refuses an empty one, if omitting the flag is unsafe.
check_empty() {
	case $1=$2 in
	--allow-cidr=*) ;; # read_flags checks all ranges together
	--subnets= | --budget-per-day= | --max-workers= | --kms-key= | --instance-profile= | --cluster= | --ami= | --region= | *=?*)
		need_value "$@" ;;
	esac
}

set_flag() {
	[ $# = 1 ] || check_empty "$@"
	case $1 in
	--dry-run) dry_run=yes ;;
	--yes | -y) yes=yes ;;
	--keep-ssh) keep_ssh=yes ;;
	--spot) spot=yes ;;
	--no-spot) spot=none ;;
	--smoke-worker) smoke_worker=yes ;;
	--no-smoke-worker) smoke_worker=no ;;
	--region) region=$2 ;;
	--state) state=$2 ;;
	--cluster) cluster=$2 ;;
	--subnets) own_subnets=$2 ;;
	--allow-cidr) allow="$allow $2" ;;
	--ssh-cidr) ssh_cidr=$2 ;;
	--node-type) node_type=$2 ;;
	--node-workers) node_workers=$2 ;;
	--types) types=$2 ;;
	--ami) ami=$2 ;;
	--max-input-bytes) max_input=$2 ;;
	--max-workers) max_workers=$2 ;;
	--budget-per-day) budget=$2 ;;
	--volume-gib) volume=$2 ;;
	--kms-key) kms_key=$2 ;;
	--instance-profile) given_profile=$2 ;;
	--binaries) binaries=$2 ;;
	--fleet-runs) fleet_runs=$2 ;;
	--worker-packages) packages=$2 ;;
	--worker-egress) egress=$2 ;;
	--worker-profile) worker_profile=$2 ;;
	--set) add_setting "$2" ;;
	esac
}

# settle_flags fills in omitted flags from the saved settings or the defaults.
settle_flags() {
	asked_node_type=$node_type asked_node_workers=$node_workers asked_max_workers=$max_workers asked_smoke_worker=$smoke_worker
	[ -n "$allow" ] || allow=$(saved allow)
	[ -n "$ssh_cidr" ] || ssh_cidr=$(saved_ssh_cidr)
	given_ssh_cidr=$ssh_cidr
	[ -n "$node_type" ] || node_type=$(saved node_type)
	[ -n "$node_workers" ] || node_workers=$(saved node_workers)
	[ -n "$max_workers" ] || max_workers=$(saved max_workers)
	[ -n "$spot" ] || spot=$(saved spot)
	[ -n "$budget" ] || budget=$(saved budget)
	asked_volume=$volume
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
	node_type=${node_type:-t4g.small} max_workers=${max_workers:-8} volume=${volume:-16}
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
	*) usage_error "--ssh-cidr $ssh_cidr: expected one address, such as 203.0.113.7/32; port 22 is never opened to a range. If ssh leaves from a pool of addresses, pass one of them: when it cannot connect, setup prints a rule for you to add" ;;
	esac
	operator=${ssh_cidr:-$own/32}
	# A dry run without an address still shows the plan, with this as a warning.
	if is_private "$operator" && { [ -n "$ssh_cidr" ] || [ -z "$dry_run" ]; }; then
		usage_error "${operator%/32} is a private address: behind a NAT the nodes see a different one, so ssh would never connect. $public_address_hint"
	fi
	for n in "--node-workers=${node_workers:-0}" "--max-workers=$max_workers" "--volume-gib=$volume"; do
		case ${n#*=} in '' | *[!0-9]*) usage_error "${n%%=*} must be a whole number: ${n#*=} given" ;; esac
	done
	[ "${node_workers:-0}" -le 4096 ] || usage_error "--node-workers must be from 0 to 4096: $node_workers given"
	[ "$max_workers" -le 200 ] || usage_error "--max-workers must be from 0 to 200: $max_workers given"
	[ "$volume" -ge 8 ] || usage_error "--volume-gib must be at least 8, the size of the image: $volume given"
	case $budget in *[!0-9.]* | *.*.* | .) usage_error "--budget-per-day must be dollars, such as 12.50: $budget given" ;; esac
	case $kms_key in '' | arn:aws*:kms:*:key/*) ;; *) usage_error "--kms-key must be the ARN of a key, arn:aws:kms:REGION:ACCOUNT:key/ID: $kms_key given" ;; esac
	[ -z "$ami" ] || say "$ami" | grep -Eqx 'ami-[0-9a-f]+' || usage_error "--ami must be an ID such as ami-0123456789abcdef0: $ami given"
	max_input_bytes=''
	if [ -n "$max_input" ]; then
		max_input_bytes=$(parse_size "$max_input") || usage_error "--max-input-bytes must be a size above 0, such as 500MiB or 1.5GB: $max_input given"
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

# saved_ssh_cidr prints the --ssh-cidr of an earlier run. Releases up to 0.8.0 also saved one that
# they derived from --allow-cidr, and wrote no ssh_cidr_given.
saved_ssh_cidr() {
	if [ -n "$(saved ssh_cidr_given)" ]; then
		saved ssh_cidr
	else
		words_not_in "$(saved allow)" "$(saved ssh_cidr)" | tr -d ' '
	fi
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
	save default_min_retention "$default_min_retention" # which only a new deployment gets
	[ "$(saved cluster)" = "$cluster" ] || save cluster "$cluster"
	save ssh_cidr "$given_ssh_cidr"
	save ssh_cidr_given "${given_ssh_cidr:+yes}"
	save allow "$allow" # after ssh_cidr, which saved_ssh_cidr compares with the previous ranges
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

# settle_cluster takes the ID from the state folder or --cluster, or generates an ID.
settle_cluster() {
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
