# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that installs the nodes over ssh, and tests them.
#
# Every decision compares the wanted files with a survey of the node, so a run needs to know
# nothing of earlier ones. Setup never pauses or resumes the fleet: the client tokens of
# launches keep two nodes with different settings from launching twice.

# remote NODE COMMAND runs it on a node. A host is known by its instance, not by
# its address, which may have been another's.
remote() {
	to=$1
	shift
	# shellcheck disable=SC2029 # on this side, as meant
	ssh -i "$state/ssh_key" -o BatchMode=yes -o IdentitiesOnly=yes -o ConnectTimeout=10 -o ServerAliveInterval=5 \
		-o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile=\"$state/known_hosts\"" -o "HostKeyAlias=$(node_field "$to" id)" \
		"$ssh_user@$(node_field "$to" public_ip)" "$@"
}

# run_installer NODE ARGS runs install.sh on a node. The lock waits for the installer of an
# interrupted setup.
run_installer() { remote "$1" "flock -o . sudo sh -s $2" <"$parts/install.sh" 2>"$tmp/err"; }

# ask NODE COMMAND... runs a command of the program on a node, with the operator's token.
# Standard input is the command's. The token is read after sudo, which logs its arguments
# and the variables that it preserves.
ask() {
	on=$1
	shift
	with_token='IFS= read -r WORKMANAGER_TOKEN && export WORKMANAGER_TOKEN && exec "$@"'
	{ token_of operator && cat; } | remote "$on" "sudo sh -c '$with_token' sh /usr/local/bin/workmanager $* --node https://$(node_field "$on" private_ip):$api --ca /etc/workmanager/keys/ca.crt" 2>"$tmp/err"
}

# await TRIES WHAT COMMAND... repeats a command until it succeeds.
await() {
	tries_left=$1 goal=$2
	shift 2
	until "$@"; do
		tries_left=$((tries_left - 1))
		[ "$tries_left" -gt 0 ] || return 1
		wait_for "$goal"
	done
	: >"$tmp/err"
}

peer_of() { if [ "$1" = a ]; then say b; else say a; fi; }

# survey NODE reads what a node has. has NODE LINE and surveyed NODE WORD look it up.
#
# It retries every error but an unusable local key: a node that is booting may also reject a good key.
survey() {
	tries_left=$patience
	until run_installer "$1" survey >"$tmp/survey.$1"; do
		if grep -q '^Load key ".*/ssh_key": ' "$tmp/err"; then
			failed "ssh cannot use $state/ssh_key: it must be an intact copy of the key, which only you can read"
		fi

		tries_left=$((tries_left - 1))
		[ "$tries_left" -gt 0 ] || failed "cannot connect to node $1 by ssh; if $operator is not this machine's public address, pass --ssh-cidr. $(pool_advice)"

		ssh_error=$(tr -d '\r' <"$tmp/err" | sed '/^$/d' | tail -n 1)
		wait_for "ssh on node $1, from $operator${ssh_error:+; last error: $ssh_error}"
	done
	: >"$tmp/err"
}

# pool_advice explains how to admit a range to port 22. Setup leaves a rule with another description alone.
pool_advice() {
	say "If ssh leaves from a pool of addresses, also allow their RANGE yourself until setup has ended:" \
		"aws ec2 authorize-security-group-ingress --region $region --group-id $node_group" \
		"--ip-permissions 'IpProtocol=tcp,FromPort=22,ToPort=22,IpRanges=[{CidrIp=RANGE,Description=ssh}]'"
}

has() { grep -qxF "$2" "$tmp/survey.$1"; }
surveyed() { sed -n "s/^$2 //p" "$tmp/survey.$1" | tr '\n' ' '; }

# pack NODE FILES... copies the files that a node lacks to $tmp/upload, with the sums of all.
# It counts them in $packed.
pack() {
	for_node=$1
	shift
	packed=0
	rm -rf "$tmp/upload"
	mkdir "$tmp/upload"
	for file in "$@"; do
		line="$(sha256 <"$file") ${file##*/}"
		say "$line" >>"$tmp/upload/sums"
		has "$for_node" "$line" && continue
		cp "$file" "$tmp/upload/"
		packed=$((packed + 1))
	done
}

upload() {
	remote "$1" 'umask 077 && rm -rf wm-delivery && mkdir wm-delivery' </dev/null 2>"$tmp/err" || failed "cannot create the upload folder on node $1"
	scp -q -i "$state/ssh_key" -o BatchMode=yes -o IdentitiesOnly=yes -o ConnectTimeout=10 \
		-o StrictHostKeyChecking=accept-new -o "UserKnownHostsFile=\"$state/known_hosts\"" -o "HostKeyAlias=$(node_field "$1" id)" \
		"$tmp/upload"/* "$ssh_user@$(node_field "$1" public_ip):wm-delivery/" 2>"$tmp/err" || failed "cannot upload the files to node $1"
}

# --- keys -------------------------------------------------------------------

# ensure_keys makes the keys of the pair when the addresses of the nodes are known,
# and a new certificate for a node whose addresses have changed.
ensure_keys() {
	hosts=$(for node in a b; do say "$node=$(node_field "$node" private_ip),$(node_field "$node" public_ip)"; done)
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
		say "$hosts" >"$state/keys.new/hosts"
		rm -f "$state/keys.new/client.env" # it names this folder
		mv "$state/keys.new" "$state/keys"
		found "created in $state/keys"
	elif [ "$hosts" != "$(cat "$state/keys/hosts")" ]; then
		for host in $(words_not_in "$(tr '\n' ' ' <"$state/keys/hosts")" "$hosts"); do
			"$program_here" init --renew --out "$state/keys" --node "$host" >/dev/null 2>"$tmp/err" || failed "cannot renew the certificate of node ${host%=*}"
			found "renewed the certificate of node ${host%=*} for its new addresses"
		done
		: >"$tmp/err"
		say "$hosts" >"$state/keys/hosts"
	else
		found "exist in $state/keys"
	fi
}

# deliver_keys comes before any restart, so that a revocation arrives even if a build fails.
deliver_keys() {
	for node in a b; do survey "$node"; done
	for node in a b; do adopt_revocations "$node"; done
	for node in a b; do send_keys "$node"; done
	is_live operator || failed "the keys are installed, but the operator's token was revoked, and setup needs one. Create it with: $(quote "$program_here") token create --keys $(quote "$state/keys") --role operator --name operator >$(quote "$state/keys/operator.token")"
	write_env operator
	stale_client='' changed_client=''
	if is_live client; then
		write_env client
	else
		stale_client=yes
		note "$state/client.env is stale: its token was revoked. To use another one, write it to $state/keys/client.token and run setup again"
	fi
}

token_of() { say "$(cat "$state/keys/$1.token")"; }

# tokens_for NODE sets $tokens to the IDs of the tokens that the state folder has for a node.
tokens_for() {
	"$program_here" token ls --keys "$state/keys/$1" -o id >"$tmp/tokens" 2>"$tmp/err" || failed "cannot list the tokens in $state/keys/$1"
	tokens=$(tr '\n' ' ' <"$tmp/tokens")
}

# is_live ROLE reports whether both nodes accept setup's token of that role.
is_live() {
	token_id=$(token_of "$1" | cut -d _ -f 3)
	for node in a b; do
		tokens_for "$node"
		grep -qxF "$token_id" "$tmp/tokens" || return 1
	done
}

# adopt_revocations NODE revokes in the state folder the tokens that were revoked on a node.
adopt_revocations() {
	has "$1" has-tokens || return 0
	tokens_for "$1"
	installed=$(surveyed "$1" installed-token)
	! has "$1" "$(sha256 <"$state/keys/$1/tokens.json") tokens.json" || installed=$tokens
	for token_id in $(words_not_in "$(surveyed "$1" token)" "$installed"); do
		grep -qxF "$token_id" "$tmp/tokens" || continue
		"$program_here" token revoke --keys "$state/keys" "$token_id" >/dev/null 2>"$tmp/err" || failed "cannot revoke token $token_id in $state/keys"
		found "token $token_id was revoked on node $1; revoking it in $state/keys too"
	done
}

send_keys() {
	pack "$1" "$state/keys/$1"/*
	[ "$packed" != 0 ] || [ -z "$(surveyed "$1" installed-token)" ] || return 0
	tokens_for "$1"
	sed 's/^/installed-token /' "$tmp/tokens" >>"$tmp/upload/sums"
	upload "$1"
	run_installer "$1" 'keys wm-delivery' || failed "cannot install the keys on node $1"
	found "node $1: $packed files sent"
	[ -e "$tmp/upload/tokens.json" ] || return 0
	removed=$(words_not_in "$tokens" "$(surveyed "$1" token)")
	[ -z "$removed" ] || found "node $1: removed the tokens that $state/keys lacks: $removed"
}

# write_env ROLE writes ROLE.env. It reports a change first, so that an interruption cannot hide one.
write_env() {
	urls=https://$(node_field a public_ip):$api,https://$(node_field b public_ip):$api
	printf "# set -a; . '%s/%s.env'; set +a\nWORKMANAGER_NODE=%s\nWORKMANAGER_CA='%s/keys/ca.crt'\nWORKMANAGER_TOKEN=%s\nWORKMANAGER_CA_DATA=%s\n" \
		"$(escape_quotes "$state")" "$1" "$urls" "$(escape_quotes "$state")" "$(token_of "$1")" \
		"$(sed '/^-----/d' "$state/keys/ca.crt" | tr -d '\n')" >"$tmp/env"
	cmp -s "$tmp/env" "$state/$1.env" && return
	if [ "$1" = client ] && { [ -f "$state/client.env" ] || [ -n "$lost" ]; }; then
		changed_client=yes
		note "$state/client.env has changed, and clients need the new file. The nodes are at $urls"
	fi
	cp "$tmp/env" "$state/$1.env"
}

# --- service ----------------------------------------------------------------

# check_releases fails if a node runs a release that is too old for a rolling upgrade.
check_releases() {
	for node in a b; do
		has "$node" running || continue
		case $(surveyed "$node" release) in
		'' | 0.[0-9].* | 0.1[0-9].*)
			failed "node $node runs a release before 0.20.0. Upgrade to 0.20.0 first, with its own setup. Or run 'sudo systemctl stop workmanager' on node b, then on node a, and run setup again"
			;;
		esac
	done
}

# deliver PHASE brings both nodes to the settings of a phase: worker_test or final. A node that
# is down comes first, so that a bad build never stops the only one that runs.
deliver() {
	phase=$1
	first=a
	if has a running && ! has b running; then first=b; fi
	update_node "$first"
	update_node "$(peer_of "$first")"
	await_sync a b
	found 'the nodes are in sync'
}

# await_sync NODE... waits until these nodes report that every job is on both disks, and records
# that a replacement has copied them.
await_sync() {
	for node in "$@"; do
		await "$patience" "node $node to be in sync" in_step "$node" || failed "$(not_in_step "$node")"
	done
	[ "$(saved replaced)" = ab ] || save replaced '' # done_in reports the loss of both
}

update_node() {
	peer=$(peer_of "$1")
	mkdir -p "$tmp/files"
	config "$1" "$peer" >"$tmp/files/node.env"
	cp "$state/bin/workmanager-linux-$node_arch" "$tmp/files/workmanager"
	[ "$node_arch" = "$worker_arch" ] || cp "$state/bin/workmanager-linux-$worker_arch" "$tmp/files/"
	pack "$1" "$tmp/files"/* "$here/workmanager.service" "$parts/workmanager-backup.service" "$parts/workmanager-backup.timer"
	if [ "$packed" = 0 ] && has "$1" running && ! has "$1" unfinished; then
		found "node $1: no change, not restarted"
		return
	fi

	# A node that replicates is restarted only when all rows are on both disks, and must replicate again.
	health_check=answers
	session_tries=$((patience / 10))
	[ "$(saved replaced)" != "$peer" ] || session_tries=$patience # it copies all jobs first
	if has "$1" running && has "$peer" running && await "$session_tries" "node $peer to replicate" in_session "$peer"; then
		health_check=in_step
		await_sync "$peer"
	fi
	# A node that is full may stay so, unless an unfinished installation may be the cause.
	write_check=is_writable
	if has "$1" running && ! has "$1" unfinished && answers "$1" && grep -q '"writable": *false' "$tmp/status"; then
		write_check=true
	fi
	found "uploading to node $1, and starting it"
	upload "$1"
	run_installer "$1" 'service wm-delivery' >"$tmp/outcome" || restore_node "$1" 'does not start'
	await "$patience" "node $1 to start" "$health_check" "$1" || restore_node "$1" 'does not answer, or does not replicate,'
	await $((patience / 10)) "node $1 to accept jobs" "$write_check" "$1" || restore_node "$1" "refuses new jobs ($(json_string write_problem "$tmp/status"))"
	run_installer "$1" confirm || failed "cannot finish the installation on node $1"
	found "node $1: $(cat "$tmp/outcome"), $packed files sent"
	survey "$1"
}

# restore_node NODE PROBLEM fails the setup, after it has undone the installation on a node.
restore_node() {
	cp "$tmp/err" "$tmp/cause"
	run_installer "$1" restore >"$tmp/restored" || say 'Its previous files could not be restored.' >>"$tmp/restored"
	sed '$d' "$tmp/restored" | cat "$tmp/cause" - >>"$tmp/err"
	failed "node $1 $2 with this build and these settings. $(tail -n 1 "$tmp/restored") Run setup again with a build and settings that work"
}

answers() { ask "$1" status -o json </dev/null >"$tmp/status"; }

is_writable() { answers "$1" && grep -q '"writable": *true' "$tmp/status"; }

# in_session NODE reports whether a node is up and replicates with its peer.
in_session() { answers "$1" && grep -q '"session": *"sync"' "$tmp/status"; }

# in_step NODE reports whether every job is on the disks of both nodes.
in_step() { in_session "$1" && grep -q '"peer_complete": *true' "$tmp/status" && ! grep -q '"in_step": *false' "$tmp/status"; }

not_in_step() { say "node $1 is not in sync with its peer: $(json_string not_in_step "$tmp/status"); see 'journalctl -u workmanager' on that node"; }

# --- tests ------------------------------------------------------------------

# read_pauses sets $operator_pause to what an operator has paused: queue (with its hash jobs),
# fleet, or nothing.
read_pauses() {
	operator_pause=''
	for node in a b; do
		if ! has "$node" running || ! answers "$node"; then continue; fi
		if tr -d ' \n' <"$tmp/status" | grep -Eq '[{]("kind":"sha512",)?"by":"[^"]*","(reason|at)"'; then
			operator_pause=queue
		elif grep -q '"pause_asked": *true' "$tmp/status"; then
			operator_pause=fleet
		fi
	done
	: >"$tmp/err"
}

# postpone_worker_test leaves the test to a later run if an operator's pause would prevent it.
postpone_worker_test() {
	[ -n "$smoke_worker" ] || return 0
	read_pauses
	[ -n "$operator_pause" ] || return 0
	smoke_worker=''
	found "the $operator_pause is paused, so the worker is tested by the first run after 'workmanager $operator_pause resume'"
}

# check_fleet sets $obstacle to a pause or a limit that keeps the fleet from launching. It
# fails if the fleet should launch but cannot.
check_fleet() {
	obstacle=''
	for node in a b; do
		await "$patience" "the fleet on node $node" has_settled "$node" || failed "the fleet on node $node cannot launch: ${paused:-$(last_decision "$node")}"
		case $paused in
		'') ;;
		'an operator'*) obstacle="the fleet stays paused, as an operator asked; 'workmanager fleet resume' resumes it" ;;
		*) failed "the nodes are running, but the fleet cannot launch: $paused" ;;
		esac
	done
	[ -z "$obstacle" ] || return 0
	if [ -n "$no_launch" ]; then
		obstacle="the fleet launches no workers, since $no_launch"
	elif [ "${room:-}" = 0 ]; then
		obstacle='the vCPU quota has no room for a worker'
	elif is_budget_spent; then
		obstacle="today's --budget-per-day $budget has no room for a worker"
	elif [ -n "$(saved policy_changed)" ] && [ -z "$smoke_worker" ]; then
		obstacle=$(policy_advice)
	fi
}

# has_settled NODE reports whether a node's fleet has listed its instances, has what a launch
# needs, and is not throttled.
has_settled() {
	paused=''
	ask "$1" fleet ls -o json </dev/null >"$tmp/fleet" || return 1
	paused=$(json_string paused "$tmp/fleet")
	if grep -q '"launch_blocked": *true' "$tmp/fleet"; then return 1; fi
	case $paused in *RequestLimitExceeded* | *Throttling*) return 1 ;; esac
	grep -q '"seen_at"' "$tmp/fleet"
}

# last_decision NODE prints the reason of the fleet's last decision.
last_decision() {
	ask "$1" fleet explain --limit 1 -o json </dev/null >"$tmp/decision" || true
	json_string why "$tmp/decision"
}

# is_budget_spent reports whether the rest of the day's budget is less than the fleet reserves
# for a launch: the price of the drain time and a boot.
is_budget_spent() {
	[ -n "$budget" ] || return 1
	awk -v budget="$budget" -v price="$(worker_price)" '
		$1 == "\"spent_today\":" { spent = $2 + 0 }
		$1 == "\"drain_seconds\":" || $1 == "\"boot_seconds\":" { seconds += $2 }
		END { exit !(spent + price * seconds / 3600 > budget + 0) }' "$tmp/fleet"
}

# prove enqueues at one node, waits at the other, and computes again here.
prove() {
	iterations=1 # a node computes one iteration itself, also while the queue is paused
	read_pauses
	[ "${node_workers:-0}" = 0 ] || [ "$operator_pause" = queue ] || iterations=100000
	[ -z "$smoke_worker" ] || iterations=1000000
	head -c 32 /dev/urandom >"$tmp/proof"
	id=$(ask a enqueue - -n "$iterations" -o id <"$tmp/proof") || failed 'cannot submit a job to node a'
	[ -z "$smoke_worker" ] || wait_for_worker
	ask b job wait "$id" --timeout 15m --no-progress -o json </dev/null >"$tmp/job" || failed "node b does not have the result of $id"
	value=$(json_string value "$tmp/job")
	"$program_here" verify "$tmp/proof" -n "$iterations" --value "$value" >/dev/null 2>"$tmp/err" || failed "the value of $id is wrong"
	: >"$tmp/err"
	found "job $id: enqueued on a, read on b, value correct ($iterations iterations recomputed locally)"
	if [ -z "$smoke_worker" ]; then
		found 'no worker was tested; --smoke-worker tests one'
		return
	fi
	found 'a worker booted and computed the job'
	outcome='the worker has terminated'
	looks=0
	while :; do
		instances worker >"$tmp/living" || failed 'cannot list the workers'
		[ -s "$tmp/living" ] || break
		if ask a fleet explain --limit 1 -o json </dev/null | grep -q ' stays until '; then
			outcome='the worker stays for up to an hour, because --max-launches-per-hour allows no replacement'
			break
		fi
		looks=$((looks + 1))
		[ "$looks" -lt $((patience * 4)) ] || failed "the worker did not terminate; see 'workmanager fleet explain'"
		wait_for 'the worker to terminate after 90 s idle'
	done
	save smoke_worker ''
	found "$outcome"
}

# json_string NAME FILE prints the string of the first member with that name.
json_string() { sed -n "s/^.*\"$1\": *\"\\([^\"]*\\)\".*/\\1/p" "$2" | head -n 1; }

# wait_for_worker waits until job $id is done. It gives up at once if AWS rejects the
# launch for a reason that waiting does not cure. Node a leads the fleet.
wait_for_worker() {
	found "job $id is waiting for a worker to boot, which takes one or two minutes"
	is_explained=''
	looks=0
	until ask b job wait "$id" --timeout "${pause}s" --no-progress -o json </dev/null >"$tmp/job"; do
		ask a fleet ls -o json </dev/null >"$tmp/fleet" || true # the next round asks again
		ask a fleet explain --limit 1 -o json </dev/null >"$tmp/decision" || true
		paused=$(json_string paused "$tmp/fleet")
		case $paused in
		*RequestLimitExceeded* | *Throttling*) ;;
		*PendingVerification*)
			[ -n "$is_explained" ] || found "$unverified The fleet retries every minute."
			is_explained=yes
			;;
		*'Free plan'*) no_worker "$(free_plan_advice) After an upgrade the fleet may take 15 minutes to try again." ;;
		until*) no_worker "launches are paused $paused" ;;
		'an operator'*) no_worker "launches are paused: run 'workmanager fleet resume'" ;;
		esac
		if grep -Eq '"have": *0' "$tmp/fleet" && grep -q VcpuLimitExceeded "$tmp/decision"; then
			no_worker "the account's vCPU quota has no room for a worker beside the nodes (VcpuLimitExceeded): ask AWS for more ('Service Quotas', EC2)"
		fi
		looks=$((looks + 1))
		[ "$looks" -ge $((patience * 2)) ] || continue
		case $paused in *PendingVerification*) no_worker "$unverified Run setup again after AWS's email." ;; esac
		no_worker "${paused:-$(json_string why "$tmp/decision")}; 'aws ec2 get-console-output' shows how an instance booted"
	done
}

# no_worker REASON fails the setup. It cancels the test job, for which the fleet would
# otherwise keep launching.
no_worker() {
	ask a job cancel "$id" </dev/null >/dev/null || note "cannot cancel the test job: run 'workmanager job cancel $id'"
	: >"$tmp/err"
	failed "the nodes are running, but no worker computed the test job (--no-smoke-worker skips it): $1"
}
