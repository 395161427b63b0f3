//go:build linux

package e2e

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// TestDeploy_package installs and uses the output of scripts/package inside a directory.
//
// Guarantee: deployment.
func TestDeploy_package(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "dpkg-deb", "git", "sha256sum")
	if _, err := os.Stat(jobstest.Path(".git")); err != nil {
		t.Skipf("needs a git checkout: %v", err)
	}
	dir, err := os.MkdirTemp("/tmp", "package") // another user cannot enter a t.TempDir, or a private TMPDIR
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	prints := func(t *testing.T, script string, wants ...string) {
		t.Helper()
		got := harness.OutputIn(t, dir, script)
		for _, want := range wants {
			if !strings.Contains(got, want) {
				t.Errorf("%s printed %q, want %q in it", script, harness.Tail(got, 2000), want)
			}
		}
	}
	harness.OutputIn(t, jobstest.Path(), `GOFLAGS="$(go env GOFLAGS) -trimpath=false" scripts/package --out "$1/dist" "$2"`, dir, "linux/"+runtime.GOARCH)
	harness.OutputIn(t, dir, `chmod 755 .; dpkg-deb -x dist/*.deb deb; mkdir tar; tar -xzf dist/*.tar.gz -C tar --strip-components=1`)

	t.Run("one_version_in_all", func(t *testing.T) {
		version := strings.TrimPrefix(harness.OutputIn(t, dir, `PATH= deb/usr/bin/workmanager --version`), "workmanager version ")
		if want := harness.OutputIn(t, jobstest.Path(), `git describe --tags --exact-match --match 'v[0-9]*' || git rev-parse --short=12 HEAD`); !strings.Contains(version, want) {
			t.Errorf("version %q, want %q in it", version, want)
		}
		name := "workmanager-" + version + "-linux-" + runtime.GOARCH
		debian := strings.ReplaceAll(strings.Replace(version[1:], "-", "~", 1), "-", ".")
		prints(t, "cd dist; LC_ALL=C sha256sum -c workmanager-"+version+".sha256", name+": OK", name+".tar.gz: OK", "_"+runtime.GOARCH+".deb: OK")
		if names := harness.OutputIn(t, dir, "ls dist"); strings.Contains(names, "~") {
			t.Errorf("GitHub renames an asset with '~', which the checksums then miss:\n%s", names)
		}
		if _, err := exec.LookPath("buildah"); err == nil && os.Geteuid() == 0 {
			prints(t, "cat dist/*.sha256", "workmanager-image-"+version+"-linux-"+runtime.GOARCH+".tar")
		}
		prints(t, `dpkg-deb -f dist/*.deb Version`, debian)
		prints(t, `tar/bin/workmanager version`, version, ", release "+client.Version)
		isTagged := harness.OutputIn(t, jobstest.Path(), `git tag --points-at HEAD 'v[0-9]*'`) != ""
		if _, err := exec.LookPath("npm"); err == nil && !isTagged {
			prints(t, "ls dist", "workmanager-"+client.Version+".tgz")
		}
		prints(t, `zcat deb/usr/share/man/man1/workmanager.1.gz`, version, ".SS workmanager job wait", `\-\-lines`)
	})

	t.Run("contents", func(t *testing.T) {
		f, err := elf.Open(filepath.Join(dir, "deb/usr/bin/workmanager"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if f.Section(".interp") != nil {
			t.Error("the program is linked dynamically")
		}
		for root, prefix := range map[string]string{"deb/usr": "/usr", "tar": "/usr/local"} {
			start := "ExecStart=" + prefix + "/bin/workmanager "
			prints(t, "cat "+root+"/lib/systemd/system/*", start+"node", start+"backup", "OnCalendar=daily")
			prints(t, "cd "+root+"/share; cat bash-completion/*/workmanager zsh/*/_workmanager fish/*/workmanager.fish doc/workmanager/install.md",
				"\n_workmanager() {", "#compdef workmanager", "complete -c workmanager", "# Install")
			harness.OutputIn(t, jobstest.Path(), `cmp web/alerts.yml "$1/share/workmanager/alerts.yml"`, filepath.Join(dir, root))
		}
	})

	t.Run("any_user_runs_a_command_over_files", func(t *testing.T) {
		user := ""
		if os.Geteuid() == 0 {
			harness.Need(t, true, "setpriv")
			user = "setpriv --reuid 65534 --regid 65534 --clear-groups"
		}
		prints(t, `umask 022; mkdir -m 777 home; cd home; echo one >a; echo two >b; `+user+
			` env -i HOME="$PWD" PATH="$PWD/../deb/usr/bin:/usr/bin:/bin" workmanager run a b -- tr a-z A-Z`, "ONE\nTWO")
	})

	t.Run("install_upgrade_purge", func(t *testing.T) {
		harness.Need(t, true, "dpkg", "systemd-sysusers", "systemd-tmpfiles", "systemctl", "deb-systemd-helper")
		const dpkg = `dpkg --root="$PWD/root" --log=dpkg.log --force-script-chrootless --force-depends `
		const links, settings = `find root/etc/systemd -type l`, "root/etc/workmanager/node.env"
		units := []string{"multi-user.target.wants/workmanager.service", "timers.target.wants/workmanager-backup.timer"}

		// Neither the first installation nor its upgrade enables a unit, and the node refuses to start without keys.
		for range 2 {
			harness.OutputIn(t, dir, `mkdir -p root/var/lib/dpkg root/etc/systemd; `+dpkg+`-i dist/*.deb`)
			if got := harness.OutputIn(t, dir, links+`; grep ^WORKMANAGER_ `+settings); got != "WORKMANAGER_KEYS=/etc/workmanager/keys" {
				t.Errorf("the enabled units and the settings are %q, want only WORKMANAGER_KEYS", got)
			}
		}
		const start = `timeout 60 deb/usr/bin/workmanager node --data-dir data --listen 127.0.0.1:0 --gossip '' 2>&1`
		prints(t, `. `+settings+`; ! WORKMANAGER_KEYS=root$WORKMANAGER_KEYS `+start, "root/etc/workmanager/keys: no such directory")

		for _, page := range []string{"install.md", "pair.md"} {
			_, enable, _ := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs", page)), "systemctl enable --now ")
			enable, _, _ = strings.Cut(enable, "\n")
			prints(t, links+` -delete; systemctl --root=root enable `+enable+`; `+links, units...)
		}

		// An upgrade keeps a node that runs with the shipped settings, and so without keys.
		prints(t, `cp deb/etc/workmanager/node.env `+settings+`; `+dpkg+`-i dist/*.deb; `+links, units...)
		harness.OutputIn(t, dir, `cmp deb/etc/workmanager/node.env `+settings+` && ! grep ^WORKMANAGER_ `+settings)

		owner := harness.OutputIn(t, dir, `grep ^workmanager: root/etc/passwd | cut -d: -f3`) + " 700"
		prints(t, `stat -c '%u %a' root/var/lib/workmanager root/var/backups/workmanager`, owner+"\n"+owner)

		const enabled = "root/etc/systemd/system/multi-user.target.wants/workmanager.service"
		harness.OutputIn(t, dir, `echo WORKMANAGER_NAME=mine >>root/etc/workmanager/node.env; echo my jobs >root/var/lib/workmanager/data; rm `+enabled)
		// The AppArmor profile is installed only where AppArmor can parse it.
		const profile = "root/etc/apparmor.d/workmanager"
		harness.OutputIn(t, dir, `test ! -L `+profile+`; mkdir -p root/etc/apparmor.d/abi; touch root/etc/apparmor.d/abi/4.0`)
		prints(t, dpkg+`-i dist/*.deb; test ! -L `+enabled+`; cat root/etc/workmanager/node.env`, "WORKMANAGER_NAME=mine")
		prints(t, `cat "root$(readlink `+profile+`)"`, "profile workmanager /usr/{,local/}bin/workmanager", "userns,")
		prints(t, dpkg+`--purge workmanager; cat root/var/lib/workmanager/data`, "my jobs")
		if left := harness.OutputIn(t, dir, `find root -path root/var -prune -o -name 'workmanager*' -print`); left != "" {
			t.Errorf("the purge left %s", left)
		}
	})
}
