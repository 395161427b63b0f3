package parallel

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
)

func needPerl(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("perl"); err != nil {
		t.Skip(err)
	}
	t.Setenv("PARALLEL_SHELL", "sh")
}

// dryRunPerl returns the commands of an invocation, and the first error of any stage.
func dryRunPerl(t *testing.T, args ...string) (string, error) {
	t.Helper()
	opts, err := Parse(append([]string{"--plain"}, args...))
	if err != nil {
		return "", err
	}
	var out strings.Builder
	inv, err := New(t.Context(), opts, Config{Stdin: strings.NewReader(""), CPUs: 2})
	if err == nil {
		inv.Stdout = &out
		_, err = inv.DryRun(t.Context())
	}
	return out.String(), err
}

func TestPerlProgram_compilesWithoutWarnings(t *testing.T) {
	needPerl(t)
	if out, err := exec.Command("perl", "-c", "perl.pl").CombinedOutput(); err != nil || string(out) != "perl.pl syntax OK\n" {
		t.Errorf("%v: %s", err, out)
	}
}

func TestPerlProcess_isSilentAboutAMissingLocale(t *testing.T) {
	needPerl(t)
	t.Setenv("LANG", "xx_XX.UTF-8")
	var stderr jobstest.Buffer
	p, err := startPerl(t.Context(), Config{Stderr: &stderr}, nil)
	jobstest.Check(t, err)

	_, err = p.call(1, "filter", "1")
	p.close()
	if err != nil || stderr.String() != "" {
		t.Errorf("got %v, and on stderr: %s", err, &stderr)
	}
}

func TestExpression_expandsOrFails(t *testing.T) {
	needPerl(t)
	for _, tc := range []struct {
		args          []string
		want, wantErr string
	}{
		{[]string{"x {= $_=Q($_); uq =} {= $_=length =}", ":::", "\xff @{[die]}"}, "x '\xff @{[die]}' 10\n", ""},
		{[]string{`x {= $\=$,=$/="?"; print "a"; <STDIN>; close STDOUT =}`, ":::", "a", "b"}, "x a\nx b\n", ""},
		{[]string{"--tagstring", "{= $_=++$n =}", "x {= $_=++$n =}", ":::", "a", "a"}, "1\tx 1\n2\tx 2\n", ""},
		{[]string{"--rpl", "{-(.+?)} s/$$1//", "x {2-b}", ":::", "ab", ":::", "bc"}, "x c\n", ""},
		{[]string{"x {= die 'no' if /b/ =}", ":::", "a", "b", "c"}, "x a\n", `failed for "b": no`},
		{[]string{"x {= exit 3 =}", ":::", "a"}, "", "perl has ended (exit status 3)"},
		{[]string{"--wd", "{= ( =}", "x", ":::", "a"}, "", "{= ( =}: syntax error"},
		{[]string{"x {= $_=$opt::jobs =}", ":::", "a"}, "", "opt::jobs is internal"},
		{[]string{"x {= $_=$job->sshlogin() =}", ":::", "a"}, "", "$job->sshlogin is internal"},
		{[]string{"x {= /b/ and ::basename($_) =}", ":::", "a"}, "", "::basename is internal"},
		{[]string{"--rpl", "{a((b))} 1", "x"}, "", "nested"},
	} {
		got, err := dryRunPerl(t, tc.args...)
		if got != tc.want || (err == nil) != (tc.wantErr == "") || !strings.Contains(fmt.Sprint(err), tc.wantErr) {
			t.Errorf("%q: got %q and %v, want %q and %q", tc.args, got, err, tc.want, tc.wantErr)
		}
	}
}

func TestExpression_withoutPerlIsRefused(t *testing.T) {
	t.Setenv("PARALLEL_SHELL", "/bin/sh")
	t.Setenv("PATH", t.TempDir())
	if _, err := dryRunPerl(t, "x {= 1 =}", ":::", "a"); !strings.Contains(fmt.Sprint(err), "{= 1 =}: perl is not on the PATH") {
		t.Errorf("with an expression: %v", err)
	}
	if _, err := dryRunPerl(t, "--rpl", "{unused} 1", "x", ":::", "a"); err != nil {
		t.Errorf("without an expression: %v", err)
	}
}

type discardingSink struct{ runner.Sink }

func (discardingSink) End(*runner.Execution) error { return nil }

func TestPerlFrontend_evaluatesInInputOrderAndForgetsEndedJobs(t *testing.T) {
	needPerl(t)
	inv := newInvocation(t, "", "x {= $_=++$n =}", ":::", "a", "b", "c")
	defer inv.evaluator.close()
	f := &perlFrontend{Source: inv, Sink: discardingSink{}, inv: inv}
	var records []input.Record
	for r := range f.Records(t.Context()) {
		f.Words(r)
		records = append(records, r)
	}
	for _, n := range []int{2, 3, 1} {
		l, err := f.Launch(records[n-1], 1, "")
		if want := fmt.Sprint("x ", n); l.Line != want || err != nil {
			t.Errorf("got %q and %v, want %q", l.Line, err, want)
		}
		if err := f.End(&runner.Execution{Input: records[n-1], Slot: 1}); err != nil {
			t.Error(err)
		}
	}
	if len(inv.evaluator.results)+len(f.waiting) > 0 {
		t.Errorf("left over: %v and %v", inv.evaluator.results, f.waiting)
	}
}

func TestPerlProcess_endsWithItsParentDuringAnExpression(t *testing.T) {
	needPerl(t)
	p, err := startPerl(t.Context(), Config{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	p.quote = func(string) string { // the code is running
		closeFiles(p.lifeline)
		return ""
	}
	if _, err := p.call(1, "filter", "Q(1); sleep 20"); !strings.Contains(fmt.Sprint(err), "killed") {
		t.Errorf("got %v, want a killed process", err)
	}
}
