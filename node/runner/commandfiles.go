package runner

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/template"
)

// This file finds the files that a command names without a placeholder, and notices those that change while jobs run.

// commandFile is a word of the command, or a part of one, that may name files. The files need not exist yet.
type commandFile struct {
	name  string         // as written in the command
	globs []string       // one for each directory in which the word may be used
	found []journal.File // the result of stat when the invocation began

	isInScript       bool // the word is part of an inline shell script
	isPresumedScript bool // see findPresumedScript
}

// stat returns the regular files that the word names now, with their sizes and mtimes.
func (f *commandFile) stat() (files []journal.File) {
	for _, glob := range f.globs {
		matches, _ := filepath.Glob(glob) // a bad pattern matches nothing
		for _, path := range matches {
			if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !isProcessFile(path) {
				files = append(files, journal.File{Name: path, Stamp: sizeAndMtime(info)})
			}
		}
	}
	return files
}

// isProcessFile reports whether a file differs for each process that opens it.
func isProcessFile(path string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(path, prefix) }
	return slices.ContainsFunc([]string{"/dev/std", "/dev/fd/", "/proc/", "/sys/"}, hasPrefix)
}

// fingerprint returns a hash of the fingerprints of the files that were found.
func (f *commandFile) fingerprint() string {
	if f.isPresumedScript { // as in fingerprintPrograms
		return fingerprint(f.found[0].Name, f.found[0].Stamp)
	}
	var parts []string
	for _, file := range f.found {
		parts = append(parts, filepath.Base(file.Name), fingerprint(file.Name, file.Stamp))
	}
	return journal.Identity(parts...)[:16]
}

// findCommandFiles returns the words of a command that may name files, and the files to which its script redirects.
func findCommandFiles(c *template.Command) (files []commandFile, redirected []string) {
	script := c.Script()
	words, dirs := c.Arguments(), []string{""}
	for _, command := range c.SimpleCommands() {
		words = append(words, command...)
		if len(command) == 2 && command[0].Text == "cd" {
			dirs = append(dirs, expandWord(command[1].Text))
		}
	}

	isSeen := map[string]bool{}
	for _, w := range words {
		if w.IsRedirection {
			redirected = append(redirected, expandWord(w.Text))
			continue
		}

		for _, part := range possibleNames(w.Text) {
			path := part
			if w.IsInScript {
				path = expandWord(part)
			}
			if path == "" || template.HasHole(part) || isSeen[part] {
				continue
			}
			isSeen[part] = true

			isOperator := part == "*" || strings.Contains(script, "case ") // * in arithmetic, or a pattern in a case statement
			if !w.IsGlob || isOperator {
				path = fileglob.Escape(path)
			}
			files = append(files, commandFile{name: fileEntry(part), globs: globsIn(dirs, path), isInScript: w.IsInScript})
		}
	}
	return files, redirected
}

// possibleNames returns the file names that a word may contain: the word itself and, unless that file exists, its parts.
// For example, it finds ref.fa in --db=ref.fa, -xref.fa and open("ref.fa").
func possibleNames(word string) []string {
	names := []string{word}
	if Exists(word) {
		return names
	}
	if _, value, ok := strings.Cut(word, "="); ok {
		names = append(names, value)
		if Exists(value) {
			return names
		}
	}
	if len(word) > 2 && word[0] == '-' && word[1] != '-' {
		names = append(names, word[2:])
	}
	isSeparator := func(c rune) bool { return strings.ContainsRune(" \t\n'\"`=,:;@&|<>()", c) }
	return append(names, strings.FieldsFunc(word, isSeparator)...)
}

// expandWord replaces a leading tilde and the variables in a word. It returns "" if a variable is not set.
func expandWord(word string) string {
	if rest, ok := strings.CutPrefix(word, "~/"); ok {
		word = "$HOME/" + rest
	}
	for _, prefix := range []string{"$PWD/", "${PWD}/"} { // kept relative, since $PWD differs on a remote host
		if rest, ok := strings.CutPrefix(word, prefix); ok {
			word = "./" + rest
		}
	}

	isKnown := true
	word = os.Expand(word, func(name string) string {
		value, ok := os.LookupEnv(name)
		isKnown = isKnown && ok
		return value
	})
	if !isKnown {
		return ""
	}
	return word
}

// globsIn returns glob joined to each of dirs, or only glob if it is absolute.
func globsIn(dirs []string, glob string) (globs []string) {
	if filepath.IsAbs(glob) {
		return []string{glob}
	}
	for _, dir := range dirs {
		if dir != "" {
			dir = fileglob.Escape(dir) + "/"
		}
		globs = append(globs, dir+glob)
	}
	return slices.Compact(globs)
}

// isInsideAny reports whether a path is one of roots, or is below one.
func isInsideAny(dir Dir, roots []string, path string) bool {
	return slices.ContainsFunc(roots, func(root string) bool {
		return root != "" && output.IsInside(dir.Absolute(root), dir.Absolute(path))
	})
}

// nestedSyntax matches the constructs in which releases up to 0.6.0 may have found other words.
var nestedSyntax = lazyregexp.New("<<|\\$[({']|[\\\\`]")

// addFiles adds the files that the command names to v.fingerprints.
func (v *commandVersion) addFiles(cfg *Config, dir Dir, c *template.Command) {
	files, redirected := findCommandFiles(c)
	if nestedSyntax.MatchString(c.Script()) {
		v.fingerprints[lexerEntry] = exempt
	}

	// Changes to the files of --with and --needs already rerun the jobs, so those files are exempt from the version check.
	others := slices.Concat(redirected, cfg.With)
	for _, glob := range cfg.Needs {
		matches, _ := filepath.Glob(glob) // checkNeeds reports a bad pattern
		others = append(others, matches...)
	}
	isExempt := func(path string) bool { return isInsideAny(dir, others, path) }
	for name := range v.programs {
		if Exists(name) && isExempt(name) {
			v.fingerprints[name] = exempt
		}
	}

	presumedScript := findPresumedScript(cfg.Command, c)
	for _, f := range files {
		f.isPresumedScript = f.name == presumedScript
		if _, isProgram := v.programs[f.name]; isProgram && !f.isPresumedScript {
			continue
		}
		if f.isPresumedScript {
			f.globs = []string{fileglob.Escape(f.name)}
		}

		f.found = f.stat()
		counts := func(file journal.File) bool { return !isExempt(file.Name) }
		if slices.ContainsFunc(f.found, counts) {
			v.fingerprints[f.name] = f.fingerprint()
		} else if len(f.found) > 0 {
			v.fingerprints[f.name] = exempt
		}
		v.watched.files = append(v.watched.files, f)
	}
	v.watched.all = v.watched.files
}

// fingerprintAgain returns the present fingerprint of a file of the command, or "" if it is missing.
func (v *commandVersion) fingerprintAgain(name string) string {
	i := slices.IndexFunc(v.watched.all, func(f commandFile) bool { return f.name == name })
	f := v.watched.all[i]
	f.found = f.stat()
	if len(f.found) == 0 {
		return ""
	}
	return f.fingerprint()
}

// watchedFiles has the files of the command that have not changed since the invocation began.
type watchedFiles struct {
	all []commandFile // includes those that have changed

	mu    sync.Mutex // guards files
	files []commandFile
}

// recordChangedFiles records which of the command's files have changed since the last call, assuming that the jobs wrote
// them. The event is written before the job's record, so that it survives a kill.
func (b *resultTracker) recordChangedFiles() {
	b.version.watched.mu.Lock()
	files := b.version.watched.files
	b.version.watched.mu.Unlock()

	var names []string
	for _, f := range files {
		if !slices.Equal(f.stat(), f.found) {
			names = append(names, f.name)
		}
	}
	if len(names) == 0 {
		return
	}

	_ = b.ledger.appendEvent(journal.Event{Type: journal.EventFilesChanged, Files: names}) // an error stops the run
	b.noteChangedFiles(names)
	b.baseline.noteChangedCommand()

	b.version.watched.mu.Lock()
	defer b.version.watched.mu.Unlock()
	isChanged := func(f commandFile) bool { return slices.Contains(names, f.name) }
	b.version.watched.files = slices.DeleteFunc(slices.Clone(b.version.watched.files), isChanged)
}
