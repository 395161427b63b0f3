# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that builds or copies the binaries.

# The oldest Go that should build the nodes. For go.mod, an older Go fetches 1.27.0, which lacks the fixes since.
patched_go=go1.27.5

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
	[ -n "$binaries" ] || choose_go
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

# choose_go makes an older Go switch to $patched_go, or warns that it cannot.
choose_go() {
	go_version=$(cd / && go env GOVERSION) || go_version='' # inside the module, Go would first fetch 1.27.0
	go_rank=$(rank_go "$go_version")
	[ "${go_rank:-0}" -lt "$(rank_go "$patched_go")" ] || return 0

	toolchain=$(go env GOTOOLCHAIN) || toolchain=''
	if [ -n "$go_rank" ] && [ "${toolchain##*+}" = auto ] && (cd / && GOTOOLCHAIN=$patched_go go env GOVERSION >/dev/null); then
		export GOTOOLCHAIN="$patched_go+auto" # go.mod may come to need a newer one
		return
	fi
	note "warning: cannot switch from ${go_version:-an unknown Go} to $patched_go with GOTOOLCHAIN=$toolchain, so the nodes may lack security fixes: install $patched_go or later, and run setup again"
}

# rank_go VERSION prints a number that orders versions, or nothing for an unknown form.
# Versions such as go1.27rc1 and "devel go1.27-9f3a1c2" rank as go1.27.0.
rank_go() {
	say "$1" | sed -n 's/^\(devel \)\{0,1\}go\([0-9][0-9.]*\).*/\2/p' | awk -F . '{ printf "%d%03d%03d\n", $1, $2, $3 }'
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
