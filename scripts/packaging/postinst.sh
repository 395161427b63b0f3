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
			echo "workmanager: cannot load $profile: registered programs may fail for lack of a sandbox; see 'workmanager doctor'" >&2
	fi
fi

# $2 is the version that was last configured.
is_first_install=''
[ "$1" != configure ] || [ -n "${2:-}" ] || is_first_install=yes

# A new node requires keys. The shipped node.env cannot set them: an upgrade would install it for a node that has none.
settings=${DPKG_ROOT:-}/etc/workmanager/node.env
if [ -n "$is_first_install" ] && ! grep -q '^WORKMANAGER_KEYS=' "$settings"; then
	printf '\n# The node does not start until its keys are here.\nWORKMANAGER_KEYS=/etc/workmanager/keys\n' >>"$settings"
	echo 'workmanager: to start a node, create its keys and enable it: see /usr/share/doc/workmanager/install.md'
fi

# A unit stays disabled until the administrator enables it.
for unit in workmanager.service workmanager-backup.timer; do
	if [ -z "$is_first_install" ] && deb-systemd-helper --quiet was-enabled $unit; then
		deb-systemd-helper enable $unit
	else
		deb-systemd-helper update-state $unit
	fi
done

if [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	[ -n "$is_first_install" ] || deb-systemd-invoke restart workmanager.service workmanager-backup.timer ||
		echo "workmanager: the node did not start: see 'journalctl -u workmanager' and /etc/workmanager/node.env" >&2
fi
