package run

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/agent"
	"workmanager/node/link"
	"workmanager/node/run/output"
	"workmanager/node/run/template"
)

// This file finds what the command takes from this machine's environment, and hosts and workers lack.

// wrappers run a program that one of their arguments names.
var wrappers = strings.Fields("! { . source if elif while until then else do command exec time " +
	"env nice ionice nohup setsid stdbuf taskset numactl timeout flock xargs srun mpirun mpiexec")

// gaps is what other machines lack of this one's environment.
type gaps struct {
	variables []string
	venvs     []venv
}

// venv is a virtual environment of Python or conda that the command uses.
type venv struct {
	dir     string
	program string // as the command has it
}

func (v venv) isOnPath() bool { return !strings.Contains(v.program, "/") }

// findGaps returns nothing for a run that uses only this machine.
func (s *setup) findGaps() gaps {
	isLocal := s.Hosts == nil && !s.Shared
	if isLocal || !s.policy.TracksFiles {
		return gaps{}
	}
	return gaps{variables: s.findUnpassed(), venvs: s.findVenvs()}
}

// passes reports whether a variable has this machine's value on the others.
func (s *setup) passes(name string) bool {
	isExported := s.Hosts != nil && s.Hosts.Exports(name)
	return isExported || slices.Contains(s.Env, name)
}

// findUnpassed returns the variables that the command or its scripts read, and that only this machine has.
func (s *setup) findUnpassed() (names []string) {
	isUnpassed := func(name string) bool {
		isLocale := name == "LANG" || name == "LANGUAGE" || strings.HasPrefix(name, "LC_")
		return os.Getenv(name) != "" && !isSessionVariable(name) && !isLocale && !s.passes(name)
	}
	var assigned, arguments []string
	scan := func(text string, language template.Language) (own []string) {
		isInherited := func(name string) bool { return isUnpassed(name) && !slices.Contains(assigned, name) }
		read, own := template.Variables(text, language, isInherited)
		names = mergeNames(names, read)
		return own
	}
	isEnv := false
	for _, w := range s.command.Arguments() {
		if name, _, ok := strings.Cut(w.Text, "="); ok && isEnv {
			assigned = append(assigned, name)
		}
		isEnv = isEnv || filepath.Base(w.Text) == "env"
		arguments = append(arguments, w.Text)
	}
	scan(strings.Join(arguments, " "), template.Other)
	own := scan(s.command.Script(), template.Shell)
	assigned = append(assigned, own...)
	for _, path := range s.sentScripts() {
		scan(readScript(path), languageOf(path))
	}
	return names
}

// sentScripts returns the paths of the programs and scripts, except those on the PATH, of which a host has its own.
func (s *setup) sentScripts() []string {
	return slices.DeleteFunc(slices.Clone(s.scripts), func(path string) bool { return s.programs[path] == "" })
}

func languageOf(script string) template.Language {
	if words := agent.ReadShebang(script); len(words) > 0 {
		if slices.ContainsFunc(words, template.IsShell) {
			return template.Shell
		}
		return template.Other
	}
	extension := strings.ToLower(filepath.Ext(script))
	if slices.Contains(scriptExtensions, extension) && !template.IsShell(extension[1:]) {
		return template.Other
	}
	return template.Shell
}

// findVenvs returns the virtual environments of the programs that the command and its scripts start.
func (s *setup) findVenvs() (venvs []venv) {
	commands := slices.Concat([][]template.Word{s.command.Arguments()}, template.SimpleCommands(s.command.Script()))
	for _, path := range s.sentScripts() {
		var shebang []template.Word
		for _, text := range agent.ReadShebang(path) {
			shebang = append(shebang, template.Word{Text: text})
		}
		commands = append(commands, shebang)
		if languageOf(path) == template.Shell {
			commands = append(commands, template.SimpleCommands(readScript(path))...)
		}
	}
	setsPath := false // the command chooses its own programs from here on
	for _, words := range commands {
		isWrapped := false
		for _, w := range words {
			v := venv{dir: venvOf(w.Text), program: w.Text}
			isOverridden := setsPath && v.isOnPath()
			if v.dir != "" && !isOverridden && !slices.ContainsFunc(venvs, func(other venv) bool { return other.dir == v.dir }) {
				venvs = append(venvs, v)
			}
			setsPath = setsPath || strings.HasPrefix(w.Text, "PATH=") || filepath.Base(w.Text) == "activate"
			isWrapped = isWrapped || slices.Contains(wrappers, filepath.Base(w.Text)) || w.Text == "export"
			if !isWrapped && !strings.Contains(w.Text, "=") {
				break
			}
		}
	}
	return venvs
}

// venvOf returns the directory of the virtual environment that has a program, or "".
func venvOf(program string) string {
	path := expandWord(program)
	if !strings.Contains(path, "/") {
		path, _ = exec.LookPath(path) // a builtin has no file
	}
	bin := filepath.Dir(path)
	dir := filepath.Dir(bin)
	isVenv := exists(filepath.Join(dir, "pyvenv.cfg")) || exists(filepath.Join(dir, "conda-meta"))
	if filepath.Base(bin) != "bin" || !exists(path) || !isVenv {
		return ""
	}
	return dir
}

// lacks reports whether another machine will not use a virtual environment.
func (s *setup) lacks(v venv, sharing link.Sharing) bool {
	isShared := sharing != link.NotShared
	switch {
	case v.isOnPath():
		return !isShared || !s.passes("PATH")
	case isShared:
		return false
	case filepath.IsAbs(v.dir) && !filepath.IsLocal(s.relative(v.dir)):
		return false // like any absolute path, the host has it or fails the job
	}
	isSent := slices.ContainsFunc(s.With, func(with string) bool { return output.IsInside(s.relative(with), v.dir) })
	return !isSent || filepath.Base(v.program) == "activate" // that script has the absolute path
}

// warnOfGaps warns of what the other machines lack, if they have the given view of this directory.
func (s *setup) warnOfGaps(sharing link.Sharing) {
	machines := "hosts"
	if s.Shared {
		machines = "workers"
	}
	for _, name := range s.gaps.variables {
		s.doubts.warn(fmt.Sprintf("$%s is set here and is not passed to %s, although the command mentions it; add --env %s", name, machines, name))
	}
	for _, v := range s.gaps.venvs {
		if !s.lacks(v, sharing) {
			continue
		}
		var remedy string
		switch path := s.relative(filepath.Join(v.dir, "bin", filepath.Base(v.program))); {
		case s.Shared:
			remedy = "start each worker in its own, deactivate this one, and name the program without a path"
		case sharing == link.NotShared:
			remedy = "create one there and name its program by the absolute path, or use --shared-fs and " + path
		default:
			remedy = "add --env PATH, or name the program as " + path
		}
		s.doubts.warn(fmt.Sprintf("%s belongs to the virtual environment %s, which %s will not use; %s", v.program, v.dir, machines, remedy))
	}
}

// fingerprintGaps adds an entry to s.fingerprints for each gap, so that results from before its remedy count as old.
func (s *setup) fingerprintGaps() {
	if s.Hosts == nil { // at a node, --env makes the jobs run again
		return
	}
	for _, name := range s.gaps.variables {
		s.fingerprints["$"+name+gapSuffix] = gapSuffix
	}
	for _, v := range s.gaps.venvs {
		if s.lacks(v, s.Sharing) {
			s.fingerprints[fileEntry(v.program)+gapSuffix] = gapSuffix
		}
	}
}
