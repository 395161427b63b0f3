package run

import (
	"fmt"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/node/internal/exec"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/pool"
	"workmanager/node/run/rules"
	"workmanager/node/run/template"
)

// This file finds what the command takes from this machine's environment, and hosts and workers lack.

// wrappers run a program that one of their arguments names.
var wrappers = strings.Fields("! { . source if elif while until then else do command exec time " +
	"env nice ionice nohup setsid stdbuf taskset numactl timeout flock xargs srun mpirun mpiexec")

// gaps is what other machines lack of this one's environment.
type gaps struct {
	cfg       *Config
	doubts    *doubts
	dir       Dir
	machines  string // "hosts" or "workers"
	variables []string
	venvs     []venv
	files     []string // named by the script, and not sent
}

// venv is a virtual environment of Python or conda that the command uses.
type venv struct {
	dir     string
	program string // as the command has it
}

func (v venv) isOnPath() bool { return !strings.Contains(v.program, "/") }

// findGaps inspects a command, and the programs and scripts that are sent with it.
func findGaps(cfg *Config, d *doubts, dir Dir, c *template.Command, scripts []string) gaps {
	g := gaps{cfg: cfg, doubts: d, dir: dir, machines: "hosts", venvs: findVenvs(c, scripts)}
	if cfg.Shared {
		g.machines = "workers"
	}
	g.variables = g.findUnpassed(c, scripts)
	g.files = g.findUnsent(c, scripts)
	return g
}

// findUnsent returns the first file of each word of the command's script that other machines do not get.
func (g gaps) findUnsent(c *template.Command, scripts []string) (names []string) {
	files, redirected := findCommandFiles(c)
	isDir := func(word string) bool { return journal.Stat(word).IsDir }
	wholeWords := slices.DeleteFunc(slices.Clone(g.cfg.Command), isDir)
	ignored := slices.Concat(redirected, g.cfg.With, wholeWords, []string{g.cfg.Out})
	if !g.cfg.Shared { // workers get only whole words
		ignored = append(ignored, scripts...)
	}
	for _, glob := range slices.Concat(g.cfg.Needs, g.cfg.Return) {
		matches, _ := filepath.Glob(glob) // a bad pattern is reported for each job
		ignored = append(ignored, matches...)
	}
	for _, words := range template.SimpleCommands(c.Script()) {
		if !strings.Contains(words[0].Text, "/") { // a builtin, or a program on the PATH
			files = slices.DeleteFunc(files, func(f commandFile) bool { return f.name == words[0].Text })
		}
	}
	isUnsent := func(file journal.File) bool {
		return !filepath.IsAbs(file.Name) && !isInsideAny(g.dir, ignored, file.Name)
	}
	for _, f := range files {
		found := f.stat()
		if i := slices.IndexFunc(found, isUnsent); i >= 0 && f.isInScript {
			names = rules.MergeNames(names, []string{filepath.Clean(found[i].Name)})
		}
	}
	return names
}

// passes reports whether a variable has this machine's value on the others.
func (g gaps) passes(name string) bool {
	isExported := g.cfg.Hosts != nil && g.cfg.Hosts.Exports(name)
	return isExported || slices.Contains(g.cfg.Env, name)
}

// findUnpassed returns the variables that the command or its scripts read, and that only this machine has.
func (g gaps) findUnpassed(c *template.Command, scripts []string) (names []string) {
	isUnpassed := func(name string) bool {
		isLocale := name == "LANG" || name == "LANGUAGE" || strings.HasPrefix(name, "LC_")
		return os.Getenv(name) != "" && !isSessionVariable(name) && !isLocale && !g.passes(name)
	}
	var assigned, arguments []string
	scan := func(text string, language template.Language) (own []string) {
		isInherited := func(name string) bool { return isUnpassed(name) && !slices.Contains(assigned, name) }
		read, own := template.Variables(text, language, isInherited)
		names = rules.MergeNames(names, read)
		return own
	}
	isEnv := false
	for _, w := range c.Arguments() {
		if name, _, ok := strings.Cut(w.Text, "="); ok && isEnv {
			assigned = append(assigned, name)
		}
		isEnv = isEnv || filepath.Base(w.Text) == "env"
		arguments = append(arguments, w.Text)
	}
	scan(strings.Join(arguments, " "), template.Other)
	own := scan(c.Script(), template.Shell)
	assigned = append(assigned, own...)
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
	commands := slices.Concat([][]template.Word{c.Arguments()}, template.SimpleCommands(c.Script()))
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
	setsPath := false // the command chooses its own programs from here on
	for _, words := range commands {
		isWrapped := false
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

// lacks reports whether another machine will not use a virtual environment.
func (g gaps) lacks(v venv, sharing pool.Sharing) bool {
	isShared := sharing != pool.NotShared
	switch {
	case v.isOnPath():
		return !isShared || !g.passes("PATH")
	case isShared:
		return false
	case filepath.IsAbs(v.dir) && !filepath.IsLocal(g.dir.Relative(v.dir)):
		return false // like any absolute path, the host has it or fails the job
	}
	isSent := slices.ContainsFunc(g.cfg.With, func(with string) bool { return output.IsInside(g.dir.Relative(with), v.dir) })
	return !isSent || filepath.Base(v.program) == "activate" // that script has the absolute path
}

// warn warns of what the other machines lack, if they have the given view of this directory.
func (g gaps) warn(sharing pool.Sharing) {
	for _, name := range g.variables {
		g.doubts.warn(fmt.Sprintf("$%s is set here and is not passed to %s, although the command mentions it; add --env %s", name, g.machines, name))
	}
	if sharing == pool.NotShared {
		for _, name := range g.files {
			g.doubts.warn(fmt.Sprintf("%s is not sent to %s, although the script names it; add --with %s", name, g.machines, template.Quote(name)))
		}
	}
	for _, v := range g.venvs {
		if !g.lacks(v, sharing) {
			continue
		}
		var remedy string
		path := g.dir.Relative(filepath.Join(v.dir, "bin", filepath.Base(v.program)))
		switch {
		case g.cfg.Shared:
			remedy = "start each worker in its own, deactivate this one, and name the program without a path"
		case sharing == pool.NotShared:
			remedy = "create one there and name its program by the absolute path, or use --shared-fs and " + path
		default:
			remedy = "add --env PATH, or name the program as " + path
		}
		g.doubts.warn(fmt.Sprintf("%s belongs to the virtual environment %s, which %s will not use; %s", v.program, v.dir, g.machines, remedy))
	}
}

// entries returns an entry of the fingerprints for each gap, so that results from before its remedy count as old.
func (g gaps) entries() (names []string) {
	for _, name := range g.variables {
		names = append(names, "$"+name+gapSuffix)
	}
	for _, v := range g.venvs {
		if g.lacks(v, g.cfg.Sharing) {
			names = append(names, fileEntry(v.program)+gapSuffix)
		}
	}
	return names
}
