package parallel

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"workmanager/node/internal/shellwords"
	"workmanager/node/runner/template"
)

// shell runs command lines.
type shell struct {
	path string
	// prelude precedes each line; see preludeVariable.
	prelude string
	// canBypass is set if a simple command line can be executed directly, because the shell would add nothing.
	canBypass bool
	programs  sync.Map // caches findProgram: maps a program's name to its path
}

// findShell returns $PARALLEL_SHELL, else the nearest shell among the ancestors of this process,
// else $SHELL, else sh.
func findShell() (*shell, error) {
	name := os.Getenv("PARALLEL_SHELL")
	if name == "" {
		name = cmp.Or(callingShell(), os.Getenv("SHELL"), "/bin/sh")
	}
	path, err := exec.LookPath(name)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot run the shell: %w; set PARALLEL_SHELL", err)
	}
	prelude, err := readPrelude(path)
	if err != nil {
		return nil, err
	}
	// Other shells read startup files, which may define functions or change PATH.
	canBypass := slices.Contains([]string{"sh", "ash", "bash", "dash"}, filepath.Base(path)) && os.Getenv("BASH_ENV")+os.Getenv("SHELLOPTS")+os.Getenv("BASHOPTS") == ""
	return &shell{path: path, prelude: prelude, canBypass: canBypass && prelude == ""}, nil
}

func callingShell() string {
	for pid := os.Getppid(); pid > 0; {
		name, parent := describeProcess(pid)
		name = strings.TrimPrefix(name, "-") // a login shell's name starts with a hyphen
		if template.IsShell(name) {
			if _, err := exec.LookPath(name); err == nil {
				return name
			}
		}
		pid = parent
	}
	return ""
}

// describeProcess returns the first argument of a process and the ID of its parent, or zero values.
func describeProcess(pid int) (name string, parent int) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		out, _ := exec.Command("ps", "-o", "ppid=", "-o", "args=", "-p", strconv.Itoa(pid)).Output() // an error ends the search
		_, _ = fmt.Sscan(string(out), &parent, &name)
		return name, parent
	}
	args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // the process may be hidden or gone
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	name, _, _ = strings.Cut(string(args), "\x00")
	_, _ = fmt.Sscan(string(stat)[strings.LastIndexByte(string(stat), ')')+1:], new(string), &parent)
	return name, parent
}

// quote returns a value as one word for the shell. For a POSIX shell the form matches GNU
// parallel's, since scripts read the commands from --dry-run and --joblog.
func (s *shell) quote(value string) string {
	if value == "" {
		return "''"
	}
	if !strings.ContainsFunc(value, func(c rune) bool { return !template.IsAlphanumeric(c) && !strings.ContainsRune("-_.+/", c) }) {
		return value
	}
	if quoted, ok := template.QuoteFor(s.path, value); ok {
		return quoted
	}
	quoted := "'" + strings.ReplaceAll(value, "'", `'"'"'`) + "'"
	return strings.TrimSuffix(strings.TrimPrefix(quoted, "''"), "''")
}

// namesOnHost returns the name of the shell to look for on a host, and a fallback shell with the same quoting rules, or "".
// There is no fallback if there is a prelude, which is written for one specific shell.
func (s *shell) namesOnHost() (name, fallback string) {
	if _, hasOwnQuotes := template.QuoteFor(s.path, "'"); !hasOwnQuotes && s.prelude == "" {
		fallback = "sh"
	}
	return filepath.Base(s.path), fallback
}

// command returns the program and the arguments that run a line. mayBeDirect allows running the
// line's program without the shell.
func (s *shell) command(line string, mayBeDirect bool) (path string, args []string) {
	if s.canBypass && mayBeDirect {
		if words := simpleWords(line); len(words) > 0 && !needsShell(words) {
			if path := s.findProgram(words[0]); path != "" {
				return path, words
			}
		}
	}
	line = s.withPrelude(line)
	if strings.HasPrefix(line, "-") || strings.HasPrefix(line, "+") { // so that the shell does not parse the line as an option
		line = " " + line
	}
	return s.path, []string{s.path, "-c", line}
}

// simpleWords returns the words of a line with no syntax but blanks and quotes, or nil.
func simpleWords(line string) []string {
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\'' || c == '"':
			quoted, _, isClosed := strings.Cut(line[i+1:], string(c))
			isExpanded := c == '"' && strings.ContainsAny(quoted, "$`\\")
			if !isClosed || isExpanded {
				return nil
			}
			i += len(quoted) + 1
		case !template.IsAlphanumeric(rune(c)) && strings.IndexByte(" -_.+/,:@%=", c) < 0:
			return nil
		}
	}
	words, _ := shellwords.Shell.Split(line) // all quotes are closed
	return words
}

// shellCommands are builtins and keywords for which a program of the same name may exist, and
// programs that print the shell's variables.
var shellCommands = strings.Fields(`. : [ alias bg bind break builtin caller case cd chdir command compgen complete compopt continue coproc declare
	dirs disown do done elif else enable env esac eval exec exit export fc fg fi for function getopts hash help history if in jobs kill let
	local logout mapfile popd printenv printf pushd pwd read readarray readonly return select set shift shopt source suspend test then time
	times trap type typeset ulimit umask unalias unset until wait while`)

// needsShell reports whether a shell would do more with simple words than execute a program, or
// whether its builtin differs from the program.
func needsShell(words []string) bool {
	name := words[0]
	if name == "echo" || name == "true" || name == "false" {
		if slices.ContainsFunc(words[1:], func(arg string) bool { return strings.HasPrefix(arg, "-") || strings.Contains(arg, `\`) }) {
			return true
		}
	}
	return slices.Contains(shellCommands, name) || strings.ContainsAny(name, "=%") || os.Getenv("BASH_FUNC_"+name+"%%")+os.Getenv("BASH_FUNC_"+name+"()") != ""
}

// findProgram returns the path of a program that the kernel can execute, or "". The shell handles
// all other cases, with its own messages and exit codes.
func (s *shell) findProgram(name string) string {
	if path, ok := s.programs.Load(name); ok {
		return path.(string)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return ""
	}
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	buf := make([]byte, 128)
	n, _ := f.Read(buf) // after an error or a short read, the checks below reject the file
	if head, isScript := strings.CutPrefix(string(buf[:n]), "#!"); isScript {
		interpreter := strings.TrimLeft(head, " ")
		if _, err := exec.LookPath(interpreter[:strings.IndexAny(interpreter+"\n", blanks)]); err != nil || !filepath.IsAbs(interpreter) {
			return ""
		}
	} else if !strings.HasPrefix(head, "\x7fELF") && !strings.HasPrefix(head, "\xcf\xfa\xed\xfe") {
		return ""
	}
	if !strings.Contains(name, "/") {
		s.programs.Store(name, path)
	}
	return path
}
