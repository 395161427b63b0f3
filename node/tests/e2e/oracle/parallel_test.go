//go:build linux

package oracle

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

const (
	parallelLines    = "../testdata/parallel/*.sh"
	parallelExpected = "../testdata/parallel/expected.json"
)

// shellSession runs lines of bash in which "parallel" is a given program.
type shellSession struct{ dir, home, bin, state string }

func newShellSession(t testing.TB, program string) *shellSession {
	s := &shellSession{dir: t.TempDir(), home: t.TempDir(), bin: t.TempDir(), state: t.TempDir()}
	for name, target := range map[string]string{"parallel": program, "workmanager": harness.Binary} {
		if err := os.Symlink(target, filepath.Join(s.bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *shellSession) run(t testing.TB, line string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", line+"\nexit") // so that bash stays the parent
	cmd.Env = append(harness.Environment(), "HOME="+s.home, "XDG_STATE_HOME="+s.state, "XDG_CONFIG_HOME=", "PATH="+s.bin+":"+os.Getenv("PATH"), "LC_ALL=C", "PARALLEL=", "PARALLEL_SHELL=")
	var out, log bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = s.dir, &out, &log, 10*time.Second
	if err := cmd.Run(); cmd.ProcessState == nil || ctx.Err() != nil {
		t.Fatalf("%s: %v\n%s", line, err, &log)
	}
	return out.String(), log.String(), cmd.ProcessState.ExitCode()
}

// expect runs a line, and checks its stdout, its exit code and a part of its stderr.
func (s *shellSession) expect(t *testing.T, line, stdout string, code int, stderr string) {
	t.Helper()
	out, log, got := s.run(t, line)
	if out != stdout || got != code || !strings.Contains(log, stderr) || stderr == "" && log != "" {
		t.Errorf("%s\ngot  exit %d, stdout %q, stderr %q\nwant exit %d, stdout %q, stderr with %q", line, got, out, log, code, stdout, stderr)
	}
}

// describe runs a line beside some sample files, and returns its stdout, exit code and new files.
func (s *shellSession) describe(t *testing.T, line string) (result, stderr string) {
	var numbers strings.Builder
	for i := range 1000 {
		fmt.Fprintln(&numbers, i+1)
	}
	samples := map[string]string{"f": "a\nb\n", "g": "1\n2\n3\n", "n": numbers.String(), "t.tsv": "name\tfile\nx y\td/one.c\nz\ttwo.h\n", "d/x y.tar.gz": ""}
	for name, content := range samples {
		path := filepath.Join(s.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stdout, stderr, code := s.run(t, line)
	result = fmt.Sprintf("%s[exit %d]", stdout, code)
	err := fs.WalkDir(os.DirFS(s.dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(s.dir, name))
		if was, ok := samples[name]; !ok || was != string(content) {
			result += fmt.Sprintf("[%s: %s]", name, content)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return result, stderr
}

// describeLines returns the result of every step-th line of each file of parallelLines with one program, and
// compares it with the recorded result unless isRecording.
func describeLines(t *testing.T, program string, step int, isRecording bool) map[string]string {
	if signal.Ignored(syscall.SIGHUP) { // under nohup; a handler keeps the shells from inheriting that
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	var want map[string]string
	if err := json.Unmarshal([]byte(harness.ReadText(t, parallelExpected)), &want); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(parallelLines) // the pattern is valid
	var mu sync.Mutex                        // guards results
	results, state := map[string]string{}, t.TempDir()
	describeFile := func(t *testing.T, file string) {
		for i, line := range strings.Split(harness.ReadText(t, file), "\n") {
			if line == "" || line[0] == '#' || i%step != 0 {
				continue
			}
			t.Run(strconv.Itoa(i+1), func(t *testing.T) {
				t.Parallel()
				s := newShellSession(t, program)
				if !strings.Contains(line, "2>") { // a wait for another process's node prints a notice
					s.state = state // concurrent invocations share the private node
				}
				got, stderr := s.describe(t, line)
				if got != want[line] && !isRecording {
					t.Errorf("%s\ngot  %q\nwant %q\nstderr: %s", line, got, want[line], stderr)
				}
				mu.Lock()
				defer mu.Unlock()
				results[line] = got
			})
		}
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) { describeFile(t, file) })
	}
	return results
}

func TestParallel_givesTheRecordedResults(t *testing.T) {
	harness.Need(t, false, "bash")
	describeLines(t, harness.Binary, tier.Repeats(8, 1), false)
}

// With -update and WORKMANAGER_E2E_LONG=soak, this test records the results of GNU parallel.
func TestParallel_recordedResultsAreThoseOfGNUParallel(t *testing.T) {
	tier.Soak(t)
	harness.Need(t, false, "bash", "parallel")
	gnu, _ := exec.LookPath("parallel") // need has found it
	version, _ := exec.CommandContext(t.Context(), gnu, "--version").Output()
	if !*harness.Update && !bytes.HasPrefix(version, []byte("GNU parallel 20221122")) {
		t.Skip("the results were recorded with GNU parallel 20221122, and other versions differ in --results and quoting")
	}
	results := describeLines(t, gnu, 1, *harness.Update)
	if *harness.Update {
		var text bytes.Buffer
		enc := json.NewEncoder(&text)
		enc.SetEscapeHTML(false)
		enc.SetIndent("", " ")
		if err := enc.Encode(results); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(parallelExpected, text.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestParallel_resumesAfterACrash(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newShellSession(t, harness.Binary)
	// The job named in the file "crash" kills the run.
	const line = `parallel -j1 %s 'echo {} >>ran; test {} != $(cat crash) || { kill -9 $PARALLEL_PID; sleep 60; }; echo out {}' ::: a b c d 2>log; grep -c -e --resume log; xargs <ran; rm ran`
	quiet := func(crash, flags string) string {
		return "exec 2>/dev/null; echo " + crash + " >crash; " + fmt.Sprintf(line, flags)
	}
	s.expect(t, quiet("d", ""), "out a\nout b\nout c\n0\na b c d\n", 0, "")
	s.expect(t, "workmanager runs | grep -c 'kill -9'; workmanager job ls --node @own -o table | grep -q '  c  '", "1\n", 0, "") // the kill may precede the report of c
	// Without --resume every job runs, and the record survives another crash.
	s.expect(t, quiet("b", ""), "out a\n1\na b\n", 0, "")
	s.expect(t, quiet("none", "-k --tag --resume"), "a\tout a\nb\tout b\nc\tout c\nd\tout d\n0\nd\n", 0, "")
	s.expect(t, quiet("none", "--resume"), "out a\nout b\nout c\nout d\n0\na b c d\n", 0, "")
	// A resume by the job log also ends the record.
	s.expect(t, quiet("c", "--joblog l"), "out a\nout b\n0\na b c\n", 0, "")
	s.expect(t, quiet("none", "--joblog l --resume")+"; workmanager runs", "out c\nout d\n0\nc d\nNo unfinished runs.\n", 0, "")
}

func TestParallel_beyondTheRecordedLines(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	s := newShellSession(t, harness.Binary)
	for _, tc := range []struct {
		line, stdout string
		code         int
		stderr       string
	}{
		{`PATH=$(dirname $(type -p parallel)) PARALLEL_SHELL=$BASH parallel ': >ran {= s/a/b/ =}' ::: a; echo $? $(ls)`, "255\n", 0, "perl"},
		{`parallel --id x 'touch ran {= $_=1 =}'; echo $? $(ls)`, "255\n", 0, "not supported with --semaphore"},
		{`seq 2 | parallel --pipe -a values cat`, "", 255, "redirect stdin from it"},
		{`parallel --pipe -a <(echo a) cat </dev/null`, "a\n", 0, ""},
		{`parallel --retry-failed --joblog none echo ::: a`, "", 255, "use --resume-failed"},
		{`parallel --sql db touch ::: a`, "", 255, "--sql is not supported"},
		{`workmanager parallel -v echo -h --help -o json ::: --`, "echo -h --help -o json --\n-h --help -o json --\n", 0, ""},
		{`parallel 'printf %s {} | wc -c' ::: $(head -c 100000 /dev/zero | tr '\0' x)`, "100000\n", 0, ""},
		{`printf 'a\0b\0' | parallel echo`, "", 255, "use -0"},
		{`parallel --lb yes ::: y | head -n 1; parallel --lb yes ::: y | head -n 1; echo ${PIPESTATUS[0]}`, "y\ny\n141\n", 0, ""},
		{`parallel false ::: a; parallel false ::: a`, "", 1, ""}, // a failure leaves no record
		{`for i in 1 2; do parallel 'echo >>both; until test $(wc -l <both) = 2; do sleep 0.01; done; echo' ::: x 2>/dev/null & done; wait`, "x\nx\n", 0, ""},
		{`yes | parallel -j1 --halt now,success=1 echo`, "y\n", 0, ""},
		{`parallel --results r echo ::: ..; find r -name stdout`, "r/1/\\../stdout\n", 0, ""},

		{`printf '\xef\xbb\xbfName;Price\r\n"a;""b""";1,5\r\n;\r\n$(touch x);2\r\n' | workmanager run --csv -- sh -c 'echo {price} {Name}'`, "1,5 a;\"b\"\n2 $(touch x)\n", 0, ""},
		{`printf 'a|b\nc\n' | workmanager run --colsep '|' --tag -- echo {2}`, "a|b\tb\n", 3, "{2} needs column 2"},
		{`seq 3 | workmanager run --lines -q -j1 --retries 0 --halt soon,fail=1 --joblog l -- sh -c 'echo $WORKMANAGER_SLOT; exit $(({} / 2))'; echo $?; cut -f1,7 l`, "1\n3\nSeq\tExitval\n1\t0\n2\t1\n", 0, "FAILED"},
		{`echo x | workmanager run --lines --line-buffer --tag -- sh -c 'echo early; until test -e seen; do sleep 0.01; done' | { head -n 1; touch seen; }`, "x\tearly\n", 0, ""},
	} {
		s.expect(t, tc.line, tc.stdout, tc.code, tc.stderr)
	}
}

// BenchmarkParallel runs each line with both programs:
//
//	go test -run '^$' -bench Parallel ./node/tests/e2e/oracle
func BenchmarkParallel(b *testing.B) {
	gnu, err := exec.LookPath("parallel")
	if err != nil {
		b.Skip("needs GNU parallel")
	}
	for name, line := range map[string]string{
		"true": "seq 1000 | parallel true",
		"pipe": "yes 'a line of text that is about as long as a line in a log file' | head -c 1073741824 | parallel --pipe wc -l",
	} {
		for label, program := range map[string]string{"workmanager": harness.Binary, "gnu": gnu} {
			b.Run(name+"/"+label, func(b *testing.B) {
				s := newShellSession(b, program)
				for b.Loop() {
					if _, stderr, code := s.run(b, line); code != 0 {
						b.Fatalf("exit %d: %s", code, stderr)
					}
				}
			})
		}
	}
}
