//go:build linux

package e2e

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// A job fails under commit fdbaff2, and this build finishes the run: first the failed job alone,
// and then all jobs.
func TestRun_resumesARunOfTheFirstRelease(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, "fdbaff2")
	for name, tc := range map[string]struct {
		flags  []string
		stdout string
	}{
		"stdout": {nil, "a\nb c\nlast\n"},
		"files":  {[]string{"--out", "{}.out"}, ""},
		"key":    {[]string{"--key", "daily"}, "a\nb c\nlast\n"},
	} {
		t.Run(name, func(t *testing.T) {
			r := runner{dir: t.TempDir(), state: t.TempDir()}
			all := []string{"a", "b c", "last"}
			r.write(t, all...)
			invoke := func(program string, names ...string) (stdout, stderr string, err error) {
				// The released build does not quote the name "b c".
				cmd, out, log := r.command(slices.Concat(names, tc.flags, []string{"--retries", "0", "--", "sh", "-c", `echo {} >>log; test "{}" != last || test -e free && echo {}`})...)
				cmd.Path = program
				err = cmd.Run()
				return out.String(), log.String(), err
			}
			if _, log, err := invoke(released, all...); err == nil || err.(*exec.ExitError).ExitCode() != 3 {
				t.Fatalf("the released build: %v\n%s", err, log)
			}
			harness.OutputIn(t, r.dir, "mkdir free") // a new file would be a change of the command
			if _, log, err := invoke(harness.Binary, "last"); err != nil {
				t.Fatalf("one file alone: %v\n%s", err, log)
			}
			out, log, err := invoke(harness.Binary, all...)
			if err != nil || !strings.HasPrefix(r.logLines(), "a,b c,last") || tc.stdout != "" && out != tc.stdout {
				t.Errorf("%v; printed %q and started %s\n%s", err, out, r.logLines(), log)
			}
		})
	}
}

// releaseWithoutDoubts has the journal of results, but stores no doubts in it. It also drops the empty cells
// of a row, and does not watch exported functions.
const releaseWithoutDoubts = "26caa0c4"

// firstReleaseWithDoubts also keeps empty cells, and watches exported functions.
const firstReleaseWithDoubts = "ef5a8a64"

// upgradePrelude begins each script of TestRun_carriesOverTheStateOfReleases. The program ./job logs its start,
// and prints its input. Until the file "free" exists, it fails for the input c, or with "hang" waits.
const upgradePrelude = `set -e
for name in a b c; do echo $name >$name; done
cat >job <<'END'
#!/bin/sh
echo "$1" >>"$LOG"
while test "$1" = c && test -e hang && ! test -e free; do sleep 0.05; done
test "$1" != c || test -e free || exit 1
case $2 in
edit) echo edited >>"$1" ;;
large) head -c 100000 /dev/zero ;;
esac
cat "$1"
END
chmod +x job
export LOG="$PWD/log"
fails() { if "$@" >/dev/null; then exit 1; fi; }
await() { until grep -qs "$1" "$2"; do sleep 0.05; done; }
`

// unwatchedFileScript upgrades with a $script that reads data/a.fq, which the release does not watch. It prints the number of
// warnings after the upgrade, of those about that file after an edit, and of warnings after touch.
const unwatchedFileScript = `
	export R=data; mkdir data; touch -t 200001010000 data/a.fq
	call() { $1 run a $2 --out {}.out -- sh -c "$script" 2>&1 | grep -c "warning: $3" || true; }
	call $OLD '--key k' >/dev/null
	call $NEW '--key k'; call $NEW --update
	touch -t 209001010000 data/a.fq
	call $NEW '--key k' '.*a.fq is newer than the result of a,'; call $NEW --update '.*a.fq is newer than a.out,'
	touch -t 209101010000 a.out
	call $NEW --update`

func TestRun_carriesOverTheStateOfReleases(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	releases := []string{"fdbaff2", "a0b27308", releaseWithoutDoubts, firstReleaseWithDoubts, "8b53eec8", "35f7402f", "907c9abd", "1cbd74df", "72d05dab", "89e06f09", "bbbdfcd0", "edeed75c", "a8a76005", "ff23bc86", "6db6954d", "9b260349", "22520776", lastRelease}
	withJournals, withResults, withDoubts := releases[1:], releases[2:], releases[3:]
	withUnquotedLines := releases[1:slices.Index(releases, "9b260349")]
	cases := map[string]struct {
		script, stdout, starts string
		only                   []string // the releases that the case applies to; nil means all
	}{
		"failed": {script: `
			fails $OLD run a b c --retries 0 -- ./job {}
			$NEW runs | grep -c 'stopped  *2  *1 '
			touch free
			$NEW run a b c -- ./job {}
			$NEW runs
			$NEW run a -- ./job {}`,
			stdout: "1 a b c No unfinished runs. a", starts: "a,a,b,c,c"},
		"killed": {script: `
			touch hang
			$OLD run a b c -- ./job {} >printed &
			await b printed; await c log
			kill -9 $!; wait $! || touch free
			$NEW run a b c -- ./job {}`,
			stdout: "a b c", starts: "a,b,c,c"},
		"active": {only: withResults, script: `
			touch hang
			$OLD run a b c -- ./job {} >printed &
			await c log
			fails $NEW run a b c -- ./job {} 2>stderr
			grep -c "already active in process $!;" stderr
			$NEW run a -- cat
			touch free; wait $!; cat printed`,
			stdout: "1 a a b c", starts: "a,b,c"},
		"out": {script: `
			fails $OLD run a b c --retries 0 --out {}.out -- ./job {}
			rm b.out; touch free
			$NEW run a b c --out {}.out -- ./job {} >/dev/null
			cat *.out`,
			stdout: "a b c", starts: "a,b,c,c"},
		"large outputs": {script: `
			fails $OLD run a b c --retries 0 -- ./job {} large
			touch free
			$NEW run a b c -- ./job {} large | wc -c`,
			stdout: "300006", starts: "a,b,c,c"},
		"in place": {only: withJournals, script: `
			fails $OLD run a b c --retries 0 -- ./job {} edit
			touch free
			$NEW run a b c -- ./job {} edit`,
			stdout: "a edited b edited c edited", starts: "a,b,c,c"},
		"results of a resumed run": {only: withResults, script: `
			fails $OLD run a b c --retries 0 --return {}.out -- sh -c 'cp {} {}.out; ./job {}'
			touch free
			$NEW run a b c --return {}.out -- sh -c 'cp {} {}.out; ./job {}'
			$NEW run a b c --update --return {}.out -- sh -c 'cp {} {}.out; ./job {}'`,
			stdout: "a b c", starts: "a,b,c,c"},
		// By age every result is up to date. Only the journal shows that another command made a and b, and that c has failed.
		"results of another command": {only: withResults, script: `
			fails $OLD run a b c --retries 0 --return {}.out -- sh -c 'cp {} {}.out; ./job {}'
			touch free
			$NEW run a b c --update --return {}.out -- sh -c './job {} >{}.out; echo {}'`,
			stdout: "a b c", starts: "a,a,b,b,c,c"},
		"unquoted lines": {only: withUnquotedLines, script: `
			for flags in '' '--key k'; do
				export XDG_STATE_HOME="$(mktemp -d "$PWD/state.XXXXXX")" # 0.3.0 cannot open its database after $NEW
				rm -f free; printf 'a x\nc\n' >lines
				fails $OLD run --lines lines $flags --retries 0 -- sh -c './job {}'
				touch free
				$NEW run --lines lines $flags -- sh -c './job {}'
			done`,
			stdout: "a c a c", starts: "a,a,c,c,c,c"},
		"dropped empty cell": {only: []string{releaseWithoutDoubts}, script: `
			printf 'a,,1\nb,x,2\n' >rows
			for flags in '--key k' '--update --out {1}.out'; do
				$OLD run --csv rows $flags -- sh -c './job {1} {2} {3}' >/dev/null
				$NEW run --csv rows $flags --quiet -- sh -c './job {1} {2} {3}' 2>&1 | grep -c 'the quoting of empty cells changed'
			done`,
			stdout: "1 1", starts: "a,a,b,b"},
		"empty cell": {only: withDoubts, script: `
			printf 'a,,1\nb,x,2\n' >rows
			for flags in '--key k' '--update --out {1}.out'; do
				$OLD run --csv rows $flags -- sh -c './job {1} {2} {3}' >/dev/null
				$NEW run --csv rows $flags --quiet -- sh -c './job {1} {2} {3}' 2>&1 >/dev/null | wc -l
			done`,
			stdout: "0 0", starts: "a,a,b,b"},
		"doubt": {only: withDoubts, script: `
			script='./job {} || exit; test {} != a || { echo new >a.new; mv a.new a; }'
			fails $OLD run a b c --retries 0 --out {}.out -- sh -c "$script"
			touch free
			$NEW run a b c --out {}.out -- sh -c "$script" 2>&1 | grep -c '1 reused result is in doubt (a.out: its input changed'`,
			stdout: "1", starts: "a,b,c,c"},
		"unwatched function": {only: []string{releaseWithoutDoubts}, script: `
			export LEVEL=1
			call() { env "BASH_FUNC_f%%=() { ./job \$1 \$LEVEL; $2 }" $1 run a $3 --key k -- bash -c 'f {}' 2>&1; }
			call $OLD >/dev/null
			call $NEW '' b | grep -c warning || true
			call $NEW 'true;' b | grep -c 'warning: the function f changed; 1 result'`,
			stdout: "0 1", starts: "a,b"},
		"function": {only: withDoubts, script: `
			export LEVEL=1
			call() { env "BASH_FUNC_f%%=() { ./job \$1 \$LEVEL; $2 }" $1 run a $3 --key k -- bash -c 'f {}' 2>&1; }
			call $OLD >/dev/null
			call $NEW '' b | grep -c warning || true
			call $NEW 'true;' b | grep -c 'warning: the function f changed; 2 results'`,
			stdout: "0 1", starts: "a,b"},
		"file behind a comment": {only: []string{firstReleaseWithDoubts},
			script: `script=$(printf '%s\n' "# it's" './job {}; cat data/{}.f*')` + unwatchedFileScript,
			stdout: "0 0 1 1 0", starts: "a"},
		"file of a second shell": {only: []string{"8b53eec8"},
			script: `script='./job {}; env sh -c "cat $R/{}.fq"'` + unwatchedFileScript,
			stdout: "0 0 1 1 0", starts: "a"},
		"key from another directory": {script: `
			$OLD run a b --key daily -- ./job {} >/dev/null
			$NEW runs
			mkdir other; cp a b c job other; cd other; touch free
			$NEW run a b c --key daily --label other -- ./job {}`,
			stdout: "No unfinished runs. a b c", starts: "a,b,c"},
		"parallel": {only: withJournals, script: `
			touch hang
			$OLD parallel -j1 ./job ::: a b c >printed &
			await b printed; await c log
			kill -9 $!; wait $! || touch free
			$NEW parallel -k --resume ./job ::: a b c`,
			stdout: "a b c", starts: "a,b,c,c"},
		"pause": {script: `
			$OLD run a -- cat
			$OLD queue pause --node @own >/dev/null
			$NEW run b -- ./job {} 2>stderr &
			await [Pp]aused stderr; test ! -e log
			$NEW queue resume --node @own >/dev/null; wait $!`,
			stdout: "a b", starts: "b", only: withJournals},
		"history": {script: `
			$OLD run a -- ./job {} SECRET
			fails $OLD run b c --retries 0 -- ./job {}
			$NEW run a -- echo SECRET
			$NEW job ls --node @own -o jsonl | wc -l
			$NEW runs rm --finished
			fails grep -r SECRET "$XDG_STATE_HOME"
			touch free
			$NEW run b c -- ./job {}`,
			stdout: "a SECRET 4 b c", starts: "a,b,c,c"},
	}
	for _, commit := range releases {
		for name, tc := range cases {
			if tc.only != nil && !slices.Contains(tc.only, commit) {
				continue
			}
			t.Run(commit+"/"+name, func(t *testing.T) {
				released := buildCommit(t, commit)
				r := runner{dir: t.TempDir(), state: t.TempDir()}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				cmd := exec.CommandContext(ctx, "sh", "-xc", upgradePrelude+tc.script)
				cmd.Env = append(harness.Environment(), "XDG_STATE_HOME="+r.state, "OLD="+released, "NEW="+harness.Binary)
				var stderr strings.Builder
				cmd.Dir, cmd.Stderr, cmd.WaitDelay = r.dir, &stderr, time.Second
				cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
				out, err := cmd.Output()
				if err != nil && cmd.Process != nil {
					_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the runs in the background
				}
				if got := strings.Join(strings.Fields(string(out)), " "); err != nil || got != tc.stdout || r.logLines() != tc.starts {
					t.Errorf("%v; printed %q and started %s\n%s", err, got, r.logLines(), &stderr)
				}
			})
		}
	}
}

// A release has submitted a job without its empty cell, and the node refuses the job's key with other arguments.
func TestRun_collectsAJobSubmittedWithoutItsEmptyCell(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	released := buildCommit(t, releaseWithoutDoubts)
	n, keys, clients := harness.StartClosedNode(t, "alice")
	connection := []string{"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", clients["alice"].Token}
	harness.Launch(t, "worker", slices.Concat([]string{"env", "XDG_CACHE_HOME=" + t.TempDir(), harness.Binary, "worker", "--programs"}, connection)...)
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	harness.WriteText(t, filepath.Join(r.dir, "rows"), "a b,,1\n")
	invoke := func(program, mode string) (stdout, stderr string) {
		cmd, out, log := r.command(slices.Concat(connection, []string{mode, "--csv", "rows", "--", "sh", "-c", "printf '<%s>' {1} {2} {3}"})...)
		cmd.Path = program
		if err := cmd.Run(); err != nil {
			t.Fatalf("%s: %v\n%s", mode, err, log)
		}
		return out.String(), log.String()
	}
	invoke(released, "--detach")
	if out, log := invoke(harness.Binary, "--elsewhere"); out != "<a b><1>" || !strings.Contains(log, "the quoting of empty cells changed") {
		t.Errorf("printed %q\n%s", out, log)
	}
}
