# Process 1 of TestDeploy_nodeUnitSandboxesItsWorkers: installs the unit on private mounts and becomes systemd.
set -eu
mount --make-rprivate /
mount -t proc proc /proc
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/test /run/units
mount --bind . /run/test
cd /run/test
for dir in /tmp /var/tmp; do mount -t tmpfs tmpfs $dir; done
for dir in /var/lib /var/backups /usr/local/bin; do mount -t tmpfs -o mode=755 tmpfs $dir; done
cp workmanager /usr/local/bin/
printf 'root:x:0:0::/:/bin/sh\nworkmanager:x:900:900::/:/bin/sh\n' >/run/passwd
printf 'root:x:0:\nworkmanager:x:900:\n' >/run/group
for file in passwd group; do mount --bind /run/$file /etc/$file; done

workmanager init --out /run/keys --node a=127.0.0.1 >/dev/null
workmanager token create --keys /run/keys --role operator --name ops >/run/token
chown -R workmanager /run/keys
touch log

install -d -m 700 -o workmanager /var/lib/moved /var/backups/workmanager
echo WORKMANAGER_DATA_DIR=/var/lib/moved >/run/node.env
for unit in *.service; do sed 's|/etc/workmanager/|/run/|' "$unit" >"/run/units/$unit"; done
cd /run/units
mkdir workmanager.service.d
cat >workmanager.service.d/test.conf <<UNIT
[Unit]
DefaultDependencies=no
[Service]
Environment=WORKMANAGER_KEYS=/run/keys/a WORKMANAGER_LISTEN=127.0.0.1:5077 WORKMANAGER_FLEET=process
StandardOutput=append:/run/test/log
Restart=no
ReadWritePaths=/var/lib/moved
UNIT
cat >>workmanager-backup.service <<UNIT
StandardOutput=append:/run/test/log
[Unit]
DefaultDependencies=no
After=workmanager.service
Before=test.service
UNIT
echo '[Service]' >default-worker.service
sed -n '/^\[Service\]$/,/^Restart=/p' /run/test/workers.md | sed '/^ExecStart=/d' >documented-worker.service
echo StandardOutput=append:/run/test/log >>documented-worker.service
tee -a default-worker.service >>documented-worker.service <<UNIT
Environment=WORKMANAGER_NODE=https://127.0.0.1:5077 WORKMANAGER_CA=/run/keys/ca.crt WORKMANAGER_TOKEN=@/run/token
ExecStart=/usr/local/bin/workmanager worker --kind halves=/usr/local/bin/halves
[Unit]
DefaultDependencies=no
UNIT
cat >test.service <<UNIT
[Unit]
DefaultDependencies=no
Wants=workmanager.service workmanager-backup.service
After=workmanager.service
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=/bin/sh /run/test/client.sh
StandardOutput=append:/run/test/log
UNIT
container=test SYSTEMD_UNIT_PATH=/run/units SYSTEMD_GENERATOR_PATH=/nonexistent exec /lib/systemd/systemd --unit=test.service
