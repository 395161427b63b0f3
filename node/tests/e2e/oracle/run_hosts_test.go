//go:build linux

package oracle

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// This file adds hosts to the oracle's grammar: the backends, and what can happen to a link.

// TestRun_onHostsMatchesShellLoop is TestRun_matchesShellLoop with seeds of its own, which all have a host.
//
// Guarantee: run.
func TestRun_onHostsMatchesShellLoop(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, false, "flock")
	seeds := oracleSeeds(t, 40)
	// All hosts share these directories. The first run installs the binary.
	dirs := []string{"XDG_CACHE_HOME=" + t.TempDir(), "TMPDIR=" + t.TempDir()}
	env := backendEnv{"copy": dirs, "shared-fs": dirs}
	run := oracleEvent{kind: "run"}
	for name, s := range map[string]scenario{
		"quotes do not hide the program": {
			traits: map[string]string{"call": "argument", "second": "computed", "script": "escaped"},
			events: []oracleEvent{run},
		},
		"a result is not declared":                 {traits: map[string]string{"result": "file"}, events: []oracleEvent{run}},
		"an edit keeps the input's size and mtime": {traits: map[string]string{"inplace": "conceal", "return": "input"}, events: []oracleEvent{run}},
		"a result is declared later under a key": {
			traits: map[string]string{"key": "yes", "out": "stdout", "result": "file"},
			events: []oracleEvent{run, {kind: "declare"}, run, run},
		},
		"a job overwrites a file of --with": {
			traits: map[string]string{"result": "parts", "return": "yes", "second": "dot"},
			events: []oracleEvent{{kind: "edit result"}, run},
		},
	} {
		s.traits["backend"], s.jobs = "copy", 1
		if f, _ := playScenario(t, s, env); f != nil {
			t.Errorf("%s: %s\n%s", name, f.difference, f.stderr)
		}
	}
	playSeeds(t, seeds, newHostScenario, env)
}

// hostTraits replaces and extends oracleTraits. The backend "copy" is a host without a shared disk.
var hostTraits = map[string][]string{
	"backend":     {"copy", "copy", "shared-fs"},
	"result":      append(slices.Repeat([]string{"", "file", "file", "named", "append", "dir", "parts"}, 3), "common"),
	"return":      {"", "yes", "yes", "yes", "input"},
	"scratch":     {"", "", "", "", "file", "parent"},  // the program leaves a file in its directory, or above
	"environment": {"", "", "other"},                   // the host has another value of $LR
	"passes":      {"", "", "no"},                      // --env names $LR
	"venv":        {"", "", "", "", "", "", "", "yes"}, // the interpreter of the program is in a virtual environment
	"stop":        {"", "slow"},                        // a program that is cut off needs time to stop
}

// A virtual environment, whose interpreter finds a package by its own path.
const (
	venvPython = ".venv/bin/python"
	venvSetup  = `mkdir -p .venv/bin .venv/lib; echo 'home = /usr/bin' >.venv/pyvenv.cfg; echo ours >.venv/lib/package
printf '#!/bin/sh\npackage=$(cat .venv/lib/package 2>/dev/null) exec sh "$@"\n' >.venv/bin/python; chmod +x .venv/bin/python`
)

// The faults of a link. Each ends the first link of a run during one job, which then runs again.
const (
	breakLink     = "break"
	cutTransfer   = "cut"              // the link breaks while the job's results or stdout arrive
	cutAndFail    = "cut and fail"     // the next attempt fails
	freezeAndGoOn = "freeze, continue" // the far end is stopped until the next attempt starts
	freezeAndKill = "freeze, kill"
)

// hereFlag among a run's flags leaves out the host, which a resume may do.
const hereFlag = "here"

func newHostScenario(seed int) scenario {
	rng := rand.New(rand.NewPCG(uint64(seed), 44))
	traits := maps.Clone(oracleTraits)
	maps.Copy(traits, hostTraits)
	s := drawScenario(rng, traits, 2)
	if s.is("return", "input") && rng.IntN(2) == 0 {
		s.traits["inplace"] = "conceal"
	}
	for i := range s.events {
		if e := &s.events[i]; e.kind == "run" {
			e.fault = s.drawHostFault(rng, e.fault)
			if i > 0 && !e.losesLink() && s.is("backend", "shared-fs") && rng.IntN(5) == 0 {
				e.flags = append(e.flags, hereFlag)
			}
		}
	}
	if s.is("child", "daemon") && s.events[len(s.events)-1].cutsOff() {
		s.events = append(s.events, oracleEvent{kind: "run"})
	}
	s.drawScriptAndPlace(rng)
	return s.withFurtherRuns()
}

// drawHostFault sometimes replaces a fault with one of the link. Those that cost a wait are rare.
func (s scenario) drawHostFault(rng *rand.Rand, fault string) string {
	late := []string{"", " late"}[rng.IntN(2)]
	percent := 30
	if s.is("backend", "shared-fs") {
		percent = 12
	}
	switch n := rng.IntN(100); {
	case s.is("result", "common"): // other jobs could overtake the lost one, and then it would fail in their place
	case n < 2:
		return []string{freezeAndGoOn, freezeAndKill}[rng.IntN(2)] + late
	case n < percent:
		return []string{breakLink + late, cutTransfer + " late", cutAndFail + " late"}[rng.IntN(3)]
	case n >= 85 && s.is("backend", "shared-fs"):
		return "kill" + late
	}
	return fault
}

// normalizeForHosts is the part of normalize for hostTraits.
func (s scenario) normalizeForHosts(reset func(trait string, contradicts bool)) {
	isCopied := s.is("backend", "copy")
	for _, trait := range []string{"environment", "passes", "venv"} {
		reset(trait, !s.is("backend", "copy", "shared-fs"))
	}
	reset("stop", isCopied) // the attempts have directories of their own
	reset("result", s.is("result", "parts") && !isCopied)
	reset("out", s.is("result", "parts", "common") && s.is("out", "result"))
	editsFile := s.is("input", "") && s.is("inplace", "rewrite", "replace", "prefix", "conceal") && !s.readsFileFromStdin()
	reset("return", s.is("return", "input") && !(isCopied && editsFile))
	reset("inplace", s.is("inplace", "conceal") && !s.is("return", "input")) // it keeps the size and the mtime
}

func (e oracleEvent) faultKind() string { return strings.TrimSuffix(e.fault, " late") }

func (e oracleEvent) freezes() bool {
	return e.faultKind() == freezeAndGoOn || e.faultKind() == freezeAndKill
}

func (e oracleEvent) cutsTransfer() bool {
	return e.faultKind() == cutTransfer || e.faultKind() == cutAndFail
}

func (e oracleEvent) losesLink() bool {
	return e.faultKind() == breakLink || e.cutsTransfer() || e.freezes()
}

// awaitsSilence reports whether a run must wait 10 s or more for a host that it cannot reach.
func (s scenario) awaitsSilence() bool {
	return slices.ContainsFunc(s.events, func(e oracleEvent) bool {
		isLost := e.losesLink() || e.faultKind() == "kill"
		return e.freezes() || isLost && s.is("backend", "shared-fs")
	})
}

// usesHost reports whether the jobs of a run go to the host.
func (s scenario) usesHost(e oracleEvent) bool {
	return s.is("backend", "copy", "shared-fs") && !slices.Contains(e.flags, hereFlag)
}

// omitsVariable reports whether a run does not pass a variable that its program reads on the host.
func (s scenario) omitsVariable(e oracleEvent) bool {
	return s.usesHost(e) && s.is("var", "read") && s.is("passes", "no")
}

// hostVariable is what the host adds to the environment if that differs from ours.
const hostVariable = "LR=host"

// hostFlags returns the flags that select the host of a run.
func (s scenario) hostFlags(e oracleEvent) []string {
	if !s.usesHost(e) {
		return nil
	}
	slots, shell := "1/", "sh"
	if e.losesLink() {
		shell = "sh ../ctl/host"
	} else if slices.Contains(s.flags(e), "-j3") {
		slots = "3/"
	}
	if s.is("environment", "other") {
		shell = "env " + hostVariable + " " + shell
	}
	flags := []string{"--via", slots + shell, "--elsewhere", "--env", "CTL"}
	if s.is("var", "read") && s.is("passes", "") {
		flags = append(flags, "--env", "LR")
	}
	if s.is("backend", "shared-fs") {
		flags = append(flags, "--shared-fs")
	}
	return flags
}

// hostScript returns the content of $CTL/host. The first link of a run has a relay, as ssh is one,
// so that the far end can outlive the link. Its jobs get both process IDs. The far end keeps a
// parent, because the kernel continues a stopped process whose group becomes an orphan.
func hostScript(e oracleEvent) string {
	relay := "cat"
	if e.cutsTransfer() {
		relay = "dd bs=1 count=20000" // more than the other jobs return
	}
	return `mkfifo "$CTL/pipe" 2>/dev/null || exec sh
exec 3<&0
RELAY=$$ sh -c 'sh -c "FAR=\$\$ exec sh"; exit' <&3 3<&- >"$CTL/pipe" 2>/dev/null &
exec ` + relay + ` <"$CTL/pipe" 3<&- 2>/dev/null`
}

// lostInLoop is the value of $RELAY for an attempt that the loop abandons.
const lostInLoop = "loop"

// linkFaultAction returns the commands with which a job ends its first link, and those for the next attempt.
func (s scenario) linkFaultAction(e oracleEvent) string {
	const padding = `printf %0999999d 0`
	wait := s.blockCommand(`sleep 60 & wait`)
	first, next := `kill $RELAY; `+wait, ":"
	switch {
	case e.freezes():
		signal := map[string]string{freezeAndGoOn: "CONT", freezeAndKill: "KILL"}[e.faultKind()]
		first = `echo $FAR >"$CTL/frozen"; kill -STOP $FAR; ` + wait
		next = `read -r far <"$CTL/frozen" && rm "$CTL/frozen" && kill -` + signal + ` $far`
		next = `[ ! -e "$CTL/frozen" ] || { ` + next + `; }`
	case !e.cutsTransfer():
	case s.is("backend", "copy") && s.is("result", "dir", "parts") && s.is("return", "yes"):
		first = `echo lost >"$id.res/a"; ` + padding + ` >"$id.res/z"`
	case s.is("backend", "copy") && !s.is("result", "") && (s.is("return", "yes") || s.is("out", "result")):
		first = padding + ` >>"` + s.path("result", "$id") + `"`
	case !s.is("call", "logged"):
		first = padding + "; " + wait
	}
	if e.faultKind() == cutAndFail {
		next = "exit 1"
	}
	return fmt.Sprintf(`case $RELAY in '') %s ;; %s) exit 1 ;; *) %s ;; esac`, next, lostInLoop, first)
}

// blockCommand returns commands that wait until the program is told to stop, and then fail.
func (s scenario) blockCommand(wait string) string {
	if s.is("stop", "slow") {
		return `trap : INT TERM; trap '' PIPE; ` + wait + `; trap '' INT TERM; sleep 3; exit 1`
	}
	return wait + "; exit 1"
}

// endFrozenHost kills a far end that no attempt has continued or killed.
func (o *oracleTree) endFrozenHost() {
	if pid, err := strconv.Atoi(strings.TrimSpace(o.file("../ctl/frozen").content)); err == nil {
		_ = jobstest.Kill(pid, syscall.SIGKILL) // it is stopped, so the ID is still its own
		jobstest.Check(o.t, os.Remove(o.abs("../ctl/frozen")))
	}
}

// checkAges returns the first returned directory whose files have lost their order of age, or "" (rule 7).
func (o *oracleTree) checkAges() string {
	for _, path := range o.paths() {
		if filepath.Base(path) != "y" {
			continue
		}
		older, newer := o.file(path), o.file(filepath.Join(filepath.Dir(path), "x"))
		if newer.exists() && !older.info.ModTime().Before(newer.info.ModTime()) {
			return fmt.Sprintf("ages: %s is not older than x", path[len("../"):])
		}
	}
	return ""
}
