# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that prints the plan, its cost and the final summary.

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

# show_budget prints whose prices the budget counts. The listed ones are wrong outside us-east-1.
show_budget() {
	[ -n "$budget" ] && [ "$region" != us-east-1 ] || return 0
	listed_types=$(words_not_in "$(say "$given_prices" | tr ',=' '  ')" "$types")
	if [ -z "$listed_types" ]; then
		say "Budget        \$$budget a day, at the prices of --set prices=$given_prices"
		return
	fi

	say "Budget        \$$budget a day, at the prices of us-east-1 for $(list_of "${listed_types% }"), so you may pay more."
	say "              Pass the hourly prices of $region: --set prices=${given_prices:+$given_prices,}$(say "$listed_types" | sed 's/ /=DOLLARS,/g; s/,$//')"
}

# not_changed lists the existing nodes that differ from --node-type or --instance-profile, or are
# smaller than --volume-gib, and explains how to replace them.
not_changed() {
	for node in a b; do
		other_profile=$(words_not_in "${given_profile:-wm-$cluster-node}" "$(profile_on "$node")")
		[ "$(type_of "$node")$other_profile" != "$node_type" ] || [ "$(size_of "$node")" -lt "$volume" ] || continue
		say "              node $node is unchanged, $(type_of "$node") with $(size_of "$node") GiB${other_profile:+ and instance profile ${other_profile% }}. To replace it: aws ec2 terminate-instances" \
			"--region $region --instance-ids $(node_field "$node" id); then run setup again, and wait until 'workmanager doctor' passes before replacing the other node"
	done
}

# missing_resources lists what setup creates before the nodes.
missing_resources() {
	is_own_key_pair || printf '1 key pair, '
	case ${node_group:+x}${worker_group:+x} in
	'') printf '2 security groups, ' ;;
	x) printf '1 security group, ' ;;
	esac
	[ -z "$given_profile" ] || return 0
	if [ -n "$new" ] || ! profile_of || [ -z "$profile_role" ]; then printf '1 role with its instance profile'; fi
	: >"$tmp/err"
}

# show_resources prints the plan's lines about what exists, and what setup creates.
show_resources() {
	absent=''
	for node in a b; do
		description="node $node, $(node_field "$node" id) ($(type_of "$node"), $(node_field "$node" state))"
		case $(node_field "$node" state) in
		'') absent=$absent$node ;;
		stopped) say "Starts        $description" ;;
		*) say "Restarts      $description, if its build or settings change; one node at a time" ;;
		esac
	done
	{
		say "$(missing_resources)" | sed 's/, $//; /^$/d'
		case $absent in
		ab) say "2 nodes $node_type in ${zones% *} and ${zones#* }, encrypted volumes of $new_volume GiB" ;;
		'') say 'no node' ;;
		*) say "node $absent, $node_type, with an encrypted volume of $new_volume GiB" ;;
		esac
		[ -z "$given_profile" ] || say "using instance profile $given_profile"
	} | sed '1s/^/Will create   /; 1!s/^/              /'
}

# warn_if_smaller NODE PEER warns if NODE will be created with a smaller volume than PEER has.
warn_if_smaller() {
	[ -z "$(node_field "$1" id)" ] && [ "$new_volume" -lt "$(size_of "$2")" ] || return 0
	say "WARNING       node $1 gets $new_volume GiB, but node $2 has $(size_of "$2") GiB. If the jobs do not fit, node $1 cannot copy them all,"
	say "              and with min-retention both nodes delete history early. Omit --volume-gib to match node $2"
}

show_plan() {
	market='on demand'
	[ -z "$spot" ] || market='Spot, then on demand'
	say "Checking      $arn, $region"
	say "Deployment    ${cluster:-(a new ID)}${new:+, new}; state in $state"
	show_resources
	[ -z "$own_subnets" ] || say "              in $vpc: $(subnet_of a) and $(subnet_of b)"
	show_addresses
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
	if [ -n "$min_retention" ]; then
		say "History       min-retention=$min_retention: if space is short, ended jobs and outputs older than that"
		say "              are deleted early; --set min-retention=0 turns this off"
	fi
	sed '1s/^/Quota         /; 1!s/^/              /' "$tmp/quota"
	say "Cost          $(money)"
	{ idle_cost && surplus; } | sed 's/^/              /'
	show_budget
	[ -z "$smoke_worker" ] || say "Tests         that one worker boots, computes and terminates: about 5 minutes and $(smoke_cost); --no-smoke-worker skips it"
	show_rules
	[ -z "$key_pair" ] || is_own_key_pair || say "Removes       key pair $key_pair, and creates another: its private key is not in $state"
	warn_if_smaller a b
	warn_if_smaller b a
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
	say "  Dashboard  https://$(node_field a public_ip):$api/  https://$(node_field b public_ip):$api/"
	[ -n "$allow" ] || say "             (closed to all clients; open it with scripts/setup.sh --state $(quote "$state") --allow-cidr A.B.C.D/32)"
	for node in a b; do
		[ -n "$(saved "lasting_$node")" ] || say "             (node $node has no lasting address: a stop or a replacement changes it)"
	done
	say "  Browser    warns until you import $state/keys/ca.crt: see \"Trust the certificate in a browser\" in web/docs/pair.md"
	if [ -n "$own_subnets$egress" ]; then
		say "  In the VPC https://$(node_field a private_ip):$api,https://$(node_field b private_ip):$api, for clients that a private --allow-cidr admits"
		say "  Database   for handlers, your database must allow security group $worker_group (wm-$cluster-worker),"
		say "             and --worker-egress must have its port (now: ${egress:-none})"
	fi
	if [ -n "$stale_client" ]; then
		say "  Token      in $state/operator.env (0600); $state/client.env is stale"
	else
		say "  Token      in $state/client.env (0600); for the fleet: $state/operator.env"
		say "  Try        set -a; . $(quote "$state/client.env"); set +a; $(quote "$program_here") enqueue README.md -n 1000000 --wait"
	fi
	[ -z "$other_profiles" ] || say "  Policy     the role of $other_profiles needs $state/policy.json; only --smoke-worker tests that"
	say "  Backups    daily on each node in /var/backups/workmanager, seven kept"
	say "  Running    $(money)"
	idle_cost | sed 's/^/             /'
	say "  Stop paying:  scripts/teardown.sh --state $(quote "$state")"
}
