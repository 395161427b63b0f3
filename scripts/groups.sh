# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that creates the security groups and sets their rules.
# teardown.sh uses rules_of.

ensure_groups() {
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

# rules_of GROUPS prints the rules of security groups, one a line: ID of the
# rule, group, way, protocol, port, with whom.
rules_of() {
	call ec2 describe-security-group-rules --filters "Name=group-id,Values=$1" \
		--query 'SecurityGroupRules[].[SecurityGroupRuleId,GroupId,IsEgress,IpProtocol,FromPort,ToPort,CidrIpv4,CidrIpv6,ReferencedGroupInfo.GroupId]' >"$tmp/list" || return 1
	awk '{
		with = ""
		for (i = 7; i <= 9; i++) if ($i != "None") with = $i
		port = $5 == $6 ? $5 : $5 "-" $6
		print $1, $2, ($3 == "True" ? "out" : "in"), $4, port, with
	}' "$tmp/list"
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

close_quietly() {
	[ -n "$opened" ] && [ -z "$keep_ssh" ] || return 0
	opened=''
	set_rules '' >/dev/null 2>&1 || note "port 22 of the nodes may still be open to $operator: run setup again, or scripts/teardown.sh"
}

# show_rules prints the plan's lines about ports.
show_rules() {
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
}
