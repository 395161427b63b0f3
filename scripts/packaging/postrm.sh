#!/bin/sh
# dpkg runs this after removal. Jobs, backups, keys and the system user are kept, even in a purge.
set -eu
if [ "$1" = purge ]; then
	deb-systemd-helper purge workmanager.service workmanager-backup.timer
	echo 'workmanager: keeping the data in /var/lib/workmanager and /var/backups/workmanager'
fi
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
