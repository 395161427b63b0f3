# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that makes a node's settings: its own, and the ones given with --set.
#
# $tmp/set has one NAME=VALUE per line, named like the flags of 'workmanager node'. Values
# are text: they are never evaluated, and never part of a remote command.

# These settings name a file, which setup would have to deliver.
file_settings='tls-cert tls-key tls-ca api-cert api-key'

# add_setting NAME=VALUE appends the argument of a --set to $given_settings.
add_setting() {
	case $1 in
	*[[:cntrl:]]*) usage_error '--set: a setting cannot contain a line break or another control character' ;;
	*=*) ;;
	*) usage_error "--set $1: expected NAME=VALUE, such as min-workers=1; NAME= clears a setting" ;;
	esac
	name=$(say "${1%%=*}" | flag_names)
	is_valid "${name:-=}" '[a-z][a-z0-9-]+' || usage_error "--set $1: expected the name of a flag of 'workmanager node', such as min-workers"
	given_settings="$given_settings$name=${1#*=}
"
}

# flag_names converts --min-workers and WORKMANAGER_MIN_WORKERS to min-workers.
flag_names() { tr 'A-Z_' 'a-z-' | sed 's/^--//; s/^workmanager-//'; }

# settle_settings merges --set into the saved settings, and reads those that the plan needs.
settle_settings() {
	own_settings=$(own_config a b | cut -d = -f 1 | flag_names)
	for name in $(printf '%s' "$given_settings" | cut -d = -f 1); do refuse_reserved "$name"; done
	{
		sed -n 's/^set\.//p' "$state/settings" 2>/dev/null || true
		printf '%s' "$given_settings"
	} | awk -F = '{ last[$1] = $0 } END { for (name in last) if (last[name] != name "=") print last[name] }' | sort >"$tmp/set"

	given_prices=$(setting prices)
	one_price='[a-z][a-z0-9-]*\.[a-z0-9-]+=[0-9]*\.?[0-9]+'
	is_valid "$given_prices" "$one_price(,$one_price)*" ||
		usage_error "--set prices must be TYPE=DOLLARS an hour, such as prices=c5.large=0.085,m5.large=0.096: $given_prices given"
	for name in min-workers worker-disk-gib max-launches-per-hour; do
		is_valid "$(setting "$name")" '0|[1-9][0-9]{0,8}' || usage_error "--set $name must be a whole number: $(setting "$name") given"
	done
	min_workers=$(setting min-workers | grep . || say 0)
}

# setting NAME prints a value of --set.
setting() { sed -n "s/^$1=//p" "$tmp/set"; }

# settle_min_retention sets $default_min_retention, which a new deployment gets and keeps until
# --set names min-retention. $min_retention is that default if the nodes accept it, or else empty.
settle_min_retention() {
	min_retention=''
	default_min_retention=$(saved default_min_retention)
	[ -z "$new" ] || default_min_retention=24h
	if say "$given_settings" | cat - "$tmp/set" | grep -q '^min-retention='; then default_min_retention=''; fi
	[ -n "$default_min_retention" ] || return 0

	checker=${binaries:-$tmp}/workmanager # check_given_settings builds it if there is a --set
	if "$checker" node --help >"$tmp/help" 2>/dev/null; then
		if ! grep -q -e '--min-retention ' "$tmp/help"; then
			[ -z "$new" ] || default_min_retention='' # an upgrade must not turn it on
			return 0
		fi
		if [ -s "$tmp/set" ] && ! check_settings "$checker" "--min-retention=$default_min_retention"; then
			: >"$tmp/err" # the retention is shorter
			return 0
		fi
	fi
	min_retention=$default_min_retention
}

refuse_reserved() {
	case $1 in
	prices) return ;;
	insecure) usage_error '--set insecure: the nodes of a deployment always use TLS and tokens' ;;
	check | help) usage_error "--set $1: not a setting" ;;
	esac
	case " $file_settings " in *" $1 "*) usage_error "--set $1: this setting names a file, and setup delivers only its own files" ;; esac
	say "$own_settings" | grep -qx "$1" || return 0
	case $1 in
	workers) own_flag=node-workers ;;
	worker-public-ip) own_flag=worker-egress ;;
	aws-region) own_flag=region ;;
	*) own_flag=$1 ;;
	esac
	if usage | grep -Eq "^  --${own_flag}([ ,]|\$)"; then
		usage_error "--set $1: setup writes this setting itself; use --$own_flag"
	fi
	usage_error "--set $1: setup writes this setting itself, and has no flag to change it"
}

keep_settings() {
	{
		sed '/^set\./d' "$state/settings"
		sed 's/^/set./' "$tmp/set"
	} >"$state/settings.new"
	mv "$state/settings.new" "$state/settings"
}

# check_settings BINARY [FLAG] lets a binary validate the settings, and leaves its error in $tmp/err.
# Settings from --set are passed as flags, so that an unknown name is an error too.
check_settings() {
	checker=$1 extra_flag=${2:-}
	"$checker" node --help >"$tmp/help" 2>"$tmp/err" || return
	if ! grep -q -e '--check ' "$tmp/help"; then
		note "this build has no 'node --check', so the settings are not checked before a node restarts"
		return
	fi
	own_config a b | sed '/^[A-Z_]*=$/d' >"$tmp/own"
	set --
	while IFS= read -r line; do set -- "$@" "$line"; done <"$tmp/own"
	set -- "$@" "$checker" node --check --log-format text
	[ -z "$extra_flag" ] || set -- "$@" "$extra_flag"
	while IFS= read -r line; do set -- "$@" "--$line"; done <"$tmp/set"
	env -i "PATH=$PATH" "$@" >/dev/null 2>"$tmp/err" || return
	: >"$tmp/err"
}

# prices prints those that are known of the types of workers, as the node takes them.
prices() {
	known=''
	for t in $types; do
		[ -z "$(price "$t")" ] || known="$known $t=$(price "$t")"
	done
	list_of "${known# }"
}

# address_of NODE prints a node's private address, or an example before the node exists.
address_of() {
	example=192.0.2.1
	[ "$1" = a ] || example=192.0.2.2
	node_field "$1" private_ip | grep -vx None || say "$example"
}

# own_config NODE PEER prints every setting that setup writes itself, also the empty ones.
# Only the addresses differ between the nodes, since both must launch the same workers.
own_config() {
	address=$(address_of "$1")
	cores=$node_workers # if empty, the node computes only tiny jobs
	[ "$phase" = final ] || cores=${node_workers:+0}
	cat <<-CONFIG
		WORKMANAGER_NAME=$1
		WORKMANAGER_LISTEN=$address:$api
		WORKMANAGER_GOSSIP=$address:$gossip
		WORKMANAGER_JOIN=$(address_of "$2"):$gossip
		WORKMANAGER_ADVERTISE=$address:$api
		WORKMANAGER_CLUSTER=${cluster:-new}
		WORKMANAGER_DATA_DIR=/var/lib/workmanager
		WORKMANAGER_KEYS=/etc/workmanager/keys
		WORKMANAGER_BINARIES=/opt/workmanager/binaries
		WORKMANAGER_WORKERS=$cores
		WORKMANAGER_MAX_INPUT_BYTES=$max_input_bytes
		WORKMANAGER_LOG_FORMAT=json
		WORKMANAGER_FLEET=ec2
		WORKMANAGER_AMI=${worker_image:-}
		WORKMANAGER_SUBNETS=$(list_of "${subnets:-}")
		WORKMANAGER_TYPES=$(list_of "$types")
		WORKMANAGER_WORKER_SG=${worker_group:-}
		WORKMANAGER_WORKER_NODE=https://$(address_of a):$api,https://$(address_of b):$api
		WORKMANAGER_FLEET_RUNS=$fleet_runs
		WORKMANAGER_WORKER_PACKAGES=$packages
		WORKMANAGER_WORKER_PUBLIC_IP=${egress:+true}
		WORKMANAGER_WORKER_PROFILE=$worker_profile
		WORKMANAGER_MAX_WORKERS=$max_workers
		WORKMANAGER_SPOT=${spot:+true}
		WORKMANAGER_BUDGET_PER_DAY=$budget
		WORKMANAGER_PRICES=$(prices)
		AWS_REGION=$region
	CONFIG
}

# config NODE PEER prints a node's node.env. During the worker test no node has workers, so that
# a worker gets the job, and min-workers is left out, so that the worker terminates.
config() {
	own_config "$1" "$2" | sed '/^[A-Z_]*=$/d'
	[ -z "$min_retention" ] || say "WORKMANAGER_MIN_RETENTION=$min_retention"
	while IFS= read -r line; do
		case $phase:${line%%=*} in *:prices | worker_test:min-workers) continue ;; esac
		say "WORKMANAGER_$(say "${line%%=*}" | tr 'a-z-' 'A-Z_')=$(quote "${line#*=}")"
	done <"$tmp/set"
}

# quote VALUE prints a value so that systemd and a shell both read it unchanged.
quote() {
	if is_valid "$1" '[A-Za-z0-9_.,:/=+-]+'; then
		say "$1"
	else
		say "\"$(say "$1" | sed 's/[\\"`$]/\\&/g')\""
	fi
}
