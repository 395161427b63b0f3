package runner

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
	"workmanager/node/runner/template"
)

// This file detects that a run's program, scripts, files or variables have changed since an earlier invocation.

const (
	// maxHashedProgram is the size up to which a file is compared by content, so an identical
	// rebuild or copy does not count as a change.
	maxHashedProgram = 256 << 10
	// maxScriptWords bounds the words of a shell script looked up as programs.
	maxScriptWords = 200
)

var (
	scriptExtensions = strings.Fields(".awk .bash .cjs .fish .go .groovy .jar .jl .jq .js .lua .m .mjs .mk .php .pl .py .r .rb .sed .sh .sql .tcl .ts .zsh")
	// interpreters lists the words that a script name follows. versionedInterpreters may have a version suffix, as in
	// python3.12.
	interpreters          = strings.Fields("-f . source sh bash dash ksh zsh fish perl ruby node php Rscript julia tclsh")
	versionedInterpreters = []string{"python", "lua"}
	// scriptToken matches a quoted string, a word or a command separator in a shell script. It finds the
	// programs that records have had since 0.3.0; template.SimpleCommands would find others.
	scriptToken = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`'[^']*'|"[^"]*"|[^\s;&|<>()'"` + "`" + `]+|[;&|(\n` + "`" + `]`)
	})
)

// isScript reports whether a word that names a file is a script, judging by its name and the word before it.
func isScript(previous, word string) bool {
	previous = filepath.Base(previous)
	return hasScriptExtension(word) ||
		slices.Contains(interpreters, previous) ||
		slices.Contains(versionedInterpreters, strings.TrimRight(previous, "0123456789."))
}

func hasScriptExtension(word string) bool {
	return slices.Contains(scriptExtensions, strings.ToLower(filepath.Ext(word)))
}

// commandVersion identifies the state of a run's program, scripts, files and variables.
type commandVersion struct {
	programs map[string]string // a fingerprint of the program and of each script
	// missedPrograms has the programs and scripts that only the lexer finds. They are fingerprinted like other words, since
	// records stored up to 0.6.0 have some of them so.
	missedPrograms []string
	// fingerprints has an entry for each program, each other file that the command names, and each variable.
	// Only a changeFinder can compare them, and it does so across commands and directories.
	fingerprints map[string]string
	hash         string // a hash of fingerprints
	watched      watchedFiles
	// functionEntries has the keys of the fingerprints that only exported functions have added.
	functionEntries []string
	missedEntries   []string // likewise for the variables and functions that only missedPrograms mention
	saltSource      string   // the value of --key, or else the run's directory; the salt derives from it
}

const (
	// saltEntry is the key in the fingerprints of the salt for the variables' hashes. Those stored up to 0.3.0 lack it,
	// and the variables too. The hashes of 0.4.0 have oldSalt, and lack the command's files.
	saltEntry = "$"
	oldSalt   = "$"
	// functionsEntry marks the fingerprints stored since 0.6.0, which compares exported functions and quotes empty cells.
	// Its value is the constant exempt, so that the entry never counts as a change.
	functionsEntry = "()"
	// lexerEntry marks, in the same way, the fingerprints stored since 0.7.0, which takes a script's words from the lexer.
	// Only scripts with nestedSyntax or missedEntries have it.
	lexerEntry = "<<"
	// emptyCellChange names the change from the releases up to 0.5.0, which did not quote empty cells.
	emptyCellChange = "the quoting of empty cells"
	// exempt is the fingerprint of a file whose changes are ignored.
	exempt = "-"
	// missingSuffix ends the fingerprint name of a variable or program that other machines lacked.
	missingSuffix = " on other machines"
)

// fileEntry returns the key in the fingerprints for a word that names files. A word that starts with $ is quoted, since
// keys of the form $NAME are for variables.
func fileEntry(word string) string {
	if strings.HasPrefix(word, "$") {
		word = `"` + word + `"`
	}
	return strings.ToValidUTF8(word, "\uFFFD") // the entries are stored as JSON
}

// fingerprintCommand sets s.version and s.missingRemotely.
func (s *setup) fingerprintCommand() {
	programs, paths := fingerprintPrograms(s.cfg.Command, s.command.Parsed)
	s.version = &commandVersion{programs: programs, fingerprints: maps.Clone(programs), saltSource: cmp.Or(s.cfg.Key, s.dir.Path)}
	texts := readCommandTexts(s.cfg.Command, paths)
	s.version.addVariables(s.cfg.Env, texts)
	if s.policy.TracksFiles {
		s.version.addFunctions(texts)
		s.version.addFiles(s.cfg, s.dir, s.command.Parsed)
		s.version.addWrapped(s.command.Parsed)
		paths = append(paths, s.version.addMissedPrograms(s.command.Parsed)...)
	}
	usesOtherMachines := s.cfg.Hosts != nil || s.cfg.Shared
	if s.policy.TracksFiles && usesOtherMachines {
		named := s.version.listPrograms()
		isOnPath := func(path string) bool { return !slices.Contains(named, path) } // hosts use their own copy of such a program
		s.missingRemotely = findMissingRemotely(s.cfg, s.resultWarnings, s.dir, s.command.Parsed, slices.DeleteFunc(paths, isOnPath))
	}
	if s.cfg.Hosts != nil { // workers need no such entries: adding --env changes the jobs' keys, so they run again
		for _, name := range s.missingRemotely.entries() {
			s.version.fingerprints[name] = missingSuffix
		}
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(s.version.fingerprints)) {
		parts = append(parts, name, s.version.fingerprints[name])
	}
	s.version.hash = journal.Identity(parts...)[:12]
}

// fingerprintPrograms returns a fingerprint of the program and of each script named by the command,
// and their paths.
func fingerprintPrograms(words []string, parsed *template.Command) (programs map[string]string, paths []string) {
	programs = map[string]string{}
	visit := func(previous, word string, isCommand bool) {
		if _, seen := programs[word]; seen {
			return
		}
		if path, info := findProgram(previous, word, isCommand); info != nil {
			programs[word] = fingerprint(path, sizeAndMtime(info))
			paths = append(paths, path)
		}
	}
	previous := ""
	for i, word := range words {
		if i == parsed.ScriptIndex() {
			before := ";"
			for _, token := range scriptToken().FindAllString(word, maxScriptWords) {
				visit(before, strings.Trim(token, `'"`), strings.Contains(";&|(\n`", before) || slices.Contains([]string{"do", "then", "else", "exec"}, before))
				before = token
			}
		} else if !parsed.HasPlaceholder(i) {
			visit(previous, word, i == 0 || filepath.Base(previous) == "env")
		}
		if !strings.HasPrefix(word, "-") || word == "-f" { // "python3 -u tool" names a script
			previous = word
		}
	}
	return programs, paths
}

// findProgram returns the file of a word that names a program or a script. Otherwise the FileInfo is nil.
func findProgram(previous, word string, isCommand bool) (string, os.FileInfo) {
	path := word
	if isCommand && !strings.Contains(word, "/") {
		path, _ = exec.LookPath(word) // a builtin has no file
	}
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return "", nil
	}
	if isCommand || isScript(previous, word) || isExecutable(path, info) {
		return path, info
	}
	return "", nil
}

// addMissedPrograms finds the programs that scriptToken misses, as after an apostrophe in a comment. It adds the variables and
// functions that they mention, and returns their paths.
func (v *commandVersion) addMissedPrograms(c *template.Command) (paths []string) {
	for _, words := range c.SimpleCommands() {
		previous := ""
		for i, w := range words {
			isKnown := v.programs[w.Text] != "" || slices.Contains(v.missedPrograms, w.Text)
			if !isKnown && !w.IsRedirection {
				if path, info := findProgram(previous, w.Text, i == 0); info != nil {
					v.missedPrograms = append(v.missedPrograms, w.Text)
					paths = append(paths, path)
				}
			}
			previous = w.Text
		}
	}
	known := maps.Clone(v.fingerprints)
	texts := readCommandTexts(nil, paths)
	v.addVariables(nil, texts)
	v.addFunctions(texts)
	for name := range v.fingerprints {
		if known[name] == "" {
			v.missedEntries = append(v.missedEntries, name)
		}
	}
	if len(v.missedEntries) > 0 {
		v.fingerprints[lexerEntry] = exempt
	}
	return paths
}

// listPrograms returns the words that name the command's programs and scripts, sorted.
func (v *commandVersion) listPrograms() []string {
	return rules.MergeNames(slices.Collect(maps.Keys(v.programs)), v.missedPrograms)
}

// selectFiles returns the scripts and the other files that the command names among some changes. It omits variables,
// functions and programs on the PATH.
func (v *commandVersion) selectFiles(changes []string) []string {
	return slices.DeleteFunc(slices.Clone(changes), func(name string) bool {
		i := slices.IndexFunc(v.watched.all, func(f commandFile) bool { return f.name == name })
		if i >= 0 {
			return len(v.watched.all[i].found) == 0 && isFoundOnPath(name)
		}
		return v.programs[name] == "" || isFoundOnPath(name)
	})
}

// isFoundOnPath reports whether a word names a program on the PATH, and no file in the current directory.
func isFoundOnPath(word string) bool {
	if info, err := os.Stat(word); err == nil && info.Mode().IsRegular() {
		return false
	}
	_, err := exec.LookPath(word)
	return err == nil
}

// findPresumedScript returns the word that fingerprintPrograms takes for a script only because it follows the $0 of an inline
// script, as in "sh -c SCRIPT sh run.log", or "". Such a file may as well be one that the jobs write.
func findPresumedScript(words []string, parsed *template.Command) string {
	zero := parsed.ScriptIndex() + 1 // the index of $0
	if zero == 0 || zero == len(words) {
		return ""
	}
	arguments := words[zero+1:]
	i := slices.IndexFunc(arguments, func(word string) bool { return !strings.HasPrefix(word, "-") })
	if i < 0 {
		return ""
	}
	word := arguments[i]
	if !isScript(words[zero], word) || hasScriptExtension(word) {
		return ""
	}
	if info, err := os.Stat(word); err == nil && info.Mode().IsRegular() && isExecutable(word, info) {
		return ""
	}
	return word
}

// addWrapped adds to v.fingerprints the programs on the PATH that follow a wrapper or an assignment. They are not
// among v.programs, since records stored up to 0.4.0 lack them.
func (v *commandVersion) addWrapped(c *template.Command) {
	for _, words := range append(c.SimpleCommands(), c.Arguments()) {
		isWrapped := false // a wrapper such as nice or timeout has been seen
		for _, w := range words {
			path, err := exec.LookPath(w.Text)
			isNew := v.fingerprints[w.Text] == "" && !strings.Contains(w.Text, "/")
			if info, statErr := os.Stat(path); statErr == nil && isNew {
				v.fingerprints[w.Text] = fingerprint(path, sizeAndMtime(info))
			}
			isWrapper := slices.Contains(wrappers, filepath.Base(w.Text))
			isWrapped = isWrapped || isWrapper
			isPrefix := isWrapped || strings.Contains(w.Text, "=")
			mayPrecedeProgram := err != nil && isPrefix
			if !isWrapper && !mayPrecedeProgram {
				break
			}
		}
	}
}

// isExecutable reports whether a file starts like a script or, with execute permission, like a binary.
func isExecutable(path string, info os.FileInfo) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var head [4]byte
	_, _ = f.Read(head[:]) // a short file is neither
	if string(head[:2]) == "#!" {
		return true
	}
	isBinary := string(head[:]) == "\x7fELF" || string(head[1:]) == "\xfa\xed\xfe"
	return isBinary && info.Mode()&0o111 != 0
}

// fingerprint identifies the state of a file: by a hash if it is small and readable, and otherwise by its size and mtime.
func fingerprint(path string, stamp journal.Stamp) string {
	if stamp.Size <= maxHashedProgram {
		if sum, err := journal.Sum(path); err == nil {
			return sum[:16]
		}
	}
	return describeStamp(stamp)
}

func sizeAndMtime(info os.FileInfo) journal.Stamp {
	return journal.Stamp{Size: info.Size(), Mtime: info.ModTime().UnixNano()}
}

func describeStamp(s journal.Stamp) string { return fmt.Sprintf("%d %d", s.Size, s.Mtime) }

// changeFinder compares the version of the command with earlier ones.
type changeFinder struct {
	version  *commandVersion
	ledger   *ledger
	baseline *baseline
	family   string // see journal.Invocation

	bySegment sync.Map // caches changedSinceRecord
}

// changedSinceRecord returns the files and variables that have changed since a record was written.
func (c *changeFinder) changedSinceRecord(r *journal.Record) []string {
	if r.Source == nil || r.Source.Invocation == nil || r.Source.Invocation.Version == c.version.hash {
		return nil
	}
	names, ok := c.bySegment.Load(r.Source)
	if !ok {
		names = c.changedFrom(r.Source.Invocation.Programs)
		c.bySegment.Store(r.Source, names)
	}
	return names.([]string)
}

// changedSince returns the files and variables that have changed since an earlier version, if that is known.
func (c *changeFinder) changedSince(version string) []string {
	if version == c.version.hash {
		return nil
	}
	return c.changedFrom(c.ledger.past.Programs[version])
}

// changedFrom is like changedSince, given the fingerprints of the earlier version.
func (c *changeFinder) changedFrom(was map[string]string) (names []string) {
	if was == nil {
		return nil
	}
	for _, name := range rules.MergeNames(slices.Collect(maps.Keys(was)), slices.Collect(maps.Keys(c.version.fingerprints))) {
		if c.version.hasChanged(name, was) {
			names = append(names, describeEntry(name))
		}
	}
	return c.withoutWritten(names, c.family)
}

// hasChanged reports whether an entry of the fingerprints differs. Entries that the recording release did not know count as
// unchanged; see saltEntry, functionsEntry and lexerEntry.
func (v *commandVersion) hasChanged(name string, was map[string]string) bool {
	salt, knowsVariables := was[saltEntry]
	knowsFiles := knowsVariables && salt != oldSalt
	before, now := was[name], v.fingerprints[name]
	_, isProgram := v.programs[name]
	switch {
	case name == saltEntry || before == exempt || now == exempt:
		return false
	case was[functionsEntry] == "" && slices.Contains(v.functionEntries, name):
		return false
	case was[lexerEntry] == "" && slices.Contains(v.missedEntries, name):
		return false
	case strings.HasSuffix(name, missingSuffix):
		return now == ""
	case strings.HasPrefix(name, "$") && now != "":
		return knowsVariables && before != v.hashVariable(name[1:], salt)
	case before == "" && !isProgram && !knowsFiles:
		return false
	case was[lexerEntry] == "" && v.fingerprints[lexerEntry] != "" && v.mayBeOtherWord(name, before):
		return false
	}
	return before != now
}

// mayBeOtherWord reports whether an entry may have appeared or vanished only because a release up to 0.6.0 split the
// script into other words. before is the entry's value under that release.
func (v *commandVersion) mayBeOtherWord(name, before string) bool {
	if _, isProgram := v.programs[name]; isProgram || strings.HasPrefix(name, "$") {
		return false
	}
	i := slices.IndexFunc(v.watched.all, func(f commandFile) bool { return f.name == name })
	if i < 0 {
		return v.fingerprints[name] == ""
	}
	return before == "" && v.watched.all[i].isInScript
}

// hasDroppedCell reports whether a job has an empty cell, and last ran under a release up to 0.5.0, which left such
// cells out of the arguments. The parameter was holds the fingerprints of that run, or nil if they are unknown.
func hasDroppedCell(c *CommandLine, j *JobSpec, was map[string]string) bool {
	return was != nil && was[functionsEntry] == "" && c.Parsed.HasEmptyWord(j.Input)
}

// withoutWritten removes the files that have changed while the jobs of a run were running, and not since.
func (c *changeFinder) withoutWritten(names []string, family string) []string {
	if len(names) == 0 || c.ledger.journal == nil {
		return names
	}
	written := c.ledger.journal.ChangedFiles(family)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(written, name) && c.baseline.isUnchanged(name) })
}
