//go:build linux

package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// stubbedScript returns a script's command for the account of quotaCLI. The cases precede those of quotaCLI.
func stubbedScript(t *testing.T, cases, script string, args ...string) *exec.Cmd {
	t.Helper()
	home := t.TempDir()
	aws := "#!/bin/sh\ncase \"$*\" in " + cases + " *)\n" + quotaCLI + "esac\n"
	jobstest.Check(t, harness.WriteExecutable(filepath.Join(home, "aws"), []byte(aws)))

	mac := newMacTools(t)
	cmd := exec.CommandContext(t.Context(), mac.sh, append([]string{"scripts/" + script}, args...)...)
	cmd.Dir = jobstest.Path()
	cmd.Env = []string{"PATH=" + home + ":" + mac.path, "HOME=" + home, "AWS_REGION=us-east-1", "QUOTA=100"}
	return cmd
}

func runCommand(t *testing.T, cmd *exec.Cmd) scriptRun {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return scriptRun{code: cmd.ProcessState.ExitCode(), out: string(out)}
}

func TestDeploy_planSaysWhosePricesTheBudgetCounts(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	for _, row := range []struct {
		flags string
		want  []string // none: the plan has no line about the budget
	}{
		{"--region ap-southeast-2", []string{"prices of us-east-1 for c8a.large,c7a.large", "--set prices=c8a.large=DOLLARS,c7a.large=DOLLARS\n"}},
		{"--region ap-southeast-2 --set prices=c8a.large=0.14", []string{"prices of us-east-1 for c7a.large", "--set prices=c8a.large=0.14,c7a.large=DOLLARS\n"}},
		{"--region ap-southeast-2 --set prices=c8a.large=0.14,c7a.large=0.13", []string{"$10 a day, at the prices of --set prices=c8a.large=0.14,c7a.large=0.13\n"}},
		{"--region us-east-1", nil},
	} {
		t.Run(row.flags, func(t *testing.T) {
			flags := strings.Fields("--dry-run --ssh-cidr 203.0.113.7/32 --types c8a.large,c7a.large --budget-per-day 10 " + row.flags)
			r := runCommand(t, stubbedScript(t, "", "setup.sh", flags...))
			wantRun(t, r, 0, row.want...)
			if row.want == nil && strings.Contains(r.out, "\nBudget") {
				t.Errorf("got a line about the budget, want none: %s", r)
			}
		})
	}
}

// With CDPATH, cd prints its destination, and may choose another one.
func TestDeploy_scriptsIgnoreCDPATH(t *testing.T) {
	t.Parallel()
	for _, script := range []string{"setup.sh", "teardown.sh"} {
		cmd := stubbedScript(t, "", script, "--help")
		cmd.Env = append(cmd.Env, "CDPATH=.")
		wantRun(t, runCommand(t, cmd), 0, "usage: scripts/"+script)
	}

	for _, name := range []string{".ci/run", "scripts/check", "scripts/container/build", "scripts/package", "scripts/packaging/clients.sh", "scripts/repeat"} {
		script := harness.ReadText(t, jobstest.Path(name))
		firstCD := regexp.MustCompile(`\bcd "`).FindStringIndex(script)
		if firstCD != nil && !strings.Contains(script[:firstCD[0]], "\nunset CDPATH") {
			t.Errorf("%s does not unset CDPATH before its first cd", name)
		}
	}
}

// printedCommand returns the rest of the line after the label.
func printedCommand(t *testing.T, r scriptRun, label string) string {
	t.Helper()
	_, rest, ok := strings.Cut(r.out, label)
	if !ok {
		t.Fatalf("no %q in: %s", label, r)
	}
	command, _, _ := strings.Cut(rest, "\n")
	return command
}

// paste runs a command as the operator would in the root of the checkout.
func (d *deployer) paste(t *testing.T, command string) scriptRun {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", command)
	cmd.Dir = jobstest.Path()
	cmd.Env = append(slices.Clone(d.env), "PATH="+d.path+":"+os.Getenv("PATH"), "HOME="+t.TempDir())
	return runCommand(t, cmd)
}

// The operator follows the advice after each failure, with a state folder whose name needs quotes.
func TestDeploy_printedAdviceWorksWhenPasted(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const pool = "198.51.100.0/24"
	d := newDeployer(t, "us-east-1")
	p := d.place("Ann's $state (new)")
	settings := filepath.Join(p.state, "settings")

	// ssh cannot connect.
	noSSH := t.TempDir()
	jobstest.Check(t, harness.WriteExecutable(filepath.Join(noSSH, "ssh"), []byte("#!/bin/sh\necho 'Connection timed out' >&2\nexit 255\n")))
	path, env := d.path, d.env
	d.path, d.env = noSSH+":"+path, append(slices.Clone(env), "WORKMANAGER_PATIENCE=10")
	r := d.run(t, p, "setup.sh", "--yes", "--ssh-cidr", "203.0.113.7/32")
	d.path, d.env = path, env
	wantRun(t, r, 1, "cannot connect to node a by ssh")
	resume := printedCommand(t, r, "to resume:") + " --yes --no-smoke-worker"
	tearDown := printedCommand(t, r, "to tear down:")
	wantRun(t, d.paste(t, strings.Replace(printedCommand(t, r, "until setup has ended:"), "RANGE", pool, 1)), 0)

	r = d.paste(t, resume)
	wantRun(t, r, 0, "Ready in")
	if got, want := d.rules(t, p.setting(t, "cluster")), "node in tcp 22 "+pool+" ssh"; !slices.Contains(got, want) {
		t.Errorf("got rules %q, want %q among them", got, want)
	}
	try, _, _ := strings.Cut(printedCommand(t, r, "  Try "), " enqueue ")
	wantRun(t, d.paste(t, try+" status"), 0)
	for _, command := range []string{printedCommand(t, r, "Stop paying:"), printedCommand(t, r, "open it with")} {
		if want := strings.SplitAfterN(tearDown, " --state ", 2)[1]; !strings.Contains(command, want) {
			t.Errorf("got %q, want it with --state %s", command, want)
		}
	}

	// The pinned image is gone, and so is node b.
	image := p.setting(t, "image_amd64")
	harness.WriteText(t, settings, strings.Replace(harness.ReadText(t, settings), image, "ami-0badbadbad /dev/xvda", 1))
	_, instance := d.nodeOf(t, p.setting(t, "cluster"), "b")
	wantRun(t, d.paste(t, "aws ec2 terminate-instances --instance-ids "+instance), 0)
	d.proxy.refuse(map[string]string{"RunInstances": "InvalidAMIID.NotFound"})
	r = d.paste(t, resume)
	advice := "delete the line image_amd64 from " + settings
	wantRun(t, r, 1, "warning: image ami-0badbadbad is gone")
	if got := strings.Count(r.out, advice); got != 2 {
		t.Errorf("got %q %d times, want it in the warning and in the error: %s", advice, got, r)
	}

	d.proxy.refuse(map[string]string{"DeleteKeyPair": "UnauthorizedOperation"})
	r = d.paste(t, tearDown+" --yes")
	d.proxy.refuse(nil)
	wantRun(t, d.paste(t, printedCommand(t, r, "to retry:")+" --yes"), 0, "0 left")
	if _, err := os.Stat(settings); err == nil {
		t.Error("got the settings after teardown, want them deleted")
	}
}

func TestDeploy_printedCommandsQuoteTheStateFolder(t *testing.T) {
	t.Parallel()
	unquoted := regexp.MustCompile(`.*(--[a-z]+ |; \. |[^ ] >)\$(state|program_here)\b.*|.*[:;] \$program_here .*`)
	for _, name := range deployScripts(t) {
		for _, line := range unquoted.FindAllString(harness.ReadText(t, jobstest.Path("scripts", name)), -1) {
			if !strings.Contains(line, `usage_error "--state $state: `) { // this is no command
				t.Errorf("%s: use quote in %s", name, strings.TrimSpace(line))
			}
		}
	}
}
