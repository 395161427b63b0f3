package run

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"workmanager/node/run/journal"
)

// This file detects that a run's program or scripts have changed since an earlier invocation, whose fingerprints
// are in the run's journal (e.past). A version is the hash of all fingerprints.

const (
	// maxHashedProgram is the size up to which a program is compared by content, so an identical
	// rebuild or copy does not count as a change.
	maxHashedProgram = 256 << 10
	// maxScriptWords bounds the words of a shell script looked up as programs.
	maxScriptWords = 200
)

var (
	scriptExtension = regexp.MustCompile(`(?i)\.(awk|bash|c?js|fish|go|groovy|jar|jl|jq|lua|m|mjs|mk|php|pl|py|r|rb|sed|sh|sql|tcl|ts|zsh)$`)
	interpreter     = regexp.MustCompile(`^(-f|\.|source|(ba|da|k|z|fi)?sh|python[0-9.]*|perl|ruby|node|php|lua[0-9.]*|Rscript|julia|tclsh)$`)
	// scriptToken matches a quoted string, a word or a command separator in a shell script.
	scriptToken = regexp.MustCompile(`'[^']*'|"[^"]*"|[^\s;&|<>()'"` + "`" + `]+|[;&|(\n` + "`" + `]`)
)

// fingerprintPrograms returns a fingerprint of the program and of each script named by the command,
// and a hash of all fingerprints. Data files do not count: a command may name a log file.
func (p *plan) fingerprintPrograms() (programs map[string]string, version string) {
	programs = map[string]string{}
	visit := func(previous, word string, isCommand bool) {
		path := word
		if isCommand && !strings.Contains(word, "/") {
			path, _ = exec.LookPath(word) // a builtin has no file
		}
		if _, seen := programs[word]; seen {
			return
		}
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() {
			return
		}
		if isCommand || scriptExtension.MatchString(word) || interpreter.MatchString(filepath.Base(previous)) || isExecutable(path, info) {
			programs[word] = fingerprint(path, info)
		}
	}
	previous := ""
	for i, word := range p.Command {
		if i == p.command.ScriptIndex() {
			before := ";"
			for _, token := range scriptToken.FindAllString(word, maxScriptWords) {
				visit(before, strings.Trim(token, `'"`), strings.Contains(";&|(\n`", before) || slices.Contains([]string{"do", "then", "else", "exec"}, before))
				before = token
			}
		} else if !p.command.HasPlaceholder(i) {
			visit(previous, word, i == 0 || filepath.Base(previous) == "env")
		}
		if !strings.HasPrefix(word, "-") || word == "-f" { // "python3 -u tool" names a script
			previous = word
		}
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(programs)) {
		parts = append(parts, name, programs[name])
	}
	return programs, identity(parts...)[:12]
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
	return string(head[:2]) == "#!" || info.Mode()&0o111 != 0 && (string(head[:]) == "\x7fELF" || string(head[1:]) == "\xfa\xed\xfe")
}

func fingerprint(path string, info os.FileInfo) string {
	if info.Size() <= maxHashedProgram {
		if sum, err := journal.Sum(path); err == nil {
			return sum[:16]
		}
	}
	return fmt.Sprintf("%d %d", info.Size(), info.ModTime().UnixNano())
}

// changedPrograms adds to names the programs that differ between an earlier version and now.
func (e *engine) changedPrograms(names []string, version string) []string {
	was := e.past.Programs[version]
	for _, programs := range []map[string]string{e.programs, was} {
		for name := range programs {
			if was[name] != e.programs[name] && !slices.Contains(names, name) {
				names = append(names, name)
				slices.Sort(names)
			}
		}
	}
	return names
}
