package jobstest

import (
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// A test binary that runs without flags of package testing stands in for a program, and keeps the
// environment that its test gave it.
func init() {
	if slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.") }) {
		resetEnvironment()
	}
}

// resetEnvironment removes the user's settings for the product and the locale. It keeps the time zone,
// since the product must work in all of them.
func resetEnvironment() {
	setting := regexp.MustCompile(`^(WORKMANAGER_|SLURMD?_|PARALLEL[_=]|LC_|LANG=|LANGUAGE=)`)
	testSetting := regexp.MustCompile(`^WORKMANAGER_(E2E_|SIM_|BREAK=|\w*TEST_|\w+_SEEDS=)`)
	// Tests put temporary paths into shell scripts and the addresses of Unix sockets. They use /tmp
	// instead of a directory that is relative, needs quoting or is long.
	unfitTempDir := regexp.MustCompile(`^(GO)?TMPDIR=([^/]|.*[^\w./-]|.{60})`)

	for _, variable := range os.Environ() {
		isUserSetting := setting.MatchString(variable) && !testSetting.MatchString(variable)
		if isUserSetting || unfitTempDir.MatchString(variable) {
			name, _, _ := strings.Cut(variable, "=")
			_ = os.Unsetenv(name) // cannot fail on Unix
		}
	}

	if runtime.GOOS == "linux" { // macOS may lack this locale
		_ = os.Setenv("LANG", "C.UTF-8") // the name is valid
	}
}
