//go:build linux

package oracle

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// Each seed generates a program, its inputs and a history of runs and edits. The binary plays the
// history in one tree, and every run is checked twice:
//
//   - If it succeeds, and no exception applies, its results must equal those of a shell loop in a clean copy of
//     the inputs (run_truth_test.go).
//   - A model predicts which jobs run, and a shell loop executes those in another tree. Stdout, the
//     warnings and the files must agree, until the rules allow several outcomes (run_model_test.go).
//
// Guarantee: run.
func TestRun_matchesShellLoop(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "bash")
	seeds := oracleSeeds(t, tier.Repeats(6, 150))
	n, keys, clients := harness.StartClosedNode(t, "alice")
	access := []string{"WORKMANAGER_NODE=https://" + n.Addr, "WORKMANAGER_CA=" + filepath.Join(keys, "ca.crt"), "WORKMANAGER_TOKEN=" + clients["alice"].Token}
	harness.Launch(t, "worker", slices.Concat([]string{"env"}, access, []string{harness.Binary, "worker", "--programs", "--cores", "4", "--log-level", "warn"})...)
	playSeeds(t, seeds, newScenario, backendEnv{"worker": access})
}

// The seeds of the quick tier have none of these histories, and some occur in fewer than one of a thousand.
func TestRun_rareHistoriesMatchShellLoop(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	run := oracleEvent{kind: "run"}
	update := oracleEvent{kind: "run", flags: []string{"--update"}}
	failure := oracleEvent{kind: "run", fault: "fail", job: 1}
	later := func(e oracleEvent, days int) oracleEvent {
		e.days = days
		return e
	}
	for name, s := range map[string]scenario{
		"a success leaves the file of a killed attempt": {
			traits: map[string]string{"result": "file", "return": "yes", "skips": "yes"},
			events: []oracleEvent{{kind: "run", fault: "kill late"}, run, update},
		},
		"another job's stdout follows an interrupted attempt": {
			traits: map[string]string{"inplace": "grow", "out": "stdout", "prints": "no"},
			events: []oracleEvent{{kind: "run", fault: "interrupt"}, {kind: "spell"}, run, {kind: "spell"}, run},
		},
		"a key's result is newer than the file of an edited row": {
			traits: map[string]string{"key": "yes", "list": "csv", "result": "file", "return": "yes"},
			events: []oracleEvent{run, {kind: "cd"}, {kind: "cell"}, run, {kind: "cd"}, run},
		},
		"a stale result is edited, skipped by its program and accepted": {
			traits: map[string]string{"result": "file", "return": "yes", "skips": "yes"},
			events: []oracleEvent{run, {kind: "edit input"}, run, {kind: "edit result"}, run, update},
		},
		"a target appears after a failure, and the input changes": {
			traits: map[string]string{"out": "stdout", "prints": "no"},
			events: []oracleEvent{{kind: "run", fault: "fail"}, {kind: "edit out"}, run, {kind: "edit input"}, run},
		},
		"a key is used for more than a week": {
			traits: map[string]string{"key": "yes"},
			events: []oracleEvent{run, later(run, 8), run},
		},
		"a cell changes after a month of skips": {
			traits: map[string]string{"list": "csv", "out": "stdout"},
			events: []oracleEvent{update, later(update, 16), {kind: "cell"}, later(update, 16)},
		},
		"a program skips an unfinished result for a month": {
			traits: map[string]string{"result": "file", "return": "yes", "skips": "yes"},
			events: []oracleEvent{{kind: "run", fault: "fail late"}, later(update, 16), later(update, 16)},
		},
		"a program skips its own target after a month of skips": {
			traits: map[string]string{"out": "result", "prints": "no", "result": "file", "skips": "yes"},
			events: []oracleEvent{update, later(update, 16), later(update, 16), {kind: "replace input"}, update},
		},
		"a stdin grows during its job, and returns to the old content": {
			traits: map[string]string{"call": "stdin", "key": "yes", "out": "stdout"},
			events: []oracleEvent{{kind: "run", fault: "append"}, run, {kind: "revert input"}, run},
		},
		"a wildcard follows a comment, and the result is outside": {
			traits: map[string]string{"call": "shell", "script": "comment", "second": "glob", "result": "file", "return": "yes", "place": "absolute"},
			events: []oracleEvent{update, {kind: "edit second"}, update},
		},
		"an edited result is a word of the command, and matches a wildcard": {
			traits: map[string]string{"glob": "yes", "result": "named", "return": "yes"},
			events: []oracleEvent{run, {kind: "edit result"}, update},
		},
		"the command and --out spell a skipped result differently": {
			traits: map[string]string{"out": "result", "place": "absolute", "prints": "no", "result": "named", "skips": "yes"},
			events: []oracleEvent{run, {kind: "option"}, run},
		},
		"a key restores the output of a reverted input, which is then up to date": {
			traits: map[string]string{"key": "yes", "out": "stdout"},
			events: []oracleEvent{run, {kind: "edit input"}, run, {kind: "revert input"}, run, run, {kind: "spell"}, update},
		},
		"a failed run is repeated after a change of the script": {
			traits: map[string]string{"list": "lines", "out": "stdout"},
			events: []oracleEvent{failure, {kind: "script"}, failure, {kind: "script"}, update, {kind: "script"}, update},
			jobs:   2,
		},
		"a nightly run over lines keeps failing": {
			traits: map[string]string{"call": "shell", "input": "word", "list": "lines", "names": "odd"},
			events: []oracleEvent{failure, failure, later(failure, 1), later(run, 1)},
			jobs:   3,
		},
		"a nightly run over files keeps failing": {events: []oracleEvent{failure, later(failure, 1), later(run, 1)}, jobs: 2},
		"the old result of a failing job does not become a file of --with": {
			traits: map[string]string{"list": "lines", "out": "stdout", "second": "dot"},
			events: []oracleEvent{run, {kind: "delete input"}, later(run, 14), later(run, 14), later(run, 14)},
			jobs:   2,
		},
		"two jobs write one result": {
			traits: map[string]string{"result": "common", "return": "yes"},
			events: []oracleEvent{run},
			jobs:   3,
		},
		"a job with a killed child runs again": {
			traits: map[string]string{"child": "daemon", "key": "yes", "result": "file", "return": "yes"},
			events: []oracleEvent{run, run},
		},
		"a silent job with a child has no result": {
			traits: map[string]string{"child": "daemon", "out": "stdout", "prints": "no"},
			events: []oracleEvent{run},
		},
		"a job whose child stays alive is done": {
			traits: map[string]string{"child": "daemon", "key": "yes", "out": "stdout"},
			events: []oracleEvent{run, run},
		},
		"a power cut empties a result before a resume": {
			traits: map[string]string{"out": "result", "prints": "no", "result": "file"},
			events: []oracleEvent{failure, {kind: powerCut}, run},
			jobs:   2,
		},
		"a power cut empties a file of a returned directory": {
			traits: map[string]string{"result": "dir", "return": "yes"},
			events: []oracleEvent{run, {kind: powerCut}, update, update},
		},
		"a result with two spellings is not an input": {
			traits: map[string]string{"place": "absolute", "result": "named", "return": "yes", "skips": "yes"},
			events: []oracleEvent{run, run, {kind: "edit result"}, update},
		},
		"an absolute wildcard matches only a file that the command names": {
			traits: map[string]string{"glob": "yes", "place": "absolute", "result": "named", "return": "yes"},
			events: []oracleEvent{{kind: "edit result"}, update, update},
		},
		"a wildcard matches only a named file that another command wrote": {
			traits: map[string]string{"glob": "yes", "result": "named", "return": "yes", "skips": "yes"},
			events: []oracleEvent{run, {kind: "option"}, run, update},
		},
		"another attempt replaces a key's result with one that is up to date": {
			traits: map[string]string{"key": "yes", "result": "file", "return": "yes"},
			events: []oracleEvent{run, {kind: "spell"}, run, {kind: "spell"}, update},
		},
		"a program skips the target that it wrote in another run": {
			traits: map[string]string{"out": "result", "prints": "no", "result": "named", "skips": "yes"},
			events: []oracleEvent{run, {kind: "run", fault: "fail"}, {kind: "key"}, update},
		},
		"a failed job loses its link, and its target appears": {
			traits: map[string]string{"input": "link", "list": "lines", "out": "stdout"},
			events: []oracleEvent{{kind: "run", fault: "fail"}, {kind: "edit out"}, {kind: "delete input"}, update},
		},
		"an input is replaced while its program skips": {
			traits: map[string]string{"result": "file", "return": "yes", "skips": "yes"},
			events: []oracleEvent{run, {kind: "run", fault: "replace"}, update},
		},
	} {
		s.jobs = max(s.jobs, 1)
		if f, _ := playScenario(t, s, nil); f != nil {
			t.Errorf("%s: %s\n%s", name, f.difference, f.stderr)
		}
	}
}

const oracleSeedsVariable = "WORKMANAGER_E2E_ORACLE"

// oracleSeeds returns the seeds that the environment names, or else count seeds from WORKMANAGER_E2E_SEED on.
func oracleSeeds(t *testing.T, count int) (seeds []int) {
	first := harness.EnvInt(t, "WORKMANAGER_E2E_SEED", 1)
	last := first + count - 1
	if text := os.Getenv(oracleSeedsVariable); text != "" {
		if _, err := fmt.Sscanf(text+"-"+text, "%d-%d", &first, &last); err != nil {
			t.Fatalf("%s=%s: want a seed or a range such as 1-500", oracleSeedsVariable, text)
		}
	}
	for seed := first; seed <= last; seed++ {
		seeds = append(seeds, seed)
	}
	return seeds
}

// backendEnv has the variables that the binary needs, by backend.
type backendEnv map[string][]string

// playSeeds plays each seed in a parallel subtest. The quick tier omits those that wait for a silent host.
func playSeeds(t *testing.T, seeds []int, generate func(seed int) scenario, env backendEnv) {
	if !tier.IsLong() && os.Getenv(oracleSeedsVariable) == "" {
		seeds = slices.DeleteFunc(seeds, func(seed int) bool { return generate(seed).awaitsSilence() })
	}
	var hasFailed atomic.Bool
	var givenUp atomic.Int64
	t.Cleanup(func() {
		const minSeeds = 40 // fewer say little about the rate
		t.Logf("the model gave up on %d of %d seeds", givenUp.Load(), len(seeds))
		if len(seeds) >= minSeeds && 5*int(givenUp.Load()) > len(seeds) {
			t.Error("that is more than a fifth")
		}
	})
	for _, seed := range seeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			f, hasGivenUp := playScenario(t, generate(seed), env)
			if hasGivenUp {
				givenUp.Add(1)
			}
			if f == nil {
				return
			}
			t.Errorf("%s=%d: %s\n%v\nStderr of the last run:\n%s", oracleSeedsVariable, seed, f.difference, f.scenario, f.stderr)
			if !hasFailed.Swap(true) { // shrinking costs as much as dozens of seeds
				f = f.shrink(t, env)
				t.Logf("simplified: %s\n%v\nStderr of the last run:\n%sTo reproduce, in an empty directory:\n%s", f.difference, f.scenario, f.stderr, f.script)
			}
		})
	}
}

// An oracleFailure is a scenario whose last run differs from the loop.
type oracleFailure struct {
	scenario   scenario
	difference string // "KIND: details"
	stderr     string
	script     string
}

// shrinkTimeout bounds shrink, since each candidate may wait for a silent host.
const shrinkTimeout = time.Minute

// shrink simplifies the scenario while it shows the same kind of difference.
func (f *oracleFailure) shrink(t *testing.T, env backendEnv) *oracleFailure {
	kind, _, _ := strings.Cut(f.difference, ":")
	candidates := f.scenario.simpler()
	end := time.Now().Add(shrinkTimeout)
	for i, misses := 0, 0; misses < len(candidates) && time.Now().Before(end); {
		simpler, _ := playScenario(t, candidates[i%len(candidates)], env)
		if simpler != nil && strings.HasPrefix(simpler.difference, kind+":") {
			f = simpler
			candidates, misses = f.scenario.simpler(), 0
			continue
		}
		i++
		misses++
	}
	return f
}

// playScenario returns the first difference between the binary and a loop, or nil, and whether the model
// gave up.
func playScenario(t *testing.T, s scenario, env backendEnv) (_ *oracleFailure, hasGivenUp bool) {
	actual, loop := newOracleTree(t), newOracleTree(t)
	m := newOracleModel(s.clone(), loop)
	m.root = actual.root
	truth := newOracleTruth(&m.scenario, actual)
	actual.shell(actual.root, s.setup())
	loop.shell(loop.root, s.setup())
	loop.tick()
	script := "export CTL=$PWD/ctl XDG_STATE_HOME=$PWD/state LR=0\n" + s.setup() + "\n"
	if s.is("call", "function") {
		script = "# Needs bash.\n" + s.shell(oracleEvent{kind: "function"}, 0) + "\n" + script
	}
	actual.env = env[s.traits["backend"]]
	if s.is("backend", "worker") {
		script = "# Needs WORKMANAGER_NODE, WORKMANAGER_CA and WORKMANAGER_TOKEN for a node with a worker.\n" + script
	}
	for i, e := range s.events {
		actual.awaitNewTimestamp()
		if e.kind != "run" {
			command := m.shell(e, i+1)
			if command == "" { // a simplification has left it behind
				continue
			}
			if e.kind == powerCut && !m.hasFinishedResult(e.job) {
				continue
			}
			script += command + "\n"
			if e.kind == powerCut {
				actual.cutResult(m.path("result", m.name(e.job)))
			} else {
				actual.apply(e, command, i+1)
			}
			m.apply(e, command, i+1)
			truth.note(e)
			continue
		}
		difference, stderr, command := playRun(m, truth, actual, e)
		script += command
		if difference == "" && strings.Contains(stderr, refusalHint) {
			difference, stderr, command = playRun(m, truth, actual, e.afterRefusal())
			script += command
		}
		if difference != "" {
			s.events = s.events[:i+1]
			return &oracleFailure{s, difference, stderr, script}, m.isUnspecified
		}
	}
	return nil, m.isUnspecified
}

// playRun plays one run. It returns how the binary differs from a loop, or "", the binary's stderr
// and the run as a script.
func playRun(m *oracleModel, truth *oracleTruth, actual *oracleTree, e oracleEvent) (difference, stderr, script string) {
	var names []string
	for job := range m.jobs {
		if name := m.name(job); !m.is("list", "") || actual.file(m.path("input", name)).exists() {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "", "", ""
	}
	for _, tree := range []*oracleTree{actual, m.loop} {
		tree.write("../ctl/fault", m.faultScript(e))
		tree.write("../ctl/ran", "")
	}
	want := m.predict(e, names)
	args, stdin := m.invocation(e, names)
	command := "workmanager " + strings.ReplaceAll(oracleQuote(args...), actual.root, `'"${CTL%/*}"'`)
	var signal syscall.Signal
	if want.isCutOff {
		signal, want.code = syscall.SIGINT, 130
		if strings.HasPrefix(e.fault, "kill") && want.isRecorded {
			signal, want.code = syscall.SIGKILL, -1
			for phrase := range want.warnings { // they may still be queued
				want.warnings[phrase] = false
			}
		}
		command = fmt.Sprintf("{ mkfifo $CTL/gate; timeout -s %d 2 %s; rm $CTL/gate; }", signal, command)
	}
	if stdin != "" {
		command = fmt.Sprintf("printf %q | %s", strings.ReplaceAll(stdin, "$", `\044`), command)
	}
	script = fmt.Sprintf("cat >$CTL/fault <<'END'\n%s\nEND\n%s\n", m.faultScript(e), command)
	if e.days > 0 {
		actual.ageState(time.Duration(e.days) * 24 * time.Hour)
		script = fmt.Sprintf("# %d days pass; see ageState.\n%s", e.days, script)
	}
	if e.losesLink() {
		actual.write("../ctl/host", hostScript(e))
		jobstest.Check(actual.t, os.RemoveAll(actual.abs("../ctl/pipe")))
		defer actual.endFrozenHost()
		script = fmt.Sprintf("rm -f $CTL/pipe; cat >$CTL/host <<'END'\n%s\nEND\n%s", hostScript(e), script)
	}

	stdout, stderr, code := actual.invoke(args, stdin, signal, want.stdout)
	truth.note(e)
	if code == 0 && !truth.isExcusedRun(e, stderr) {
		difference = truth.compare(e, names, stdout)
	}
	if overlaps := actual.file("../ctl/overlaps"); overlaps.exists() {
		difference = fmt.Sprintf("overlap: %q started while an earlier attempt ran", overlaps.content)
	}
	if difference != "" || m.isUnspecified {
		return difference, stderr, script
	}
	for name, a := range want.lateRestores {
		if f := actual.file(m.path("out", name)); f.exists() && f.content == a.stdout {
			m.restore(name, a)
		}
	}
	ran := strings.FieldsFunc(actual.file("../ctl/ran").content, func(r rune) bool { return r == '\n' })
	slices.Sort(ran)
	switch {
	case !slices.Equal(ran, want.ran):
		difference = fmt.Sprintf("jobs: ran %q, want %q", ran, want.ran)
	case strings.Contains(stderr, refusalHint) != want.isRefused:
		difference = fmt.Sprintf("refusal: got %t", !want.isRefused)
	case code != want.code:
		difference = fmt.Sprintf("exit code: %d, want %d", code, want.code)
	case !want.acceptsStdout(stdout, m.is("out", "")):
		difference = fmt.Sprintf("stdout: %q, want %q", harness.Tail(stdout, 500), want.stdout)
	default:
		difference = cmp.Or(actual.compare(m.loop), actual.checkAges(), want.checkWarnings(stderr))
	}
	return difference, stderr, script
}

// An oracleTree holds the working directories 1 and 2, and the control files in ctl.
type oracleTree struct {
	t        *testing.T
	root     string
	dir      string // the current directory
	lr       string // the value of $LR
	function int    // the version of the exported function
	env      []string
	clock    int64 // the logical time of the last tick

	suffixes map[string]string // what renames have appended to each working directory
}

// oracleEpoch is the first logical time. Files that are older than all others precede it.
const oracleEpoch = 1_000_000

func newOracleTree(t *testing.T) *oracleTree {
	return &oracleTree{t: t, root: t.TempDir(), dir: "1", lr: "0", clock: oracleEpoch, suffixes: map[string]string{}}
}

type oracleFile struct {
	info    fs.FileInfo // nil if the file is missing
	content string
	time    int64
}

func (f oracleFile) exists() bool { return f.info != nil }

func (o *oracleTree) abs(path string) string {
	dir, rest, _ := strings.Cut(filepath.Join(o.dir, path), "/")
	return filepath.Join(o.root, dir+o.suffixes[dir], rest)
}

func (o *oracleTree) file(path string) oracleFile {
	info, err := os.Stat(o.abs(path))
	if err != nil || info.IsDir() {
		return oracleFile{}
	}
	content, err := os.ReadFile(o.abs(path))
	jobstest.Check(o.t, err)
	return oracleFile{info, string(content), info.ModTime().Unix()}
}

func (o *oracleTree) write(path, content string) {
	jobstest.Check(o.t, os.MkdirAll(filepath.Dir(o.abs(path)), 0o700))
	jobstest.Check(o.t, os.WriteFile(o.abs(path), []byte(content), 0o600))
	o.clock++
	jobstest.Check(o.t, os.Chtimes(o.abs(path), time.Time{}, time.Unix(o.clock, 0)))
}

// copyFrom copies those of the files that another tree has. All become executable.
func (o *oracleTree) copyFrom(other *oracleTree, paths []string) {
	for _, path := range paths {
		if f := other.file(path); f.exists() {
			o.write(path, f.content)
			jobstest.Check(o.t, os.Chmod(o.abs(path), 0o700))
		}
	}
}

// paths returns the files of both working directories, relative to the current one.
func (o *oracleTree) paths() []string {
	var paths []string
	jobstest.Check(o.t, fs.WalkDir(os.DirFS(o.root), ".", func(path string, d fs.DirEntry, err error) error {
		if path == "ctl" || path == "state" {
			return fs.SkipDir
		}
		if err == nil && !d.IsDir() {
			dir, rest, _ := strings.Cut(path, "/")
			paths = append(paths, filepath.Join("..", strings.TrimRight(dir, "+"), rest))
		}
		return err
	}))
	return paths
}

// tick gives the next logical time to the files written since the last tick. The model thus sees
// every write in the loop's tree, however coarse the file system's clock is.
func (o *oracleTree) tick() {
	o.clock++
	for _, path := range o.paths() {
		if o.file(path).time > o.clock {
			jobstest.Check(o.t, os.Chtimes(o.abs(path), time.Time{}, time.Unix(o.clock, 0)))
		}
	}
}

// awaitNewTimestamp waits until a write gets a later mtime than all earlier writes.
func (o *oracleTree) awaitNewTimestamp() {
	now := func() time.Time {
		jobstest.Check(o.t, os.WriteFile(o.abs("../ctl/clock"), []byte("x"), 0o600))
		return o.file("../ctl/clock").info.ModTime()
	}
	start := now()
	harness.PollEvery(o.t, time.Millisecond, harness.UpTimeout, "the file system's clock advances", func() string {
		if !now().After(start) {
			return start.String()
		}
		return ""
	})
}

// compare returns the first file that differs from the loop's, or "".
func (o *oracleTree) compare(loop *oracleTree) string {
	describe := func(tree *oracleTree) map[string]string {
		files := map[string]string{}
		for _, path := range tree.paths() {
			files[path] = strconv.Quote(harness.Tail(tree.file(path).content, 200))
		}
		return files
	}
	got, want := describe(o), describe(loop)
	for _, path := range slices.Concat(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got))) {
		if got[path] != want[path] {
			return fmt.Sprintf("files: %s is %s, want %s", path[len("../"):], cmp.Or(got[path], "missing"), cmp.Or(want[path], "none"))
		}
	}
	return ""
}

func (o *oracleTree) command(ctx context.Context, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = o.abs(".")
	cmd.Env = append(harness.Environment(), "PWD="+cmd.Dir, "CTL="+o.abs("../ctl"), "XDG_STATE_HOME="+o.abs("../state"), "LR="+o.lr, functionVariable(o.function))
	cmd.Env = append(cmd.Env, o.env...)
	return cmd
}

func (o *oracleTree) shell(dir, script string) {
	cmd := o.command(o.t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		o.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (o *oracleTree) apply(e oracleEvent, command string, version int) {
	switch e.kind {
	case "variable":
		o.lr = strconv.Itoa(version)
	case "function":
		o.function = version
	case "cd":
		o.dir = map[string]string{"1": "2", "2": "1"}[o.dir]
	case "rename":
		o.shell(o.abs("."), command)
		o.suffixes[o.dir] += "+"
	case "option", "spell", "cell", "key", "declare":
	default:
		o.shell(o.abs("."), command)
	}
}

// execute is the body of the shell loop. It waits for all children but the daemon, which closes
// descriptor 3.
func (o *oracleTree) execute(s scenario, name string, env ...string) (stdout string, ok bool) {
	argv := s.words(name, s.cell(name))
	if s.hasNameInScript() {
		argv = s.words(oracleQuote(name), s.cell(name))
	}
	if s.is("call", "function") { // sh may not pass the function on
		argv = append([]string{"env", functionVariable(o.function)}, argv...)
	}
	cmd := o.command(o.t.Context(), append([]string{"sh", "-c", `exec "$@" 3>&1`, "sh"}, argv...)...)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stdin = strings.NewReader(name + "\n")
	if s.is("list", "") {
		cmd.Stdin = strings.NewReader(o.file(name).content)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.Output()
	if err == nil && s.is("child", "daemon") {
		jobstest.Check(o.t, syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
	}
	o.tick()
	return string(out), err == nil
}

// invoke runs the binary. It sends a nonzero signal once a job blocks at the gate and the earlier
// jobs have printed wantStdout.
func (o *oracleTree) invoke(args []string, stdin string, signal syscall.Signal, wantStdout string) (stdout, stderr string, code int) {
	ctx, cancel := context.WithTimeout(o.t.Context(), harness.DownTimeout)
	defer cancel()
	var out, log jobstest.Buffer
	cmd := o.command(ctx, append([]string{harness.Binary}, args...)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &log
	cmd.WaitDelay = time.Second // a killed run's jobs may hold the pipes
	gatePath := o.abs("../ctl/gate")
	if signal != 0 {
		jobstest.Check(o.t, syscall.Mkfifo(gatePath, 0o600))
		defer os.Remove(gatePath)
	}
	jobstest.Check(o.t, cmd.Start())
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait() // the caller checks the exit code
		cancel()
	}()
	var gate *os.File
	for signal != 0 && ctx.Err() == nil {
		if gate == nil {
			gate, _ = os.OpenFile(gatePath, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails until a job reads
		}
		if gate != nil && mentionsAllJobs(o.respell(out.String()), wantStdout) {
			_ = cmd.Process.Signal(signal) // the caller checks the exit code
			break
		}
		harness.Pause(2 * time.Millisecond)
	}
	<-exited
	if gate != nil {
		jobstest.Check(o.t, gate.Close()) // a job that outlived the run exits
	}
	return o.respell(out.String()), log.String(), cmd.ProcessState.ExitCode()
}

// respell spells the names of --out files as the model does: relative, and without the prefix of the inputs.
func (o *oracleTree) respell(stdout string) string {
	return strings.NewReplacer(o.root, "..", "../", "../", "./", "").Replace(stdout)
}

// mentionsAllJobs reports whether stdout has a line for each job of want. It ignores the data after
// a job's name, so that wrong data is reported without a timeout.
func mentionsAllJobs(stdout, want string) bool {
	for line := range strings.Lines(want) {
		if name, _, _ := strings.Cut(line, ":"); !strings.Contains("\n"+stdout, "\n"+name) {
			return false
		}
	}
	return true
}
