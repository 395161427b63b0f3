#!/bin/sh
# usage: by dpkg, after removal; jobs, backups, keys and their owner stay, even in a purge
set -eu
if [ "$1" = purge ]; then
	deb-systemd-helper purge workmanager.service workmanager-backup.timer
	echo 'workmanager: the data stays in /var/lib/workmanager and /var/backups/workmanager'
fi
if [ "$1" = remove ] && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
