#!/bin/sh
# usage: install.sh COMMAND      changes the files of a node; setup.sh runs it there, as root
#
#   survey           deletes temporary files; prints the sum of each file, the IDs of the tokens,
#                    and whether the node runs
#   keys FOLDER      installs uploaded keys, which a running node loads by itself
#   service FOLDER   installs uploaded binaries, settings and units, and starts or restarts the node
#   confirm          ends an installation after which the node works
#   restore          ends any other, and returns to the previous binaries, settings and unit
#
# FOLDER has the changed files, and in "sums" the SHA-256 of all files of the command. The sums
# of the keys, which also list the tokens, become the node's manifest.
# WORKMANAGER_PREFIX installs below another root, for tests.
set -eu
umask 077

root=${WORKMANAGER_PREFIX:-}
bin=$root/usr/local/bin
opt=$root/opt/workmanager
etc=$root/etc/workmanager
units=$root/etc/systemd/system
# $previous exists while an installation is unfinished. It has the files from before.
previous=$opt/previous
# The node reads these files only when it starts.
startup_files='workmanager workmanager-linux-amd64 workmanager-linux-arm64 node.env workmanager.service'

main() {
	from=${2:-}
	case $1 in
	survey)
		clean_up
		survey
		;;
	keys) install_keys ;;
	service) install_service ;;
	confirm) confirm ;;
	restore) restore ;;
	*) fail "unknown command $1" ;;
	esac
}

fail() {
	echo "$*" >&2
	exit 1
}

path_of() {
	case $1 in
	workmanager) echo "$bin/$1" ;;
	workmanager-linux-*) echo "$opt/binaries/$1" ;;
	node.env) echo "$etc/$1" ;;
	*.service | *.timer) echo "$units/$1" ;;
	*.key | *.crt | tokens.json) echo "$etc/keys/$1" ;;
	*) fail "unexpected file $1" ;;
	esac
}

# put FOLDER NAME installs a file by rename, so that nothing half written is ever run.
put() {
	path=$(path_of "$2")
	case $2 in
	*.service | *.timer) install -m 0644 -o root -g root "$1/$2" "$path.new" ;;
	workmanager*) install -m 0755 -o root -g root "$1/$2" "$path.new" ;;
	node.env) install -m 0640 -o root -g workmanager "$1/$2" "$path.new" ;;
	*) install -m 0600 -o workmanager -g workmanager "$1/$2" "$path.new" ;;
	esac
	mv "$path.new" "$path"
}

# clean_up deletes the temporary files of an interrupted installation.
clean_up() {
	rm -rf wm-delivery "$previous.tmp"
	rm -f "$bin/workmanager.new" "$opt"/binaries/*.new "$etc"/node.env.new "$etc"/manifest.new "$units"/workmanager*.new
}

# survey reports keys with the sums that they had when installed, because an operator may
# revoke a token or rotate a key on the node.
survey() {
	for name in $startup_files workmanager-backup.service workmanager-backup.timer; do
		path=$(path_of "$name")
		[ ! -f "$path" ] || echo "$(sha256sum <"$path" | cut -c 1-64) $name"
	done
	if [ -f "$etc/manifest" ]; then
		while read -r sum name; do
			if [ "$sum" = installed-token ] || [ -f "$etc/keys/$name" ]; then echo "$sum $name"; fi
		done <"$etc/manifest"
	fi
	if grep -qs '"tokens"' "$etc/keys/tokens.json"; then
		echo has-tokens
		grep -o '"id": *"[^"]*"' "$etc/keys/tokens.json" | awk -F '"' '{ print "token", $4 }'
	fi
	[ ! -d "$previous" ] || echo unfinished
	if systemctl is-active --quiet workmanager.service; then
		echo running
		"$bin/workmanager" version -o json </dev/null | sed -n 's/^.*"release": *"\([^"]*\)".*/release \1/p'
	fi
}

# prepare checks the uploaded files, lists them in $uploaded, and creates the user and the folders.
prepare() {
	uploaded=''
	while read -r sum name; do
		[ -e "$from/$name" ] || continue
		[ "$(sha256sum <"$from/$name")" = "$sum  -" ] || fail "$name is damaged: its SHA-256 is not $sum"
		uploaded="$uploaded $name"
	done <"$from/sums"

	id workmanager >/dev/null 2>&1 ||
		useradd --system --user-group --home-dir /var/lib/workmanager --no-create-home --shell /usr/sbin/nologin workmanager
	install -d -m 0755 "$bin" "$opt" "$opt/binaries" "$units"
	install -d -m 0750 -o root -g workmanager "$etc"
	install -d -m 0700 -o workmanager -g workmanager "$etc/keys" "$root/var/backups/workmanager"
}

install_keys() {
	prepare
	for name in $uploaded; do put "$from" "$name"; done
	install -m 0600 "$from/sums" "$etc/manifest.new"
	mv "$etc/manifest.new" "$etc/manifest"
	rm -rf "$from"
}

install_service() {
	prepare
	if [ -e "$from/workmanager" ]; then
		chmod 755 "$from/workmanager"
		"$from/workmanager" version >/dev/null || fail 'the new binary does not run on this node'
	fi
	for name in $startup_files; do
		path=$(path_of "$name")
		if [ -e "$from/$name" ]; then
			keep_previous
		elif [ -e "$path" ] && ! grep -q " $name\$" "$from/sums"; then # the workers have another architecture now
			keep_previous
			rm "$path"
		fi
	done
	for name in $uploaded; do put "$from" "$name"; done
	rm -rf "$from"

	systemctl daemon-reload
	systemctl enable --quiet workmanager.service workmanager-backup.timer
	systemctl start workmanager-backup.timer
	if [ -d "$previous" ]; then
		systemctl restart workmanager.service
		echo changed
	else
		systemctl start workmanager.service
		echo unchanged
	fi
}

# keep_previous keeps the installed files, unless an unfinished installation has replaced them.
keep_previous() {
	[ ! -d "$previous" ] || return 0
	mkdir "$previous.tmp"
	for kept in $startup_files; do
		kept_path=$(path_of "$kept")
		[ ! -f "$kept_path" ] || cp -p "$kept_path" "$previous.tmp/"
	done
	mv "$previous.tmp" "$previous"
}

confirm() {
	[ -d "$previous" ] || return 0
	mv "$previous" "$previous.tmp"
	rm -rf "$previous.tmp"
}

# schema_of BINARY prints the database schema to which a binary migrates, or 0.
schema_of() { "$1" version -o json 2>/dev/null | sed -n 's/.*"schema": *\([0-9][0-9]*\).*/\1/p' | grep . || echo 0; }

# restore prints the end of the node's log, and what it did. It never touches the database.
restore() {
	journal=$(journalctl -u workmanager.service -n 10 -o cat --no-pager 2>&1) || true
	outcome=$(restore_files) # before any output, which fails if setup.sh was interrupted
	printf '%s\n%s\n' "$journal" "$outcome"
}

restore_files() {
	if [ ! -f "$previous/workmanager" ] || [ ! -f "$previous/node.env" ]; then
		echo 'It has no replaced files to restore.'
		return
	fi
	old_schema=$(schema_of "$previous/workmanager")
	new_schema=$(schema_of "$bin/workmanager")
	if [ "$old_schema" != 0 ] && [ "$new_schema" -gt "$old_schema" ]; then
		echo "Nothing was restored: the new build migrates the database from schema $old_schema to $new_schema, which the previous build cannot open." \
			"Wait for the migration, or use a corrected build with schema $new_schema."
		return
	fi
	for name in $startup_files; do
		if [ -f "$previous/$name" ]; then put "$previous" "$name"; else rm -f "$(path_of "$name")"; fi
	done
	systemctl daemon-reload
	if systemctl restart workmanager.service; then
		confirm
		echo 'Its previous binary and node.env were restored, and it runs again.'
	else
		echo 'Its previous binary and node.env were restored, but it does not start with them either.'
	fi
}

main "$@"
