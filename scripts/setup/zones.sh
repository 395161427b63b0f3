# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that chooses the zones, and the instance types that they offer.

# list_offers lists the zones of each type that setup may use. Only zones with a usable subnet count.
list_offers() {
	call ec2 describe-instance-type-offerings --location-type availability-zone \
		--filters "Name=instance-type,Values=$(list_of "$node_type $types $small_node_type $small_types")" \
		--query 'InstanceTypeOfferings[].[InstanceType,Location]' >"$tmp/list" || failed 'cannot list the instance types'
	awk 'FILENAME == ARGV[1] { usable[$2] = 1; next } $2 in usable { print $1, $2 }' "$tmp/subnets" "$tmp/list" >"$tmp/offers"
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

# subnets_with TYPES prints SUBNET=ZONE for each zone that offers all the types. It fails if there are fewer than two.
subnets_with() {
	while read -r subnet zone; do
		for t in $1; do
			grep -qx "$t $zone" "$tmp/offers" || continue 2
		done
		printf '%s=%s ' "$subnet" "$zone"
	done <"$tmp/subnets" | grep '=.*='
}

# choose_types keeps each type of workers that two zones offer beside the nodes' type and the
# types before it. It fails rather than drop a type of --types.
choose_types() {
	kept_types=''
	for candidate in $types; do
		if subnets_with "$node_type $kept_types $candidate" >/dev/null; then kept_types="${kept_types:+$kept_types }$candidate"; fi
	done
	[ -n "$kept_types" ] || return 1
	[ -z "$asked_types" ] || [ -z "$(words_not_in "$kept_types" "$types")" ] || return 1
	types=$kept_types
}

# choose_zones takes the first two zones that have the type of the nodes and all types of workers.
choose_zones() {
	check_lasting_zones
	if ! choose_types; then
		: >"$tmp/err"
		[ -z "$own_subnets" ] || failed "the zones of --subnets $own_subnets do not both have $node_type $types; choose other subnets, --node-type or --types. Available: $(offers)"
		failed "no two zones of $region with a default subnet have all of $node_type $types; choose others with --node-type and --types. Available: $(offers)"
	fi
	usable=$(subnets_with "$node_type $types")
	was=$(saved subnets | tr ',' ' ') # a slot keeps its zone
	for s in $was; do
		case $usable in *"=${s#*=} "*) ;; *) was='' ;; esac
	done
	subnets=${was:-$(say "$usable" | cut -d ' ' -f 1,2)}
	zones="$(printf '%s' "${subnets% *}" | cut -d = -f 2) ${subnets##*=}"
}
