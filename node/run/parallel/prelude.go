package parallel

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	// preludeVariable has shell code, or the name of a file with it, that precedes each command. GNU's
	// env_parallel uses it to pass on variables, functions and aliases.
	preludeVariable = "PARALLEL_ENV"
	// maxPrelude leaves 4 KiB for the command in the longest argument that Linux accepts.
	maxPrelude = 124 << 10
)

// readPrelude returns the code of preludeVariable for a shell, with a final newline, or "".
func readPrelude(shellPath string) (string, error) {
	code := os.Getenv(preludeVariable)
	if code == "" {
		return "", nil
	}
	if strings.HasSuffix(shellPath, "csh") { // env_parallel passes the command through --shellquote, which is refused
		return "", fmt.Errorf("$%s and env_parallel are not supported with %s; export the variables with setenv", preludeVariable, shellPath)
	}
	if info, err := os.Stat(code); err == nil && !info.IsDir() {
		content, err := os.ReadFile(code)
		if err != nil {
			return "", fmt.Errorf("read $%s: %w", preludeVariable, err)
		}
		code = string(content)
	}
	if len(code) > maxPrelude {
		return "", fmt.Errorf("$%s has %d bytes, and a command line holds %d; pass fewer variables and functions, as in env_parallel --env A,B",
			preludeVariable, len(code), maxPrelude)
	}
	return strings.ReplaceAll(code, "\x01", "\n") + "\n", nil // some shells cannot export a newline
}

// withPrelude returns the script that runs a line after the prelude.
func (s *shell) withPrelude(line string) string {
	if s.prelude != "" && filepath.Base(s.path) == "zsh" { // zsh parses a whole script before it defines the aliases
		line = "eval " + s.quote(" "+line)
	}
	return s.prelude + line
}
