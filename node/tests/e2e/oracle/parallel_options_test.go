//go:build linux

package oracle

import (
	"bytes"
	"compress/gzip"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/runner/parallel"
	"workmanager/node/tests/e2e/harness"
)

// optionSamples has a value, as shell words, for each supported option that takes one. The key is
// the option's first name in the manual. The only login is ":", which is this machine.
var optionSamples = map[string]string{
	"--arg-file": "f", "--arg-file-sep": ",,,", "--arg-sep": ",,", "--basefile": "g", "--basenamereplace": "@B",
	"--basenameextensionreplace": "@N", "--block": "12", "--colsep": ",", "--delay": "0.01", "--delimiter": ",",
	"--dirnamereplace": "@D", "-E": "last", "--eof": "last", "--env": "HOME", "--extensionreplace": "@E",
	"--filter": "'{#} != 2'", "--halt-on-error": "soon,fail=9", "--header": ":", "-I": "@I", "--replace": "@I",
	"--joblog": "log", "--jobs": "2", "-L": "2", "--max-lines": "3", "--load": "1000", "--memfree": "1k",
	"--minversion": "20200101", "--max-args": "2", "--max-replace-args": "3", "--process-slot-var": "SLOT",
	"--nice": "19", "--parens": "@@@@", "--profile": "tagged", "--recstart": "d", "--recend": ",", "--results": "r",
	"--retries": "2", "--return": "ran", "--rpl": "'@R s/a/A/'", "--max-chars": "200", "--semaphore-name": "name",
	"--semaphore-timeout": "100", "--seqreplace": "@S", "--ssh": "false", "--ssh-delay": "0.01", "--sshlogin": ":",
	"--sshloginfile": `"$HOME/logins"`, "--slotreplace": "@T", "--tagstring": "'{#}:{}'", "--tmpdir": "d",
	"--timeout": "100", "--transferfile": "g", "--trc": "ran", "--trim": "lr", "--workdir": "w",
}

// baseCommand is a line into which options are inserted.
type baseCommand struct{ name, before, after string }

var baseCommands = []baseCommand{
	{"values", "parallel -j1", `job {#} x{}y {.} @I @B @N @D @E @R @S ::: h,i ' a.b ' '' 'd/x y,z.c' last fail`},
	{"stdin", `cat "$HOME/values" | parallel -j1`, "job"},
	{"pipe", `cat "$HOME/stream" | parallel -j1 --pipe`, "job {#}"},
	{"pipepart", `parallel -j1 --pipe-part -a "$HOME/stream"`, "job {#}"},
}

// optionFiles are the files in the home directory. The job leaves a trace, prints its arguments
// and its stdin, and fails for the value "fail".
var optionFiles = map[string]string{
	"values":           "h,i\n a.b \n\nd/x y,z.c\nlast\nfail\n",
	"stream":           "h,i\n a.b \n \nd/x y,z.c\nlast\nfail\n", // GNU parallel does not count an empty line at the start of a block
	"logins":           ":\n",
	".parallel/tagged": "--tag\n",
	"job":              "#!/bin/sh\necho >>ran\nprintf '<%s>' \"$@\" $SLOT\necho\ncat\ncase $* in *fail*) exit 3; esac\n",
}

// deliberateDifferences lists the calls whose results differ on purpose. A call matches if it has
// a word of each list, counting the options' first names and the name of the base command.
//
// These further differences need no entry:
//   - -q with -X or -N repeats the whole argument around {}, even if that has a space.
//   - --citation prints nothing.
//   - --filter sees several columns in {} joined by spaces.
//   - --rpl does not expand one tag within the code of another.
//   - --results turns --lb and -u off.
//   - --halt with -k prints the outputs of all jobs that have finished.
//   - --round-robin with -k gives the blocks to the jobs strictly in turn.
//   - With --pipe, -N, -n and -L count an empty line at the start of a block.
var deliberateDifferences = []struct{ first, second, reason string }{
	{"--help --version", "", "the text describes this program"},
	{"--number-of-cpus --number-of-cores --number-of-threads", "", "all print the CPUs that this process may use"},
	{"--results", "pipe --pipe pipepart --pipe-part", "each block has its own directory, where GNU parallel overwrites one"},
	{"--semaphore", "pipe --pipe", "the command runs, where GNU parallel drops it"},
	{"--pipe", "pipepart --pipe-part", "the outputs are printed, where GNU parallel drops them"},
	{"-m -X --xargs", "pipepart --pipe-part", "all parts run, where GNU parallel drops some"},
	{"--joblog", "pipepart --pipe-part", "the column Send has the size of the part, which a resume checks"},
	{"--joblog", "--return --trc --transfer --transferfile", "without hosts, the columns Send and Receive count no files"},
	{"--bar --eta", "pipe --pipe", "the progress has no total, where GNU parallel refuses"},
	{"--group", "--line-buffer --ungroup", "the last option wins, where GNU parallel refuses"},
	{"--line-buffer", "--ungroup", "the last option wins, where GNU parallel refuses"},
	{"--filter", "pipe --pipe", "only a job with a block counts as skipped, where GNU parallel counts idle slots too"},
	{"--jobs", "--process-slot-var", "the slot of a job depends on timing"},
}

// manualOption is an entry in the manual of GNU parallel.
type manualOption struct {
	names      []string
	takesValue bool
}

// readManualOptions returns the options in the installed manual page of the program gnu.
func readManualOptions(t *testing.T, gnu string) []manualOption {
	path := filepath.Join(gnu, "../../share/man/man1/parallel.1.gz")
	compressed, err := os.ReadFile(path)
	if err != nil {
		t.Skipf("needs the manual of GNU parallel: %v", err)
	}
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	page, err := io.ReadAll(r)
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	item := regexp.MustCompile(`^\.IX Item "(-0|--?[A-Za-z_][-\w]*)( ?[^ ("])?`)
	var options []manualOption
	var current manualOption
	for line := range strings.Lines(string(page)) {
		if m := item.FindStringSubmatch(line); m != nil {
			current.names = append(current.names, m[1])
			current.takesValue = m[2] != ""
			continue
		}
		if line[0] == '.' || current.names == nil { // the names of an entry end at its text
			continue
		}
		isListed := slices.ContainsFunc(options, func(o manualOption) bool { return o.names[0] == current.names[0] })
		if !isListed {
			options = append(options, current)
		}
		current = manualOption{}
	}
	if len(options) < 100 {
		t.Fatalf("%s: found only %d options", path, len(options))
	}
	return options
}

func (o manualOption) isSupported() bool {
	_, err := parallel.Parse([]string{"--plain", o.names[0]})
	return err == nil || !strings.HasPrefix(err.Error(), "the option "+o.names[0]+" is not supported")
}

// optionCall is a base command with some options.
type optionCall struct {
	base    baseCommand
	options []manualOption
	words   []string // a name of each option, and its sample value
}

func (c optionCall) with(o manualOption, name string) optionCall {
	c.options = append(slices.Clip(c.options), o)
	c.words = append(slices.Clip(c.words), strings.TrimSpace(name+" "+optionSamples[o.names[0]]))
	return c
}

func (c optionCall) without(firstName string) optionCall {
	i := slices.IndexFunc(c.options, func(o manualOption) bool { return o.names[0] == firstName })
	if i >= 0 {
		c.options = slices.Concat(c.options[:i], c.options[i+1:])
		c.words = slices.Concat(c.words[:i], c.words[i+1:])
	}
	return c
}

// has reports whether one of the words in list is the name of the base command or the first name of an option.
func (c optionCall) has(list string) bool {
	words := strings.Fields(list)
	isListed := func(o manualOption) bool { return slices.Contains(words, o.names[0]) }
	return slices.Contains(words, c.base.name) || slices.ContainsFunc(c.options, isListed)
}

func (c optionCall) line() string {
	return c.base.before + " " + strings.Join(c.words, " ") + " " + c.base.after
}

// isNamedIn reports whether a message names one of the call's options.
func (c optionCall) isNamedIn(message string) bool {
	words := regexp.MustCompile(`-[-\w]+`).FindAllString(message, -1)
	return slices.ContainsFunc(c.options, func(o manualOption) bool {
		return slices.ContainsFunc(words, func(word string) bool {
			return slices.Contains(o.names, word) || word == "--pipepart" && o.names[0] == "--pipe-part"
		})
	})
}

var (
	logTimes      = regexp.MustCompile(`\t *\d+\.\d+\t *\d+\.\d+\t`)
	temporaryName = regexp.MustCompile(`par\w+\.par`)
	temporaryFile = regexp.MustCompile(`\[d/NAME\.par: [^]]*]`)
)

// describe runs the call, and returns its result without the parts that differ between two runs.
func (c optionCall) describe(t *testing.T, program, state string) (result, stderr string) {
	s := newShellSession(t, program)
	s.state = state
	for name, content := range optionFiles {
		path := filepath.Join(s.home, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// The shell copies the job, since a file that this process has written may be busy in a concurrent fork.
	result, stderr = s.describe(t, `install -D ~/job ~/bin/job; export PATH=~/bin:$PATH TMPDIR=$PWD/d; `+c.line())
	result = strings.NewReplacer(s.dir+"/", "", s.home, "~").Replace(result)
	result = logTimes.ReplaceAllString(result, "\tTIMES\t")
	result = temporaryName.ReplaceAllString(result, "NAME.par")
	files := temporaryFile.FindAllString(result, -1)
	slices.Sort(files)
	return temporaryFile.ReplaceAllString(result, "") + strings.Join(files, ""), stderr
}

// isSame compares two results of the call. If the order of the jobs is open, only the bytes count.
func (c optionCall) isSame(a, b string) bool {
	if c.has("--jobs --shuf") {
		return slices.Equal(slices.Sorted(slices.Values([]byte(a))), slices.Sorted(slices.Values([]byte(b))))
	}
	return a == b
}

// check requires a refusal or the result of GNU parallel. GNU parallel never gets a refused option,
// such as one that reaches a database or a terminal.
func (c optionCall) check(t *testing.T, gnu, state string) {
	got, stderr := c.describe(t, harness.Binary, state)
	if got == "[exit 255]" && c.isNamedIn(stderr) {
		t.Log("refused:", stderr)
		return
	}
	if slices.ContainsFunc(c.options, func(o manualOption) bool { return !o.isSupported() }) {
		t.Fatalf("%s\ngot %q, want a refusal\nstderr: %s", c.line(), got, stderr)
	}
	for _, d := range deliberateDifferences {
		if c.has(d.first) && (d.second == "" || c.has(d.second)) {
			t.Log("differs on purpose:", d.reason)
			return
		}
	}
	if !c.has("--joblog --results") { // the history replaces the files that GNU parallel requires, and is empty
		c = c.without("--resume").without("--resume-failed")
	}
	want, gnuStderr := c.describe(t, gnu, state)
	if strings.Contains(gnuStderr, "Text::CSV is not installed") {
		t.Log("not compared:", gnuStderr)
		return
	}
	if !c.isSame(got, want) {
		t.Errorf("%s\ngot  %q\nwant %q\nstderr: %q\nGNU's:  %q", c.line(), got, want, stderr, gnuStderr)
	}
}

func pickOne[T any](r *rand.Rand, list []T) T { return list[r.IntN(len(list))] }

func TestParallel_everyOptionGivesTheResultOfGNUParallelOrIsRefused(t *testing.T) {
	tier.Soak(t)
	harness.Need(t, false, "bash", "parallel")
	gnu, _ := exec.LookPath("parallel") // need has found it
	version, _ := exec.CommandContext(t.Context(), gnu, "--version").Output()
	if !bytes.HasPrefix(version, []byte("GNU parallel 20221122")) {
		t.Skip("needs GNU parallel 20221122")
	}
	seed := harness.EnvInt(t, "WORKMANAGER_E2E_SEED", 1)
	t.Logf("seed: WORKMANAGER_E2E_SEED=%d", seed)

	options := readManualOptions(t, gnu)
	var supported []manualOption
	var alone []optionCall
	for _, o := range options {
		for _, base := range baseCommands {
			alone = append(alone, optionCall{base: base}.with(o, o.names[len(alone)%len(o.names)]))
		}
		if !o.isSupported() {
			continue
		}
		supported = append(supported, o)
		if o.takesValue && optionSamples[o.names[0]] == "" {
			t.Fatalf("optionSamples has no value for %s", o.names[0])
		}
	}
	t.Logf("the manual has %d options, of which %d are supported", len(options), len(supported))

	state := t.TempDir()
	start := func(t *testing.T, c optionCall) {
		t.Run(c.base.name+" "+strings.Join(c.words, " "), func(t *testing.T) {
			t.Parallel()
			c.check(t, gnu, state)
		})
	}
	t.Run("alone", func(t *testing.T) {
		for _, c := range alone {
			start(t, c)
		}
	})
	t.Run("pairs", func(t *testing.T) { // an unsupported option is refused whatever the other is
		r := rand.New(rand.NewPCG(uint64(seed), 1))
		for range 100 {
			c := optionCall{base: pickOne(r, baseCommands)}
			for _, i := range r.Perm(len(supported))[:2] {
				c = c.with(supported[i], pickOne(r, supported[i].names))
			}
			start(t, c)
		}
	})
}
