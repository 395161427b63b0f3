# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that creates the security groups and sets their rules.
# teardown.sh uses rules_of.

rule_description='workmanager setup' # marks the rules that setup adds

# find_groups sets $node_group and $worker_group, each to '' if the group does not exist, and
# writes their rules to $tmp/rules.
find_groups() {
	node_group='' worker_group=''
	: >"$tmp/rules"
	[ -z "$new" ] || return 0
	call ec2 describe-security-groups --filters "$(ours)" Name=vpc-id,Values="$vpc" --query 'SecurityGroups[].[GroupId,GroupName]' >"$tmp/groups" || failed 'cannot list the security groups'
	node_group=$(awk -v n="wm-$cluster-node" '$2 == n { print $1 }' "$tmp/groups")
	worker_group=$(awk -v n="wm-$cluster-worker" '$2 == n { print $1 }' "$tmp/groups")
	existing_groups=$node_group${node_group:+${worker_group:+,}}$worker_group
	[ -z "$existing_groups" ] || rules_of "$existing_groups" >"$tmp/rules" || failed 'cannot list the security group rules'
}

# find_dns_servers sets $dns_servers to the ranges of the servers in the VPC's DHCP options, or
# to "unknown" if reading those is denied. It omits AmazonProvidedDNS, which groups do not filter.
find_dns_servers() {
	dns_servers=''
	dhcp_options=$(call ec2 describe-vpcs --vpc-ids "$vpc" --query 'Vpcs[].[DhcpOptionsId]') || failed "cannot describe $vpc"
	case $dhcp_options in dopt-*) ;; *) return 0 ;; esac
	if ! call ec2 describe-dhcp-options --dhcp-options-ids "$dhcp_options" \
		--query "DhcpOptions[].DhcpConfigurations[?Key=='domain-name-servers'][].Values[].Value" >"$tmp/list"; then
		[ "$(code)" = UnauthorizedOperation ] || failed "cannot read the DHCP options of $vpc"
		: >"$tmp/err"
		dns_servers=unknown
		return
	fi
	dns_servers=$(tr '\t, ' '[\n*]' <"$tmp/list" | awk '/^[0-9.]+$/ { printf "%s/32 ", $1 } /:/ { printf "%s/128 ", tolower($1) }')
	dns_servers=${dns_servers% }
}

ensure_groups() {
	for role in node worker; do
		case $role in node) id=$node_group ;; worker) id=$worker_group ;; esac
		if [ -z "$id" ]; then
			id=$(create_group "$role") || made_before "wm-$cluster-$role" || failed "cannot create the security group for ${role}s"
			found "$role $id created"
		else
			found "$role $id exists"
		fi
		case $role in node) node_group=$id ;; worker) worker_group=$id ;; esac
	done
	opened=yes # set_rules may fail after it has opened port 22
	set_rules yes || failed 'cannot set the security group rules'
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
		wait_for "AWS to list security group $1"
		id=$(call ec2 describe-security-groups --filters "$(ours)" "Name=group-name,Values=$1" --query 'SecurityGroups[].GroupId') || return 1
		[ -z "$id" ] || return 0
		printf 'An error occurred (InvalidGroup.Duplicate)\n' >"$tmp/err"
	done
	return 1
}

# rules_of GROUPS prints the rules of security groups, one a line: ID of the
# rule, group, way, protocol, port, with whom, and the description if there is one.
rules_of() {
	call ec2 describe-security-group-rules --filters "Name=group-id,Values=$1" \
		--query 'SecurityGroupRules[].[SecurityGroupRuleId,GroupId,IsEgress,IpProtocol,FromPort,ToPort,CidrIpv4 || CidrIpv6 || PrefixListId || ReferencedGroupInfo.GroupId,Description]' >"$tmp/list" || return 1
	awk -F '\t' 'NF {
		port = $5 == $6 ? $5 : $5 "-" $6
		description = $8 == "None" ? "" : $8
		print $1, $2, ($3 == "True" ? "out" : "in"), $4, port, $7, description
	}' "$tmp/list"
}

# classify_rules SSH compares $tmp/rules with the rules file, in which port 22 counts only if SSH
# is set. It prints each rule like rules_of, but with our groups by their role, after a class:
#
#	wanted    ours, and in the file
#	remove    ours, and not in the file
#	foreign   added by somebody else
#	missing   only in the file; its ID is "-"
#
# A rule is ours if it has our description. A rule without a description is ours if it is AWS's
# default outbound rule, or if it fits a line of the file, since older releases set none.
classify_rules() {
	awk -v node="$node_group" -v worker="$worker_group" -v clients="$allow" -v operator="${1:+$operator}" \
		-v egress="$egress" -v dns="$dns_servers" -v mark="$rule_description" '
	function role(id) { return id == node ? "node" : id == worker ? "worker" : id }
	function needs_dns(group) { return group == "node" || egress != "" }

	# expand adds the rules of the current line of the file to wanted.
	function expand(    ports, peers, list, p, w) {
		split($4 == "egress" ? egress : $4, ports, ",")
		list = $5
		if ($5 == "clients") list = clients
		if ($5 == "operator") list = operator
		if ($5 == "dns") list = dns != "unknown" && needs_dns($1) ? dns : ""
		split(list, peers, " ")
		for (p in ports) for (w in peers) wanted[$1 " " $2 " " $3 " " ports[p] " " peers[w]] = 1
	}

	# fits reports whether some flags make the current rule out of a line of the file.
	function fits(line,    f) {
		split(line, f, " ")
		if (f[1] != $2 || f[2] != $3 || f[3] != $4) return 0
		if (f[4] == "egress" ? $5 !~ /^[0-9]+$/ : f[4] != $5) return 0
		if (f[5] == "clients" || f[5] == "operator") return $6 ~ /^[0-9.]+\//
		if (f[5] == "dns") return $6 ~ /\//
		return f[5] == $6
	}
	function is_ours(    i) {
		if (NF > 6) return NF == 8 && $7 " " $8 == mark
		if ($3 == "out" && $4 == "-1") return $6 == "0.0.0.0/0" || $6 == "::/0"
		for (i in lines) if (fits(lines[i])) return 1
		return 0
	}

	# is_dns reports whether the current rule is for a DNS server, rather than for --worker-egress 53.
	function is_dns(    i, found) {
		for (i in lines) {
			if (!fits(lines[i])) continue
			if (lines[i] !~ / dns$/) return 0
			found = 1
		}
		return found
	}
	function class(rule) {
		if (!is_ours()) return "foreign"
		if (rule in wanted) return "wanted"
		if (dns == "unknown" && needs_dns($2) && is_dns()) return "wanted"
		return "remove"
	}

	NR == FNR {
		if (NF == 0 || $1 ~ /^#/) next
		lines[NR] = $1 " " $2 " " $3 " " $4 " " $5
		expand()
		next
	}
	{
		$2 = role($2)
		$6 = role($6)
		rule = $2 " " $3 " " $4 " " $5 " " $6
		exists[rule] = 1 # AWS rejects a duplicate of a foreign rule too
		print class(rule), $0
	}
	END { for (rule in wanted) if (!(rule in exists)) print "missing", "-", rule }
	' "$parts/rules" "$tmp/rules" >"$tmp/list" || return 1
	sort -k 3 "$tmp/list"
}

# rules_in CLASS [ROLE [WAY]] selects from $tmp/classes, the output of classify_rules. It prints
# the rules in the notation of the rules file, with the description of a foreign rule.
rules_in() {
	awk -v class="$1" -v role="${2:-}" -v way="${3:-}" '$1 == class && (role == "" || $3 == role) && (way == "" || $4 == way) {
		rule = $3 " " $4 " " ($5 == "-1" ? "all" : $5 " " $6) " " $7
		description = $8
		for (i = 9; i <= NF; i++) description = description " " $i
		if (class == "foreign" && description != "") rule = rule " (" description ")"
		print rule
	}' "$tmp/classes"
}

# set_rules SSH adds and revokes our rules to match the rules file. Port 22 is open
# only if SSH is set.
set_rules() {
	rules_of "$node_group,$worker_group" >"$tmp/rules" || return 1
	classify_rules "$1" >"$tmp/classes" || return 1
	for role in node worker; do
		case $role in node) group=$node_group ;; worker) group=$worker_group ;; esac
		for way in in out; do
			verb=ingress
			[ "$way" = in ] || verb=egress
			# Revoke first, since a group has room for a limited number of rules.
			gone=$(awk -v role="$role" -v way="$way" '$1 == "remove" && $3 == role && $4 == way { print $2 }' "$tmp/classes" | tr '\n' ' ')
			# shellcheck disable=SC2086 # words
			[ -z "$gone" ] || soon ec2 "revoke-security-group-$verb" --group-id "$group" --security-group-rule-ids $gone >/dev/null || return 1
			# The plan lacks a rule that was added after it was printed.
			rules_in remove "$role" "$way" | grep -vxF "node in tcp 22 $operator" | while read -r rule; do found "removed rule $rule"; done
			add=$(rules_in missing "$role" "$way" | ip_permissions)
			[ -z "$add" ] || soon ec2 "authorize-security-group-$verb" --group-id "$group" --ip-permissions "[$add]" >/dev/null || return 1
		done
	done
}

# ip_permissions converts the rules on standard input to the items of --ip-permissions.
ip_permissions() {
	awk -v node="$node_group" -v worker="$worker_group" -v mark="$rule_description" '
	function peer(list, key, value) { return sprintf("\"%s\":[{\"%s\":\"%s\",\"Description\":\"%s\"}]", list, key, value, mark) }
	{
		if ($5 ~ /:/) with = peer("Ipv6Ranges", "CidrIpv6", $5)
		else if ($5 ~ /\//) with = peer("IpRanges", "CidrIp", $5)
		else with = peer("UserIdGroupPairs", "GroupId", $5 == "node" ? node : worker)
		printf "%s{\"IpProtocol\":\"%s\",\"FromPort\":%d,\"ToPort\":%d,%s}", (NR > 1 ? "," : ""), $3, $4, $4, with
	}'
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
	set_rules '' 2>/dev/null || note "port 22 of the nodes may still be open to $operator: run setup again, or scripts/teardown.sh"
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
	show_dns
	if [ -n "$keep_ssh" ]; then say "              port 22 to $operator, left open"; else
		say "              port 22 to $operator while setup runs"
	fi
	! is_private "$operator" || say "              $own is a private address, behind a NAT, and setup will refuse it. $public_address_hint"

	classify_rules "$keep_ssh" >"$tmp/classes" || failed 'cannot compare the security group rules'
	rules_in foreign node in | sed 's/^/Keeps         rule /'
	rules_in foreign worker | sed "s/.*/WARNING       rule & stays, and weakens the workers' isolation/"
	rules_in remove | sed 's/^/Removes       rule /'
	if [ -z "$node_group" ] || [ -z "$worker_group" ]; then say "Removes       AWS's default outbound rule from each new security group"; fi
}

# show_dns prints the plan's line about port 53.
show_dns() {
	case $dns_servers in
	'') ;;
	unknown) say "              no new rule for DNS, and existing ones stay: reading the VPC's DNS servers needs ec2:DescribeDhcpOptions" ;;
	*) say "              port 53 from nodes${egress:+ and workers} to the VPC's DNS servers: $(printf '%s' "$dns_servers" | sed 's/ /, /g')" ;;
	esac
}
