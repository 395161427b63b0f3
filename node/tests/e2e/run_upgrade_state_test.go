//go:build linux

package e2e

import (
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// releasesWithRun are the releases that have `run`, oldest first. Each has an archive in testdata/run_state.
var releasesWithRun = []string{"fdbaff22", "a0b27308", "facb47ac", "26caa0c4", "ef5a8a64", "8b53eec8", "35f7402f", "907c9abd", "1cbd74df", "72d05dab", "89e06f09", "bbbdfcd0", "edeed75c", "a8a76005", "ff23bc86", "6db6954d", "9b260349", "22520776", "931c3ad1"}

// archivedJob is the program of archivedRuns. It logs its start, and fails for the input c until the file "free" exists.
const archivedJob = `#!/bin/sh
echo "$1" >>../log
test "$1" != c || test -e ../free || exit 1
case $2 in
large) head -c 100000 /dev/zero | tr '\0' ' ' ;;
result) echo "$1" >"$1.result" ;;
file) cat "$1.in" ;;
esac
echo "$1"
`

// archivedRuns are the unfinished runs of each archive: the jobs a and b are done, and c has failed.
//
// No copy of a file has the original's ctime or inode. So only a run with --key, which compares content, has input files,
// and the journal of results is not found. TestRun_carriesOverTheStateOfReleases covers both.
var archivedRuns = []struct {
	name, since, args string
	results           string // a pattern; "" means that stdout has the results
	want              string
}{
	{name: "stdout", args: "--lines -- ./job {}", want: "a\nb\nc\n"},
	{name: "large outputs", args: "--lines -- ./job {} large", want: strings.ReplaceAll("_a\n_b\n_c\n", "_", strings.Repeat(" ", 100000))},
	{name: "out", args: "--lines --out {}.out -- ./job {}", results: "*.out", want: "a\nb\nc\n"},
	{name: "return", since: "a0b27308", args: "--lines --return {}.result -- ./job {} result", results: "*.result", want: "a\nb\nc\n"},
	{name: "key", args: "a.in b.in c.in --key daily -- ./job {.} file", want: "A\na\nB\nb\nC\nc\n"},
}

// To add a release, list it in releasesWithRun and write its archive:
//
//	WORKMANAGER_E2E_LONG=soak go test ./node/tests/e2e -run resumesArchivedRuns/COMMIT -update
//
// Guarantee: run, deployment.
func TestRun_resumesArchivedRunsOfEachRelease(t *testing.T) {
	t.Parallel()
	harness.Need(t, false, "unshare", "mount", "hostname", "tar", "gzip")
	if out, err := exec.CommandContext(t.Context(), "unshare", "-Urmu", "true").CombinedOutput(); err != nil {
		t.Skipf("needs user namespaces: %v: %s", err, out)
	}
	if !slices.Contains(releasesWithRun, lastRelease) {
		t.Errorf("releasesWithRun lacks %s", lastRelease)
	}
	for _, commit := range releasesWithRun {
		t.Run(commit, func(t *testing.T) {
			if commit != lastRelease {
				tier.Long(t)
			}
			archive := jobstest.Path("node/tests/e2e/testdata/run_state/" + commit + ".tar.gz")
			if *harness.Update {
				archiveRuns(t, commit, archive)
			}
			root := t.TempDir()
			// Retention counts from the modification times of the state's files, so they are renewed.
			harness.OutputIn(t, root, `tar -xzf "$1"; find state -exec touch {} +; touch free`, archive)
			renewDatabase(t, filepath.Join(root, "state/workmanager/node", database))
			for _, run := range archivedRuns {
				if !isReleasedSince(commit, run.since) {
					continue
				}
				got, stderr, err := runInFixedRoot(t, root, harness.Binary, run.args)
				// Since 0.18.0 a journal has the time of the run's end, so its archive ages. Any other refusal is a fault.
				if strings.Contains(stderr, "this run ended with failures at") {
					got, stderr, err = runInFixedRoot(t, root, harness.Binary, "--resume "+run.args)
				}
				if err != nil || strings.Contains(stderr, "warning") {
					t.Fatalf("%s: %v\n%s", run.name, err, stderr)
				}
				if starts := harness.OutputIn(t, root, "cat log; rm log"); starts != "c" {
					t.Errorf("%s: started %q, want only c\n%s", run.name, starts, stderr)
				}
				if run.results != "" {
					got = harness.OutputIn(t, root, "cat work/"+run.results) + "\n"
				}
				if got != run.want {
					t.Errorf("%s: got %d bytes, want %d: %q", run.name, len(got), len(run.want), harness.Tail(got, 100))
				}
			}
		})
	}
}

// renewDatabase moves the times of an archive's jobs to the present, since the private node deletes
// outputs after a week. Only the oldest releases have a database.
func renewDatabase(t *testing.T, path string) {
	if _, err := os.Stat(path); err != nil {
		return
	}
	db, err := sql.Open("sqlite", path)
	jobstest.Check(t, err)
	defer db.Close()

	var last int64
	jobstest.Check(t, db.QueryRowContext(t.Context(), "SELECT max(done_at) FROM jobs").Scan(&last))
	age := time.Now().UnixMicro() - last

	for table, columns := range map[string][]string{
		"boots":   {"started_at"},
		"jobs":    {"created_at", "done_at", "gc_after"},
		"tasks":   {"created_at", "due"},
		"tallies": {"began_at", "first_at", "last_at"},
	} {
		for _, column := range columns {
			_, err := db.ExecContext(t.Context(), fmt.Sprintf("UPDATE %s SET %s = %[2]s + ? WHERE %[2]s > 0", table, column), age)
			jobstest.Check(t, err)
		}
	}
}

// isReleasedSince reports whether commit is first or a later release. An empty first precedes all releases.
func isReleasedSince(commit, first string) bool {
	return slices.Index(releasesWithRun, commit) >= slices.Index(releasesWithRun, first)
}

// archiveRuns starts archivedRuns with a release, and archives the state directory and the working directory.
func archiveRuns(t *testing.T, commit, archive string) {
	released, root := buildCommit(t, commit), t.TempDir()
	harness.OutputIn(t, root, `mkdir work; cd work; printf %s "$1" >job; chmod +x job; echo A >a.in; echo B >b.in; echo C >c.in`, archivedJob)
	for _, run := range archivedRuns {
		if !isReleasedSince(commit, run.since) {
			continue
		}
		if _, stderr, err := runInFixedRoot(t, root, released, run.args); err == nil || !strings.Contains(err.Error(), "exit status 3") {
			t.Fatalf("%s: %v, want exit status 3\n%s", run.name, err, stderr)
		}
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		t.Fatal(err)
	}
	// The POSIX format keeps the nanoseconds of modification times.
	harness.OutputIn(t, root, `tar -czf "$1" --format=posix --sort=name --owner=0 --group=0 --numeric-owner state work`, archive)
}

// runInFixedRoot calls `run` with the lines a, b and c on stdin. A run's identity includes its directory and its host's
// name, so it gets private namespaces, in which root is /tmp and nothing identifies this machine or user.
func runInFixedRoot(t *testing.T, root, program, args string) (stdout, stderr string, err error) {
	const script = `hostname example
echo 00000000-0000-4000-8000-000000000000 >boot_id
mount --bind boot_id /proc/sys/kernel/random/boot_id
touch workmanager
mount --bind "$0" workmanager
mount --rbind "$PWD" /tmp
cd /tmp/work
exec env -i PATH=/usr/bin:/bin HOME=/tmp XDG_STATE_HOME=/tmp/state /tmp/workmanager run --retries 0 "$@"`
	cmd := exec.CommandContext(t.Context(), "unshare", slices.Concat([]string{"-Urmu", "sh", "-euc", script, program}, strings.Fields(args))...)
	var log strings.Builder
	cmd.Dir, cmd.Env = root, harness.Environment()
	cmd.Stdin, cmd.Stderr = strings.NewReader("a\nb\nc\n"), &log
	out, err := cmd.Output()
	return string(out), log.String(), err
}
