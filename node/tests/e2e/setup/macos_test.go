//go:build linux

package setup

import (
	"cmp"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// macTools approximates the macOS shell environment on this machine.
type macTools struct {
	sh   string // bash as sh; WORKMANAGER_E2E_BASH names another one, such as 3.2
	path string // only commands that macOS has, with its awk if original-awk is installed
}

func newMacTools(t *testing.T) *macTools {
	t.Helper()
	harness.Need(t, false, "bash", "shasum")
	links := map[string]string{"sh": cmp.Or(os.Getenv("WORKMANAGER_E2E_BASH"), "bash")}
	for name := range strings.FieldsSeq("awk cat chmod cmp comm cp cut date dirname env grep head mkdir mktemp mv od rm scp sed shasum sleep sort ssh ssh-keygen tail tr wc") {
		links[name] = name
	}
	if _, err := exec.LookPath("original-awk"); err == nil {
		links["awk"] = "original-awk"
	}
	dir := t.TempDir()
	for name, command := range links {
		file, err := exec.LookPath(command)
		if err != nil {
			t.Skipf("needs %s, which is not installed", command)
		}
		if err := os.Symlink(file, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if aws, err := exec.LookPath("aws"); err == nil { // it may need other commands to start
		wrapper := "#!/bin/sh\nPATH=$WORKMANAGER_HOST_PATH exec '" + aws + "' \"$@\"\n"
		if err := harness.WriteExecutable(filepath.Join(dir, "aws"), []byte(wrapper)); err != nil {
			t.Fatal(err)
		}
	}
	return &macTools{sh: filepath.Join(dir, "sh"), path: dir}
}

// notOnMac matches commands and options that macOS lacks or interprets differently.
var notOnMac = regexp.MustCompile(`(^|[\s|(;])(sha(1|256|512)sum|md5sum|timeout \d|nproc|realpath|tac|readlink -f|stat -c|date -d|xargs -r|sed -[a-zA-Z]*[ir]|grep -[a-zA-Z]*[Pf]|head -[nc] -|echo -[ne])\b` +
	`|\bsed [^|]*\\[+?|swb]` +
	`|\bprintf? [^(;}']* (==|!=|~) `) // macOS's awk needs parentheses around a comparison in print

// macProblems returns the lines of a script that do not work on macOS.
func macProblems(script string) (lines []string) {
	depth := 0 // of parentheses, inside a command substitution
	for line := range strings.Lines(script) {
		code := strings.TrimSpace(line)
		if strings.HasPrefix(code, "#") {
			continue
		}
		bad := notOnMac.MatchString(code) && !strings.Contains(code, "command -v")
		for i := range len(code) {
			switch rest := code[i:]; {
			case rest[0] == '(' && (depth > 0 || strings.HasSuffix(code[:i], "$")):
				depth++
			case rest[0] == ')' && depth > 0:
				depth--
			case depth > 0 && strings.HasPrefix(rest, "case "): // bash 3.2 ends the substitution at the first pattern
				bad = true
			}
		}
		if bad {
			lines = append(lines, code)
		}
	}
	return lines
}

// deployScripts returns the names of setup.sh, teardown.sh and their parts.
func deployScripts(t *testing.T) []string {
	t.Helper()
	names, err := fs.Glob(os.DirFS(jobstest.Path("scripts")), "*.sh")
	if err != nil {
		t.Fatal(err)
	}
	parts, err := fs.Glob(os.DirFS(jobstest.Path("scripts")), "setup/*.sh")
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(slices.Concat(names, parts), func(name string) bool { return name == "lint.sh" })
}

func TestDeploy_scriptsRunOnMacOS(t *testing.T) {
	t.Parallel()
	for _, bad := range []string{"x=$(while read -r a; do\ncase $a in b) ;; esac\ndone)", "a | sha256sum", "sed -i s/a/b/ f", "grep -vxFf a b", `sed 's/a\+//'`, "timeout 5 a", `print $1 == 2 ? "a" : "b"`} {
		if len(macProblems(bad)) != 1 {
			t.Errorf("%q is not detected", bad)
		}
	}
	mac := newMacTools(t)
	for _, name := range append(deployScripts(t), "package", "packaging/clients.sh", "packaging/man.sh") {
		file := jobstest.Path("scripts", name)
		script, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range macProblems(string(script)) {
			t.Errorf("%s does not work on macOS: %s", name, line)
		}
		if out, err := exec.Command(mac.sh, "-n", file).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	}
}
