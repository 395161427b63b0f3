package run

import (
	"os"
	"slices"
	"strings"

	"workmanager/node/agent"
	"workmanager/node/run/template"
)

// The fingerprints of a run have an entry "$NAME" for each variable that matters, and variablesMark, which
// the records of earlier releases lack.
const variablesMark = "$"

// Variables of the login and of the scheduler differ between invocations without meaning anything for the results.
var (
	sessionVariables = strings.Fields("_ PWD OLDPWD SHLVL SHELL HOME USER LOGNAME MAIL PATH HOSTNAME TERM COLORTERM COLUMNS LINES DISPLAY " +
		"WINDOWID STY TMP TMPDIR TEMP JOB_ID JOB_NAME CUDA_VISIBLE_DEVICES INVOCATION_ID JOURNAL_STREAM KRB5CCNAME")
	sessionPrefixes = strings.Fields("SSH_ XDG_ DBUS_ TERM_ TMUX SLURM SRUN_ SBATCH_ PBS_ LSB_ SGE_ WORKMANAGER_")
)

func isSessionVariable(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.Contains(sessionVariables, name) || slices.ContainsFunc(sessionPrefixes, hasPrefix)
}

// fingerprintVariables returns a hash of each variable that --env names, or whose name occurs in the command or
// in one of the scripts.
func fingerprintVariables(cfg *Config, scripts []string, salt string) map[string]string {
	fingerprints := map[string]string{variablesMark: variablesMark}
	add := func(name string) {
		if value, ok := os.LookupEnv(name); ok {
			fingerprints["$"+name] = identity(salt, name, value)[:16]
		}
	}
	for _, name := range cfg.Env {
		add(name)
	}
	texts := slices.Clone(cfg.Command[min(1, len(cfg.Command)):])
	for _, path := range scripts {
		texts = append(texts, readScript(path))
	}
	isSeparator := func(c rune) bool { return c != '_' && !template.IsAlphanumeric(c) }
	for _, text := range texts {
		for name := range strings.FieldsFuncSeq(text, isSeparator) {
			if _, ok := os.LookupEnv(name); ok && !isSessionVariable(name) {
				add(name)
			}
		}
	}
	return fingerprints
}

// readScript returns the text of a script, or "" for a binary or a large file.
func readScript(path string) string {
	if info, err := os.Stat(path); err != nil || info.Size() > maxHashedProgram {
		return ""
	}
	text, err := os.ReadFile(path)
	if err != nil || !agent.IsText(text) {
		return ""
	}
	return string(text)
}
