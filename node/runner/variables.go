package runner

import (
	"iter"
	"os"
	"slices"
	"strings"

	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/template"
)

// Login and scheduler variables differ between invocations without affecting the results.
var (
	sessionVariables = strings.Fields("_ PWD OLDPWD SHLVL SHELL HOME USER LOGNAME MAIL PATH HOSTNAME TERM COLORTERM COLUMNS LINES DISPLAY " +
		"WINDOWID STY TMP TMPDIR TEMP JOB_ID JOB_NAME CUDA_VISIBLE_DEVICES INVOCATION_ID JOURNAL_STREAM KRB5CCNAME")
	sessionPrefixes = strings.Fields("SSH_ XDG_ DBUS_ TERM_ TMUX SLURM SRUN_ SBATCH_ PBS_ LSB_ SGE_ WORKMANAGER_")
)

func isSessionVariable(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.Contains(sessionVariables, name) || slices.ContainsFunc(sessionPrefixes, hasPrefix)
}

// readCommandTexts returns the arguments of a command, and the text of its scripts.
func readCommandTexts(command, scripts []string) []string {
	texts := slices.Clone(command[min(1, len(command)):])
	for _, path := range scripts {
		texts = append(texts, readScript(path))
	}
	return texts
}

// addVariables adds to v.fingerprints a hash of each variable that is among names, or whose name occurs in one of texts.
func (v *commandVersion) addVariables(names, texts []string) {
	v.fingerprints[saltEntry] = journal.Identity(v.saltSource)
	for _, name := range names {
		v.addVariable(name)
	}
	for _, text := range texts {
		for name := range mentionedVariables(text) {
			v.addVariable(name)
		}
	}
}

// addVariable adds the hash of a variable that is set, and reports whether its entry is new.
func (v *commandVersion) addVariable(name string) (isNew bool) {
	if _, ok := os.LookupEnv(name); !ok || v.fingerprints["$"+name] != "" {
		return false
	}
	v.fingerprints["$"+name] = v.hashVariable(name, v.fingerprints[saltEntry])
	return true
}

// splitNames yields the words of text. A word consists of letters, digits and any character in the string punctuation.
func splitNames(text, punctuation string) iter.Seq[string] {
	return strings.FieldsFuncSeq(text, func(c rune) bool { return !template.IsAlphanumeric(c) && !strings.ContainsRune(punctuation, c) })
}

// mentionedVariables yields the words of a text that may name variables, except the session's variables.
func mentionedVariables(text string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range splitNames(text, "_") {
			if !isSessionVariable(name) && !yield(name) {
				return
			}
		}
	}
}

// Bash exports a function as a variable whose name has functionPrefix and one of functionSuffixes.
const functionPrefix = "BASH_FUNC_"

var functionSuffixes = []string{"%%", "()"}

// addFunctions adds to v.fingerprints a hash of each exported function whose name occurs in one of texts, and of the
// variables and functions that its body mentions.
func (v *commandVersion) addFunctions(texts []string) {
	v.fingerprints[functionsEntry] = exempt
	for _, text := range texts {
		for name := range splitNames(text, "_-.:") {
			for _, suffix := range functionSuffixes {
				v.addFunction(functionPrefix + name + suffix)
			}
		}
	}
}

// addFunction adds the function that is exported as the given variable, if there is one.
func (v *commandVersion) addFunction(variable string) {
	if !v.addVariable(variable) {
		return
	}
	v.functionEntries = append(v.functionEntries, "$"+variable)
	body := os.Getenv(variable)
	for name := range mentionedVariables(body) {
		if v.addVariable(name) {
			v.functionEntries = append(v.functionEntries, "$"+name)
		}
	}
	v.addFunctions([]string{body})
}

// describeEntry returns the text by which warnings refer to a key of commandVersion.fingerprints.
func describeEntry(key string) string {
	if name, ok := strings.CutPrefix(key, "$"+functionPrefix); ok {
		return "the function " + strings.TrimRight(name, "%()")
	}
	return key
}

// hashVariable returns the fingerprint of a variable. salt is the value that a set of fingerprints has under saltEntry.
func (v *commandVersion) hashVariable(name, salt string) string {
	if salt == oldSalt {
		salt = v.saltSource
	}
	return journal.Identity(salt, name, os.Getenv(name))[:16]
}

// readScript returns the text of a script, or "" for a binary or a large file.
func readScript(path string) string {
	if info, err := os.Stat(path); err != nil || info.Size() > maxHashedProgram {
		return ""
	}
	text, err := os.ReadFile(path)
	if err != nil || !exec.IsText(text) {
		return ""
	}
	return string(text)
}
