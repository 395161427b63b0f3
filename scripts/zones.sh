# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that chooses the zones, and the instance types that they offer.

# list_offers lists the zones of each type that setup may use.
list_offers() {
	call ec2 describe-instance-type-offerings --location-type availability-zone \
		--filters "Name=instance-type,Values=$(list_of "$node_type $types $small_node_type $small_types")" \
		--query 'InstanceTypeOfferings[].[InstanceType,Location]' >"$tmp/list" || failed 'cannot list the instance types'
	tr '\t' ' ' <"$tmp/list" >"$tmp/offers"
}
offers() { sort "$tmp/offers" | tr '\n' ',' | sed 's/,$//; s/,/, /g'; }

# offered TYPES prints the types that are offered in two zones, and fails if there are none.
offered() {
	for t in $1; do
		[ "$(grep -c "^$t " "$tmp/offers" || true)" -lt 2 ] || printf '%s ' "$t"
	done | sed 's/ $//' | grep .
}

# check_lasting_zones refuses a node type that the zone of a node's interface does not offer.
check_lasting_zones() {
	for name in a b; do
		zone=$(awk -v subnet="$(saved "lasting_$name")" '$1 == subnet { print $2 }' "$tmp/subnets")
		[ -z "$zone" ] || grep -qx "$node_type $zone" "$tmp/offers" ||
			usage_error "--node-type $node_type is not offered in $zone, where node $name has its lasting address; choose another type"
	done
}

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
