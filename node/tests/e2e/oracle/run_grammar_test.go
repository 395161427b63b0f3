//go:build linux

package oracle

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// oracleTraits lists the dimensions of a scenario. The empty value is the simplest, and a repeated
// value is more likely.
var oracleTraits = map[string][]string{
	"list":   {"", "", "lines", "lines", "csv"},                                                             // arguments by default
	"input":  {"", "", "", "word", "word", "dir", "link"},                                                   // a regular file by default; a word names no path
	"names":  {"", "", "odd"},                                                                               // with spaces and shell syntax
	"call":   append(slices.Repeat([]string{"", "", "", "stdin", "shell", "logged"}, 2), computingCalls...), // ./step {} by default
	"second": {"", "", "word", "word", "flag", "needs", "with", "ref", "dot", "hidden"},                     // how a second file is named
	"var":    {"", "read"},                                                                                  // the program reads $LR
	"prints": {"", "", "no"},
	// A named result is a word of the command, and all jobs append to a common one.
	"result":  append(slices.Repeat([]string{"", "", "", "file", "file", "named", "append", "dir"}, 3), "common"),
	"comma":   {"", ";", "\t"},     // the separator of CSV; the header then has a comma too
	"skips":   {"", "", "", "yes"}, // it leaves an existing result alone
	"inplace": append(make([]string, 14), "rewrite", "replace", "grow", "remove", "prefix"),
	"child":   append(make([]string, 32), "holder", "holder", "writer", "writer", "writer", "daemon"),
	"out":     {"", "", "stdout", "subdir", "result", "result"}, // "result" is the file that the program writes
	"return":  {"", "yes", "yes"},
	"glob":    {"", "", "yes"}, // the pattern of --return has a wildcard
	"key":     {"", "", "yes"},
	"backend": {"", "", "", "", "", "", "", "shared-fs", "shared-fs", "worker"},
}

// computingCalls run ./step through $1, a variable, a substitution or an exported function. With the first three, the script
// builds the name of the second file, which is "computed" unless --needs declares it.
var computingCalls = []string{"argument", "variable", "substitution", "function"}

// scriptPrefaces has, for each value of the trait "script", what precedes the command in an inline script.
var scriptPrefaces = map[string]string{
	"comment": "# the sample's reads\n",
	"escaped": `: that\'s "x\"y"; `,
	"heredoc": ": <<END\nthe sample's \"reads\nEND\n",
}

// outsideDir holds the results if the trait "place" is set. With the value "absolute", the flags name it by its absolute path.
const outsideDir = "../out/"

// oracleEvents lists what can happen between two runs.
var oracleEvents = []string{
	"edit input", "edit input", "revert input", "delete input", "edit second", "edit second", "revert second", "delete second",
	"edit result", "edit result", "delete result", "delete result", "edit out", "delete out", "variable", "script", "cd", "cd",
	"replace input", "replace second", "append input", "chmod input", "cell", "cell", "cell", "cell", "cell", "cell",
	"option", "spell", "rename", "key", "function", "function", "function", "declare", "declare", "declare",
}

// renamingEvents make a job another one with the same results. They often follow a run that was cut off.
var renamingEvents = []string{"option", "spell", "spell", "rename"}

// oracleFaults lists what can happen to one job of a run. A late fault follows the program's writes.
var oracleFaults = []string{"", "", "", "", "fail", "fail", "fail", "fail late", "interrupt", "interrupt late", "interrupt late", "kill", "kill late", "kill late", "append", "replace", "replace", failOnce}

// failOnce is a late failure that a retry follows.
const failOnce = "fail once"

const haltFlag = "--halt=soon,fail=1"

// settings are what a history has changed about the command line. They are part of a scenario while it is played.
type settings struct {
	option int            // a word of the command
	prefix string         // of the inputs' names: "" or "./"
	cells  map[string]int // by job
	root   string         // the parent of the binary's working directories
}

// apply updates the scenario for an event that changes the command line.
func (s *scenario) apply(e oracleEvent, version int) {
	switch e.kind {
	case "option":
		s.option = 1 - s.option
	case "spell":
		s.prefix = map[string]string{"": "./"}[s.prefix]
	case "cell":
		s.cells[s.name(e.job)] = version
	case "declare":
		s.traits["return"] = "yes"
	case "key":
		s.traits["key"] = map[string]string{"": "yes"}[s.traits["key"]]
	}
}

// A scenario is a program with its inputs, and a history.
type scenario struct {
	traits map[string]string
	jobs   int
	events []oracleEvent
	settings
}

func (s scenario) clone() scenario {
	return scenario{maps.Clone(s.traits), s.jobs, slices.Clone(s.events), settings{cells: map[string]int{}}}
}

type oracleEvent struct {
	kind  string   // "run" or one of oracleEvents
	job   int      // the job that the event or the fault affects
	fault string   // of a run
	flags []string // of a run
	n     int      // numbers the runs, so that each fault "replace" writes other content
	days  int      // that pass before a run
}

func newScenario(seed int) scenario {
	rng := rand.New(rand.NewPCG(uint64(seed), 43))
	s := drawScenario(rng, oracleTraits, 3)
	if _, err := exec.LookPath("flock"); err == nil && s.is("backend", "") && rng.IntN(4) == 0 {
		s.traits["stop"] = "slow"
	}
	s.drawScriptAndPlace(rng)
	if s.readsFileFromStdin() && !s.is("backend", "worker") { // a growing stdin would otherwise be rare
		if e := &s.events[rng.IntN(len(s.events))]; e.kind == "run" {
			e.fault = "append"
		}
	}
	if rng.IntN(3) == 0 && !s.is("backend", "worker") && !s.is("child", "daemon") {
		s = s.withDays(rng)
	}
	if rng.IntN(2) == 0 && s.canCutResult() {
		s = s.withPowerCut(rng)
	}
	return s.withFurtherRuns()
}

// drawScriptAndPlace sets the traits "script" and "place". A script that names a second file then does so with a wildcard,
// which a run finds only if it splits the script as the shell does.
func (s scenario) drawScriptAndPlace(rng *rand.Rand) {
	s.traits["script"] = pickOne(rng, []string{"", "", "comment", "escaped", "heredoc"})
	s.traits["place"] = pickOne(rng, []string{"", "", "", "relative", "absolute"})
	if !s.is("script", "") && s.is("second", "word", "flag") {
		s.traits["second"] = "glob"
		s.traits["call"] = cmp.Or(s.traits["call"], "shell")
	}
	s.normalize()
}

// withFurtherRuns repeats the last run twice without a fault. The second repetition shows a warning that appears only once.
func (s scenario) withFurtherRuns() scenario {
	if s.is("child", "daemon") {
		return s
	}
	flags := slices.DeleteFunc(slices.Clone(s.events[len(s.events)-1].flags), func(f string) bool { return f == "--fresh" })
	s.events = append(s.events, oracleEvent{kind: "run", flags: flags}, oracleEvent{kind: "run", flags: flags})
	return s
}

// drawScenario returns a random scenario with minRuns runs, or up to two more.
func drawScenario(rng *rand.Rand, traits map[string][]string, minRuns int) scenario {
	pick := func(from []string) string { return pickOne(rng, from) }
	s := scenario{traits: map[string]string{}, jobs: 2 + rng.IntN(2)}
	for _, name := range slices.Sorted(maps.Keys(traits)) {
		s.traits[name] = pick(traits[name])
	}
	if s.is("out", "result") && !s.is("result", "") && rng.IntN(4) > 0 {
		s.traits["prints"] = "no" // otherwise every job fails
	}
	s.normalize()
	runs := minRuns + rng.IntN(3)
	if s.is("child", "daemon") {
		runs = 1 // each job takes 2 s
	}
	updates := rng.IntN(2) == 0
	changingJob := rng.IntN(s.jobs) // there is no doubt if all jobs change their inputs
	for i := range runs {
		for n := rng.IntN(min(2+2*i, 4)); n > 0; {
			e := oracleEvent{kind: pick(oracleEvents), job: rng.IntN(s.jobs) * rng.IntN(2)}
			if i > 0 && s.events[len(s.events)-1].cutsOff() && rng.IntN(2) == 0 {
				e.kind = pick(renamingEvents)
			}
			if s.shell(e, 0) != "" {
				s.events = append(s.events, e)
				n--
			}
		}
		e := oracleEvent{kind: "run", job: max(rng.IntN(s.jobs), rng.IntN(s.jobs)), fault: pick(oracleFaults), n: i}
		if e.fault == "append" || e.fault == "replace" {
			e.job = changingJob
		}
		if e.fault == failOnce && !(s.is("backend", "") && s.is("inplace", "")) {
			e.fault = "fail late"
		}
		if i == runs-1 && rng.IntN(4) > 0 { // only a success is compared with the truth
			e.fault = ""
		}
		if s.is("backend", "worker") && e.fault != "" { // a worker's job outlives the run, and has a copy of its input
			e.fault = "fail"
		}
		for _, flag := range []string{"-q", "-j3", haltFlag} {
			if rng.IntN(4) == 0 {
				e.flags = append(e.flags, flag)
			}
		}
		if updates && rng.IntN(4) > 0 {
			e.flags = append(e.flags, "--update")
		}
		if i > 0 && rng.IntN(12) == 0 {
			e.flags = append(e.flags, "--fresh")
		}
		s.events = append(s.events, e)
	}
	return s
}

func (s scenario) String() string {
	text := fmt.Sprintf("%d jobs", s.jobs)
	for _, name := range slices.Sorted(maps.Keys(s.traits)) {
		if !s.is(name, "") {
			text += " " + name + "=" + s.traits[name]
		}
	}
	for _, e := range s.events {
		text += fmt.Sprint("; ", e.kind, " ", e.flags, " ", e.fault, " ", e.job)
		if e.days > 0 {
			text += fmt.Sprintf(" after %d days", e.days)
		}
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "[]", "")), " ")
}

func (s scenario) is(trait string, values ...string) bool {
	return slices.Contains(values, s.traits[trait])
}

// normalize resets the traits that contradict others.
func (s scenario) normalize() {
	reset := func(trait string, contradicts bool) {
		if contradicts {
			s.traits[trait] = ""
		}
	}
	if s.is("backend", "worker") { // it gets only the input file and --with, and returns only stdout
		for _, trait := range []string{"result", "inplace", "child"} {
			reset(trait, true)
		}
		reset("call", !s.is("call", "stdin"))
		reset("second", !s.is("second", "with"))
		reset("input", s.is("input", "dir"))
		reset("list", !s.is("input", "word"))
	}
	s.normalizeComputingCall(reset)
	reset("input", s.is("input", "word") && s.is("list", ""))
	reset("call", s.is("call", "stdin") && (s.is("input", "dir") || s.is("list", "csv")))
	reset("second", s.is("call", "stdin") && s.is("second", "word", "flag", "ref"))
	reset("second", s.is("second", "glob") && !s.is("call", "shell", "logged"))
	reset("script", s.is("call", "", "stdin"))
	reset("result", s.is("call", "stdin") && s.is("result", "named"))
	reset("comma", !s.is("list", "csv"))
	reset("inplace", s.is("input", "word", "dir") || s.readsFileFromStdin())
	reset("inplace", s.is("input", "link") && s.is("inplace", "replace", "remove", "prefix"))
	s.normalizeForHosts(reset)
	reset("out", s.is("out", "result") && s.is("result", "dir"))
	reset("skips", s.is("result", "", "common"))
	reset("return", s.is("return", "yes") && s.is("result", "") || s.is("out", "result"))
	reset("glob", !s.is("return", "yes"))
	reset("place", !s.is("backend", "") || s.is("result", "common") || s.is("out", "") && s.is("result", ""))
	hasUndeclaredResult := !s.is("result", "") && !s.is("return", "yes") && !s.is("out", "result")
	writesOtherFiles := !s.is("inplace", "") || !s.is("child", "") || !s.is("scratch", "") || s.is("call", "logged")
	reset("second", s.is("second", "dot") && (hasUndeclaredResult || writesOtherFiles || s.is("result", "common") || s.is("venv", "yes")))
}

// normalizeComputingCall gives a call among computingCalls a second file that suits it.
func (s scenario) normalizeComputingCall(reset func(trait string, contradicts bool)) {
	reset("call", s.is("call", "function") && !s.is("backend", "")) // a host does not get the function
	if !s.is("call", computingCalls...) {
		reset("second", s.is("second", "computed"))
		return
	}
	reset("result", s.is("result", "named"))
	switch {
	case s.is("second", "needs", "word", "flag"):
		s.traits["second"] = "needs"
	case s.is("call", "function"):
		s.traits["second"] = "hidden"
	default:
		s.traits["second"] = "computed"
	}
}

// hasNameInScript reports whether a job's name is inserted into a shell script.
func (s scenario) hasNameInScript() bool {
	return s.is("call", "shell", "logged", "variable", "substitution")
}

// functionVariable returns the exported function of the call "function", which passes its version to the program.
func functionVariable(version int) string {
	return fmt.Sprintf(`BASH_FUNC_wrap%%%%=() { F=%d "$@"; }`, version)
}

func (s scenario) readsFileFromStdin() bool { return s.is("list", "") && s.is("call", "stdin") }

// name returns the argument, line or cell of a job.
func (s scenario) name(job int) string {
	if s.is("names", "odd") {
		return []string{"a b", "it's", "é$x;"}[job]
	}
	return []string{"a", "b", "c"}[job]
}

// path returns a job's "input", "second" input, "result" or "out" file, or "" if it has none.
func (s scenario) path(role, name string) string {
	path := s.localPath(role, name)
	if path != "" && !s.is("place", "") && (role == "result" || role == "out") {
		return outsideDir + path
	}
	return path
}

// localPath is path for results in the working directory.
func (s scenario) localPath(role, name string) string {
	switch role + " " + s.traits[role] {
	case "input word", "second ", "result ", "out ":
		return ""
	case "input dir":
		return name + "/x"
	case "input ", "input link":
		return name
	case "second with", "second ref":
		return "ref"
	case "result dir", "result parts":
		return name + ".res/x"
	case "result common":
		return "all.res"
	case "out stdout":
		return name + ".out"
	case "out subdir":
		return "o/" + name
	}
	if role == "second" {
		return name + ".fq"
	}
	return name + ".res"
}

// returnPattern returns the value of --return, or "".
func (s scenario) returnPattern(name string) string {
	switch s.traits["return"] {
	case "yes":
		return strings.TrimSuffix(s.path("result", name), "/x")
	case "input":
		return name
	}
	return ""
}

// spellResult returns the path of a result as a flag names it.
func (s scenario) spellResult(path string) string {
	if s.is("place", "absolute") {
		return s.root + strings.TrimPrefix(path, "..")
	}
	return path
}

// shell returns the command for an event, or "" if the event does not apply. Version 0 is the
// original content of a file.
func (s scenario) shell(e oracleEvent, version int) string {
	switch e.kind {
	case "variable":
		return fmt.Sprintf("export LR=%d", version)
	case "function":
		if !s.is("call", "function") {
			return ""
		}
		return fmt.Sprintf(`wrap() { F=%d "$@"; }; export -f wrap`, version)
	case "script":
		if s.is("backend", "worker") && s.is("key", "yes") { // an uploaded script is part of the key
			return ""
		}
		return fmt.Sprintf("sed -i 's/^version=.*/version=%d/' step", version)
	case "cd":
		if !s.is("place", "") { // a result that another working directory has written is judged by its age
			return ""
		}
		return `cd ../$(basename "$PWD" | cut -c1 | tr 12 21)*`
	case "declare":
		isLeftOnHost := s.is("backend", "copy") && s.is("result", "file") && s.is("return", "") && !s.is("out", "result")
		return map[bool]string{true: ": add --return"}[isLeftOnHost]
	case powerCut:
		if !s.canCutResult() {
			return ""
		}
		return ": >" + oracleQuote(s.path("result", s.name(e.job))) + " # and restore its ctime; see cutResult"
	case "rename":
		return `mv "$PWD" "$PWD+"; cd "$PWD+"`
	case "option", "spell", "cell", "key":
		applies := map[string]bool{"option": true, "spell": s.is("list", ""), "cell": s.is("list", "csv"), "key": !s.is("backend", "worker")}
		return map[bool]string{true: ": change the " + e.kind}[applies[e.kind]]
	}
	verb, role, _ := strings.Cut(e.kind, " ")
	name := s.name(e.job)
	path := s.path(role, name)
	if path == "" || verb == "delete" && path == "ref" {
		return ""
	}
	switch verb {
	case "delete":
		return "rm -rf " + oracleQuote(strings.TrimSuffix(path, "/x"))
	case "append":
		return fmt.Sprintf("[ ! -e %[1]s ] || printf + >>%[1]s", oracleQuote(path))
	case "chmod": // to another mode each time, since the model knows no ctime
		modes := strings.Fields("602 604 606 620 622 624 626 640 642 646 660 662 664 666")
		return fmt.Sprintf("[ ! -e %[1]s ] || chmod %[2]s %[1]s", oracleQuote(path), modes[version%len(modes)])
	case "revert":
		version = 0
	}
	if path == "ref" {
		name = path
	}
	write := fmt.Sprintf("printf %%s %s >%s", oracleQuote(fmt.Sprintf("%s:v%03d", name, version)), oracleQuote(path))
	if verb == "replace" { // with an older file
		write += fmt.Sprintf("; touch -d @%d %s", oracleEpoch-version, oracleQuote(path))
	}
	if dir := filepath.Dir(path); dir != "." {
		return fmt.Sprintf("mkdir -p %s; %s", oracleQuote(dir), write)
	}
	if role == "input" && s.is("input", "link") {
		return fmt.Sprintf("[ -L %[1]s ] || ln -s %[1]s.target %[1]s; %s", oracleQuote(path), write)
	}
	return write
}

// setup returns the commands that fill the directory 1, and its copy 2, in which one second file differs.
func (s scenario) setup() string {
	lines := []string{"mkdir 1 ctl out; cd 1", "cat >step <<'END'\n" + s.program() + "END", "chmod +x step"}
	if s.is("venv", "yes") {
		lines = append(lines, venvSetup)
	}
	for job := range s.jobs {
		lines = append(lines, s.shell(oracleEvent{kind: "revert input", job: job}, 0), s.shell(oracleEvent{kind: "revert second", job: job}, 0))
	}
	if slices.ContainsFunc(s.events, func(e oracleEvent) bool { return e.kind == "cd" }) {
		lines = append(lines, "cp -RP . ../2")
		if edit := s.shell(oracleEvent{kind: "edit second", job: s.jobs - 1}, 99); edit != "" && !s.is("second", "hidden") {
			lines = append(lines, "(cd ../2; "+edit+")")
		}
	}
	return strings.Join(slices.DeleteFunc(lines, func(l string) bool { return l == "" }), "\n")
}

// program returns the script ./step. It logs its job in $CTL/ran and takes its fault from $CTL/fault.
func (s scenario) program() string {
	var b strings.Builder
	add := func(applies bool, format string, args ...any) {
		if applies {
			fmt.Fprintf(&b, format+"\n", args...)
		}
	}
	input, result := s.path("input", "$id"), s.path("result", "$id")
	add(true, "#!/bin/sh\nversion=0\noption=$1; shift")
	add(s.is("call", "stdin"), `IFS=: read -r id data`)
	add(!s.is("call", "stdin"), `id=${1#./} data=`)
	add(true, `echo "$id" >>"$CTL/ran"; . "$CTL/fault"`)
	add(s.is("stop", "slow"), `exec 9>"$CTL/lock.${PWD##*/}.$run.$id"; flock -n 9 || echo "$id" >>"$CTL/overlaps"`) // rule 8
	add(input != "" && !s.readsFileFromStdin(), `[ -e "%[1]s" ] || exit 1; read -r data <"%[1]s"`, input)
	add(!s.is("second", ""), `[ ! -e "%[1]s" ] || { read -r more <"%[1]s"; data="$data $more"; }`, s.path("second", "$id"))
	add(s.is("var", "read"), `data="$data $LR"`)
	add(s.is("call", "function"), `data="$data f$(printenv F)"`)
	add(s.is("venv", "yes"), `data="$data $package"`)
	add(s.is("list", "csv"), `data="$data $2"`)
	add(true, `data="$data $option s$version"`)
	add(true, "fault early")
	add(s.is("inplace", "rewrite"), `printf %%s "$id:done" >"$id"`)
	// The loop's host notices a write by its mtime, so only the binary's jobs restore that.
	add(s.is("inplace", "conceal"), `cp -p "./$id" "$CTL/$id"; tr 0-9 1-90 <"$CTL/$id" >"$id"; [ -n "$LOOP" ] || touch -r "$CTL/$id" "./$id"`)
	add(s.is("inplace", "replace"), `printf %%s "$id:replaced" >"$id.new"; mv "./$id.new" "./$id"`)
	add(s.is("inplace", "prefix"), `{ printf x; cat "./$id"; } >"$id.new"; mv "./$id.new" "./$id"`)
	add(s.is("inplace", "grow"), `printf + >>"$id"`)
	add(s.is("inplace", "remove"), `rm "./$id"`)
	add(s.is("result", "dir", "parts"), `[ -d "%[1]s" ] || mkdir "./%[1]s"`, filepath.Dir(result))
	skip := map[string]string{"yes": `[ -e "` + result + `" ] || `}[s.traits["skips"]]
	add(s.is("result", "file", "named", "dir", "parts"), `%secho "result $data" >"%s"`, skip, result)
	add(s.is("result", "append"), `%secho "result $data" >>"%s"`, skip, result)
	add(s.is("result", "parts"), `: >"$id.res/part $data"; touch -t 202001010000 "./$id.res/y"`)
	add(s.is("result", "common"), `%secho "$id $data" >>all.res`, skip)
	add(s.is("scratch", "file"), `echo "$data" >"$id.tmp"`)
	add(s.is("scratch", "parent"), `echo "$data" >"../$id.tmp"`)
	add(s.is("prints", ""), `echo "$id: $data"`)
	add(true, "fault late")
	add(s.is("result", "file", "named", "dir") && s.is("skips", ""), `echo end >>"%s"`, result) // a late fault leaves a partial file
	// The children are slow so that they outlive the program. Nothing waits for that time.
	add(s.is("child", "holder"), `(sleep 0.05; echo "$data" >"$id.gz") &`)
	add(s.is("child", "writer"), `(sleep 0.05; echo "$data" >"$id.gz") >/dev/null 2>&1 &`)
	add(s.is("child", "daemon"), `(for _ in $(seq 300); do [ ! -d "$CTL" ] || sleep 0.2; done) >/dev/null 2>&1 3>&- 9>&- &`) // ends with the test
	return b.String()
}

// faultScript returns the content of $CTL/fault. A job that is to be cut off blocks on the FIFO
// $CTL/gate, which only the binary's jobs have.
func (s scenario) faultScript(e oracleEvent) string {
	run := fmt.Sprintf("run=%s%d; ", s.traits["key"], s.option) // another command has other jobs
	kind, isLate := strings.CutSuffix(e.fault, " late")
	action := `[ -p "$CTL/gate" ] || exit 1; ` + s.blockCommand(`read -r _ <"$CTL/gate"`)
	switch {
	case kind == "", kind == "append" && (s.is("input", "word", "dir") || s.is("second", "dot")):
		return run + "fault() { :; }"
	case kind == "append":
		action = `printf + >>"$id"`
	case kind == "replace" && s.replacedFile("$id") == "":
		return run + "fault() { :; }"
	case kind == "replace":
		action = fmt.Sprintf(`[ ! -e "%[1]s" ] || printf %%s "$id:v5%02[2]d" >"%[1]s"`, s.replacedFile("$id"), e.n)
	case kind == failOnce:
		action, isLate = `[ "$(grep -cFx "$id" "$CTL/ran")" -gt 1 ] || exit 1`, true
	case kind == "fail":
		action = "exit 1"
	case e.losesLink():
		action = s.linkFaultAction(e)
	}
	moment := map[bool]string{false: "early", true: "late"}[isLate]
	return run + fmt.Sprintf(`fault() { case $1:$id in %s:%s) %s; esac; }`, moment, oracleQuote(s.name(e.job)), action)
}

// replacedFile returns the file that the fault "replace" saves anew after the program has read it, or "".
func (s scenario) replacedFile(name string) string {
	switch {
	case s.is("backend", "copy") || s.is("second", "dot"):
		return ""
	case s.is("second", "needs"):
		return s.path("second", name)
	}
	return s.path("input", name)
}

// computingWords is words for computingCalls. program has the words that precede the job's name.
func (s scenario) computingWords(program []string, name, cell string) []string {
	start := strings.Join(program, " ")
	preface := scriptPrefaces[s.traits["script"]]
	if !s.is("list", "csv") {
		cell = "none"
	}
	switch s.traits["call"] {
	case "argument":
		return []string{"sh", "-c", preface + start + ` "$1" "$2" "$1.fq"`, "sh", name, cell}
	case "variable":
		return []string{"sh", "-c", preface + fmt.Sprintf(`n=%s; %s "$n" %s "$n.fq"`, name, start, cell)}
	case "substitution":
		return []string{"sh", "-c", preface + fmt.Sprintf(`%s %s %s "$(printf %%s %[2]s).fq"`, start, name, cell)}
	}
	return []string{"bash", "-c", preface + "wrap " + start + ` "$1" "$2"`, "bash", name, cell}
}

// words returns the command, given the text or the placeholders for a job's name and cell.
func (s scenario) words(name, cell string) []string {
	words := []string{"./step", fmt.Sprint("-o", s.option)}
	if s.is("venv", "yes") {
		words = slices.Insert(words, 0, venvPython)
	}
	if s.is("call", "stdin") {
		return words
	}
	if s.is("call", computingCalls...) {
		return s.computingWords(words, name, cell)
	}
	words = append(words, name)
	if s.is("list", "csv") {
		words = append(words, cell)
	}
	if s.is("second", "ref") {
		words = append(words, "ref")
	}
	if s.is("second", "word") {
		words = append(words, name+".fq")
	}
	if s.is("second", "glob") {
		words = append(words, name+".f?")
	}
	if s.is("second", "flag") {
		words = append(words, "--in="+name+".fq")
	}
	if s.is("result", "named") {
		words = append(words, s.path("result", name))
	}
	if s.is("call", "logged") {
		words = append(words, ">"+name+".log", "2>&1")
	}
	if s.is("call", "shell", "logged") {
		return []string{"sh", "-c", scriptPrefaces[s.traits["script"]] + strings.Join(words, " ")}
	}
	return words
}

// flags returns the flags of a run that apply to this scenario.
func (s scenario) flags(e oracleEvent) []string {
	// Only a record tells a file that the job writes from an input, unless the file is declared.
	namesOwnFile := s.is("call", "logged") || s.is("result", "named") && s.is("return", "") && !s.is("out", "result")
	canUpdate := (!s.is("out", "") || s.is("return", "yes")) && !namesOwnFile
	canUpdate = canUpdate && !s.is("result", "parts", "common") && !s.is("return", "input")
	mayStop := e.cutsOff() || slices.Contains(e.flags, haltFlag)
	flags := slices.DeleteFunc(slices.Clone(e.flags), func(f string) bool {
		switch f {
		case "--update":
			return !canUpdate
		case "--fresh":
			return s.is("key", "yes")
		case "-j3":
			return mayStop || e.losesLink() || s.is("result", "common")
		case hereFlag:
			return true
		case haltFlag: // a lost job may run again after later jobs
			return s.is("backend", "worker") || e.losesLink()
		}
		return false
	})
	if !slices.Contains(flags, "-j3") {
		flags = append(flags, "-j1")
	}
	return flags
}

func (e oracleEvent) cutsOff() bool {
	return strings.HasPrefix(e.fault, "interrupt") || strings.HasPrefix(e.fault, "kill")
}

// invocation returns the arguments and the stdin of a run over names.
func (s scenario) invocation(e oracleEvent, names []string) (args []string, stdin string) {
	retries := "--retries=0"
	if e.fault == failOnce {
		retries = "--retries=1"
	}
	args = append([]string{"run", retries}, s.flags(e)...)
	add := func(applies bool, words ...string) {
		if applies {
			args = append(args, words...)
		}
	}
	name := "{}"
	switch s.traits["list"] {
	case "":
		for _, name := range names {
			args = append(args, s.prefix+name)
		}
	case "lines":
		args = append(args, "--lines")
		stdin = strings.Join(names, "\n") + "\n"
	case "csv":
		name = "{sample}"
		args = append(args, "--csv")
		stdin = s.table(names)
	}
	add(!s.is("out", ""), "--out", s.spellResult(s.path("out", name)))
	add(!s.is("return", "") && s.is("glob", ""), "--return", s.spellResult(s.returnPattern(name)))
	add(s.is("glob", "yes"), "--return", s.spellResult(strings.Replace(s.returnPattern(name), ".res", ".r?s", 1)))
	add(s.is("second", "needs"), "--needs", name+".fq")
	add(s.is("second", "with"), "--with", "ref")
	add(s.is("second", "dot"), "--with", ".")
	add(s.is("key", "yes"), "--key", "nightly")
	args = append(args, s.hostFlags(e)...)
	add(s.is("backend", "worker"), "--elsewhere", "--env", "CTL")
	add(s.is("backend", "worker") && s.is("var", "read"), "--env", "LR")
	return slices.Concat(args, []string{"--"}, s.words(name, "{cell}")), stdin
}

// table returns the CSV for some jobs. Unless commas separate its columns, they split its rows evenly too.
func (s scenario) table(names []string) string {
	var text strings.Builder
	w := csv.NewWriter(&text)
	w.Comma = rune(cmp.Or(s.traits["comma"], ",")[0])
	rows := [][]string{{"cell", "sample", "price, net"}}
	for _, name := range names {
		rows = append(rows, []string{s.cell(name), name, "1,5"})
	}
	_ = w.WriteAll(rows) // a Builder does not fail
	return text.String()
}

// cell returns the value of a job's further column.
func (s scenario) cell(name string) string { return fmt.Sprint("c", s.cells[name]) }

// simpler returns the scenarios that differ from s by one simplification.
func (s scenario) simpler() []scenario {
	var all []scenario
	add := func(change func(*scenario)) {
		c := s.clone()
		change(&c)
		c.normalize()
		if c.is("backend", "copy", "shared-fs") || !slices.ContainsFunc(c.events, oracleEvent.losesLink) {
			all = append(all, c)
		}
	}
	for i := range slices.Backward(s.events) {
		add(func(c *scenario) { c.events = slices.Delete(c.events, i, i+1) })
	}
	for _, name := range slices.Sorted(maps.Keys(s.traits)) {
		if !s.is(name, "") {
			add(func(c *scenario) { c.traits[name] = "" })
		}
	}
	if s.jobs > 1 {
		add(func(c *scenario) {
			c.jobs--
			for i := range c.events {
				c.events[i].job = min(c.events[i].job, c.jobs-1)
			}
		})
	}
	for i, e := range s.events {
		if e.fault != "" {
			add(func(c *scenario) { c.events[i].fault = "" })
		}
		if e.days > 0 {
			add(func(c *scenario) { c.events[i].days = 0 })
		}
		for j := range e.flags {
			add(func(c *scenario) { c.events[i].flags = slices.Delete(slices.Clone(e.flags), j, j+1) })
		}
	}
	return all
}

// oracleQuote joins words for sh, and quotes those that need it.
func oracleQuote(words ...string) string {
	words = slices.Clone(words)
	for i, w := range words {
		if strings.ContainsAny(w, " \n'\"$;&<>{}()") {
			words[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}
