#!/bin/sh
# usage: scripts/setup.sh [flags]      deploys a pair of nodes on AWS; run it again to resume or repair
#
# Creates two nodes in two zones, which launch EC2 workers on demand. Prints the
# planned resources, the cost and the open ports, and asks for confirmation. Each
# step is idempotent, so the script can be interrupted and run again.
# scripts/teardown.sh deletes the deployment.
set -eu
unset CDPATH
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=scripts/lib.sh
. "$here/lib.sh"
# shellcheck source=scripts/setup/quota.sh
. "$here/setup/quota.sh"
# shellcheck source=scripts/setup/settings.sh
. "$here/setup/settings.sh"
# shellcheck source=scripts/setup/network.sh
. "$here/setup/network.sh"
# shellcheck source=scripts/setup/nodes.sh
. "$here/setup/nodes.sh"
# shellcheck source=scripts/setup/flags.sh
. "$here/setup/flags.sh"
# shellcheck source=scripts/setup/preflight.sh
. "$here/setup/preflight.sh"
# shellcheck source=scripts/setup/zones.sh
. "$here/setup/zones.sh"
# shellcheck source=scripts/setup/plan.sh
. "$here/setup/plan.sh"
# shellcheck source=scripts/setup/binaries.sh
. "$here/setup/binaries.sh"
# shellcheck source=scripts/setup/groups.sh
. "$here/setup/groups.sh"
# shellcheck source=scripts/setup/role.sh
. "$here/setup/role.sh"
# shellcheck source=scripts/setup/instances.sh
. "$here/setup/instances.sh"
# shellcheck source=scripts/setup/addresses.sh
. "$here/setup/addresses.sh"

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
	begin cmp od ssh scp ssh-keygen tail wc "$(command -v shasum || say sha256sum)"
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
	settle_cluster
	settle_smoke_worker
	preflight
	show_plan
	[ -z "$dry_run" ] || exit 0
	confirm

	started=$(date +%s)
	mkdir -p "$state"
	restore_modes
	log=$state/log
	keep_flags
	number 1 image
	pin_images
	number 2 'binaries'
	prepare_binaries
	number 3 'key pair'
	ensure_key_pair
	number 4 'security groups'
	ensure_groups
	number 5 'role'
	ensure_role
	number 6 'nodes'
	ensure_nodes
	number 7 'keys'
	ensure_keys
	deliver_keys
	number 8 'installation'
	check_releases
	postpone_worker_test
	if [ -n "$smoke_worker" ]; then deliver worker_test; else deliver final; fi
	number 9 'test job'
	prove
	if [ -n "$smoke_worker" ] && [ "${node_workers:-0} $min_workers" != '0 0' ]; then
		found "restarting the nodes with ${node_workers:+--node-workers $node_workers and }min-workers $min_workers"
		deliver final
	fi
	check_fleet
	number 10 'port 22'
	close_ssh
	done_in "$(($(date +%s) - started))"
}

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
			{ inventory || say 'some cannot be listed'; } | sed "s/^/$program:   /" || true
			note "to resume:     scripts/setup.sh --state $(quote "$state")"
			note "to tear down:  scripts/teardown.sh --state $(quote "$state")"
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

# check_dry_run ACTION fails unless the error of the last call reports a successful dry run.
check_dry_run() {
	case $(code) in
	DryRunOperation) : >"$tmp/err" ;;
	UnauthorizedOperation | AccessDenied | AccessDeniedException) failed "$1 is required but was denied" ;;
	*) failed "AWS rejected a dry run of $1" ;;
	esac
}

main "$@"
