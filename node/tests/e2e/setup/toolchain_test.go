//go:build linux

package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// goCLI selects a toolchain as cmd/go/internal/toolchain does. A build writes the name of its toolchain.
// LOCAL is the installed version, and IN_MODULE the one that go.mod makes it switch to.
const goCLI = `#!/bin/sh
[ "$*" != 'env GOTOOLCHAIN' ] || exec echo "$GOTOOLCHAIN"
case $GOTOOLCHAIN in
go*) version=${GOTOOLCHAIN%+*} ;;
*auto) if [ -f go.mod ]; then version=${IN_MODULE:-$LOCAL}; else version=$LOCAL; fi ;;
*) version=$LOCAL ;;
esac
if [ "$version" != "$LOCAL" ]; then
	echo "go: downloading $version (linux/amd64)" >&2
	if [ "$version" = "$UNAVAILABLE" ]; then
		echo "go: download $version for linux/amd64: toolchain not available" >&2
		exit 1
	fi
fi
[ "$*" != 'env GOVERSION' ] || exec echo "$version"
while [ "$1" != -o ]; do shift; done
echo "$version" >"$2"
`

func TestDeploy_buildsWithAPatchedGo(t *testing.T) {
	t.Parallel()
	const script = `set -eu
here=$PWD/scripts
. "$here/lib.sh"
. "$here/setup/binaries.sh"
binaries='' node_arch=arm64 worker_arch=amd64
found() { :; }
failed() { say "$1"; exit 1; }
check_settings() { :; }
prepare_binaries`
	const patched = "go1.27.5"
	bin := t.TempDir()
	jobstest.Check(t, harness.WriteExecutable(filepath.Join(bin, "go"), []byte(goCLI)))
	mac := newMacTools(t)

	for _, row := range []struct {
		local, setting, inModule, unavailable string
		want                                  string // "" if the build fails
		warns                                 bool
	}{
		{local: "go1.25.4", setting: "auto", inModule: "go1.27.0", want: patched},
		{local: "go1.26.12", setting: "auto", inModule: "go1.27.0", want: patched},
		{local: "go1.27rc2", setting: "auto", inModule: "go1.27.0", want: patched},
		{local: "go1.27-devel_9f3a1c2 Mon Sep 1", setting: "auto", inModule: "go1.27.0", want: patched},
		{local: "devel go1.25-9f3a1c2 Mon Sep 2", setting: "auto", inModule: "go1.27.0", want: patched},
		{local: "go1.27.4-X:nodwarf5", setting: "local+auto", want: patched},
		{local: "go1.28.1", setting: "go1.27.2+auto", want: patched},

		{local: patched, setting: "local", want: patched},
		{local: "go1.27.10", setting: "auto", want: "go1.27.10"},
		{local: "go1.28rc1", setting: "auto", want: "go1.28rc1"},
		{local: "go1.28-devel_9f3a1c2 Mon Mar 2", setting: "auto", want: "go1.28-devel_9f3a1c2 Mon Mar 2"},
		{local: "go1.25.4", setting: "go1.28.1+auto", want: "go1.28.1"},

		{local: "go1.27.2", setting: "local", want: "go1.27.2", warns: true},
		{local: "go1.27.2", setting: "path", want: "go1.27.2", warns: true},
		{local: "go1.27.2", setting: "", want: "go1.27.2", warns: true},
		{local: "go1.28.1", setting: "go1.27.2", want: "go1.27.2", warns: true},
		{local: "custom", setting: "auto", want: "custom", warns: true},
		{local: "go1.27.2", setting: "auto", unavailable: patched, want: "go1.27.2", warns: true},
		{local: "go1.25.4", setting: "auto", inModule: "go1.27.0", unavailable: patched, want: "go1.27.0", warns: true},
		{local: "go1.25.4", setting: "go1.28.1+auto", unavailable: "go1.28.1", warns: true},
	} {
		t.Run(row.local+","+row.setting+","+row.unavailable, func(t *testing.T) {
			state := t.TempDir()
			cmd := exec.CommandContext(t.Context(), mac.sh, "-c", script, "setup.sh")
			cmd.Dir = jobstest.Path()
			cmd.Env = []string{
				"PATH=" + bin + ":" + mac.path + ":" + os.Getenv("PATH"), "state=" + state,
				"LOCAL=" + row.local, "GOTOOLCHAIN=" + row.setting, "IN_MODULE=" + row.inModule, "UNAVAILABLE=" + row.unavailable,
			}
			r := runCommand(t, cmd)

			if got := strings.Contains(r.out, "warning: "); got != row.warns {
				t.Errorf("got a warning: %t, want %t: %s", got, row.warns, r)
			}
			if row.want == "" {
				wantRun(t, r, 1, "cannot build")
				return
			}

			wantRun(t, r, 0)
			for _, name := range []string{"workmanager-linux-arm64", "workmanager-linux-amd64", "workmanager"} {
				if got := harness.ReadText(t, state, "bin", name); got != row.want+"\n" {
					t.Errorf("%s was built with %q, want %s", name, got, row.want)
				}
			}
			if row.want != "go1.27.0" && strings.Contains(r.out, "downloading go1.27.0") {
				t.Errorf("got the download of an unused toolchain: %s", r)
			}
		})
	}
}
