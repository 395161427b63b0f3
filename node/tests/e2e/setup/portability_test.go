//go:build linux

package setup

import (
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// useGermanLocale runs the scripts in a locale with a decimal comma, and with mawk, which honours it.
func (d *deployer) useGermanLocale(t *testing.T) {
	t.Helper()
	harness.Need(t, false, "localedef", "mawk")
	if _, err := os.Stat("/usr/share/i18n/locales/de_DE"); err != nil {
		t.Skipf("needs the sources of the locales: %v", err)
	}
	dir := t.TempDir()
	harness.OutputIn(t, dir, `localedef -i de_DE -f ISO-8859-1 ./de_DE; ln -s "$(command -v mawk)" awk`)
	d.env = append(d.env, "LOCPATH="+dir, "LC_ALL=de_DE")
	d.path += ":" + dir
}

// Git for Windows sets core.autocrlf, and its clones are used in WSL.
func TestDeploy_checkoutHasNoCarriageReturns(t *testing.T) {
	t.Parallel()
	harness.Need(t, false, "git")
	if _, err := os.Stat(jobstest.Path(".git")); err != nil {
		t.Skipf("needs a git checkout: %v", err)
	}
	dir := t.TempDir()
	files := strings.Fields(harness.OutputIn(t, jobstest.Path(), "git ls-files scripts ec2/awscloud"))
	harness.OutputIn(t, jobstest.Path(), `git -c core.autocrlf=true checkout-index "$@"`, append([]string{"--prefix=" + dir + "/"}, files...)...)
	for _, name := range files {
		if strings.Contains(harness.ReadText(t, dir, name), "\r") {
			t.Fatalf("%s has carriage returns", name)
		}
	}
}
