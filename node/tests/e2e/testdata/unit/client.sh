# The operator and client of TestDeploy_nodeUnitSandboxesItsWorkers.
set -eu
export HOME=/tmp WORKMANAGER_NODE=https://127.0.0.1:5077 WORKMANAGER_CA=/run/keys/ca.crt WORKMANAGER_TOKEN=@/run/token
workmanager status --check
cd /tmp
echo 'const char *who(void) { return "operator"; }' | gcc -xc -shared -fPIC -o libfoo.so -
echo 'int puts(const char *); const char *who(void); int main(void) { return puts(who()) < 0; }' | gcc -xc -o tool - -L. -lfoo
cat >probe <<'SCRIPT'
#!/bin/sh
echo RESULT "$(./tool)" "$PWD" "$(id -un)" "$(test -e /run/keys || echo no-keys)"
SCRIPT
workmanager program add probe ./probe --with tool --with libfoo.so
echo input >input
result=$(workmanager run input -- probe)
test -s /var/lib/moved/last-backup
stops=$(sh /run/test/stops.sh)
printf '%s\nBACKUP recorded\n%s\n' "$result" "$stops"
