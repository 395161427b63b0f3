# Process 1 of TestDeploy_instanceUnitLetsHandlersWork: becomes systemd, with an instance's unit on private mounts.
set -eu
mount --make-rprivate /
mount -t proc proc /proc
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/test /run/units
mount --bind . /run/test
cd /run/test
for dir in /tmp /var/tmp /dev/shm; do mount -t tmpfs tmpfs $dir; done
mount -t tmpfs -o mode=755 tmpfs /etc # a dynamic user needs a lock file there
readlink /proc/self/ns/net >network
echo 'E: no such package' >/run/workmanager-packages.log

grep systemd-sysusers userdata-handlers.sh | prefix='' sh

# The handler takes the worker's place, under the worker's restrictions.
sed -n '/workmanager-worker.service" <<UNIT$/,/^UNIT$/p' userdata-handlers.sh | sed '1d; $d; /^ExecStart=/d' >/run/units/workmanager-worker.service
cat >>/run/units/workmanager-worker.service <<UNIT
ExecStart=/bin/sh /run/test/handler.sh
Restart=no
StandardOutput=append:/run/test/log
[Unit]
DefaultDependencies=no
SuccessAction=exit-force
FailureAction=exit-force
UNIT
container=test SYSTEMD_UNIT_PATH=/run/units SYSTEMD_GENERATOR_PATH=/nonexistent exec /lib/systemd/systemd --unit=workmanager-worker.service
