package runner

import (
	"fmt"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/rules"
	"workmanager/node/runner/template"
)

// This file finds the variables, files and virtual environments that the command uses here but that hosts and workers lack.

// wrappers lists the commands that run another program named in their arguments.
var wrappers = strings.Fields("! { . source if elif while until then else do command exec time " +
	"env nice ionice nohup setsid stdbuf taskset numactl timeout flock xargs srun mpirun mpiexec")

// missingRemotely lists the parts of this machine's environment that the command uses and other machines lack.
type missingRemotely struct {
	cfg            *Config
	resultWarnings *resultWarnings
	dir            Dir
	machines       string // "hosts" or "workers"
	variables      []string
	venvs          []venv
	files          []string // named by the script, and not sent
}

// venv is a virtual environment of Python or conda that the command uses.
type venv struct {
	dir     string
	program string // as written in the command
}

func (v venv) isOnPath() bool { return !strings.Contains(v.program, "/") }

// findMissingRemotely inspects a command, and the programs and scripts that are sent with it.
func findMissingRemotely(cfg *Config, d *resultWarnings, dir Dir, c *template.Command, scripts []string) missingRemotely {
	m := missingRemotely{cfg: cfg, resultWarnings: d, dir: dir, machines: "hosts", venvs: findVenvs(c, scripts)}
	if cfg.Shared {
		m.machines = "workers"
	}
	m.variables = m.findUnpassed(c, scripts)
	m.files = m.findUnsent(c, scripts)
	return m
}

// findUnsent returns, for each word of the command's script, the first file it names that is not sent to other machines.
func (m missingRemotely) findUnsent(c *template.Command, scripts []string) (names []string) {
	files, redirected := findCommandFiles(c)

	isDir := func(word string) bool { return journal.Stat(word).IsDir }
	wholeWords := slices.DeleteFunc(slices.Clone(m.cfg.Command), isDir)
	ignored := slices.Concat(redirected, m.cfg.With, wholeWords, []string{m.cfg.Out})
	if !m.cfg.Shared { // scripts are sent to hosts; workers get only the files that a whole word of the command names
		ignored = append(ignored, scripts...)
	}
	for _, glob := range slices.Concat(m.cfg.Needs, m.cfg.Return) {
		matches, _ := filepath.Glob(glob) // a bad pattern is reported for each job
		ignored = append(ignored, matches...)
	}
	for _, words := range c.SimpleCommands() {
		if !strings.Contains(words[0].Text, "/") { // a builtin, or a program on the PATH
			files = slices.DeleteFunc(files, func(f commandFile) bool { return f.name == words[0].Text })
		}
	}

	isUnsent := func(file journal.File) bool {
		return !filepath.IsAbs(file.Name) && !isInsideAny(m.dir, ignored, file.Name)
	}
	for _, f := range files {
		found := f.stat()
		if i := slices.IndexFunc(found, isUnsent); i >= 0 && f.isInScript {
			names = rules.MergeNames(names, []string{filepath.Clean(found[i].Name)})
		}
	}
	return names
}

// isPassedOn reports whether a variable is passed to the other machines.
func (m missingRemotely) isPassedOn(name string) bool {
	isExported := m.cfg.Hosts != nil && m.cfg.Hosts.Exports(name)
	return isExported || slices.Contains(m.cfg.Env, name)
}

// findUnpassed returns the variables that the command or its scripts read, and that only this machine has.
func (m missingRemotely) findUnpassed(c *template.Command, scripts []string) (names []string) {
	isUnpassed := func(name string) bool {
		isLocale := name == "LANG" || name == "LANGUAGE" || strings.HasPrefix(name, "LC_")
		return os.Getenv(name) != "" && !isSessionVariable(name) && !isLocale && !m.isPassedOn(name)
	}

	var assigned, arguments []string
	scan := func(text string, language template.Language) (assignedByScript []string) {
		isInherited := func(name string) bool { return isUnpassed(name) && !slices.Contains(assigned, name) }
		read, assignedByScript := template.Variables(text, language, isInherited)
		names = rules.MergeNames(names, read)
		return assignedByScript
	}

	isEnv := false // the command env has been seen, so that NAME=VALUE is an assignment
	for _, w := range c.Arguments() {
		if name, _, ok := strings.Cut(w.Text, "="); ok && isEnv {
			assigned = append(assigned, name)
		}
		isEnv = isEnv || filepath.Base(w.Text) == "env"
		arguments = append(arguments, w.Text)
	}

	scan(strings.Join(arguments, " "), template.Other)
	assignedByScript := scan(c.Script(), template.Shell)
	assigned = append(assigned, assignedByScript...)
	for _, path := range scripts {
		scan(readScript(path), languageOf(path))
	}
	return names
}

func languageOf(script string) template.Language {
	if words := exec.ReadShebang(script); len(words) > 0 {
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
func findVenvs(c *template.Command, scripts []string) (venvs []venv) {
	commands := slices.Concat([][]template.Word{c.Arguments()}, c.SimpleCommands())
	for _, path := range scripts {
		var shebang []template.Word
		for _, text := range exec.ReadShebang(path) {
			shebang = append(shebang, template.Word{Text: text})
		}
		commands = append(commands, shebang)
		if languageOf(path) == template.Shell {
			commands = append(commands, template.SimpleCommands(readScript(path))...)
		}
	}

	setsPath := false // an earlier word has set PATH or activated an environment, so this process's PATH no longer applies
	for _, words := range commands {
		isWrapped := false // a wrapper or "export" has been seen, so that any later word may be a program
		for _, w := range words {
			v := venv{dir: venvOf(w.Text), program: w.Text}
			isOverridden := setsPath && v.isOnPath()
			isListed := slices.ContainsFunc(venvs, func(other venv) bool { return other.dir == v.dir })
			if v.dir != "" && !isOverridden && !isListed {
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
		path, _ = osexec.LookPath(path) // a builtin has no file
	}
	bin := filepath.Dir(path)
	dir := filepath.Dir(bin)
	isVenv := Exists(filepath.Join(dir, "pyvenv.cfg")) || Exists(filepath.Join(dir, "conda-meta"))
	if filepath.Base(bin) != "bin" || !Exists(path) || !isVenv {
		return ""
	}
	return dir
}

// isUnusedRemotely reports whether another machine will not use a virtual environment.
func (m missingRemotely) isUnusedRemotely(v venv, sharing pool.Sharing) bool {
	isShared := sharing != pool.NotShared
	switch {
	case v.isOnPath():
		return !isShared || !m.isPassedOn("PATH")
	case isShared:
		return false
	case filepath.IsAbs(v.dir) && !filepath.IsLocal(m.dir.Relative(v.dir)):
		return false // like any absolute path, it must exist on the host or the job fails
	}
	isSent := slices.ContainsFunc(m.cfg.With, func(with string) bool { return output.IsInside(m.dir.Relative(with), v.dir) })
	return !isSent || filepath.Base(v.program) == "activate" // the activate script hard-codes an absolute path
}

// warn warns of what the other machines lack. sharing is whether they share this file system.
func (m missingRemotely) warn(sharing pool.Sharing) {
	for _, name := range m.variables {
		m.resultWarnings.warn(fmt.Sprintf("$%s is set here and is not passed to %s, although the command mentions it; add --env %s", name, m.machines, name))
	}
	if sharing == pool.NotShared {
		for _, name := range m.files {
			m.resultWarnings.warn(fmt.Sprintf("%s is not sent to %s, although the script names it; add --with %s", name, m.machines, template.Quote(name)))
		}
	}

	for _, v := range m.venvs {
		if !m.isUnusedRemotely(v, sharing) {
			continue
		}

		var remedy string
		path := m.dir.Relative(filepath.Join(v.dir, "bin", filepath.Base(v.program)))
		switch {
		case m.cfg.Shared:
			remedy = "start each worker in its own, deactivate this one, and name the program without a path"
		case sharing == pool.NotShared:
			remedy = "create one there and name its program by the absolute path, or use --shared-fs and " + path
		default:
			remedy = "add --env PATH, or name the program as " + path
		}
		m.resultWarnings.warn(fmt.Sprintf("%s belongs to the virtual environment %s, which %s will not use; %s", v.program, v.dir, m.machines, remedy))
	}
}

// entries returns a key of commandVersion.fingerprints for each variable and virtual environment that other machines lack.
// Once those machines get the variable or environment, its key disappears, so the results made without it count as outdated.
func (m missingRemotely) entries() (names []string) {
	for _, name := range m.variables {
		names = append(names, "$"+name+missingSuffix)
	}
	for _, v := range m.venvs {
		if m.isUnusedRemotely(v, m.cfg.Sharing) {
			names = append(names, fileEntry(v.program)+missingSuffix)
		}
	}
	return names
}
