# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that compares a deployment with the account's vCPU quotas.
#
# EC2 has one quota for on-demand instances of the standard families, and one for Spot.
# The defaults of a new deployment shrink to fit. Flags and saved settings never change.
# Unused capacity reservations also take from a quota, but are not counted here.

on_demand_code=L-1216C47A
spot_code=L-34B43A08
small_types='c8a.medium c7a.medium' # one vCPU
small_node_type=c6g.medium          # one vCPU, with the architecture and memory of the default

# awk_vcpus defines vcpus(TYPE, THREADS): the vCPUs that an instance takes from a standard
# quota. THREADS is its reported size, if any. StandardVCPUs in package ec2 has the same rule.
awk_vcpus='function vcpus(type, threads,    part, n) {
	split(type, part, "[.]")
	if (part[1] !~ /^([acdhimrtz]|im|is)[0-9]/) return 0
	sub(/^metal-/, "", part[2])
	n = 0
	if (part[2] == "xlarge") n = 4
	else if (part[2] ~ /^[0-9]+xl/) n = 4 * int(part[2])
	else if (part[2] == "large") n = 2
	else if (part[2] == "medium") n = (part[1] ~ /^t/) ? 2 : 1
	else if (part[2] ~ /^(nano|micro|small)$/) n = (part[1] == "t2") ? 1 : 2
	return (threads > n) ? threads : n
}'

vcpus() { awk -v type="$1" "$awk_vcpus"' BEGIN { print vcpus(type, 0) }'; }

# check_quota fails if the deployment cannot work, and writes the plan's lines to $tmp/quota.
check_quota() {
	if ! read_quotas; then
		reason=$(code)
		case $reason in
		AccessDenied*) advice=": it needs servicequotas:$quota_action" ;;
		*) advice='' ;;
		esac
		say "not checked${reason:+ ($reason)}$advice. The nodes take $(node_vcpus) vCPUs, and a worker $(vcpus "${types%% *}")" >"$tmp/quota"
		: >"$tmp/err"
		return
	fi
	free_text="$on_demand_free of $on_demand_limit on-demand vCPUs"
	[ -z "$spot" ] || free_text="$free_text and $spot_free of $spot_limit Spot vCPUs"
	say "$free_text are available; the nodes take $(node_vcpus)" >"$tmp/quota"
	[ -z "$new" ] || fit_defaults

	if [ "$(node_vcpus)" -gt "$on_demand_free" ] && [ "$(node_field a state) $(node_field b state)" != 'running running' ]; then
		quota_failed 'the nodes do not fit' "$(no_nodes_advice)"
	fi
	room=$(workers_that_fit)
	[ "$room" -lt "$max_workers" ] || return 0
	if [ "$room" = 0 ] && needs_a_worker; then
		quota_failed "no ${types%% *} worker fits beside them" "$(no_worker_advice)"
	fi
	say "WARNING: there is room for $room of the $max_workers workers" >>"$tmp/quota"
}

# read_quotas sets the limits, and the vCPUs that instances of other deployments or owners leave free.
read_quotas() {
	read_limit "$on_demand_code" || return 1
	on_demand_limit=$quota_limit
	spot_limit=0
	if [ -n "$spot" ]; then
		read_limit "$spot_code" || return 1
		spot_limit=$quota_limit
	fi
	call ec2 describe-instances --filters Name=instance-state-name,Values=pending,running \
		--query "Reservations[].Instances[].[InstanceType,InstanceLifecycle,CpuOptions.CoreCount,CpuOptions.ThreadsPerCore,Tags[?Key=='workmanager:cluster']|[0].Value]" >"$tmp/running" || return 1
	on_demand_free=$(free_vcpus on-demand "$on_demand_limit")
	spot_free=$(free_vcpus spot "$spot_limit")
}

# read_limit CODE sets quota_limit to the account's applied value, or to AWS's default if it has none.
read_limit() {
	set -- --service-code ec2 --quota-code "$1" --query Quota.Value
	quota_action=GetServiceQuota
	if ! call service-quotas get-service-quota "$@" >"$tmp/limit"; then
		[ "$(code)" = NoSuchResourceException ] || return 1
		quota_action=GetAWSDefaultServiceQuota
		call service-quotas get-aws-default-service-quota "$@" >"$tmp/limit" || return 1
	fi
	quota_limit=$(sed 's/\..*//' "$tmp/limit" | grep -Ex '[0-9]+')
}

# free_vcpus MARKET LIMIT
free_vcpus() {
	awk -v market="$1" -v free="$2" -v own="${cluster:-(new)}" "$awk_vcpus"'
		($2 == "spot") == (market == "spot") && $5 "" != own "" { free -= vcpus($1, $3 * $4) }
		END { if (free < 0) free = 0; print free }' "$tmp/running"
}

node_vcpus() { say $(($(vcpus "$(type_of a)") + $(vcpus "$(type_of b)"))); }

# workers_that_fit prints how many of --max-workers fit beside the nodes. Like the fleet, it
# takes each type once per zone, and Spot first.
workers_that_fit() {
	awk -v types="$types" -v max="$max_workers" -v spot="$spot_free" -v on_demand="$((on_demand_free - $(node_vcpus)))" "$awk_vcpus"' BEGIN {
		count = split(types, type, " ")
		for (k = 0; k < max; k++) {
			n = vcpus(type[int(k / 2) % count + 1], 0)
			if (n <= spot) spot -= n
			else if (n <= on_demand) on_demand -= n
			else break
		}
		print k
	}'
}

# needs_a_worker reports whether this run depends on a worker. The mere repair or upgrade of
# a deployment does not.
needs_a_worker() {
	[ -z "$new$smoke_worker" ] || return 0
	[ -n "$asked_types" ] && [ "$(list_of "$types")" != "$(saved types)" ]
}

# fit_defaults shrinks the defaults: the number of workers, then their type, then the nodes' type.
# As a last resort the nodes compute, without workers.
fit_defaults() {
	usual_node_type=$node_type
	usual_types=$types
	if ! choose_sizes "${asked_max_workers:-1}" && ! choose_sizes 1; then
		[ -z "$asked_max_workers$asked_types" ] && [ "$asked_smoke_worker" != yes ] || return 0
		choose_sizes 0 || return 0
	fi
	room=$(workers_that_fit)
	changes=''
	[ "$node_type" = "$usual_node_type" ] || changes=" --node-type $node_type"
	[ "$types" = "$usual_types" ] || changes="$changes --types $(list_of "$types")"
	if [ "$room" != "$max_workers" ] && [ -z "$asked_max_workers" ]; then
		max_workers=$room
		changes="$changes --max-workers $room"
		if [ "$room" = 0 ]; then
			smoke_worker=''
			node_workers=${asked_node_workers:-1}
			changes="$changes --node-workers $node_workers"
		fi
	fi
	[ -n "$changes" ] || return 0
	{
		say "$free_text are available; the nodes take $(node_vcpus)"
		say "to fit, setup uses$changes"
		[ "$room" != 0 ] || say "WARNING: no worker fits, so program jobs need workers of your own"
		say "for more: $(raise_command); then run setup with other values"
	} >"$tmp/quota"
}

# choose_sizes N sets the first types with which the nodes and N workers fit, or restores the usual ones.
choose_sizes() {
	smaller_node_type=$usual_node_type
	smaller_types=$usual_types
	if [ -z "$free_plan" ]; then # the Free plan has no type with one vCPU
		[ -n "$asked_node_type" ] || smaller_node_type=$(offered "$small_node_type" || say "$usual_node_type")
		[ -n "$asked_types" ] || smaller_types=$(offered "$small_types" || say "$usual_types")
	fi
	for node_type in "$usual_node_type" "$smaller_node_type"; do
		[ "$(node_vcpus)" -le "$on_demand_free" ] || continue
		for types in "$usual_types" "$smaller_types"; do
			[ "$(workers_that_fit)" -lt "$1" ] || return 0
		done
	done
	node_type=$usual_node_type
	types=$usual_types
	return 1
}

no_nodes_advice() {
	if [ -z "$free_plan" ] && [ "$on_demand_free" -ge 2 ] && offered "$small_node_type" >/dev/null; then
		say "terminate other instances, or choose a --node-type with one vCPU, such as $small_node_type"
	else
		say 'terminate other instances, or choose another --region'
	fi
}

no_worker_advice() {
	if [ -z "$free_plan" ] && [ "$(node_vcpus)" -lt "$on_demand_free" ] && smaller_types=$(offered "$small_types"); then
		say "pass --types $(list_of "$smaller_types") (one vCPU)"
	else
		say 'let the nodes compute with --max-workers 0 --node-workers 1'
	fi
}

raise_command() {
	say "aws service-quotas request-service-quota-increase --region $region --service-code ec2 --quota-code $on_demand_code --desired-value $((on_demand_limit + 32))"
}

# quota_failed PROBLEM ADVICE
quota_failed() {
	failed "the vCPU quota in $region is too small: $free_text are available, the nodes take $(node_vcpus), and $1. Nothing was changed. Either $2, or ask AWS for more: $(raise_command)"
}
