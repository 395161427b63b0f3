#!/bin/sh
# usage: scripts/teardown.sh [flags]      deletes what scripts/setup.sh created, and checks that nothing is left
set -eu
unset CDPATH
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/lib.sh
. "$here/lib.sh"
# shellcheck source=scripts/setup/groups.sh
. "$here/setup/groups.sh"

usage() {
	cat <<'USAGE'
usage: scripts/teardown.sh [flags]

Terminates the workers and nodes, and deletes their disks, addresses and all other resources of
the deployment. ALL JOBS AND RESULTS ARE DELETED: fetch a backup first if you need them.

  --state FOLDER     the deployment's state folder; default ~/.workmanager/prod
  --cluster ID       the deployment's ID, if its state folder is lost; requires --region
  --region REGION    the deployment's region, if its state folder is lost
  --dry-run          list the resources; delete nothing
  --yes              do not ask for confirmation

Lists the remaining resources, or prints "0 left". Safe to repeat, and to run on a partial deployment.
Exit codes: 0 nothing is left, 1 resources remain or cannot be read, 2 usage.
USAGE
}

main() {
	read_flags "$@"
	begin sed
	trap finish EXIT
	trap 'exit 130' INT
	trap 'exit 143' TERM HUP
	was=$(saved cluster)
	if [ -n "$was" ] && [ -n "$cluster" ] && [ "$was" != "$cluster" ]; then
		usage_error "--cluster $cluster: $state is the state of $was; use another --state"
	fi
	cluster=${cluster:-$was}
	if [ -z "$cluster" ]; then
		[ -z "$given_state" ] || [ -d "$state" ] || usage_error "--state $state: no such folder. If the state folder is lost, pass --cluster ID --region REGION"
		say "0 left: there is no deployment in $state. If the state folder is lost, pass --cluster ID --region REGION."
		exit 0
	fi
	check_cluster
	find_region
	[ -z "$was" ] || [ -n "$dry_run" ] || log=$state/log
	step='checking the account'
	find_account

	step='listing resources'
	inventory >"$tmp/all" || failed 'cannot list the resources; nothing was deleted'
	[ "$(count_seen)" != 0 ] || [ -n "$was$given_region" ] || exit_not_found # the deployment may be in another region than the default
	if [ ! -s "$tmp/all" ]; then
		forget
		say "0 left of $cluster in $region, account $account."
		exit 0
	fi
	home_account=$account # the deployment was found in this account
	say "Deployment $cluster in $region:"
	sed 's/^/  /' "$tmp/all"
	[ -z "$dry_run" ] || exit 0
	confirm

	[ -z "$was" ] || restore_modes # stop_fleet runs the state's binary
	errors=0
	denied=''
	step='stopping the fleet'
	stop_fleet
	step='terminating instances'
	end_instances
	step='deleting addresses'
	delete_addresses
	step='deleting security groups'
	delete_groups
	step='deleting the key pair'
	delete_key_pair
	step='deleting the role'
	delete_role
	step='checking for remaining resources'
	count
}

read_flags() {
	state=${WORKMANAGER_STATE:-$HOME/.workmanager/prod}
	dry_run='' yes='' given_state=''
	switches='--dry-run --yes -y'
	value_flags='--state --cluster --region'
	parse_flags "$@"
}

set_flag() {
	case $1 in
	--dry-run) dry_run=yes ;;
	--yes | -y) yes=yes ;;
	--state) state=$2 given_state=yes ;;
	--cluster)
		need_value "$@" # an empty one would mean the deployment of the state folder
		cluster=$2
		;;
	--region) region=$2 ;;
	esac
}

confirm() {
	[ -z "$yes" ] || return 0
	[ -t 0 ] || usage_error 'cannot ask for confirmation without a terminal: pass --yes, or preview with --dry-run'
	say 'Jobs and results that were not fetched will be deleted with the nodes.'
	printf 'Type %s to continue: ' "$cluster"
	read -r answer || answer=''
	[ "$answer" = "$cluster" ] || {
		say 'Nothing was deleted.'
		exit 1
	}
}

finish() {
	status=$?
	trap - EXIT
	rm -rf "$tmp"
	exit $status
}

# failed ends; what can be gone on with is trouble's.
failed() {
	trouble "$1"
	note "to resume: scripts/teardown.sh --cluster $cluster --region $region --state $(quote "$state")"
	exit 1
}

# trouble notes what did not work. The rest is done all the same; the count at the
# end is what matters.
trouble() {
	errors=$((${errors:-0} + 1))
	note "$step: $1"
	if [ -s "$tmp/err" ]; then
		sed "/^\$/d; s/^/$program:   /" "$tmp/err" >&2
		plain=$(explain)
		[ -z "$plain" ] || note "$plain"
	fi
	: >"$tmp/err"
}

# stop_fleet pauses the scheduler of each node. A node that does not confirm is
# terminated before the workers, so that nothing is launched after the count.
stop_fleet() {
	silent=''
	instances node >"$tmp/nodes" || failed 'cannot list the nodes'
	while read -r id _ name; do
		url=$(sed -n 's/^WORKMANAGER_NODE=//p' "$state/operator.env" 2>/dev/null | tr ',' '\n' | sed -n "$([ "$name" = b ] && echo 2 || echo 1)p")
		if [ -n "$url" ] && [ -x "$state/bin/workmanager" ] &&
			(
				# shellcheck source=/dev/null
				set -a && . "$state/operator.env"
				export WORKMANAGER_NODE="$url"
				limited "$state/bin/workmanager" fleet pause
			) >/dev/null 2>&1; then
			say "node $name has stopped launching"
		else
			silent="$silent $id"
		fi
	done <"$tmp/nodes"
	[ -n "$silent" ] || return 0
	say "cannot pause the fleet on these nodes, so they are terminated first:$silent"
	# shellcheck disable=SC2086 # words
	terminate $silent
	# shellcheck disable=SC2086 # words
	until_gone $silent
}

# limited COMMAND... kills the command after ten seconds. macOS has no timeout(1).
limited() {
	"$@" </dev/null &
	limited_pid=$!
	{ sleep 10 && kill "$limited_pid"; } &
	timer_pid=$!
	limited_status=0
	wait "$limited_pid" || limited_status=$?
	kill "$timer_pid" || true
	return "$limited_status"
}

# terminate IDS terminates instances, and adds those that it may not terminate to $denied.
# One unknown ID makes AWS reject the whole request, so each is then terminated separately.
terminate() {
	[ $# -gt 0 ] || return 0
	if call ec2 terminate-instances --instance-ids "$@" >/dev/null; then return 0; fi
	case $(code):$# in
	InvalidInstanceID.*:1) ;; # it is gone, or will be listed again
	UnauthorizedOperation:1) # an unknown instance has no tags, so the policy denies it too
		is_unknown "$1" && return
		denied="$denied $1"
		trouble "cannot terminate $1"
		;;
	InvalidInstanceID.* | UnauthorizedOperation:*) for i in "$@"; do terminate "$i"; done ;;
	*) trouble "cannot terminate $*" ;;
	esac
}

# is_unknown ID reports whether AWS does not know the instance. It keeps the last error.
is_unknown() {
	cp "$tmp/err" "$tmp/err.before"
	known=$(call ec2 describe-instances --instance-ids "$1" --query 'Reservations[].Instances[].InstanceId') || known=$(code | grep . || say error)
	mv "$tmp/err.before" "$tmp/err"
	case $known in '' | InvalidInstanceID.*) return 0 ;; esac
	return 1
}

# until_gone IDS waits until these have ended, as far as is known.
until_gone() {
	looks=0
	while [ $# -gt 0 ]; do
		left=" $*" # assumed if the instances cannot be listed
		if { instances node && instances worker; } >"$tmp/living"; then
			left=''
			for i in "$@"; do
				case "$denied " in *" $i "*) continue ;; esac
				if grep -q "^$i	" "$tmp/living"; then left="$left $i"; fi
			done
		elif [ "$(code)" = LoginFailed ]; then
			failed 'cannot list the instances'
		fi
		[ -n "$left" ] || return 0
		looks=$((looks + 1))
		[ "$looks" -lt "$patience" ] || {
			trouble "not terminated in time:$left"
			return 0
		}
		wait_for 'the instances to terminate'
	done
}

# end_instances ends workers, then nodes, until two looks some time apart show
# none: a launch may have been under way.
end_instances() {
	rounds=0 clear=''
	while [ "$clear" != twice ]; do
		{ instances worker && instances node; } >"$tmp/living" || {
			trouble 'cannot list the instances'
			return 0
		}
		if [ -s "$tmp/living" ]; then
			clear=''
			rounds=$((rounds + 1))
			[ "$rounds" -le 10 ] || {
				trouble "instances did not terminate: $(cut -f 1 "$tmp/living" | tr '\n' ' ')"
				return 0
			}
			denied_before=$denied
			denied=''
			ids=$(awk '$2 != "shutting-down" { print $1 }' "$tmp/living")
			# shellcheck disable=SC2086 # words
			terminate $ids
			say "terminating $(cut -f 1 "$tmp/living" | tr '\n' ' ')"
			# shellcheck disable=SC2046 # words
			until_gone $(cut -f 1 "$tmp/living")
			[ -z "$denied" ] || [ "$denied" != "$denied_before" ] || return 0 # denied twice: waiting does not help
			continue
		fi
		if [ -n "$clear" ]; then
			clear=twice
		else
			clear=once
			# An interface without an instance means that a setup was interrupted, perhaps just now.
			if [ "$rounds$silent" != 0 ] || grep -q '^network-interface eni-' "$tmp/all"; then
				wait_for 'AWS to list any recent launch' "$settle"
			fi
		fi
	done
}

# delete_when_free ID ARGS... deletes a resource with the given call. AWS takes a while to see that
# a resource is no longer used, so errors are retried. The resources of a step share $looks.
delete_when_free() {
	resource=$1
	shift
	until call "$@" >/dev/null; do
		case $resource:$(code) in
		eni-*:InvalidNetworkInterfaceID.NotFound | eipalloc-*:InvalidAllocationID.NotFound | sg-*:InvalidGroup.NotFound) return 0 ;;
		*:UnauthorizedOperation) ;;
		*:LoginFailed) failed "cannot delete $resource" ;;
		*)
			looks=$((looks + 1))
			if [ "$looks" -lt "$patience" ]; then
				wait_for "AWS to allow the deletion ($(code))"
				continue
			fi
			;;
		esac
		trouble "cannot delete $resource"
		return 0
	done
	say "deleted $resource"
}

# delete_addresses deletes the interfaces first, which disassociates their Elastic IPs.
delete_addresses() {
	list_interfaces >"$tmp/addresses" || trouble 'cannot list the network interfaces'
	list_addresses >>"$tmp/addresses" || trouble 'cannot list the Elastic IPs'
	looks=0
	while read -r _ id _; do
		case $id in
		eni-*) delete_when_free "$id" ec2 delete-network-interface --network-interface-id "$id" ;;
		eipalloc-*) delete_when_free "$id" ec2 release-address --allocation-id "$id" ;;
		esac
	done <"$tmp/addresses"
}

# delete_groups takes the rules away first: two groups that name each other keep
# each other.
delete_groups() {
	call ec2 describe-security-groups --filters "$(ours)" --query 'SecurityGroups[].[GroupId]' >"$tmp/groups" || {
		trouble 'cannot list the security groups'
		return 0
	}
	[ -s "$tmp/groups" ] || return 0
	rules_of "$(tr '\n' ',' <"$tmp/groups" | sed 's/,$//')" >"$tmp/rules" || trouble 'cannot list the security group rules'
	groups=$(cat "$tmp/groups")
	for group in $groups; do
		for way in in out; do
			verb=ingress
			[ "$way" = in ] || verb=egress
			rules=$(awk -v g="$group" -v w="$way" '$2 == g && $3 == w { print $1 }' "$tmp/rules")
			# shellcheck disable=SC2086 # words
			[ -z "$rules" ] || call ec2 "revoke-security-group-$verb" --group-id "$group" --security-group-rule-ids $rules >/dev/null || trouble "cannot revoke the rules of $group"
		done
	done
	looks=0
	for group in $groups; do
		is_named_by_others "$group" || delete_when_free "$group" ec2 delete-security-group --group-id "$group"
	done
}

# is_named_by_others GROUP reports whether rules of other security groups name the group, which
# prevents its deletion. It lists those groups; they are not the deployment's to change.
is_named_by_others() {
	for filter in ip-permission.group-id egress.ip-permission.group-id; do
		call ec2 describe-security-groups --filters "Name=$filter,Values=$1" --query 'SecurityGroups[].[GroupId,GroupName]' ||
			trouble "cannot list the security groups that name $1"
	done >"$tmp/naming"
	sort -u "$tmp/naming" | awk 'NR == FNR { ours[$1]; next } NF && !($1 in ours)' "$tmp/groups" - >"$tmp/others"
	while read -r id name; do
		trouble "security group $id ($name) still names $1: remove that rule, and run teardown again"
	done <"$tmp/others"
	[ -s "$tmp/others" ]
}

delete_key_pair() {
	call ec2 describe-key-pairs --filters "$(ours)" --query 'KeyPairs[].[KeyName]' >"$tmp/pairs" || {
		trouble 'cannot list the key pairs'
		return 0
	}
	while read -r name; do
		call ec2 delete-key-pair --key-name "$name" >/dev/null || trouble "cannot delete key pair $name"
	done <"$tmp/pairs"
}

# gone ARGS... calls AWS, and takes "there is no such thing" for done.
gone() {
	call "$@" >/dev/null || [ "$(code)" = NoSuchEntity ] || trouble "$1 $2 failed"
}

delete_role() {
	own_role || return 0
	name=wm-$cluster-node
	profile_of || {
		trouble 'cannot get the instance profile, so it and the role are not deleted'
		return 0
	}
	[ -z "$profile_role" ] || gone iam remove-role-from-instance-profile --instance-profile-name "$name" --role-name "$profile_role"
	[ -z "$profile" ] || gone iam delete-instance-profile --instance-profile-name "$name"
	gone iam delete-role-policy --role-name "$name" --policy-name workers
	gone iam delete-role --role-name "$name"
}

# count_seen prints the number of resources in $tmp/all, without those that could not be read.
count_seen() { grep -cv ' unknown: ' "$tmp/all" || true; }

count() {
	inventory >"$tmp/all" || failed 'cannot list the remaining resources'
	if [ ! -s "$tmp/all" ]; then
		forget
		say "0 left of $cluster in $region, account $account."
		return 0
	fi

	left=$(count_seen)
	if [ "$left" = 0 ]; then
		say "Nothing visible is left of $cluster in $region, account $account. Ask its administrator to check these:"
	else
		say "$left left of $cluster in $region:"
	fi
	sed 's/^/  /' "$tmp/all"
	note "to retry: scripts/teardown.sh --cluster $cluster --region $region --state $(quote "$state")"
	exit 1
}

# forget deletes the deployment's keys and settings, but keeps the log.
forget() {
	[ -z "$dry_run" ] && [ "$(saved cluster)" = "$cluster" ] || return 0
	[ -n "$home_account" ] || {
		note "keeping the deployment's keys and settings in $state: its AWS account is unknown. If the account is $account, delete the folder"
		return 0
	}
	rm -rf "${state:?}/keys" "$state/keys.new" "${state:?}/bin"
	rm -f "$state/ssh_key" "$state/ssh_key.pub" "$state/ssh_key.new" "$state/ssh_key.new.pub" "$state/known_hosts" \
		"$state/client.env" "$state/operator.env" "$state/policy.json" "$state/settings.new"
	rm -f "$state/settings" # last: until then this is run again
}

main "$@"
