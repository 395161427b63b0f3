#!/bin/sh
# dpkg runs this after unpacking. DPKG_ROOT is the value of dpkg --root.
set -eu
case $1 in configure | abort-upgrade | abort-deconfigure | abort-remove) ;; *) exit 0 ;; esac

systemd-sysusers ${DPKG_ROOT:+"--root=$DPKG_ROOT"} workmanager.conf
systemd-tmpfiles ${DPKG_ROOT:+"--root=$DPKG_ROOT"} --create workmanager.conf

# AppArmor before version 4 cannot parse the profile, and does not need it.
# An existing profile is the administrator's and is kept.
profile=${DPKG_ROOT:-}/etc/apparmor.d/workmanager
if [ -e "${DPKG_ROOT:-}/etc/apparmor.d/abi/4.0" ]; then
	[ -e "$profile" ] || [ -L "$profile" ] || ln -s /usr/share/workmanager/apparmor "$profile"
	if [ -z "${DPKG_ROOT:-}" ] && aa-enabled --quiet 2>/dev/null; then
		apparmor_parser --replace --skip-read-cache "$profile" ||
			echo "workmanager: cannot load $profile: registered programs may run without a sandbox; see 'workmanager doctor'" >&2
	fi
fi

# A unit that the administrator has disabled stays disabled.
for unit in workmanager.service workmanager-backup.timer; do
	if deb-systemd-helper --quiet was-enabled $unit; then
		deb-systemd-helper enable $unit
	else
		deb-systemd-helper update-state $unit
	fi
done

if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	deb-systemd-invoke restart workmanager.service workmanager-backup.timer ||
		echo "workmanager: the node did not start: see 'journalctl -u workmanager' and /etc/workmanager/node.env" >&2
fi
