#!/bin/sh
# dpkg runs this before removal. In an upgrade, the node keeps running until postinst restarts it.
set -eu
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	deb-systemd-invoke stop workmanager-backup.timer workmanager-backup.service workmanager.service ||
		echo "workmanager: the node did not stop: see 'systemctl status workmanager'" >&2
fi

profile=${DPKG_ROOT:-}/etc/apparmor.d/workmanager
if [ "$1" = remove ] && [ "$(readlink "$profile")" = /usr/share/workmanager/apparmor ]; then
	if [ -z "${DPKG_ROOT:-}" ] && aa-enabled --quiet 2>/dev/null; then
		apparmor_parser --remove "$profile" || echo "workmanager: cannot unload $profile" >&2
	fi
	rm "$profile"
fi
