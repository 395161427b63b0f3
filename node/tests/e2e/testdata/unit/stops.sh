# The second half of TestDeploy_nodeUnitSandboxesItsWorkers: stops each unit in the middle of a job.
# The job has no retry, and its program exits with 0 on SIGTERM, with half its output.
set -eu
export HOME=/tmp WORKMANAGER_NODE=https://127.0.0.1:5077 WORKMANAGER_CA=/run/keys/ca.crt WORKMANAGER_TOKEN=@/run/token
cd /tmp
cat >halves <<'SCRIPT'
#!/bin/sh
trap 'exit 0' TERM
echo first
sleep 86399 &
wait
echo second
SCRIPT
chmod +x halves
cp halves /usr/local/bin/

# pause prints the process ID of the program's sleep, and fails if there is none.
pause() { grep -lsa '^sleep.86399' /proc/[0-9]*/cmdline | cut -d/ -f3 | grep .; }
await() {
	deadline=$(($(date +%s) + 90))
	until "$@" >/dev/null; do
		[ "$(date +%s)" -lt "$deadline" ] || { echo "timed out: $*" >&2; exit 1; }
		sleep 0.05
	done
}
submit() { workmanager enqueue --kind "$1" --retries 0 -o id halves; }
report() { echo "$1 $(workmanager job wait --timeout 60s "$2" >/dev/null && workmanager job output "$2" | tr '\n' .)"; }

# finish UNIT TEXT stops a unit while the program runs, and lets that continue once the unit has logged TEXT.
finish() {
	await pause
	systemctl stop "$1" &
	await grep "$2" /run/test/log
	kill "$(pause)"
	wait $!
}

# With systemd's default KillMode, the program gets the signal too, so its job must run again.
id=$(submit halves)
systemctl start default-worker
await pause
systemctl stop default-worker
systemctl start documented-worker
finish documented-worker 'waiting for running programs'
report WORKER "$id"

workmanager program add sandboxed ./halves >/dev/null
id=$(submit sandboxed)
finish workmanager "stopping the fleet's workers"
systemctl start workmanager
report NODE "$id"
