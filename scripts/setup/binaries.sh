# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that builds or copies the binaries.

# check_binaries fails if prepare_binaries lacks Go or a file. A dry run only warns.
check_binaries() {
	problem=''
	if [ -n "$binaries" ]; then
		for arch in $node_arch $worker_arch; do
			[ -f "$binaries/workmanager-linux-$arch" ] || problem="$binaries/workmanager-linux-$arch: no such file"
		done
	elif ! command -v go >/dev/null 2>&1; then
		problem='go is not installed: install Go, or pass --binaries with a folder of prebuilt binaries'
	fi
	[ -n "$problem" ] || return 0
	[ -n "$dry_run" ] || failed "$problem"
	note "warning: $problem"
}

# prepare_binaries puts the programs of the nodes, the workers and this machine in
# the state folder.
prepare_binaries() {
	mkdir -p "$state/bin"
	program_here=$state/bin/workmanager
	for arch in $node_arch $worker_arch; do
		name=workmanager-linux-$arch
		if [ -n "$binaries" ]; then
			take "$binaries/$name" "$name"
		else
			build "$state/bin/$name" "$arch"
		fi
	done
	if [ -n "$binaries" ]; then take "$binaries/workmanager" workmanager; else build "$program_here" ''; fi
	check_settings "$program_here" || failed "'workmanager node --check' fails with this build and these settings; no node was changed"
	found "$("$program_here" --version 2>/dev/null) for $node_arch$([ "$node_arch" = "$worker_arch" ] || printf ' and %s' "$worker_arch")"
}

take() {
	cmp -s "$1" "$state/bin/$2" && return
	cp "$1" "$state/bin/$2.new" || failed "cannot copy $1"
	chmod 755 "$state/bin/$2.new"
	mv "$state/bin/$2.new" "$state/bin/$2"
}

# build FILE ARCH builds this checkout for Linux, or without ARCH for this machine.
build() {
	found "building ${1##*/}, which takes minutes the first time" >&2
	(
		cd "$here/.."
		[ -z "$2" ] || export GOOS=linux GOARCH="$2"
		CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o "$1.new" .
	) || failed "cannot build ${1##*/}"
	mv "$1.new" "$1"
}
